#include "pgclient/environment.h"

#include <cstdlib>
#include <pwd.h>
#include <string_view>
#include <unistd.h>

namespace pgbalancer {

// Variables are matched by prefix, because PQconndefaults() omits some that libpq reads, such as PGTZ and PGREQUIRESSL.
Environment forget_libpq_environment() {
    Environment found;
    for (char **variable = environ; variable != nullptr && *variable != nullptr; variable++) {
        const std::string_view text = *variable;
        const size_t end = text.find('=');
        if (text.starts_with("PG") && end != std::string_view::npos) {
            found.emplace_back(text.substr(0, end), text.substr(end + 1));
        }
    }
    for (const auto &[name, value] : found) {
        unsetenv(name.c_str());
    }
    // A process started by root may still have root's HOME. libpq would look for a certificate there, and fail.
    const char *home = getenv("HOME");
    const passwd *account = getpwuid(geteuid());
    if (account != nullptr && (home == nullptr || access(home, X_OK) != 0)) {
        setenv("HOME", account->pw_dir, 1);
    }
    return found;
}

std::string login_name(const std::string &configured) {
    if (!configured.empty()) {
        return configured;
    }
    const passwd *user = getpwuid(geteuid());
    return user != nullptr ? user->pw_name : "pgbalancer";
}

} // namespace pgbalancer
