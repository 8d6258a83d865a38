// initialisation_files.cpp: writes the files of `pgbalancer init`: the configuration, and the files that it names.
#include "cli/initialisation.h"

#include "cli/setup/borrowed_account.h"
#include "common/host_port.h"
#include "common/scram_keys.h"

#include <fcntl.h>
#include <filesystem>
#include <unistd.h>

namespace pgbalancer {

namespace {

constexpr const char *kAdministrator = "admin";

} // namespace

Status Initialisation::write() {
    for (const std::string &directory :
         {config_.work_dir, std::string(std::filesystem::path(config_.pid_file_name).parent_path())}) {
        if (Status made = provide_directory(directory, owner_); !made) {
            return made;
        }
    }
    if (Status written = write_companions(); !written || text_ == present_.text) {
        return written;
    }
    report_.did("Written", config_file_);
    return write_for_service(config_file_, text_, owner_, FileRight::read);
}

Status Initialisation::write_companions() {
    const auto is_missing = [](const std::string &path) { return !path.empty() && access(path.c_str(), F_OK) != 0; };
    if (is_missing(config_.pool_passwd)) {
        const char *text = "# One user:secret line for each user whose password is not fetched from the servers. To "
                           "add one: pgbalancer passwd USER\n";
        if (Status written = write_for_service(config_.pool_passwd, text, owner_, FileRight::write); !written) {
            return written;
        }
    }
    if (!is_missing(config_.rest_api_users_file)) {
        return Ok{};
    }
    const std::string password = new_password();
    report_.did("REST API", "http://" + host_and_port(config_.rest_api_hostname, config_.rest_api_port) + ", user " +
                                kAdministrator + ", password " + password + " (shown only now)");
    return write_for_service(config_.rest_api_users_file,
                             std::string(kAdministrator) + ":admin:" + format_verifier(new_verifier(password)) + "\n",
                             owner_, FileRight::write);
}

// Reports the TLS files for server connections that the service's account cannot read.
void Initialisation::look_for_unreadable() {
    for (const std::string *path :
         {&config_.backend_ssl_ca_cert, &config_.backend_ssl_crl_file, &config_.backend_ssl_cert}) {
        const BorrowedAccount borrowed(owner_.user, owner_.group);
        if (borrowed && !path->empty() && *path != kSystemAuthorities &&
            faccessat(AT_FDCWD, path->c_str(), R_OK, AT_EACCESS) != 0) {
            report_.left("the service runs as " + owner_.name + ", and that account cannot read " + *path);
        }
    }
}

} // namespace pgbalancer
