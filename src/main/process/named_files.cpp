#include "main/process/named_files.h"

#include "common/private_keys.h"
#include "restapi/restapi.h"

#include <algorithm>
#include <iterator>
#include <sys/stat.h>

namespace pgbalancer {

CredentialProblems check_named_files(const Config &config) {
    CredentialProblems problems = check_credentials(config);
    std::ranges::move(check_rest_api_files(config), std::back_inserter(problems.errors));
    std::ranges::move(open_secrets(config), std::back_inserter(problems.warnings));
    return problems;
}

void learn_private_keys(const Config &config) {
    std::vector<std::string> keys{config.ssl_key, config.rest_api_ssl_key, config.wd_ssl_key};
    for (const BackendConfig &backend : config.backends) {
        keys.push_back(backend.ssl_key);
    }
    for (const std::string &key : keys) {
        if (!key.empty()) {
            (void)read_private_key(key); // the process that uses the key reports errors
        }
    }
}

// Not checked here: TLS keys for clients and servers, which are refused if too open, and pool_passwd, which is checked
// when it is read.
std::vector<std::string> open_secrets(const Config &config) {
    std::vector<std::string> open;
    for (const auto &[name, path] : {std::pair{"rest_api_ssl_key", &config.rest_api_ssl_key},
                                     {"wd_ssl_key", &config.wd_ssl_key},
                                     {"rest_api_users_file", &config.rest_api_users_file},
                                     {"rest_api_keys_file", &config.rest_api_keys_file}}) {
        struct stat status {};
        const bool named = !path->empty() && stat(path->c_str(), &status) == 0;
        // A file that root owns may be readable by its group: that is how other accounts are given access.
        const mode_t others = S_IRWXO | (status.st_uid == 0 ? S_IWGRP | S_IXGRP : S_IRWXG);
        if (named && (status.st_mode & others) != 0) {
            open.push_back(std::string(name) + ": group or others have access to \"" + *path +
                           "\": its mode should be 0600");
        }
    }
    return open;
}

} // namespace pgbalancer
