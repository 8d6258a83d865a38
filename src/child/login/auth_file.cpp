#include "child/login/auth_file.h"

#include "common/edited_file.h"

#include <sys/stat.h>

namespace pgbalancer {

std::optional<SecretText> read_auth_file(const std::string &path, unsigned &mode, FileProblems &problems) {
    auto file = read_edited_file(path, kMaxAuthFileBytes);
    if (!file) {
        problems.errors.push_back(path + ": " + file.error().message);
        return std::nullopt;
    }
    // Ignore group read permission if root owns the file: root may have granted access through a group on purpose.
    mode = file->owner == 0 ? file->mode & ~static_cast<mode_t>(S_IRGRP) : file->mode;
    return std::move(file->text);
}

} // namespace pgbalancer
