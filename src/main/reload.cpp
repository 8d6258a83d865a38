// reload.cpp: how the supervisor changes its configuration while it runs. It rereads the file, or takes the nodes that
// backend_discovery reports, sends the result to every child, and reports when all have answered.
#include "child/credentials.h"
#include "common/clock.h"
#include "common/log.h"
#include "common/privileges.h"
#include "common/result.h"
#include "common/text.h"
#include "common/unique_fd.h"
#include "config/config.h"
#include "config/config_loader.h"
#include "config/described_changes.h"
#include "config/discovery.h"
#include "config/packed_config.h"
#include "ipc/control_channel.h"
#include "main/process/daemon.h"
#include "main/service.h"
#include "main/supervisor.h"
#include "restapi/restapi.h"

#include <algorithm>
#include <cstring>
#include <fmt/core.h>
#include <string>
#include <vector>

namespace pgbalancer {

struct ReloadResult {
    Config config;                         // the configuration in effect from now on
    ConfigLayers layers;                   // what it was loaded from
    UniqueFd sealed;                       // the packed configuration, for the children
    UniqueFd sealed_with_sources;          // likewise for the REST API process, if there is one
    std::string unusable = {};             // why a configured file is unusable; its old contents stay in effect
    std::vector<std::string> pending = {}; // parameters that need a restart
    std::string changes = {};              // the changed parameters with old and new values; empty = none
};

namespace {

// Returns the overrides file's text with `changes` merged in. Writes nothing.
Result<std::string> with_changes(const StoredFiles &stored, const std::string &path, const std::string &changes) {
    const auto present = stored.read(path);
    if (!present) {
        return present.error();
    }
    if (const Status unchanged = check_overrides_unchanged(changes, present->value_or("")); !unchanged) {
        return unchanged.error();
    }
    return merge_overrides(present->value_or(""), changes);
}

// Returns the load's first error. An error in the file `unwritten` has no location, because that text was not saved.
Error first_error(const ConfigLoad &load, std::string_view unwritten = {}) {
    const auto found = std::ranges::find(load.problems, ConfigSeverity::error, &ConfigProblem::severity);
    if (found == load.problems.end()) {
        return Error{"the configuration has errors"};
    }
    return Error{!unwritten.empty() && found->file == unwritten ? found->message : to_string(*found)};
}

// Names the first file that cannot be used, and counts the other problems: an answer has little room.
std::string unusable_text(const CredentialProblems &files) {
    if (files.errors.empty()) {
        return files.expired;
    }
    const size_t others = files.errors.size() - (files.expired.empty() ? 1 : 0);
    return files.errors.front() + (others == 0 ? "" : fmt::format(" (and {} more, see the log)", others));
}

// Builds the configuration that every process receives, from a valid `load`.
Result<ReloadResult> seal_configuration(const Config &running, ConfigLoad &load) {
    Config next = config_after_reload(running, *load.config);
    load.layers.texts[Layer::discovery] = members_text(next.members);
    load.config->slots = slots_of(next);
    const std::string packed = pack_config(*load.config, root_keys_text());
    load.config->slots.clear(); // with assigned slots, nodes that lack a slot would not count as needing a restart
    auto sealed = seal_text(packed);
    auto with_sources =
        has_restapi_process(running) ? seal_text(packed + pack_sources(load)) : Result<UniqueFd>(UniqueFd());
    if (!sealed || !with_sources) {
        return sealed ? with_sources.error() : sealed.error();
    }
    return ReloadResult{.config = std::move(next),
                        .layers = std::move(load.layers),
                        .sealed = std::move(*sealed),
                        .sealed_with_sources = std::move(*with_sources),
                        .pending = changes_needing_restart(running, *load.config)};
}

// Like seal_configuration(), but fails if the new configuration lacks a node that an operation needs, or turns
// synchronous_mode on where that cannot work.
Result<ReloadResult> seal_unless_needed(const Config &running, ConfigLoad &load, const ClusterOperations &operations) {
    auto sealed = seal_configuration(running, load);
    for (size_t i = 0; sealed && i < running.backends.size(); i++) {
        const bool is_removed = !running.backends[i].removed && sealed->config.backends[i].removed;
        if (const std::string why = is_removed ? operations.current().why_needed(static_cast<int>(i)) : "";
            !why.empty()) {
            return make_error("node {} cannot be removed or get another address while {}", running.backends[i].id, why);
        }
    }
    if (const std::string why = sealed ? operations.why_mode_is_refused(sealed->config) : ""; !why.empty()) {
        return make_error("synchronous_mode cannot be turned on: {}", why);
    }
    return sealed;
}

// Describes a changed parameter. A secret's old and new values are both masked, so it is reported only as "changed".
std::string change_text(const ParameterChange &change) {
    const auto quoted = [](const std::string &value) { return value.empty() ? std::string("''") : value; };
    const bool is_secret = change.from == change.to;
    return change.name + (is_secret ? " changed" : fmt::format(" {} -> {}", quoted(change.from), quoted(change.to))) +
           (change.reloadable ? "" : " (needs a restart)");
}

// Reads the file that `running` came from, and the operators' overrides (config/config_loader.h). `changes` are new
// overrides, which go to `stored` if the resulting configuration and the files that it names are valid. Logs every
// problem and change, and what needs a restart. Applies the log settings to this process. On an error, nothing changes.
Result<ReloadResult> reload_configuration(const Config &running, const ConfigLayers &layers, const std::string &changes,
                                          const ClusterOperations &operations, StoredFiles &stored) {
    if (!changes.empty() && running.work_dir.empty()) {
        return Error{"changes cannot be stored, because work_dir is not set; edit the file, or use the console's SET"};
    }
    const std::string path = overrides_path(running.work_dir);
    const auto overrides = changes.empty() ? Result<std::string>(std::string()) : with_changes(stored, path, changes);
    if (!overrides) {
        log_at(LogLevel::error, "reload: {}", overrides.error().message);
        return overrides.error();
    }
    const std::string members = members_text(running.members);
    ConfigLoad load =
        reload_config_file(running, layers, changes.empty() ? stored.unwritten(path) : &overrides.value(), &members);
    for (const ConfigProblem &problem : load.problems) {
        log_at(problem.severity == ConfigSeverity::error ? LogLevel::error : LogLevel::warning, "{}",
               to_string(problem));
    }
    if (!load.config) {
        log_at(LogLevel::error, "reload: the configuration has errors; the previous configuration stays in use");
        return first_error(load, changes.empty() ? "" : path);
    }
    load.config->ssl_passphrase = running.ssl_passphrase;
    const CredentialProblems files = check_and_log_named_files(*load.config);
    if (const std::string obstacle = why_no_kernel_tls(*load.config); !obstacle.empty()) {
        log_at(LogLevel::warning, "reload: {}", obstacle);
    }
    // A newly enabled feature has no old file contents to fall back on. With an unusable file, no client could log in.
    const bool switches_on = (!running.enable_pool_hba && load.config->enable_pool_hba) ||
                             (running.ssl == ClientEncryption::off && load.config->ssl != ClientEncryption::off);
    if (!files.errors.empty() && (!changes.empty() || switches_on)) {
        return make_error("{}; nothing was changed", files.errors.front());
    }
    accept_user_list(*load.config);
    auto reloaded = seal_unless_needed(running, load, operations);
    const Status kept = changes.empty() || !reloaded ? Status(Ok{}) : stored.check_writable(path);
    if (!reloaded || !kept) {
        Error error = reloaded ? kept.error() : reloaded.error();
        error.message += "; nothing was changed";
        log_at(LogLevel::error, "reload: {}", error.message);
        return error;
    }
    if (!changes.empty()) {
        stored.replace(path, *overrides);
    }
    if (const LogOptions log = log_options(reloaded->config); !log_configure(log)) {
        log_at(LogLevel::error,
               "reload: could not open the log file \"{}\"; logging continues to the previous destination", log.file);
    }
    reloaded->changes = description_of_changes(changes);
    for (const ParameterChange &change : changed_parameters(running, *load.config)) {
        log_at(change.reloadable ? LogLevel::notice : LogLevel::warning, "reload: {} changes from \"{}\" to \"{}\"{}",
               change.name, change.from, change.to, change.reloadable ? "" : " only after a restart");
        reloaded->changes += (reloaded->changes.empty() ? "" : ", ") + change_text(change);
    }
    log_at(LogLevel::notice, "reload: the configuration was read and sent to every process");
    reloaded->unusable = unusable_text(files);
    return reloaded;
}

// Like reload_configuration(), for the console's SET. Reads no configuration file.
Result<ReloadResult> reload_with_change(const Config &running, const ConfigLayers &layers, const std::string &change,
                                        const ClusterOperations &operations) {
    std::string_view value = change;
    const std::string_view key = trimmed(take_until(value, '='));
    ConfigLoad load = load_with_setting(running, layers, key, trimmed(value));
    if (!load.config) {
        return first_error(load);
    }
    load.config->ssl_passphrase = running.ssl_passphrase;
    (void)check_and_log_named_files(*load.config); // not an error, because several files are set one by one
    accept_user_list(*load.config);
    auto reloaded = seal_unless_needed(running, load, operations);
    if (reloaded && !log_configure(log_options(reloaded->config))) {
        return system_error("could not open the log file", reloaded->config.log_file);
    }
    return reloaded;
}

// Like reload_configuration(), for a new list of discovered members (config/discovery.h). Reads no file.
Result<ReloadResult> reload_members(const Config &running, ConfigLayers layers,
                                    const std::vector<DiscoveredNode> &members) {
    layers.texts[Layer::discovery] = members_text(members);
    ConfigLoad load = load_config_layers(std::move(layers), running.source_path);
    if (!load.config) {
        return first_error(load);
    }
    auto reloaded = seal_configuration(running, load);
    if (reloaded) {
        for (const std::string &name : reloaded->pending) {
            if (name.starts_with("backend_hostname")) {
                log_at(LogLevel::error, "cannot add another node while running: {} takes effect after a restart", name);
            }
        }
    }
    return reloaded;
}

} // namespace

// ---- Applying a configuration ----

Status Supervisor::reload(const std::string &changes) {
    notify_reloading();
    free_node_slots();
    auto reloaded = reload_configuration(config_, parts_.config_layers, changes, operations_, files_);
    if (reloaded) {
        for (const BackendConfig &backend : config_.backends) {
            if (is_changed(changes, fmt::format("backend_weight{}", backend.id))) {
                nodes_.forget_weight(backend.id);
            }
        }
        if (watchdog_) {
            watchdog_->on_changed(changes);
        }
        apply_configuration(std::move(*reloaded), changes.empty() ? EventType::reloaded : EventType::configured);
    } else if (config_.pgbouncer_process) {
        (void)reopen_logs(); // pgbouncer has no other signal for a rotated log
    }
    notify_ready(fmt::format("serving on {}", parts_.listeners.description()));
    return reloaded ? Status(Ok{}) : Status(reloaded.error());
}

Status Supervisor::set(const std::string &change) {
    auto reloaded = reload_with_change(config_, parts_.config_layers, change, operations_);
    if (!reloaded) {
        return reloaded.error();
    }
    apply_configuration(std::move(*reloaded), EventType::configured);
    return Ok{};
}

// Reloads the secrets that have changed. Reads no configuration file, which an operator may be editing.
void Supervisor::check_secrets(const BackendConfig *primary) {
    if (std::optional<ConfigLoad> load = secrets_.tick(primary)) {
        load->config->ssl_passphrase = config_.ssl_passphrase;
        const CredentialProblems files = check_and_log_named_files(*load->config);
        if (auto reloaded = seal_unless_needed(config_, *load, operations_)) {
            reloaded->unusable = unusable_text(files);
            reloaded->changes = "a certificate or a password file has changed";
            log_at(LogLevel::notice, "reload: {}", reloaded->changes);
            apply_configuration(std::move(*reloaded), EventType::reloaded);
        } else {
            log_at(LogLevel::error, "reload: {}", reloaded.error().message);
        }
    }
    shared_.supervision().rejects_secret =
        config_.reload_changed_secrets && (secrets_.rejects_change() || !unusable_.empty());
    shared_.supervision().has_refused_user = config_.reload_changed_secrets && secrets_.has_refused_user();
}

// Applies a new configuration in the supervisor at once, and sends it to the children, which answer later.
void Supervisor::apply_configuration(ReloadResult reloaded, std::optional<EventType> event) {
    config_ = std::move(reloaded.config);
    shared_.set_max_pool(config_.max_pool);
    parts_.config_layers = std::move(reloaded.layers);
    pending_ = std::move(reloaded.pending);
    missing_.clear();
    if (event) {
        unusable_ = std::move(reloaded.unusable);
        secrets_.note_applied();
    }
    nodes_.configure(config_);
    passwords_.serve(config_);
    if (watchdog_) {
        watchdog_->on_configured();
    }
    on_nodes_changed();
    for (const auto &child : children_.all()) {
        if (child->running()) {
            const UniqueFd &packed = child->kind == ChildKind::restapi ? reloaded.sealed_with_sources : reloaded.sealed;
            const bool sent = child->link()->send(ControlType::reload, {}, packed.get());
            child->reloads_awaited += sent ? 1 : 0;
            child->outdated = !sent;
        }
    }
    reloads_.push_back({.event = event, .changes = std::move(reloaded.changes)});
    report_reload();
    release_free_memory();
    restart_abandoned();
    start_authenticator_if_needed();
}

// Marks the slots of removed nodes as reusable, once no process refers to them.
void Supervisor::free_node_slots() {
    const bool heard = std::ranges::none_of(children_.all(), [](const auto &child) {
        return child->reloads_awaited > 0 || (child->running() && child->outdated);
    });
    for (size_t i = 0; i < config_.backends.size() && heard && !operations_.running(); i++) {
        BackendConfig &backend = config_.backends[i];
        const int node = static_cast<int>(i);
        backend.vacant =
            backend.removed && node != operations_.current().former_primary() && !shared_.is_connected(node);
    }
}

void Supervisor::on_reload_answer(ChildRecord &child, bool done) {
    child.reloads_awaited -= child.reloads_awaited > 0 ? 1 : 0;
    child.outdated = !done;
    report_reload();
}

// Reports the result of the pending reloads once every child has answered. A reload that any child refused has failed.
void Supervisor::report_reload() {
    if (reloads_.empty() ||
        std::ranges::any_of(children_.all(), [](const auto &child) { return child->reloads_awaited > 0; })) {
        return;
    }
    const std::string outdated = this->outdated();
    std::vector<Reload> reloads = std::exchange(reloads_, {});
    std::erase_if(reloads, [](const Reload &reload) { return !reload.event; });
    if (outdated.empty()) {
        if (!reloads.empty()) {
            log_at(LogLevel::notice, "configuration reloaded");
        }
        for (const Reload &reload : reloads) {
            Event event = new_event(*reload.event);
            event.text.set(reload.changes.empty() ? config_.source_path
                                                  : shortened(reload.changes, event.text.kMaxBytes));
            shared_.append_event(event);
        }
    } else {
        log_at(LogLevel::error, "reload: the previous configuration is still in use in {}", outdated);
    }
    requests_.on_reloaded({.outdated = outdated,
                           .unusable = unusable_,
                           .missing = missing_,
                           .pending = pending_,
                           .can_renew = can_renew()});
}

bool Supervisor::is_reloading() const {
    return std::ranges::any_of(children_.all(), [](const auto &child) { return child->reloads_awaited > 0; });
}

std::string Supervisor::outdated() const {
    std::string names;
    for (const auto &child : children_.all()) {
        if (child->outdated) {
            names += (names.empty() ? "" : ", ") + child->name();
        }
    }
    return names;
}

// ---- Members that backend_discovery reports ----

// Saves config.members in work_dir for the next start.
void Supervisor::store_members(const Config &config) {
    if (!config.work_dir.empty()) {
        files_.replace(members_path(config.work_dir), members_text(config.members));
    }
}

namespace {

template <size_t N> std::string text_of(const char (&text)[N]) { return {text, strnlen(text, N)}; }

std::vector<DiscoveredNode> listed_in(const MembersBody &body) {
    std::vector<DiscoveredNode> members;
    for (const MemberBody &member : std::span(body.members).first(body.count)) {
        members.push_back({.name = text_of(member.name),
                           .host = text_of(member.host),
                           .port = member.port,
                           .tags = text_of(member.tags)});
    }
    return members;
}

} // namespace

// Returns the members after a list from DNS. An address without a free slot is left out; health offers it again.
std::vector<DiscoveredNode> Supervisor::dns_members_that_fit(const std::vector<DiscoveredNode> &listed) {
    if (are_same_members(listed, config_.members)) {
        return config_.members;
    }
    free_node_slots();
    const auto taken = static_cast<size_t>(std::ranges::count(config_.backends, false, &BackendConfig::vacant));
    std::vector<DiscoveredNode> members = update_dns_members(config_.members, listed, config_.backend_slots - taken);
    const bool lacks_slots = !are_same_members(listed, members);
    if (!std::exchange(lacks_slots_, lacks_slots) && lacks_slots) {
        log_at(LogLevel::warning,
               "backend_discovery: there is no room for another node; the remaining addresses become "
               "nodes when others have gone, or after a restart");
    }
    return members;
}

// Applies a member list from the health process. Returns false if the message is invalid.
bool Supervisor::take_members(const ControlMessage &message) {
    const auto body = message.body_as<MembersBody>();
    if (!body || body->count > kMaxMembers || body->leader >= static_cast<int32_t>(body->count)) {
        return false;
    }
    if (config_.backend_discovery.empty() || stopping_) {
        return true; // a late message: discovery has been turned off, or a shutdown has begun
    }
    const std::vector<DiscoveredNode> listed = listed_in(*body);
    const std::vector<DiscoveredNode> members = discovers_by_dns(config_)
                                                    ? dns_members_that_fit(listed)
                                                    : update_members(config_.members, listed, body->complete != 0);
    if (members != config_.members) {
        free_node_slots();
        if (auto reloaded = reload_members(config_, parts_.config_layers, members)) {
            store_members(reloaded->config);
            apply_configuration(std::move(*reloaded), std::nullopt);
        } else {
            log_at(LogLevel::error, "could not update the list of nodes: {}", reloaded.error().message);
        }
    }
    int leader = -1;
    if (body->leader >= 0) {
        const std::string &name = listed[static_cast<size_t>(body->leader)].name;
        const auto found = std::ranges::find(config_.members, name, &DiscoveredNode::name);
        leader = found == config_.members.end() ? -1 : nodes_.find_id(found->number);
    }
    const int before = nodes_.cluster().leader;
    if (nodes_.follow(leader)) {
        on_nodes_changed();
    }
    if (leader >= 0 && leader != before) {
        suspect(leader); // check the new leader at once: it may already be the primary
    }
    return true;
}

} // namespace pgbalancer
