// private_file.h: reads and atomically replaces small files that hold secrets. A reader sees the old or the new text.
#pragma once

#include "bctl/failure.h"

#include <string>

namespace pgbalancer::bctl {

struct PrivateFile {
    std::string text; // empty if the file is missing or empty
    bool open_to_others = false;
};

Attempt<PrivateFile> read_private_file(const std::string &path);

// A new file is accessible only to its owner. An existing file keeps its owner, group and mode.
Attempt<Ok> replace_private_file(const std::string &path, const std::string &text);

} // namespace pgbalancer::bctl
