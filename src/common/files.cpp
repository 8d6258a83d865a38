#include "common/files.h"

#include "common/descriptors.h"
#include "common/text.h"
#include "common/unique_fd.h"

#include <cerrno>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <sys/stat.h>

namespace pgbalancer {

namespace {

enum class Durability { synced, scratch };

// Syncs a file or directory. As in PostgreSQL, it is no error if this account cannot open the path, or if the file
// system cannot sync it.
bool sync_path(const char *path) {
    const UniqueFd fd(open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK));
    return (fd && fsync(fd.get()) == 0) || errno == EACCES || errno == EINVAL;
}

bool sync_parent(const std::string &path) {
    const std::filesystem::path parent = std::filesystem::path(path).parent_path();
    return sync_path(parent.empty() ? "." : parent.c_str());
}

// Fills the new file `fresh`, which is open as `fd`, and puts it in the place of `path`. The content reaches the disk
// before the name does, or a power failure could leave an empty file. Sets errno if it fails.
bool put_in_place(int fd, const std::string &fresh, const std::string &path, std::string_view text,
                  Durability durability) {
    const bool syncs = durability == Durability::synced;
    if (fd < 0 || !write_all(fd, text) || (syncs && fsync(fd) != 0) || rename(fresh.c_str(), path.c_str()) != 0) {
        const int error = errno;
        unlink(fresh.c_str());
        errno = error;
        return false;
    }
    return !syncs || sync_parent(path);
}

Status replace_own_file(const std::string &path, std::string_view text, mode_t mode, Durability durability) {
    const std::string fresh = path + ".new";
    // Do not reuse a leftover file, which may have another owner and other permissions.
    unlink(fresh.c_str());
    const UniqueFd fd(open(fresh.c_str(), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, mode));
    return put_in_place(fd.get(), fresh, path, text, durability) ? Status(Ok{}) : system_error("could not write", path);
}

} // namespace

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
    return make_error("could not read \"{}\": the file is too large", path);
}

Status replace_file(const std::string &path, std::string_view text, mode_t mode) {
    return replace_own_file(path, text, mode, Durability::synced);
}

Status replace_scratch_file(const std::string &path, std::string_view text, mode_t mode) {
    return replace_own_file(path, text, mode, Durability::scratch);
}

Status remove_file(const std::string &path) {
    const bool is_gone = unlink(path.c_str()) == 0 ? sync_parent(path) : errno == ENOENT;
    return is_gone ? Status(Ok{}) : system_error("could not remove", path);
}

Status sync_entry(const std::string &path) {
    return sync_path(path.c_str()) && sync_parent(path) ? Status(Ok{}) : system_error("could not sync", path);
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
    return put_in_place(keeps_owner ? fd.get() : -1, temporary, path, text, Durability::synced)
               ? Status(Ok{})
               : Error{strerror(errno)};
}

Status write_file(const FileWrite &write) {
    if (!write.is_edited) {
        return replace_file(write.path, write.text, 0600);
    }
    const Status written = replace_edited_file(write.path, write.text);
    return written ? written : make_error("cannot write \"{}\": {}", write.path, written.error().message);
}

std::string_view without_byte_order_mark(std::string_view text) {
    constexpr std::string_view kMark = "\xef\xbb\xbf";
    return text.starts_with(kMark) ? text.substr(kMark.size()) : text;
}

} // namespace pgbalancer
