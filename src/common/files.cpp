#include "common/files.h"

#include "common/descriptors.h"
#include "common/text.h"
#include "common/unique_fd.h"

#include <cerrno>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <sys/stat.h>

namespace pgbalancer {

// ---- pgbalancer's own files in work_dir ----

Result<std::optional<std::string>> read_file_text(const std::string &path) {
    const UniqueFd fd(open(path.c_str(), O_RDONLY | O_CLOEXEC | O_NONBLOCK));
    if (!fd) {
        return errno == ENOENT ? Result(std::optional<std::string>()) : system_error("could not open", path);
    }
    constexpr size_t kMaxBytes = 16 << 20;
    std::string text;
    char chunk[16384];
    while (text.size() < kMaxBytes) {
        const ssize_t n = read(fd.get(), chunk, sizeof chunk);
        if (n == 0) {
            return std::optional(std::move(text));
        }
        if (n < 0 && errno != EINTR) {
            return system_error("could not read", path);
        }
        text.append(chunk, n < 0 ? 0 : static_cast<size_t>(n));
    }
    return make_error("\"{}\" is too large", path);
}

Status replace_file(const std::string &path, std::string_view text, mode_t mode) {
    const std::string fresh = path + ".new";
    // Do not reuse a leftover file, which may have another owner and other permissions.
    unlink(fresh.c_str());
    const UniqueFd fd(open(fresh.c_str(), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, mode));
    if (!fd || !write_all(fd.get(), text) || rename(fresh.c_str(), path.c_str()) != 0) {
        const Error error = system_error("could not write", path);
        unlink(fresh.c_str());
        return error;
    }
    return Ok{};
}

// ---- Files that people edit ----

Result<EditedFile> read_edited_file(const std::string &path, size_t max_bytes) {
    const UniqueFd fd(open(path.c_str(), O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOCTTY));
    struct stat status{};
    if (!fd || fstat(fd.get(), &status) != 0) {
        return Error{strerror(errno)};
    }
    if (!S_ISREG(status.st_mode)) {
        return Error{"not a regular file"};
    }
    SecretText text;
    std::vector<char, WipingAllocator<char>> chunk(64 * 1024);
    while (text.view().size() <= max_bytes) {
        const ssize_t n = read(fd.get(), chunk.data(), chunk.size());
        if (n < 0 && errno != EINTR) {
            return Error{strerror(errno)};
        }
        if (n == 0) {
            const std::string_view own = without_byte_order_mark(text.view());
            const bool has_byte_order_mark = own.size() != text.view().size();
            auto lines = as_utf8_lines(own);
            return EditedFile{.text = lines                 ? std::move(*lines)
                                      : has_byte_order_mark ? SecretText(own)
                                                            : std::move(text),
                              .mode = status.st_mode & 07777,
                              .owner = status.st_uid,
                              .has_byte_order_mark = has_byte_order_mark};
        }
        text.append({chunk.data(), n < 0 ? 0 : static_cast<size_t>(n)});
    }
    return make_error("larger than {} bytes", max_bytes);
}

Status replace_edited_file(const std::string &path, std::string_view text) {
    std::string temporary = path + ".XXXXXX";
    const UniqueFd fd(mkostemp(temporary.data(), O_CLOEXEC)); // mode 0600
    if (!fd) {
        return Error{strerror(errno)};
    }
    struct stat old{};
    const bool keeps_owner = stat(path.c_str(), &old) != 0 || (fchown(fd.get(), old.st_uid, old.st_gid) == 0 &&
                                                               fchmod(fd.get(), old.st_mode & 07777) == 0);
    if (!keeps_owner || !write_all(fd.get(), text) || fsync(fd.get()) != 0 ||
        rename(temporary.c_str(), path.c_str()) != 0) {
        const int error = errno;
        unlink(temporary.c_str());
        return Error{strerror(error)};
    }
    return Ok{};
}

std::string_view without_byte_order_mark(std::string_view text) {
    constexpr std::string_view kMark = "\xef\xbb\xbf";
    return text.starts_with(kMark) ? text.substr(kMark.size()) : text;
}

} // namespace pgbalancer
