#include "bctl/private_file.h"

#include "common/edited_file.h"
#include "common/unique_fd.h"

#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

namespace pgbalancer::bctl {

namespace {

constexpr size_t kMaxFileBytes = 1024 * 1024;

Failure failure(ExitCode code, const std::string &path, int error) {
    return {.code = code, .message = path + ": " + strerror(error)};
}

// A file in an inaccessible directory counts as missing: in containers, HOME may belong to another user.
bool may_enter_directory_of(const std::string &path) {
    return access(path.substr(0, path.rfind('/') + 1).c_str(), X_OK) == 0;
}

} // namespace

Attempt<PrivateFile> read_private_file(const std::string &path) {
    PrivateFile file;
    const UniqueFd fd(open(path.c_str(), O_RDONLY | O_CLOEXEC));
    if (!fd && (errno == ENOENT || errno == ENOTDIR || (errno == EACCES && !may_enter_directory_of(path)))) {
        return file;
    }
    struct stat status {};
    if (!fd || fstat(fd.get(), &status) != 0) {
        return failure(ExitCode::usage, path, errno);
    }
    file.open_to_others = (status.st_mode & (S_IRWXG | S_IRWXO)) != 0;
    char buffer[4096];
    ssize_t n = 0;
    while ((n = read(fd.get(), buffer, sizeof(buffer))) > 0) {
        file.text.append(buffer, static_cast<size_t>(n));
        if (file.text.size() > kMaxFileBytes) {
            return failure(ExitCode::usage, path, EFBIG);
        }
    }
    file.text = std::string(without_byte_order_mark(file.text));
    return n == 0 ? Attempt<PrivateFile>(std::move(file)) : failure(ExitCode::usage, path, errno);
}

Attempt<Ok> replace_private_file(const std::string &path, const std::string &text) {
    const Status replaced = replace_edited_file(path, text);
    return replaced ? Attempt<Ok>(Ok{})
                    : Failure{.code = ExitCode::failed, .message = path + ": " + replaced.error().message};
}

} // namespace pgbalancer::bctl
