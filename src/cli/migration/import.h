// import.h: converts a pgpool.conf or a pgbouncer.ini to a pgbalancer configuration.
//
// Reads the file, its includes and the password files that it names; writes nothing. config/foreign_parameters.h lists
// how each parameter is converted. Parameters that need more than renaming are handled in pgpool_*.cpp and
// pgbouncer_*.cpp of src/cli/migration.
#pragma once

#include "common/auth_crypto.h"
#include "common/result.h"
#include "config/foreign_parameters.h"

#include <functional>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

struct ImportRequest {
    std::string path;
    std::vector<std::string> accepted; // parameters whose loss the user accepts (--accept)
    // The output directory, which also gets its own pool_passwd and pool_hba.conf. If empty, only the configuration is
    // made, and it refers to the original files.
    std::string directory;
    std::string fresh_secret;                                    // used as wd_authkey if the source has no usable key
    std::string account;                                         // the account that will run pgbalancer
    std::function<bool(const std::string &directory)> may_write; // whether that account may create files there
};

enum class RemarkKind : uint8_t { changed, dropped, lost, to_do, refused };

struct ImportRemark {
    RemarkKind kind;
    std::string subject; // the setting with its file and line; never contains a secret
    std::string text;
};

struct ImportedConfiguration {
    std::string text; // the text of the new configuration
    std::optional<SecretText> pool_passwd;
    std::optional<std::string> pool_hba;
    std::vector<ImportRemark> remarks;
    bool has_secrets = false; // `text` contains a password or key
    bool refused = false;     // a remark has the kind `refused`, so the result must not be used
};

// Returns an error if the file cannot be read, is a userlist.txt, or is a pgpool.conf without settings. Other mistakes
// in the file become remarks.
Result<ImportedConfiguration> import_configuration(const ImportRequest &request);

} // namespace pgbalancer
