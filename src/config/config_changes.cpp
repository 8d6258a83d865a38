// config_changes.cpp: changes to a running configuration. Decides what a reload applies, and edits the text of the
// overrides file.
#include "common/passwords.h"
#include "common/text.h"
#include "config/config_loader.h"
#include "config/config_reader.h"
#include "config/described_changes.h"
#include "config/parameters.h"
#include "config/pgbouncer_file.h"

#include <algorithm>
#include <map>
#include <optional>
#include <utility>

namespace pgbalancer {

namespace {

// A node is identified by its number and its address.
bool is_same_node(const BackendConfig &a, const BackendConfig &b) {
    return a.id == b.id && a.hostname == b.hostname && a.port == b.port;
}
bool is_address(const Parameter &parameter) {
    return parameter.name == kBackendHostname || parameter.name == kBackendPort;
}

const BackendConfig *find_backend(const Config &config, NodeNumber node) {
    const auto found = std::ranges::find_if(
        config.backends, [node](const BackendConfig &backend) { return backend.id == node && !backend.removed; });
    return found == config.backends.end() ? nullptr : &*found;
}

// Puts the nodes at the indexes that the supervisor has assigned (`next.slots`).
std::vector<BackendConfig> use_assigned_slots(const Config &running, const Config &next) {
    std::vector<BackendConfig> slots = running.backends;
    slots.resize(next.slots.size());
    for (size_t i = 0; i < slots.size(); i++) {
        const bool unchanged = i < running.backends.size() && !slots[i].removed && slots[i].id == next.slots[i];
        const BackendConfig *node = unchanged ? &running.backends[i] : find_backend(next, next.slots[i]);
        if (node != nullptr) {
            slots[i] = *node;
        }
        slots[i].removed = node == nullptr;
    }
    return slots;
}

// Assigns an index to each node. A removed node keeps its index while any process may still use it. A new node takes a
// vacant index, or is appended.
std::vector<BackendConfig> assign_slots(const Config &running, const Config &next) {
    if (!next.slots.empty()) {
        return use_assigned_slots(running, next);
    }
    std::vector<BackendConfig> slots = running.backends;
    for (BackendConfig &slot : slots) {
        slot.removed = std::ranges::none_of(
            next.backends, [&slot](const BackendConfig &backend) { return is_same_node(backend, slot); });
        slot.vacant = slot.vacant && slot.removed;
    }
    for (const BackendConfig &backend : next.backends) {
        if (std::ranges::any_of(slots, [&backend](const BackendConfig &slot) { return is_same_node(backend, slot); })) {
            continue;
        }
        if (const auto vacant = std::ranges::find_if(slots, &BackendConfig::vacant); vacant != slots.end()) {
            *vacant = backend;
        } else {
            slots.push_back(backend);
        }
    }
    return slots;
}

bool slots_suffice(const Config &running, const Config &next) {
    return assign_slots(running, next).size() <= running.backend_slots;
}

bool inherits_global(const Parameter &parameter, const ConstConfigPart &part) {
    const Parameter *global = global_parameter(parameter);
    return global != nullptr && parameter_text(parameter, part, Secrets::plain) ==
                                    parameter_text(*global, {.config = part.config}, Secrets::plain);
}

// Returns true for this pgbalancer's own peer parameters, which are fixed at the start, except wd_priorityN. Other
// peers can be added, removed and moved by a reload.
bool is_fixed_at_start(const ParameterRef &ref, const Config &running) {
    return ref.parameter->numbered() == Numbered::peer && ref.number == running.pgbalancer_node_id &&
           ref.parameter->name != "wd_priority";
}

// Returns the peers of `next`, with their values from `running` where they exist there. This pgbalancer is always kept.
std::vector<PeerConfig> merge_peers(const Config &running, const Config &next) {
    std::vector<PeerConfig> peers = next.peers;
    for (const PeerConfig &known : running.peers) {
        const auto slot = std::ranges::lower_bound(peers, known.id, {}, &PeerConfig::id);
        if (slot != peers.end() && slot->id == known.id) {
            *slot = known;
        } else if (known.id == running.pgbalancer_node_id) {
            peers.insert(slot, known);
        }
    }
    return peers;
}

// Whether the new value needs larger tables in shared memory, or more file descriptors, than the start has provided.
bool exceeds_room(const Parameter &parameter, const Config &running, const Config &next) {
    return (parameter.name == "max_pool" && next.max_pool > running.highest_max_pool) ||
           (parameter.name == "max_client_conn" && next.max_client_conn > running.highest_max_client_conn &&
            !running.pgbouncer_pools);
}

// Returns the host name of an added or removed node or peer, or an empty string if `part` is absent.
std::string hostname_in(const std::optional<ConstConfigPart> &part) {
    return !part                      ? std::string()
           : part->backend != nullptr ? part->backend->hostname
           : part->peer != nullptr    ? part->peer->hostname
                                      : part->cancel_peer->hostname;
}

// Adds the changes of the databases, or of the users. An entry is identified by its name, because a new line in a
// pgbouncer.ini changes the numbers of all later entries.
template <class Entry>
void add_entry_changes(const Config &running, const Config &next, std::vector<Entry> Config::*entries,
                       std::string_view name_parameter, std::vector<ParameterChange> &changes) {
    const Parameter *first = find_parameter(fmt::format("{}0", name_parameter))->parameter;
    std::map<std::string_view, int> before;
    for (const Entry &entry : running.*entries) {
        before.emplace(entry.name, entry.id);
    }
    for (const Entry &entry : next.*entries) {
        const auto known = before.extract(entry.name);
        if (!known) {
            changes.push_back({ParameterRef{first, entry.id}.name(), "", entry.name, true});
            continue;
        }
        const ConstConfigPart from = *find_part(running, {first, known.mapped()}),
                              to = *find_part(next, {first, entry.id});
        for (const Parameter *row = first; row->section == first->section; row++) {
            if (!parameter_equal(*row, from, to)) {
                changes.push_back({ParameterRef{row, entry.id}.name(), parameter_text(*row, from, Secrets::masked),
                                   parameter_text(*row, to, Secrets::masked), true});
            }
        }
    }
    for (const auto &[name, id] : before) {
        changes.push_back({ParameterRef{first, id}.name(), std::string(name), "", true});
    }
}

} // namespace

std::vector<ParameterChange> changed_parameters(const Config &running, const Config &next) {
    std::vector<ParameterChange> changes;
    const bool nodes_may_change = slots_suffice(running, next);
    for (const ParameterRef &ref : parameters_of({&running, &next})) {
        const Parameter &parameter = *ref.parameter;
        const auto from = find_part(running, ref), to = find_part(next, ref);
        const bool reloadable = parameter.change.reloadable && !is_fixed_at_start(ref, running) &&
                                (!is_address(parameter) || nodes_may_change) && !exceeds_room(parameter, running, next);
        if (!from || !to) {
            if (parameter.name == kBackendHostname || parameter.name == kPeerHostname ||
                parameter.name == kCancelPeerHostname) {
                changes.push_back(
                    {.name = ref.name(), .from = hostname_in(from), .to = hostname_in(to), .reloadable = reloadable});
            }
            continue;
        }
        // A value that is inherited from the global parameter is reported only for that parameter.
        if (inherits_global(parameter, *from) && inherits_global(parameter, *to)) {
            continue;
        }
        const bool stays_automatic =
            parameter.name == "num_init_children" && running.has_automatic_workers && next.has_automatic_workers;
        if (!stays_automatic && !parameter_equal(parameter, *from, *to)) {
            changes.push_back({.name = ref.name(),
                               .from = parameter_text(parameter, *from, Secrets::masked),
                               .to = parameter_text(parameter, *to, Secrets::masked),
                               .reloadable = reloadable});
        }
    }
    add_entry_changes(running, next, &Config::databases, kDatabaseName, changes);
    add_entry_changes(running, next, &Config::users, kUserName, changes);
    return changes;
}

std::vector<std::string> changes_needing_restart(const Config &running, const Config &next) {
    std::vector<std::string> names;
    for (ParameterChange &change : changed_parameters(running, next)) {
        if (!change.reloadable) {
            names.push_back(std::move(change.name));
        }
    }
    return names;
}

Config config_after_reload(const Config &running, Config next) {
    Config merged = running;
    merged.members = next.members;
    merged.databases = std::move(next.databases);
    merged.databases_by_name = std::move(next.databases_by_name);
    merged.users = std::move(next.users);
    merged.users_by_name = std::move(next.users_by_name);
    merged.counts_prepared_statements = next.counts_prepared_statements;
    merged.cancel_peers = next.cancel_peers;
    const auto may_change = [&](const auto &value) { return is_changeable(*find_pgbouncer_key(value.first), running); };
    std::erase_if(merged.pgbouncer_values, may_change);
    for (const auto &value : next.pgbouncer_values) {
        if (may_change(value)) {
            merged.pgbouncer_values.insert(value);
        }
    }
    if (slots_suffice(running, next)) {
        merged.backends = assign_slots(running, next);
    }
    for (BackendConfig &backend : merged.backends) {
        const BackendConfig *reloaded = find_backend(next, backend.id);
        if (reloaded != nullptr && is_same_node(backend, *reloaded)) {
            backend.dns_name = reloaded->dns_name;
        }
    }
    merged.peers = merge_peers(running, next);
    for (const ParameterRef &ref : parameters_of({&merged})) {
        const auto to = find_part(merged, ref);
        const auto from = find_part(std::as_const(next), ref);
        if (ref.parameter->change.reloadable && from && !is_address(*ref.parameter) &&
            !is_fixed_at_start(ref, running) && !exceeds_room(*ref.parameter, running, next)) {
            copy_parameter(*ref.parameter, *from, *to);
        }
    }
    for (BackendConfig &backend : merged.backends) {
        backend.tcp = merged.tcp_timeouts();
    }
    return merged;
}

namespace {

constexpr std::string_view kHeader =
    "# Written by pgbalancer: parameters changed by request. Do not edit while it runs.\n";

// The line for each parameter name; nullopt if the line has the name alone. A later line replaces an earlier one.
using OverrideLines = std::map<std::string, std::optional<std::string>, std::less<>>;

OverrideLines read_override_lines(std::string_view text, OverrideLines lines = {}) {
    while (!text.empty()) {
        const std::string_view line = trimmed(take_until(text, '\n'));
        const size_t end_of_name = std::min(line.find_first_of(" \t='"), line.size());
        if (!line.empty() && !line.starts_with('#')) {
            lines[lower_case(line.substr(0, end_of_name))] =
                end_of_name < line.size() ? std::optional(std::string(line)) : std::nullopt;
        }
    }
    return lines;
}

constexpr std::string_view kDigestComment = "#derived-from ";
constexpr std::string_view kDescriptionComment = "#description ";

// Returns the rest of the first line that has this beginning.
std::string_view comment_in(std::string_view changes, std::string_view beginning) {
    while (!changes.empty()) {
        if (const std::string_view line = take_until(changes, '\n'); line.starts_with(beginning)) {
            return line.substr(beginning.size());
        }
    }
    return {};
}

std::string digest_of_overrides(std::string_view overrides) {
    const Key digest = sha256(changes_between({}, overrides));
    return base64_encode(digest.view());
}

} // namespace

std::string described_changes(std::string_view changes, std::string_view overrides, std::string_view description) {
    return fmt::format("{}{}\n{}", kDigestComment, digest_of_overrides(overrides),
                       described_changes(changes, description));
}

std::string described_changes(std::string_view changes, std::string_view description) {
    return fmt::format("{}{}\n{}", kDescriptionComment, visible(description), changes);
}

Status check_overrides_unchanged(std::string_view changes, std::string_view overrides) {
    const std::string_view digest = comment_in(changes, kDigestComment);
    return digest.empty() || digest == digest_of_overrides(overrides) ? Status(Ok{})
                                                                      : Error{std::string(kOverridesHaveChanged)};
}

std::string_view description_of_changes(std::string_view changes) { return comment_in(changes, kDescriptionComment); }

std::string merge_overrides(std::string_view present, std::string_view changes) {
    std::string text(kHeader);
    for (const auto &[name, line] : read_override_lines(changes, read_override_lines(present))) {
        text += line ? *line + "\n" : "";
    }
    return text;
}

std::string changes_between(std::string_view present, std::string_view wanted) {
    OverrideLines before = read_override_lines(present);
    OverrideLines after = read_override_lines(wanted);
    std::string changes;
    for (const auto &[name, line] : after) {
        changes += line && line != before[name] ? *line + "\n" : "";
    }
    for (const auto &[name, line] : before) {
        changes += line && !after[name] ? name + "\n" : "";
    }
    return changes;
}

bool is_changed(std::string_view changes, std::string_view name) { return read_override_lines(changes).contains(name); }

Result<std::string> configuration_line(std::string_view name, const std::optional<std::string> &value) {
    const auto ref = find_parameter(name);
    if (!ref) {
        return Error{unknown_parameter_message(name)};
    }
    if (!value) {
        return ref->name() + "\n";
    }
    if (has_control_character(*value)) {
        return make_error("{}: the value has a control character", ref->name());
    }
    const Backslashes backslashes = ref->parameter->info().keeps_backslashes ? Backslashes::keep : Backslashes::escape;
    return fmt::format("{} = {}\n", ref->name(), conf_quoted(*value, backslashes));
}

} // namespace pgbalancer
