// edited_file.h: reads and replaces whole files that people edit. Touches the disk, but never blocks on a FIFO.
#pragma once

#include "common/auth_crypto.h"
#include "common/result.h"

#include <string>
#include <string_view>
#include <sys/types.h>

namespace pgbalancer {

struct EditedFile {
    SecretText text; // UTF-8, with lines ending in \n or \r\n; may contain passwords
    mode_t mode = 0; // permission bits
    uid_t owner = 0;
    bool has_mark = false; // the file starts with a byte-order mark, which `text` omits
};

// The error message gives the reason, without the path.
Result<EditedFile> read_edited_file(const std::string &path, size_t most_bytes);

// Replaces the file atomically, after syncing the new content to disk. Owner and permissions are kept; a new file gets
// mode 0600. `path` must not be a link.
Status replace_edited_file(const std::string &path, std::string_view text);

// Some editors begin UTF-8 with a byte-order mark, which is no part of the text.
std::string_view without_byte_order_mark(std::string_view text);

} // namespace pgbalancer
