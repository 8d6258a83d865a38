// machine_setup.h: what `init --cluster` and `join` both need to know about this machine, and do to it.
//
// For commands that root runs. The functions block, unless they are marked as pure.
#pragma once

#include "common/result.h"
#include "config/config.h"

#include <cstdint>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

// ---- This machine ----

struct SiteMachine {
    std::string name; // the short host name, in lower case
    std::string host; // the name or address under which the other machines reach this one
};

// `host_option` is the value of --host, or empty. Without it, the host is the machine's full name if DNS, and not just
// /etc/hosts, gives its address for that name. Otherwise it is the address. Among several networks, the one that leads
// to `neighbor` counts; that is another host of the site, or empty.
Result<SiteMachine> find_this_machine(const std::string &host_option, const std::string &neighbor);

// ---- Debian's PostgreSQL clusters ----

struct DebianCluster {
    std::string version; // "15"
    std::string name;    // "main"
    uint16_t port = 0;
    bool is_running = false;
    bool is_standby = false;
    bool has_programs = true; // false after the package of this version was removed
    std::string supervisor;   // "patroni" or "pacemaker", if postgresql-common knows that such a tool runs the cluster
    std::string owner;        // the account
    std::string data_directory;

    std::string label() const { return version + "/" + name; }
    std::string config_directory() const { return "/etc/postgresql/" + label(); }
    std::string unit() const { return "postgresql@" + version + "-" + name + ".service"; }
};

// Fails if postgresql-common is not installed.
Result<std::vector<DebianCluster>> list_debian_clusters();
// Parses the output of `pg_lsclusters`. Pure.
std::vector<DebianCluster> parse_debian_clusters(std::string_view text);

// Fails if Debian's systemd unit cannot start a cluster with this name. Pure.
Status check_cluster_name(const std::string &name);

// ---- Programs ----

using ProgramEnvironment = std::vector<std::pair<std::string, std::string>>;

// Runs a program without a shell, and without libpq's variables. Returns its standard output. If the exit code is not
// 0, the error has the program's standard error. No word may be a secret; use `environment` for those.
Result<std::string> program_output(const std::vector<std::string> &words, const ProgramEnvironment &environment = {});
// Likewise, as another account.
Result<std::string> program_output_as(const std::string &account, std::vector<std::string> words,
                                      const ProgramEnvironment &environment = {});
// Discards the output of a program, and keeps its error.
inline Status status_of_program(const Result<std::string> &output) { return output ? Status(Ok{}) : output.error(); }
// Runs pg_ctlcluster, past the cluster's unit.
Status control_cluster(const DebianCluster &cluster, const char *action);

// ---- The user ----

// Asks whether to continue, if standard input is a terminal. Otherwise only a `grave_change`, such as "restart
// PostgreSQL", is refused. `yes` is the option --yes.
Status ask_for_consent(bool yes, std::string_view grave_change = {});

// ---- Checks that change nothing ----

// Fails unless this machine can be part of a site: the caller is root, systemd runs and has pgbalancer's units, the
// program has the watchdog, and `config_file` is the file that the units use.
Status check_site_machine(const std::string &config_file);

// Fails if the server service does not know the cluster. Passes if that service cannot be asked yet.
Status check_server_service_knows(const std::string &data_directory);

// Fails if another program uses a port that a member with this configuration needs.
Status check_site_ports(const Config &config);

// Fails unless the virtual address lies in a network of this machine, and is free. Only IPv4 is probed for other users.
Status check_virtual_address_is_free(const std::string &address);

// ---- Changes ----

// Writes this member's number into the file beside `config_file`.
Status write_member_number(const std::string &config_file, int number);

// Enables the units of a member, and starts those that do not run. The configuration must be complete.
Status prepare_machine();

// ---- Settings (pure) ----

struct SiteMachineEntry {
    int number = 0; // of the member and of the node
    SiteMachine machine;
    uint16_t server_port = 0; // 0 = the machine has no server
    std::string data_directory = {};
    bool is_witness = false;
};

// Returns the changes for merge_overrides() that make the machine a member, and its server a node. They also remove
// what a former machine with this number had, and this one has not. Pass the site's `config`, for its port.
Result<std::string> machine_overrides(const SiteMachineEntry &entry, const Config &config);

// The pools are sized for at least this many members that serve clients.
inline constexpr int kPlannedMembers = 3;

// Returns num_init_children for a new site. All machines get this value, however many cores they have.
int site_workers(int max_connections, int cores);
// Returns the highest max_pool with which all members fit into max_connections, whatever databases and users their
// clients use. That includes the connections outside the pools. Returns 0 if they cannot fit.
int site_max_pool(int max_connections, int serving_members, int workers);

} // namespace pgbalancer
