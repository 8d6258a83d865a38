#include "cli/site/site_config.h"

#include "cli/setup/failover_settings.h"
#include "common/files.h"
#include "common/network.h"
#include "common/text.h"
#include "failover/commands.h"
#include "failover/commit_holders.h"
#include "main/process/daemon.h"

#include <algorithm>
#include <filesystem>
#include <fmt/format.h>
#include <thread>
#include <unistd.h>

namespace pgbalancer {

namespace {

ConfigLoad load_site_texts(const std::string &path, const std::string &text, const std::string &overrides,
                           int number = -1) {
    ConfigLayers layers{.texts = {{Layer::file, text}, {Layer::override, overrides}}};
    if (number >= 0) {
        layers.texts[Layer::machine] = std::to_string(number);
    }
    return load_config_layers(std::move(layers), path);
}

Result<std::optional<std::string>> read_former_overrides(const std::string &work_dir) {
    const std::string path = overrides_path(work_dir);
    const auto owner = find_service_owner(work_dir);
    const auto account = owner ? account_for_file(path, *owner) : std::optional<ScopedAccount>();
    return read_file_text(path);
}

// Whether the name is such as backend_port1 or health_check_timeout1.
bool is_node_parameter(std::string_view name) {
    return (name.starts_with("backend_") || name.starts_with("health_check_")) && name.back() >= '0' &&
           name.back() <= '9';
}

// Returns the number that the server has as a node, or else the lowest free number.
Result<int> choose_first_number(const Config &former, const SiteWishes &wishes) {
    const uint16_t port = wishes.cluster.port;
    int number = -1;
    for (const BackendConfig &node : former.backends) {
        const ServerAddress address{.host = node.hostname, .port = node.port};
        if (number < 0 &&
            (is_same_server(address, {wishes.machine.host, port}) || is_same_server(address, {"localhost", port}) ||
             (node.port == port && (is_local_host(node.hostname) || is_own_name(node.hostname))))) {
            number = static_cast<int>(node.id);
        } else if (is_local_host(node.hostname)) {
            return make_error("node {} ({}) is a second server on this machine, and a site has one for each machine: "
                              "remove it from {}",
                              node.id, host_and_port(node.hostname, node.port), former.source_path);
        }
    }
    if (number < 0 && !former.backends.empty()) {
        return make_error("{} is set up for other servers than {}; move that file away to start anew",
                          former.source_path, wishes.cluster.label());
    }
    return std::max(number, 0);
}

class SiteDrafter {
  public:
    SiteDrafter(const FormerSetup &former, const SiteWishes &wishes)
        : former_(former), before_(former.config), wishes_(wishes) {}

    Result<SiteDraft> draft() {
        const auto number = choose_first_number(before_, wishes_);
        if (!number) {
            return number.error();
        }
        require_site_settings();
        if (Status fit = require_fitting_pools(); !fit) {
            return fit.error();
        }
        auto base = file_without_nodes();
        if (!base) {
            return base.error();
        }
        auto text = text_with_sections(*base, sections(*base));
        if (!text) {
            return text.error();
        }
        // The port is known only from the text, which cannot be loaded without a member.
        Config with_port = base->config;
        for (const auto &[name, value] : free_ports_.settings) {
            with_port.port = name == "port" ? number_or_zero<uint16_t>(value) : with_port.port;
        }
        auto overrides = draft_overrides(*number, with_port);
        if (!overrides) {
            return overrides.error();
        }
        ConfigLoad load = load_site_texts(base->path, *text, *overrides, *number);
        if (!load.config) {
            return Error{errors_in(load)};
        }
        return SiteDraft{std::move(*text), std::move(*overrides), std::move(*load.config), replaced_};
    }

  private:
    bool is_set(const std::string &name) const { return !former_.sources.of(name).place.empty(); }

    // Adds the setting to the last section, in place of the user's value unless that `is_good`.
    void require(const std::string &name, const std::string &value, bool is_good) {
        if (is_set(name) && is_good) {
            return;
        }
        if (is_set(name)) {
            replaced_.push_back(name);
        }
        required_.back().settings.emplace_back(name, value);
    }

    void require_site_settings() {
        required_.push_back(
            {.comment = "This machine is a member of a site; see CLUSTER.md. The members and the nodes are "
                        "listed in\npgbalancer.auto.conf in work_dir. Keep this file the same on all machines."});
        require("use_watchdog", "on", false);
        require("wd_authkey", new_password() + new_password(), !before_.wd_authkey.empty());
        require("guard_primary", "on", false);
        require("listen_addresses", "*", std::ranges::count(before_.listen_addresses, "*") > 0);
        if (!wishes_.address.empty()) {
            require("delegate_ip", wishes_.address, before_.delegate_ip == wishes_.address);
        }
        required_.push_back(
            {.comment = "A majority of the members confirms the primary's loss, so less time is needed."});
        require("failover_confirm_time", "2s", true);
        required_.push_back({.comment =
                                 "Commits wait for a standby, if there is one. Slots keep WAL for a standby that "
                                 "is away.\nA former primary that returns becomes a standby."});
        require("synchronous_mode", "on", insists_on_synchronous_mode(before_));
        require("use_slots", "on", before_.use_slots);
        require("auto_recovery", "on", before_.auto_recovery);
        if (before_.replication_user.empty()) {
            require("replication_user", wishes_.roles.replicator(), false);
            require("replication_password", new_password(), false);
        }
        ConfigSection commands = draft_commands(ExistingConfig(), server_program_path());
        required_.push_back({.comment = commands.comment});
        for (const auto &[name, value] : commands.settings) {
            require(name, value, runs_server_command(parameter_value(before_, name, Viewer::importer).value_or("")));
        }
    }

    Status require_fitting_pools() {
        const int limit = wishes_.max_connections;
        const bool keeps_workers =
            !before_.has_automatic_workers && site_max_pool(limit, kPlannedMembers, before_.num_init_children) >= 2;
        const int workers = keeps_workers ? before_.num_init_children
                                          : site_workers(limit, static_cast<int>(std::thread::hardware_concurrency()));
        const int max_pool = site_max_pool(limit, kPlannedMembers, workers);
        if (max_pool < 2) {
            return make_error("max_connections is too low for the pools of {} machines: raise it to 100 or more, and "
                              "restart PostgreSQL",
                              kPlannedMembers);
        }
        required_.push_back(
            {.comment = fmt::format("With these limits, {} members fit into {} connections; see POOLING.md.",
                                    kPlannedMembers, limit)});
        require("num_init_children", std::to_string(workers), keeps_workers);
        require("max_pool", std::to_string(max_pool), before_.max_pool <= max_pool);
        return Ok{};
    }

    std::vector<std::string> nodes_in_file() const {
        std::vector<std::string> names;
        for (const auto &[name, source] : former_.file.sources.by_name) {
            if (is_node_parameter(name) && former_.file.sets(name)) { // an inherited value stays with its global one
                names.push_back(name);
            }
        }
        return names;
    }

    Result<ExistingConfig> file_without_nodes() const {
        auto file = parse_existing_config(former_.file.path,
                                          without_plain_server(former_.file, {"localhost", wishes_.cluster.port}));
        std::vector<std::string> names = nodes_in_file();
        names.insert(names.end(), replaced_.begin(), replaced_.end());
        names.emplace_back("pgbalancer_node_id");
        return file ? without_settings(*file, names, "Before \"init --cluster\"") : file;
    }

    std::vector<ConfigSection> sections(const ExistingConfig &base) {
        std::vector<ConfigSection> all = required_;
        all.push_back(draft_logins(base, wishes_.roles, true));
        all.push_back(draft_clients(base, wishes_.roles, wishes_.passwords));
        all.push_back(draft_api(base, base.config.work_dir, new_password()));
        all.push_back(draft_failover());
        all.push_back({.comment = "A primary whose machine has failed is noticed within 4 s.",
                       .settings = {{"health_check_period", "1"}, {"health_check_timeout", "3"}}});
        if (wishes_.address.empty() && before_.delegate_ip.empty()) {
            all.push_back(
                {.comment = "Without a virtual address, a read must see the writes made through other members.",
                 .settings = {{"read_your_writes", "strict"}}});
        }
        if (before_.backends.empty()) {
            all.push_back(draft_sequences());
        }
        if (!is_running(before_)) {
            free_ports_ = draft_free_ports(base);
            all.push_back(free_ports_);
            all.push_back(draft_sockets(base, wishes_.owner));
        }
        return all;
    }

    Result<std::string> draft_overrides(int number, const Config &with_port) const {
        // Without failover, or with an address that is only for standbys, a node would be of no use to a site.
        std::vector<std::string> removed = replaced_;
        removed.push_back(fmt::format("backend_replication_hostname{}", number));
        removed.push_back(fmt::format("backend_replication_port{}", number));
        for (const BackendConfig &node : before_.backends) {
            if (static_cast<int>(node.id) == number || !manages_servers(former_.file, {})) {
                removed.push_back(fmt::format("backend_flag{}", node.id));
            }
        }
        std::string overrides = former_.overrides;
        for (const std::string &name : nodes_in_file()) {
            const auto line = configuration_line(name, parameter_value(before_, name, Viewer::importer));
            if (!line) {
                return line.error();
            }
            overrides = merge_overrides(overrides, *line);
        }
        for (const std::string &name : removed) {
            overrides = merge_overrides(overrides, name + "\n");
        }
        const auto own = machine_overrides({.number = number,
                                            .machine = wishes_.machine,
                                            .server_port = wishes_.cluster.port,
                                            .data_directory = wishes_.cluster.data_directory},
                                           with_port);
        return own ? merge_overrides(overrides, *own) : own;
    }

    const FormerSetup &former_;
    const Config &before_;
    const SiteWishes &wishes_;
    std::vector<ConfigSection> required_;
    ConfigSection free_ports_;
    std::vector<std::string> replaced_;
};

} // namespace

std::optional<Config> load_site_config(const std::string &config_file) {
    if (access(config_file.c_str(), R_OK) != 0) {
        return std::nullopt;
    }
    ConfigLoad load = load_config_file(config_file);
    const bool is_site = load.config && load.config->use_watchdog &&
                         std::ranges::all_of(load.config->peers, [&](const PeerConfig &peer) {
                             return load.sources.of(fmt::format("hostname{}", peer.id)).layer == Layer::override;
                         });
    return is_site ? std::move(load.config) : std::nullopt;
}

Result<FormerSetup> read_former_setup(const std::string &config_file) {
    const std::string yaml = std::filesystem::path(config_file).replace_extension("yaml");
    if (config_file == yaml || (access(config_file.c_str(), F_OK) != 0 && access(yaml.c_str(), F_OK) == 0)) {
        return make_error("a site is configured in pgbalancer.conf, but this machine uses {}", yaml);
    }
    const ConfigLoad whole = load_config_file(config_file);
    if (whole.config && whole.config->use_watchdog) {
        return make_error("this pgbalancer is a member of a hand-written group (use_watchdog in {}); WATCHDOG.md shows "
                          "how to add a machine to it",
                          config_file);
    }
    auto file = read_existing_config(config_file);
    if (!file || file->config.use_watchdog) {
        // The file of a site is incomplete without the overrides, which would hide its real errors.
        return whole.config && !file ? file.error() : Error{errors_in(whole)};
    }
    if (const std::string state = file->config.work_dir + "/watchdog"; access(state.c_str(), F_OK) == 0) {
        return make_error("this machine was a member of a group. To start anew, move the contents of {} away",
                          file->config.work_dir);
    }
    const auto overrides = read_former_overrides(file->config.work_dir);
    if (!overrides) {
        return overrides.error();
    }
    FormerSetup former{*file, overrides->value_or(""), file->config, file->sources};
    if (ConfigLoad both = load_site_texts(config_file, file->text, former.overrides); both.config) {
        former.config = std::move(*both.config);
        former.sources = std::move(both.sources);
    }
    if (!former.config.backend_discovery.empty()) {
        return make_error("another tool manages the servers (backend_discovery in {})", config_file);
    }
    return former;
}

Result<SiteDraft> draft_site(const FormerSetup &former, const SiteWishes &wishes) {
    return SiteDrafter(former, wishes).draft();
}

} // namespace pgbalancer
