#include "main/reload.h"

#include "child/kernel_tls_support.h"
#include "common/file_text.h"
#include "common/log.h"
#include "common/private_keys.h"
#include "config/config_loader.h"
#include "config/config_text.h"
#include "config/log_options.h"
#include "config/members.h"
#include "config/overrides.h"
#include "ipc/control_channel.h"
#include "main/process/named_files.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// Returns the overrides file's text with `changes` merged in. Writes nothing.
Result<std::string> with_changes(const std::string &path, const std::string &changes) {
    const auto present = read_file_text(path);
    if (!present) {
        return present.error();
    }
    return merge_overrides(present->value_or(""), changes);
}

Error first_error(const ConfigLoad &load) {
    const auto found = std::ranges::find(load.problems, ConfigSeverity::error, &ConfigProblem::severity);
    return Error{found == load.problems.end() ? "the configuration has errors" : to_string(*found)};
}

// Names the first file that cannot be used, and counts the other problems: an answer has little room.
std::string unusable_text(const CredentialProblems &files) {
    if (files.errors.empty()) {
        return files.expired;
    }
    const size_t others = files.errors.size() - (files.expired.empty() ? 1 : 0);
    return files.errors.front() + (others == 0 ? "" : " (and " + std::to_string(others) + " more, see the log)");
}

// Builds the configuration that every process receives, from a valid `load`.
Result<Reloaded> hand_out(const Config &running, const ConfigLoad &load) {
    Config next = reloadable_part(running, *load.config);
    ConfigText text = ConfigText::split(load.text);
    text.members = members_text(next.members);
    text.places = places_of(next);
    text.keys = guarded_keys_text();
    std::string joined = text.joined();
    auto sealed = seal_text(joined);
    if (!sealed) {
        return sealed.error();
    }
    return Reloaded{.config = std::move(next),
                    .text = std::move(joined),
                    .sealed = std::move(*sealed),
                    .pending = changes_needing_restart(running, *load.config)};
}

// Describes a changed parameter. A secret's old and new values are both masked, so it is reported only as "changed".
std::string change_text(const ParameterChange &change) {
    const auto shown = [](const std::string &value) { return value.empty() ? std::string("''") : value; };
    const bool is_secret = change.from == change.to;
    return change.name + (is_secret ? " changed" : " " + shown(change.from) + " -> " + shown(change.to)) +
           (change.reloadable ? "" : " (needs a restart)");
}

} // namespace

Result<Reloaded> reload_configuration(const Config &running, const std::string &changes) {
    const std::string path = overrides_path(running.work_dir);
    const auto overrides = changes.empty() ? Result<std::string>(std::string()) : with_changes(path, changes);
    if (!overrides) {
        log_at(LogLevel::error, "reload: {}", overrides.error().message);
        return overrides.error();
    }
    const std::string members = members_text(running.members);
    ConfigLoad load = load_config_file(running.source_path, changes.empty() ? nullptr : &overrides.value(), &members);
    for (const ConfigProblem &problem : load.problems) {
        log_at(problem.severity == ConfigSeverity::error ? LogLevel::error : LogLevel::warning, "{}",
               to_string(problem));
    }
    if (!load.config) {
        log_at(LogLevel::error, "reload: the configuration has errors; the previous configuration stays in use");
        return first_error(load);
    }
    load.config->ssl_passphrase = running.ssl_passphrase;
    learn_private_keys(*load.config);
    const CredentialProblems files = check_named_files(*load.config);
    for (const std::string &problem : files.errors) {
        log_at(LogLevel::error, "reload: {}", problem);
    }
    for (const std::string &open : open_secrets(*load.config)) {
        log_at(LogLevel::warning, "reload: {}", open);
    }
    if (const std::string obstacle = kernel_tls_obstacle(*load.config); !obstacle.empty()) {
        log_at(LogLevel::warning, "reload: {}", obstacle);
    }
    // A newly enabled feature has no old file contents to fall back on. With an unusable file, no client could log in.
    const bool switches_on = (!running.enable_pool_hba && load.config->enable_pool_hba) ||
                             (running.ssl == ClientEncryption::off && load.config->ssl != ClientEncryption::off);
    if (!files.errors.empty() && (!changes.empty() || switches_on)) {
        return Error{files.errors.front() + "; nothing was changed"};
    }
    auto reloaded = hand_out(running, load);
    const Status kept = changes.empty() || !reloaded ? Status(Ok{}) : replace_file(path, *overrides, 0600);
    if (!reloaded || !kept) {
        Error error = reloaded ? kept.error() : reloaded.error();
        error.message += "; nothing was changed";
        log_at(LogLevel::error, "reload: {}", error.message);
        return error;
    }
    if (const LogOptions log = log_options(reloaded->config); !log_configure(log)) {
        log_at(LogLevel::error,
               "reload: could not open the log file \"{}\"; logging continues to the previous destination", log.file);
    }
    for (const ParameterChange &change : changed_parameters(running, *load.config)) {
        log_at(change.reloadable ? LogLevel::notice : LogLevel::warning, "reload: {} changes from \"{}\" to \"{}\"{}",
               change.name, change.from, change.to, change.reloadable ? "" : " only after a restart");
        reloaded->changes += (reloaded->changes.empty() ? "" : ", ") + change_text(change);
    }
    log_at(LogLevel::notice, "reload: the configuration was read and sent to every process");
    reloaded->unusable = unusable_text(files);
    return reloaded;
}

Result<Reloaded> reload_members(const Config &running, const std::string &text,
                                const std::vector<DiscoveredNode> &members) {
    ConfigText parts = ConfigText::split(text);
    parts.members = members_text(members);
    parts.places.clear();
    const ConfigLoad load = load_config_text(parts.joined(), running.source_path);
    if (!load.config) {
        return first_error(load);
    }
    auto reloaded = hand_out(running, load);
    if (reloaded) {
        for (const std::string &name : reloaded->pending) {
            if (name.starts_with("backend_hostname")) {
                log_at(LogLevel::error, "cannot add another node while running: {} takes effect after a restart", name);
            }
        }
        store_members(reloaded->config);
    }
    return reloaded;
}

void store_members(const Config &config) {
    if (const Status kept = replace_file(members_path(config.work_dir), members_text(config.members), 0600); !kept) {
        log_at(LogLevel::warning,
               "could not save the list of discovered nodes, so a restart must discover them again: {}",
               kept.error().message);
    }
}

} // namespace pgbalancer
