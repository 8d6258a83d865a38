#include "cli/setup/admission.h"

#include "common/own_machine.h"
#include "pgclient/server_text.h"

namespace pgbalancer {

// SQLSTATE 28000 means that no pg_hba.conf rule admits the login, or that a method without passwords has failed; some
// packages use such methods for local connections. A wrong password is 28P01 instead.
std::optional<std::string> missing_admission(const ServerAddress &server, const std::string &reason) {
    if (find_sqlstate(reason) != "28000" || server.host.starts_with('/')) {
        return std::nullopt;
    }
    if (reason.find("client certificate") != std::string::npos) {
        return "the server requires a client certificate: set backend_ssl_cert and backend_ssl_key";
    }
    const std::string address = own_address_towards(server.host, server.port);
    const std::string network =
        address.empty() ? "ADDRESS/32" : address + (address.find(':') == std::string::npos ? "/32" : "/128");
    return fmt::format("add this line at the top of the server's pg_hba.conf (it also admits pgbalancer's clients), "
                       "then run SELECT pg_reload_conf():\n      host all all {} scram-sha-256",
                       network);
}

} // namespace pgbalancer
