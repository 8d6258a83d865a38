// static_files.h: the files of src/restapi/static, compiled into the program. scripts/embed-files generates the table.
#pragma once

#include <span>
#include <string_view>

namespace pgbalancer {

struct StaticFile {
    std::string_view name; // without the directory
    std::string_view content;
};

std::span<const StaticFile> static_files();
// Returns null if there is no such file.
const StaticFile *find_static_file(std::string_view name);

} // namespace pgbalancer
