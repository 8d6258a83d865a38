// server_service.h: the server service, which acts on the PostgreSQL servers of this machine for other accounts.
//
// systemd starts it as root for each connection to pgbalancer-server.socket. It knows only Debian's clusters, and
// grants two rights:
//
//   - pgbalancer's account may send a ServerRequest, if root has enabled pgbalancer-member.socket. The service becomes
//     the cluster's owner, and runs pgbalancer-server.
//   - A cluster's owner may have that cluster's systemd unit started. pgbalancer-server asks for this, also when it
//     has come by ssh or sudo.
//
// Root has both rights. /etc/postgresql belongs to the account postgres, so the service takes only two things from
// there: the name of a unit postgresql@VERSION-NAME, and an account other than root.
#pragma once

#include <string>
#include <string_view>

namespace pgbalancer {

// Returns true if root lets pgbalancer's account act on this machine's servers. The systemd units name a file for that.
bool has_server_consent();

// Serves the connection `socket`, and blocks until the action has ended. Kills the action if the caller goes away.
// May change this process's account and environment.
void serve_server_connection(int socket, const std::string &service_account);

// Returns the message with which a cluster's owner asks that the unit be started, or only whether it would be.
std::string unit_request_text(std::string_view data_directory, bool only_check);

} // namespace pgbalancer
