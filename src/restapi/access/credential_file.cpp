#include "restapi/access/credential_file.h"

#include "common/edited_file.h"
#include "common/file_text.h"
#include "common/typed_text.h"
#include "common/words.h"

#include <algorithm>
#include <cerrno>
#include <unistd.h>

namespace pgbalancer {

namespace {

constexpr size_t kMostBytes = 1 << 20;
constexpr size_t kLongestName = 64;

std::string line_of(const Credential &credential) {
    return credential.name + ":" + std::string(access_name(credential.access)) + ":" + credential.secret + "\n";
}

// Replaces the line for `name` with `line`, or appends `line` if there is none. An empty `line` removes the entry.
std::string replace_line(std::string_view text, std::string_view name, const std::string &line) {
    std::string result;
    bool found = false;
    while (!text.empty()) {
        const std::string_view row = take_until(text, '\n');
        const std::string_view entry = without_outer_blanks(row);
        if (entry.substr(0, entry.find(':')) == name && entry.size() > name.size()) {
            result += line;
            found = true;
        } else {
            result.append(row).append("\n");
        }
    }
    return found ? result : result + line;
}

} // namespace

bool is_credential_name(std::string_view name) {
    return !name.empty() && name.size() <= kLongestName && std::ranges::all_of(name, [](char c) {
        return (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c == '.' || c == '_' ||
               c == '@' || c == '-';
    });
}

Result<std::vector<Credential>> parse_credentials(std::string_view text, const std::string &path) {
    std::vector<Credential> credentials;
    for (int line = 1; !text.empty(); line++) {
        const std::string_view row = without_outer_blanks(take_until(text, '\n'));
        if (row.empty() || row.starts_with('#')) {
            continue;
        }
        const auto wrong = [&](const char *why) { return Error{path + ":" + std::to_string(line) + ": " + why}; };
        const size_t first = row.find(':');
        const size_t second = first == std::string_view::npos ? first : row.find(':', first + 1);
        if (second == std::string_view::npos) {
            return wrong("expected name:role:secret");
        }
        const auto access = access_named(row.substr(first + 1, second - first - 1));
        if (!access) {
            return wrong("the role must be viewer, operator or admin");
        }
        const std::string_view name = row.substr(0, first);
        if (!is_credential_name(name)) {
            return wrong("a name may contain only letters, digits and the characters . _ @ -");
        }
        if (std::ranges::find(credentials, name, &Credential::name) != credentials.end()) {
            return wrong("duplicate name");
        }
        credentials.push_back({.name = std::string(name),
                               .access = *access,
                               .secret = std::string(row.substr(second + 1)),
                               .line = line});
    }
    return credentials;
}

Result<std::vector<Credential>> load_credentials(const std::string &path, MissingFile missing) {
    if (missing == MissingFile::is_empty && access(path.c_str(), F_OK) != 0 && errno == ENOENT) {
        return std::vector<Credential>();
    }
    const auto file = read_edited_file(path, kMostBytes);
    return file ? parse_credentials(file->text.view(), path)
                : Error{"cannot read \"" + path + "\": " + file.error().message};
}

std::string with_credential(std::string_view text, const Credential &credential) {
    return replace_line(text, credential.name, line_of(credential));
}

std::string without_credential(std::string_view text, std::string_view name) { return replace_line(text, name, {}); }

Status save_credentials(const std::string &path, const std::vector<Credential> &credentials) {
    std::string text = "# name:role:secret, written by pgbalancer\n";
    for (const Credential &credential : credentials) {
        text += line_of(credential);
    }
    return replace_file(path, text, 0600);
}

} // namespace pgbalancer
