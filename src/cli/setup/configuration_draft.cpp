#include "cli/setup/configuration_draft.h"

#include "common/number_text.h"
#include "common/own_machine.h"
#include "common/words.h"
#include "failover/server_commands.h"

#include <algorithm>

namespace pgbalancer {

namespace {

std::string errors_in(const ConfigLoad &load) {
    std::string text;
    for (const ConfigProblem &problem : load.problems) {
        text += problem.severity == ConfigSeverity::error ? (text.empty() ? "" : "\n") + to_string(problem) : "";
    }
    return text;
}

// If `member` has a loopback or socket address, returns a standby on another machine, which cannot use that address.
const ServerPortrait *member_elsewhere(const std::vector<ServerPortrait> &members, const ServerPortrait &member) {
    const auto found = std::ranges::find_if(members, [&](const ServerPortrait &other) {
        return names_own_machine(member.address.host) && !other.is_here && !other.source.host.empty();
    });
    return found == members.end() ? nullptr : &*found;
}

// Writes numbers, on and off without quotes, which is easier to read. Otherwise returns `quoted`.
std::string plain_line(const std::string &name, const std::string &value, const std::string &quoted) {
    const bool is_plain = value == "on" || value == "off" || parse_number<uint32_t>(value);
    return is_plain ? fmt::format("{} = {}\n", name, value) : quoted;
}

// Whether exactly one member has this application_name. A shared name cannot identify a standby.
bool is_unique_name(const std::vector<ServerPortrait> &members, const std::string &name) {
    return !name.empty() && std::ranges::count(members, name, &ServerPortrait::application_name) == 1;
}

bool has_node(const Config &config, const ServerAddress &address) {
    return std::ranges::any_of(config.backends, [&](const BackendConfig &backend) {
        return backend.hostname == address.host && backend.port == address.port;
    });
}

void add_missing_directories(const Config &config, std::span<const ServerPortrait> servers, DraftPart &part) {
    for (const BackendConfig &backend : config.backends) {
        const ServerAddress address{.host = backend.hostname, .port = backend.port};
        const auto server = std::ranges::find(servers, address, &ServerPortrait::address);
        if (server != servers.end() && !server->data_directory.empty()) {
            part.settings.emplace_back(fmt::format("backend_data_directory{}", backend.id), server->data_directory);
        }
    }
}

} // namespace

// A file without nodes is accepted here, because `pgbalancer init` will add them.
Result<PresentConfiguration> understand_configuration(const std::string &path, std::string text) {
    ConfigLoad load = load_config_text(text, path);
    if (!load.config) {
        ConfigLoad with_node = load_config_text(text + "\nbackend_hostname0 = localhost\n", path);
        if (!with_node.config) {
            return Error{errors_in(load)};
        }
        with_node.config->backends.clear();
        with_node.sources.erase("backend_hostname0");
        load = std::move(with_node);
    }
    return PresentConfiguration{
        .path = path, .text = std::move(text), .config = std::move(*load.config), .sources = std::move(load.sources)};
}

DraftPart draft_nodes(const PresentConfiguration &present, const NodeDraft &draft) {
    DraftPart part{.comment = "The servers of the cluster.", .settings = {}};
    if (!draft.manager.empty()) {
        part.comment += fmt::format("\nThe primary is chosen by {}. pgbalancer follows that choice and never promotes "
                                    "a standby (DISALLOW_TO_FAILOVER).",
                                    draft.manager);
    }
    const bool manages = manages_servers(present, draft.manager);
    if (manages) {
        add_missing_directories(present.config, draft.members, part);
        add_missing_directories(present.config, draft.former, part);
    }
    int number = 0;
    for (const ServerPortrait &member : draft.members) {
        if (has_node(present.config, member.address)) {
            continue;
        }
        while (present.says(fmt::format("backend_hostname{}", number))) {
            number++;
        }
        const std::string n = std::to_string(number++);
        const auto set = [&](const char *name, std::string value) {
            part.settings.emplace_back(name + n, std::move(value));
        };
        set("backend_hostname", member.address.host);
        set("backend_port", std::to_string(member.address.port));
        if (manages && !member.data_directory.empty()) {
            set("backend_data_directory", member.data_directory);
        }
        if (const ServerPortrait *other = member_elsewhere(draft.members, member);
            other != nullptr && !member.in_recovery) {
            set("backend_replication_hostname", other->source.host);
            set("backend_replication_port", std::to_string(other->source.port));
        }
        if (is_unique_name(draft.members, member.application_name)) {
            set("backend_application_name", member.application_name);
        }
        if (!draft.manager.empty()) {
            set("backend_flag", "DISALLOW_TO_FAILOVER");
        }
    }
    return part;
}

DraftPart draft_commands(const PresentConfiguration &present, const std::string &program) {
    DraftPart part{.comment = "The commands that recover, demote and restart a server; see pgbalancer-server(8).\nWith "
                              "auto_recovery = on, an old primary that comes back is recovered without a request.",
                   .settings = {{"recovery_command", server_command(program, "recover")},
                                {"restart_command", server_command(program, "restart")}}};
    if (!present.config.switchover_via_sql) {
        part.settings.emplace_back("demote_command", server_command(program, "%a"));
    }
    return part;
}

bool manages_servers(const PresentConfiguration &present, const std::string &manager) {
    const std::vector<BackendConfig> &nodes = present.config.backends;
    return manager.empty() && present.config.backend_discovery.empty() &&
           (nodes.empty() || std::ranges::any_of(nodes, &BackendConfig::allow_to_failover));
}

Result<std::string> with_parts(const PresentConfiguration &present, const std::vector<DraftPart> &parts) {
    std::string text = present.text;
    text += text.empty() || text.ends_with('\n') ? "" : "\n";
    for (const DraftPart &part : parts) {
        std::string lines;
        for (const auto &[name, value] : part.settings) {
            if (present.says(name)) {
                continue;
            }
            const auto line = configuration_line(name, value);
            if (!line) {
                return line.error();
            }
            lines += plain_line(name, value, *line);
        }
        std::string comment;
        for (std::string_view rest = part.comment; !rest.empty();) {
            comment += fmt::format("# {}\n", take_until(rest, '\n'));
        }
        text += lines.empty() ? "" : (text.empty() ? "" : "\n") + comment + lines;
    }
    const ConfigLoad load = load_config_text(text, present.path);
    return load.config ? Result<std::string>(std::move(text)) : Error{errors_in(load)};
}

} // namespace pgbalancer
