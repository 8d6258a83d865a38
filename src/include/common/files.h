// files.h: reads small files whole, and replaces them atomically, so that a reader never sees a partial file.
//
// A replacement or removal survives a power failure once its function has returned. So these functions wait for the
// disk, and the supervisor leaves them to a thread (main/storage/disk.h). No function blocks on a FIFO.
#pragma once

#include "common/passwords.h"
#include "common/result.h"

#include <fcntl.h>
#include <optional>
#include <string>
#include <string_view>
#include <sys/types.h>
#include <unistd.h>

namespace pgbalancer {

// ---- pgbalancer's own files in work_dir ----

// Returns nullopt if the file does not exist.
Result<std::optional<std::string>> read_file_text(const std::string &path);

Status replace_file(const std::string &path, std::string_view text, mode_t mode);
// Does not wait for the disk, so a power failure may leave any content. Only for a file that its reader can do without.
Status replace_scratch_file(const std::string &path, std::string_view text, mode_t mode);
// A missing file is no error.
Status remove_file(const std::string &path);
// Waits until a new file or directory is on disk, with its owner and mode.
Status sync_entry(const std::string &path);

// ---- Files that people edit ----

struct EditedFile {
    SecretText text; // UTF-8, with lines ending in \n or \r\n; may contain passwords
    mode_t mode = 0; // permission bits
    uid_t owner = 0;
    bool has_byte_order_mark = false; // the file starts with a byte-order mark, which `text` omits
};

// The error message gives the reason, without the path.
Result<EditedFile> read_edited_file(const std::string &path, size_t max_bytes);

// Owner and permissions are kept; a new file gets mode 0600. `path` must not be a link. The error message gives the
// reason, without the path.
Status replace_edited_file(const std::string &path, std::string_view text);

// A replacement of either kind, as a value. A file that is not edited gets mode 0600.
struct FileWrite {
    std::string path;
    std::string text;
    bool is_edited = false;
};
Status write_file(const FileWrite &write);

// Some editors begin UTF-8 with a byte-order mark, which is no part of the text.
std::string_view without_byte_order_mark(std::string_view text);

// Checks whether this process can create files in a directory. Uses the effective account, which root may have switched
// temporarily. Honours access control lists, which glibc's eaccess() ignores. If the result is false, errno
// gives the reason.
inline bool is_writable_directory(const std::string &path) {
    return faccessat(AT_FDCWD, path.c_str(), W_OK | X_OK, AT_EACCESS) == 0;
}

} // namespace pgbalancer
