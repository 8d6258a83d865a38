#include "child/password_entry.h"

#include "common/scram_keys.h"
#include "common/userlist.h"

#include <string>
#include <utility>

namespace pgbalancer {

namespace {

constexpr size_t kMostNameBytes = 63; // PostgreSQL's limit for a name

Error complaint(std::string text) { return {.message = std::move(text)}; }

Status check_name(std::string_view user) {
    if (user.empty() || user.size() > kMostNameBytes) {
        return complaint("a user name must be 1 to 63 bytes long");
    }
    if (user.front() == '#' || user.find_first_of(std::string_view(":\r\n\0", 4)) != std::string_view::npos) {
        return complaint("pool_passwd cannot list a user whose name begins with # or contains a colon or a line break");
    }
    return Ok{};
}

} // namespace

Result<Secret> make_secret(PasswordNotation notation, std::string_view user, std::string_view password) {
    if (password.empty()) {
        return complaint("empty password");
    }
    if (password.find_first_of(std::string_view("\r\n\0", 3)) != std::string_view::npos) {
        return complaint("a password must not contain a line break or a zero byte");
    }
    if (notation == PasswordNotation::plain) {
        return Secret(PlainSecret{SecretText(password)});
    }
    if (password.starts_with("SCRAM-SHA-256$") || password.starts_with("md5")) {
        const Result<Secret> hash = parse_secret(password);
        if (hash && !std::holds_alternative<PlainSecret>(*hash)) {
            return *hash;
        }
    }
    if (notation == PasswordNotation::md5) {
        auto hex = md5_hex(password, user);
        return hex ? Result<Secret>(Secret(Md5Secret{std::move(*hex)}))
                   : complaint("could not compute MD5 hash: forbidden by OpenSSL's configuration");
    }
    return Secret(new_verifier(password));
}

Result<SecretText> with_password_entry(std::string_view text, std::string_view user, const Secret &secret) {
    if (const Status good = check_name(user); !good) {
        return good.error();
    }
    if (is_userlist(text)) {
        return complaint("cannot change a file in pgbouncer's userlist.txt format; convert the file with \"pgbalancer "
                         "import --output-directory=DIR pgbouncer.ini\"");
    }
    const std::string before = std::string(user) + ":";
    size_t at = text.size(); // offset of the user's line; `size` is its length without the line break
    size_t size = 0;
    for (size_t begin = 0; begin < text.size();) {
        const std::string_view line = text.substr(begin, text.find('\n', begin) - begin);
        if (line.starts_with(before)) {
            if (at != text.size()) {
                return complaint("user \"" + std::string(user) + "\" is listed twice; delete one of the lines");
            }
            at = begin;
            size = line.size() - (line.ends_with('\r') ? 1 : 0);
        }
        begin += line.size() + 1;
    }
    SecretText result(text.substr(0, at));
    if (at == text.size() && !text.empty() && !text.ends_with('\n')) {
        result.append("\n");
    }
    result.append(before);
    result.append(format_secret(secret).view());
    result.append(at == text.size() ? "\n" : text.substr(at + size));
    return result;
}

} // namespace pgbalancer
