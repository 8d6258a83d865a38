// file_text.h: reads and atomically replaces small files in work_dir, so that a reader never sees a partial file.
// Touches the disk.
#pragma once

#include "common/result.h"

#include <optional>
#include <string>
#include <string_view>
#include <sys/types.h>

namespace pgbalancer {

// Returns nullopt if the file does not exist.
Result<std::optional<std::string>> read_file_text(const std::string &path);

// The new content survives a crash of the process. It is not synced, to avoid waiting, so a power failure may lose it.
Status replace_file(const std::string &path, std::string_view text, mode_t mode);

} // namespace pgbalancer
