// private_keys.h: reads files with private keys, some of which only root may read.
//
// The supervisor can read such files even after it has stopped being root (rights.h). It keeps these keys in memory for
// the processes that it starts, and sends them to running processes with each new configuration. Touches the disk.
#pragma once

#include "common/edited_file.h"

#include <string>
#include <string_view>

namespace pgbalancer {

// The error message gives the reason, without the path.
Result<EditedFile> read_private_key(const std::string &path);

// For a library that opens the file itself: returns `path`, or the path of a readable copy. Valid until the key
// changes.
std::string private_key_name(const std::string &path);

// Serialises the keys that only root may read, without zero bytes. take_guarded_keys() loads them in another process.
std::string guarded_keys_text();
void take_guarded_keys(std::string_view text);

} // namespace pgbalancer
