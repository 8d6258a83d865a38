#include "cli/setup/installation.h"

#include "cli/setup/borrowed_account.h"
#include "common/edited_file.h"
#include "common/random.h"
#include "common/system_error.h"
#include "common/tcp_listener.h"
#include "common/writable_directory.h"

#include <algorithm>
#include <array>
#include <filesystem>
#include <fmt/format.h>
#include <pg_config_manual.h>
#include <pwd.h>
#include <sys/stat.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

bool is_free(uint16_t port, const std::string &address) { return static_cast<bool>(listen_tcp(port, address)); }

void avoid_taken(const PresentConfiguration &present, const char *parameter, uint16_t port, const std::string &address,
                 DraftPart &part) {
    constexpr uint16_t kMostTries = 100;
    if (present.says(parameter) || is_free(port, address)) {
        return;
    }
    for (uint16_t next = port + 1; next < port + kMostTries; next++) {
        if (is_free(next, address)) {
            part.settings.emplace_back(parameter, std::to_string(next));
            return;
        }
    }
}

} // namespace

Result<ServiceOwner> find_service_owner(const std::string &work_dir) {
    const passwd *account = nullptr;
    struct stat status {};
    if (geteuid() != 0) {
        account = getpwuid(geteuid());
        return ServiceOwner{.name = account != nullptr ? account->pw_name : "", .user = geteuid(), .group = getegid()};
    }
    if (stat(work_dir.c_str(), &status) == 0 && status.st_uid != 0) {
        account = getpwuid(status.st_uid);
    }
    for (const char *name : {"pgbalancer", "postgres"}) {
        account = account != nullptr ? account : getpwnam(name);
    }
    if (account == nullptr) {
        return Error{"the service account does not exist; create it with: useradd --system pgbalancer"};
    }
    return ServiceOwner{.name = account->pw_name, .user = account->pw_uid, .group = account->pw_gid};
}

DraftPart draft_own_places() {
    return {.comment = "pgbalancer keeps its state next to this file.",
            .settings = {{"work_dir", "state"}, {"pid_file_name", "state/pgbalancer.pid"}}};
}

bool may_write(const ServiceOwner &owner, const std::string &directory) {
    const BorrowedAccount borrowed(owner.user, owner.group);
    return is_writable_directory(directory);
}

DraftPart draft_sockets(const PresentConfiguration &present, const ServiceOwner &owner) {
    DraftPart part{.comment = "The last directory is where psql looks for sockets on this machine.", .settings = {}};
    const std::string usual = DEFAULT_PGSOCKET_DIR;
    std::vector<std::string> directories = present.config.unix_socket_directories;
    if (std::ranges::find(directories, usual) == directories.end() && may_write(owner, usual)) {
        directories.push_back(usual);
        part.settings.emplace_back("unix_socket_directories", fmt::format("{}", fmt::join(directories, ", ")));
    }
    return part;
}

DraftPart draft_free_ports(const PresentConfiguration &present) {
    DraftPart part{.comment = "The default port was already in use.", .settings = {}};
    const Config &config = present.config;
    avoid_taken(present, "port", config.port, "localhost", part);
    avoid_taken(present, "rest_api_port", config.rest_api_port, config.rest_api_hostname, part);
    return part;
}

Status provide_parent(const std::string &file) {
    const std::filesystem::path directory = std::filesystem::path(file).parent_path();
    std::error_code error;
    std::filesystem::create_directories(directory, error);
    if (!error && access(directory.c_str(), W_OK) == 0) {
        return Ok{};
    }
    return make_error("\"{}\" is not writable: run this command as root, or with --directory=DIR", directory.string());
}

Status provide_directory(const std::string &path, const ServiceOwner &owner) {
    std::error_code error; // ignored: mkdir() then fails, too
    std::filesystem::create_directories(std::filesystem::path(path).parent_path(), error);
    if (mkdir(path.c_str(), 0750) != 0) {
        return errno == EEXIST ? Status(Ok{}) : system_error("could not create", path);
    }
    return geteuid() != 0 || chown(path.c_str(), owner.user, owner.group) == 0
               ? Status(Ok{})
               : system_error("could not change the owner of", path);
}

// Restricts an existing file that all users may access, because the file may now contain passwords.
Status write_for_service(const std::string &name, std::string_view text, const ServiceOwner &owner, FileRight right) {
    std::error_code error;
    const std::string path = std::filesystem::weakly_canonical(name, error); // resolve a symbolic link, so it is kept
    struct stat before {};
    const bool keeps = stat(path.c_str(), &before) == 0 && (before.st_mode & S_IRWXO) == 0;
    if (const Status written = replace_edited_file(path, text); !written) {
        return make_error("could not write \"{}\": {}", path, written.error().message);
    }
    if (keeps) {
        return Ok{};
    }
    const bool is_roots = geteuid() == 0 && right == FileRight::read;
    const bool given = (geteuid() != 0 || chown(path.c_str(), is_roots ? 0 : owner.user, owner.group) == 0) &&
                       chmod(path.c_str(), is_roots ? 0640 : 0600) == 0;
    return given ? Status(Ok{}) : system_error("could not change the owner of", path);
}

std::string new_password() {
    std::array<unsigned char, 16> bytes{};
    random_bytes(bytes);
    return fmt::format("{:02x}", fmt::join(bytes, ""));
}

} // namespace pgbalancer
