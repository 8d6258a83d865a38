// installation.h: the locations and owners of the files that `pgbalancer init` creates, and functions to write them.
#pragma once

#include "cli/setup/configuration_draft.h"
#include "common/result.h"

#include <string>
#include <string_view>
#include <sys/types.h>

namespace pgbalancer {

// The account that the service runs as.
struct ServiceOwner {
    std::string name;
    uid_t user = 0;
    gid_t group = 0;
};
// When run as root, returns the owner of work_dir unless that is root, else the account pgbalancer, else postgres. When
// run as another account, returns that account.
Result<ServiceOwner> find_service_owner(const std::string &work_dir);

// Whether the service account may create files in the directory.
bool may_write(const ServiceOwner &owner, const std::string &directory);

// Drafts the settings that put pgbalancer's state and PID file next to its configuration file.
DraftPart draft_own_places();
// Adds libpq's default directory to unix_socket_directories, if the parameter is unset and the service may write there.
DraftPart draft_sockets(const PresentConfiguration &present, const ServiceOwner &owner);
// Drafts a free port for each unset port parameter whose default is in use. Opens the ports briefly to test them.
DraftPart draft_free_ports(const PresentConfiguration &present);

// Creates the directory that will hold `file`, and checks that it is writable.
Status provide_parent(const std::string &file);
// Creates a directory that the service account owns. An existing directory is left unchanged.
Status provide_directory(const std::string &path, const ServiceOwner &owner);
// write_for_service() gives a new file to the service account; when run as root, a file with FileRight::read belongs to
// root and the service's group instead. An existing file keeps its owner and mode, unless all users have access to it.
enum class FileRight : uint8_t { read, write };
Status write_for_service(const std::string &path, std::string_view text, const ServiceOwner &owner, FileRight right);

// Returns 16 random bytes as hexadecimal digits.
std::string new_password();

} // namespace pgbalancer
