#include "child/login/auth_identity.h"

#include <cerrno>
#include <cstdio>
#include <cstring>
#include <memory>
#include <pwd.h>
#include <sys/socket.h>
#include <utility>
#include <vector>

namespace pgbalancer {

namespace {

IdentityCheck not_by(const char *kind, std::string_view user, std::string log_detail) {
    return {.match = HbaMatch::no,
            .refusal = {.sqlstate = "28000",
                        .message = std::string(kind) + " authentication failed for user \"" + std::string(user) + "\"",
                        .detail = {},
                        .log_detail = std::move(log_detail)}};
}

// Checks that `name` maps to the requested user. `what` says where the name comes from, for the log.
IdentityCheck check_name(const char *kind, std::string_view what, std::string_view name, const HbaRule &rule,
                         const HbaRequest &request, const IdentMaps &maps) {
    const HbaMatch match = maps.allow(rule.map, name, request.user, request.members);
    if (match != HbaMatch::no) {
        return {.match = match};
    }
    return not_by(kind, request.user,
                  std::string(what) + " is \"" + std::string(name) + "\", " +
                      (rule.map.empty() ? "which differs from the user name"
                                        : "which map \"" + rule.map + "\" does not map to this user"));
}

struct CloseFile {
    void operator()(FILE *file) const { fclose(file); }
};

} // namespace

IdentityCheck check_certificate(const HbaRule &rule, const HbaRequest &request, const IdentMaps &maps) {
    if (rule.client_cert == HbaRule::ClientCert::off) {
        return {};
    }
    if (!request.client_cert_verified) {
        return {.match = HbaMatch::no,
                .refusal = {.sqlstate = "28000",
                            .message = "connection requires a valid client certificate",
                            .detail = {},
                            .log_detail = rule.place()}};
    }
    if (rule.client_cert == HbaRule::ClientCert::verify_ca) {
        return {};
    }
    const std::string_view name = rule.client_name_is_dn ? request.client_cert_dn : request.client_cert_cn;
    return name.empty()
               ? not_by("certificate", request.user, "client certificate contains no user name")
               : check_name("certificate", rule.client_name_is_dn ? "the certificate's DN" : "the certificate's CN",
                            name, rule, request, maps);
}

IdentityCheck check_peer(const HbaRule &rule, const HbaRequest &request, const Result<std::string> &account,
                         const IdentMaps &maps) {
    return account ? check_name("Peer", "the operating system user", *account, rule, request, maps)
                   : not_by("Peer", request.user, account.error().message);
}

Result<std::string> account_of_peer(int socket) {
    const auto failure = [](std::string why) { return Error{std::move(why)}; };
    ucred peer{};
    socklen_t size = sizeof peer;
    if (getsockopt(socket, SOL_SOCKET, SO_PEERCRED, &peer, &size) != 0 || size != sizeof peer) {
        return failure(std::string("could not get peer credentials: ") + strerror(errno));
    }
    const std::unique_ptr<FILE, CloseFile> accounts(fopen("/etc/passwd", "re"));
    if (accounts == nullptr) {
        return failure(std::string("/etc/passwd: ") + strerror(errno));
    }
    std::vector<char> room(64 * 1024);
    passwd entry{};
    passwd *found = nullptr;
    while (fgetpwent_r(accounts.get(), &entry, room.data(), room.size(), &found) == 0) {
        if (entry.pw_uid == peer.uid) {
            return std::string(entry.pw_name);
        }
    }
    return failure("/etc/passwd has no user with ID " + std::to_string(peer.uid));
}

} // namespace pgbalancer
