// credential_file.h: the file format for users and API keys: lines of name:role:secret. Empty lines and lines that
// begin with '#' are skipped. Works in any process. Only load_credentials() and save_credentials() access the disk.
#pragma once

#include "common/result.h"
#include "restapi/access/caller.h"

#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct Credential {
    std::string name; // letters, digits, and any of ._@-
    Access access = Access::viewer;
    std::string secret; // a verifier or a hash, never the password or key itself
    int line = 0;       // line number in the file
};

bool is_credential_name(std::string_view name);

// Fails as a whole if any line is invalid. Error messages name the line and never quote a secret.
Result<std::vector<Credential>> parse_credentials(std::string_view text, const std::string &path);
enum class MissingFile : uint8_t { is_error, is_empty };
Result<std::vector<Credential>> load_credentials(const std::string &path, MissingFile missing);
// Return the text of a hand-edited file with one entry added, replaced or removed. All other lines are kept.
std::string with_credential(std::string_view text, const Credential &credential);
std::string without_credential(std::string_view text, std::string_view name);

// Replaces the file as a whole; only its owner may read it.
Status save_credentials(const std::string &path, const std::vector<Credential> &credentials);

} // namespace pgbalancer
