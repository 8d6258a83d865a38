// outside_command.h: runs operators' commands in a separate systemd service, if one is installed.
//
// pgbalancer's own service has few rights, and systemd ends all its processes when it stops. A recovery command may
// need more rights, and the server that it starts must keep running. So the forked child sends the command to a socket,
// for which systemd starts `pgbalancer run-command`. The child stands in for the command: it exits with the command's
// status, and the command is killed if the child dies.
#pragma once

#include <string>
#include <utility>
#include <vector>

namespace pgbalancer {

// Returns the path of the command service's socket. Empty if there is none; commands then run in pgbalancer's service.
std::string outside_socket();

// Called in the child after fork: runs the command in the command service. Returns only if it could not be sent.
void stand_in_for_command(const std::string &socket, const std::string &text,
                          const std::vector<std::pair<std::string, std::string>> &environment, int output, int errors);

// Implements `pgbalancer run-command`: runs the command received on standard input, a socket. Returns the exit code.
int run_outside_command();

} // namespace pgbalancer
