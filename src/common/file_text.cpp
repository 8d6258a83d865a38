#include "common/file_text.h"

#include "common/system_error.h"
#include "common/unique_fd.h"

#include <cerrno>
#include <cstdio>
#include <cstring>
#include <fcntl.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

constexpr size_t kMostBytes = 16 << 20;

bool write_all(const UniqueFd &fd, std::string_view text) {
    while (!text.empty()) {
        const ssize_t n = write(fd.get(), text.data(), text.size());
        if (n < 0 && errno == EINTR) {
            continue;
        }
        if (n <= 0) {
            return false;
        }
        text.remove_prefix(static_cast<size_t>(n));
    }
    return true;
}

} // namespace

Result<std::optional<std::string>> read_file_text(const std::string &path) {
    const UniqueFd fd(open(path.c_str(), O_RDONLY | O_CLOEXEC | O_NONBLOCK));
    if (!fd) {
        return errno == ENOENT ? Result(std::optional<std::string>()) : system_error("could not open", path);
    }
    std::string text;
    char chunk[16384];
    while (text.size() < kMostBytes) {
        const ssize_t n = read(fd.get(), chunk, sizeof chunk);
        if (n == 0) {
            return std::optional(std::move(text));
        }
        if (n < 0 && errno != EINTR) {
            return system_error("could not read", path);
        }
        text.append(chunk, n < 0 ? 0 : static_cast<size_t>(n));
    }
    return Error{"\"" + path + "\" is too large"};
}

Status replace_file(const std::string &path, std::string_view text, mode_t mode) {
    const std::string fresh = path + ".new";
    // Do not reuse a leftover file, which may have another owner and other permissions.
    unlink(fresh.c_str());
    const UniqueFd fd(open(fresh.c_str(), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, mode));
    if (!fd || !write_all(fd, text) || rename(fresh.c_str(), path.c_str()) != 0) {
        const Error error = system_error("could not write", path);
        unlink(fresh.c_str());
        return error;
    }
    return Ok{};
}

} // namespace pgbalancer
