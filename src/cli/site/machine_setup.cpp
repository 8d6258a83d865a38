#include "cli/site/machine_setup.h"

#include "cli/services/server_request.h"
#include "cli/services/server_service.h"
#include "cli/setup/server_info.h"
#include "cli/site/join_messages.h"
#include "common/clock.h"
#include "common/files.h"
#include "common/network.h"
#include "common/password_prompt.h"
#include "common/text.h"
#include "common/unique_fd.h"
#include "config.h"
#include "config/config_loader.h"
#include "config/config_reader.h"
#include "config/pool_capacity.h"
#include "main/address/network_device.h"
#include "main/process/daemon.h"
#include "main/process/subprocess.h"

#include <algorithm>
#include <array>
#include <cstdio>
#include <fmt/format.h>
#include <optional>
#include <sys/mman.h>
#include <sys/stat.h>
#include <thread>
#include <unistd.h>

namespace pgbalancer {

namespace {

constexpr const char *kMemberSocketUnit = "pgbalancer-member.socket";
constexpr const char *kServerSocketUnit = "pgbalancer-server.socket";
constexpr const char *kMainUnit = "pgbalancer.service";

// Beyond max_pool, a worker has up to four connections to check logins, and one for auth_query.
constexpr int kConnectionsBesidePools = 5;
// A worker with fewer connections would often close one pool's connection to open one for another pool.
constexpr int kConnectionsForOneWorker = 20;

// Other machines may not know such a name.
bool is_in_hosts_file(const std::string &name) {
    const auto hosts = read_file_text("/etc/hosts");
    return hosts && lower_case(hosts->value_or("")).contains(lower_case(name));
}

// Returns this machine's addresses that other machines can use for good. The virtual address is not among them.
std::vector<InterfaceAddress> lasting_addresses() {
    auto all = list_addresses();
    std::vector<InterfaceAddress> lasting = all ? std::move(*all) : std::vector<InterfaceAddress>();
    std::erase_if(lasting, [](const InterfaceAddress &own) {
        return !own.is_permanent() || !has_network({own}, own.address.family);
    });
    return lasting;
}

// Returns the device of the default route for IPv4, or 0.
int default_route_device() {
    const auto routes = read_file_text("/proc/net/route");
    for (std::string_view rest = routes && *routes ? std::string_view(**routes) : ""; !rest.empty();) {
        std::string_view line = take_until(rest, '\n');
        const std::string device(take_until(line, '\t'));
        if (take_until(line, '\t') == "00000000") {
            return device_index(device);
        }
    }
    return 0;
}

// Prefers the address that leads to `neighbor`, then that of the default route, then the only one.
std::optional<PeerAddress> main_address(std::vector<InterfaceAddress> own, const std::string &neighbor) {
    const auto source = PeerAddress::from_text(neighbor.empty() ? "" : local_address_for(neighbor, 1));
    if (source && find_address(own, *source) != nullptr) {
        return source;
    }
    if (has_network(own, PeerAddress::Family::ipv4)) {
        std::erase_if(own, [](const InterfaceAddress &one) { return one.address.family != PeerAddress::Family::ipv4; });
    }
    if (const auto routed = std::ranges::find(own, default_route_device(), &InterfaceAddress::device);
        routed != own.end()) {
        return routed->address;
    }
    return own.size() == 1 ? std::optional(own.front().address) : std::nullopt;
}

// A name that means a loopback address here is accepted: Debian's /etc/hosts does that with the machine's own name.
Status check_host_option(const std::string &host, const std::vector<InterfaceAddress> &own) {
    if (!is_plain_word(host, ".-_:") || is_local_host(host)) {
        return make_error("--host must be a name or address under which other machines reach this one, not \"{}\"",
                          printable(host));
    }
    const bool is_own = std::ranges::any_of(resolve_host(host).addresses, [&](const PeerAddress &address) {
        return address.is_loopback() || find_address(own, address) != nullptr;
    });
    return is_own ? Status(Ok{}) : make_error("--host: {} does not lead to this machine", host);
}

// Whether the address is that of an IPv4 network itself, or its broadcast address.
bool is_edge_of_network(const PeerAddress &address, const InterfaceAddress &own) {
    const PeerAddress mask = prefix_mask(own.address.family, own.prefix);
    PeerAddress first = own.address;
    PeerAddress last = own.address;
    for (size_t i = 0; i < 4; i++) {
        first.bytes[i] &= mask.bytes[i];
        last.bytes[i] |= static_cast<unsigned char>(~mask.bytes[i]);
    }
    return address.family == PeerAddress::Family::ipv4 && own.prefix < 31 && (address == first || address == last);
}

std::string text_in(const UniqueFd &file) {
    std::string text;
    std::array<char, 4096> part{};
    for (ssize_t n = 0; (n = pread(file.get(), part.data(), part.size(), static_cast<off_t>(text.size()))) > 0;) {
        text.append(part.data(), static_cast<size_t>(n));
    }
    return text;
}

bool is_unit_active(const char *unit) { return static_cast<bool>(program_output({"systemctl", "is-active", unit})); }

int connections_of_one_member(int max_connections, int serving_members) {
    return pool_share(max_connections, static_cast<size_t>(std::max(serving_members, kPlannedMembers) - 1));
}

} // namespace

Result<SiteMachine> find_this_machine(const std::string &host_option, const std::string &neighbor) {
    const std::string host_name = local_host_name();
    SiteMachine machine{.name = lower_case(host_name.substr(0, host_name.find('.'))), .host = host_option};
    if (!is_plain_word(machine.name, "-_") || machine.name == "localhost") {
        return make_error("each machine needs a name of its own, and \"{}\" is not usable: run \"hostnamectl "
                          "set-hostname NAME\"",
                          printable(host_name));
    }
    const std::vector<InterfaceAddress> own = lasting_addresses();
    if (!host_option.empty()) {
        const Status usable = check_host_option(host_option, own);
        return usable ? Result<SiteMachine>(machine) : usable.error();
    }
    const auto address = main_address(own, neighbor);
    const ResolvedHost resolved = resolve_host(host_name);
    const bool is_name_usable =
        resolved.full_name.contains('.') && is_plain_word(resolved.full_name, ".-_") &&
        !is_in_hosts_file(resolved.full_name) &&
        std::ranges::all_of(resolved.addresses,
                            [&](const PeerAddress &one) { return find_address(own, one) != nullptr; }) &&
        (!address || neighbor.empty() || std::ranges::count(resolved.addresses, *address) > 0);
    if (!is_name_usable && !address) {
        return Error{"could not tell under which address the other machines reach this one: give it with --host"};
    }
    machine.host = is_name_usable ? lower_case(resolved.full_name) : address->text();
    return machine;
}

// The columns are version, name, port, status, owner, data directory and log file. A path may contain single blanks.
std::vector<DebianCluster> parse_debian_clusters(std::string_view text) {
    // A data directory and the last column may both contain blanks. Only the heading shows where that column begins.
    const size_t last_column = take_until(text, '\n').find("Log file");
    std::vector<DebianCluster> clusters;
    while (!text.empty()) {
        std::string_view line = take_until(text, '\n').substr(0, last_column);
        const auto next_word = [&line] {
            line = trimmed(line);
            return std::string(take_until(line, ' '));
        };
        DebianCluster cluster;
        cluster.version = next_word();
        cluster.name = next_word();
        cluster.port = number_or_zero<uint16_t>(next_word());
        const std::string status = next_word();
        for (std::string_view rest = status; !rest.empty();) {
            const std::string_view word = take_until(rest, ',');
            if (word == "online") {
                cluster.is_running = true;
            } else if (word == "recovery") {
                cluster.is_standby = true;
            } else if (word == "binaries_missing") {
                cluster.has_programs = false;
            } else if (word != "down") {
                cluster.supervisor = word;
            }
        }
        cluster.owner = next_word();
        cluster.data_directory = trimmed(line);
        if (!cluster.data_directory.empty()) {
            clusters.push_back(std::move(cluster));
        }
    }
    return clusters;
}

Result<std::vector<DebianCluster>> list_debian_clusters() {
    const auto listed = program_output({"pg_lsclusters"});
    if (!listed) {
        return make_error("a site needs PostgreSQL from Debian's packages: {}", listed.error().message);
    }
    return parse_debian_clusters(*listed);
}

// The unit postgresql@15-a-b looks for /etc/postgresql/15/a/b.
Status check_cluster_name(const std::string &name) {
    return !name.contains('-')
               ? Status(Ok{})
               : make_error("systemd cannot start a cluster with a hyphen in its name, as in \"{}\": use another name; "
                            "pg_renamecluster renames an existing cluster",
                            name);
}

Result<std::string> program_output(const std::vector<std::string> &words, const ProgramEnvironment &environment) {
    // Files instead of pipes: a program may start a server that keeps its output open.
    const UniqueFd output(memfd_create("output", MFD_CLOEXEC));
    const UniqueFd errors(memfd_create("errors", MFD_CLOEXEC));
    ShellCommand command{.text = {},
                         .environment = {{"PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"},
                                         {"LC_ALL", "C.UTF-8"}}};
    command.environment.insert(command.environment.end(), environment.begin(), environment.end());
    Subprocess process;
    if (!output || !errors ||
        !process.start(command, {.output = output.get(),
                                 .errors = errors.get(),
                                 .detached = false,
                                 .inherits_environment = false,
                                 .program = words})) {
        return system_error("could not run", words.front());
    }
    const std::string failure = command_failure(process.wait());
    if (failure.empty()) {
        return text_in(output);
    }
    std::string said = text_in(errors).empty() ? text_in(output) : text_in(errors);
    said.erase(said.find_last_not_of(" \n") + 1);
    return make_error("\"{}\" {}{}{}", fmt::join(words, " "), failure, said.empty() ? "" : ": ", said);
}

Result<std::string> program_output_as(const std::string &account, std::vector<std::string> words,
                                      const ProgramEnvironment &environment) {
    // The account may have no access to the caller's working directory.
    words.insert(words.begin(), {"runuser", "-u", account, "--", "env", "--chdir=/"});
    return program_output(words, environment);
}

Status control_cluster(const DebianCluster &cluster, const char *action) {
    return status_of_program(
        program_output({"pg_ctlcluster", "--skip-systemctl-redirect", cluster.version, cluster.name, action}));
}

Status ask_for_consent(bool yes, std::string_view grave_change) {
    if (yes || isatty(STDIN_FILENO) == 0) {
        return yes || grave_change.empty()
                   ? Status(Ok{})
                   : make_error("to {}, add --yes or run this command at a terminal", grave_change);
    }
    fflush(stdout);
    if (isatty(STDERR_FILENO) == 0) { // confirm() asks there
        dprintf(STDIN_FILENO, "Continue? [y/N] ");
    }
    return confirm("") ? Status(Ok{}) : Error{"canceled"};
}

Status check_site_machine(const std::string &config_file) {
    if (PGBALANCER_HAS_WATCHDOG == 0) {
        return Error{"a site needs the watchdog, and this pgbalancer was built without it"};
    }
    if (geteuid() != 0) {
        return Error{"this command changes the machine's services, so it must be run as root"};
    }
    if (!is_default_config_file(config_file)) {
        return Error{"a site uses " PGBALANCER_CONFIGURATION_DIRECTORY "/pgbalancer.conf, so -f cannot be used"};
    }
    if (access("/run/systemd/system", F_OK) != 0) {
        return Error{"a site needs systemd, which does not run on this machine; WATCHDOG.md shows a setup without it"};
    }
    for (const char *unit : {kMainUnit, kMemberSocketUnit, kServerSocketUnit}) {
        const auto state = program_output({"systemctl", "show", "--property=LoadState", "--value", unit});
        if (!state) {
            return state.error();
        }
        if (*state != "loaded\n") {
            return make_error("the unit {} is {}: install pgbalancer's package, and do not mask its units", unit,
                              *state == "masked\n" ? "masked" : "missing");
        }
    }
    return Ok{};
}

Status check_server_service_knows(const std::string &data_directory) {
    std::string said;
    const auto exit_code = ask_server_service(unit_request_text(data_directory, true),
                                              {.on_line = [&](std::string_view line) { said = line; }});
    return !exit_code || *exit_code == 0
               ? Status(Ok{})
               : make_error("pgbalancer cannot manage this server: {}. The cluster's postgresql.conf must set "
                            "data_directory itself, not in an included file",
                            said);
}

Status check_site_ports(const Config &config) {
    std::vector<std::pair<uint16_t, const char *>> needed;
    if (!is_unit_active(kMemberSocketUnit)) {
        needed.emplace_back(config.wd_service_port, "requests of other members");
    }
    if (!is_running(config)) {
        needed.emplace_back(config.own_peer() != nullptr ? config.own_peer()->wd_port : PeerConfig().wd_port,
                            "the watchdog");
        if (!config.is_witness()) {
            needed.emplace_back(config.port, "clients");
        }
        if (config.enable_rest_api) {
            needed.emplace_back(config.rest_api_port, "its REST API");
        }
    }
    for (const auto &[port, purpose] : needed) {
        if (const auto listeners = listen_tcp(port, "*"); !listeners) {
            return make_error("pgbalancer needs port {} for {}: {}", port, purpose, listeners.error().message);
        }
    }
    return Ok{};
}

Status check_virtual_address_is_free(const std::string &address) {
    constexpr auto kProbeTime = std::chrono::milliseconds(600);
    const PeerAddress wanted = PeerAddress::from_text(address).value_or(PeerAddress());
    if (find_own_address(wanted)) {
        return make_error("{} is an address of this machine; --address must be one that no machine uses", address);
    }
    const std::vector<InterfaceAddress> own = lasting_addresses();
    const int device = device_for(own, wanted);
    std::vector<std::string> networks;
    for (const InterfaceAddress &one : own) {
        networks.push_back(fmt::format("{}/{}", one.address.text(), one.prefix));
        if (is_edge_of_network(wanted, one)) {
            return make_error("{} is the first or last address of the network {}, which no machine can use", address,
                              networks.back());
        }
    }
    if (device == 0) {
        return make_error("{} is in none of this machine's networks ({}); choose a free address there, or leave out "
                          "--address",
                          address, fmt::join(networks, ", "));
    }
    for (int probes = 0; probes < 2; probes++) { // a packet may get lost
        ConflictProbe probe;
        probe.send_probe(wanted, device, monotonic_now_us());
        std::this_thread::sleep_for(kProbeTime);
        if (const std::string other = probe.find(monotonic_now_us()); !other.empty()) {
            return make_error("{} is in use by the machine with the hardware address {}; choose another --address",
                              address, other);
        }
    }
    return Ok{};
}

Status write_member_number(const std::string &config_file, int number) {
    Config config;
    config.source_path = config_file;
    const std::string path = own_number_path(config);
    if (const Status written = replace_edited_file(path, fmt::format("{}\n", number)); !written) {
        return make_error("could not write \"{}\": {}", path, written.error().message);
    }
    return chmod(path.c_str(), 0644) == 0 ? Status(Ok{}) : system_error("could not change the mode of", path);
}

Status prepare_machine() {
    return status_of_program(
        program_output({"systemctl", "enable", "--now", kServerSocketUnit, kMemberSocketUnit, kMainUnit}));
}

Result<std::string> machine_overrides(const SiteMachineEntry &entry, const Config &config) {
    using Value = std::optional<std::string>;
    const auto only_if = [](bool is_wanted, std::string value) {
        return is_wanted ? Value(std::move(value)) : Value();
    };
    const bool has_server = entry.server_port != 0;
    const std::pair<const char *, Value> settings[] = {
        {"hostname", entry.machine.host},
        {"pgbalancer_port", only_if(config.port != PeerConfig().pgbalancer_port, std::to_string(config.port))},
        {"wd_witness", only_if(entry.is_witness, "on")},
        {"backend_hostname", only_if(has_server, entry.machine.host)},
        {"backend_port", only_if(has_server, std::to_string(entry.server_port))},
        {"backend_data_directory", only_if(has_server, entry.data_directory)},
        {"backend_application_name", only_if(has_server, entry.machine.name)},
        {"backend_member", only_if(has_server, std::to_string(entry.number))},
    };
    std::string lines;
    for (const auto &[stem, value] : settings) {
        const auto line = configuration_line(fmt::format("{}{}", stem, entry.number), value);
        if (!line) {
            return line.error();
        }
        lines += *line;
    }
    return lines;
}

int site_workers(int max_connections, int cores) {
    const int affordable = connections_of_one_member(max_connections, kPlannedMembers) /
                           (kConnectionsForOneWorker + kConnectionsBesidePools);
    return std::clamp(affordable, 1, std::max(cores, 1));
}

int site_max_pool(int max_connections, int serving_members, int workers) {
    return std::max(connections_of_one_member(max_connections, serving_members) / workers - kConnectionsBesidePools, 0);
}

} // namespace pgbalancer
