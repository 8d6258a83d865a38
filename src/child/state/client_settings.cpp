#include "child/state/client_settings.h"

#include "child/protocol/pooler_settings.h"
#include "child/protocol/wire.h"
#include "child/state/statement_text.h"
#include "common/text.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

void ClientSettings::carry(StateArchive &archive) {
    ParameterSetRef reported = reported_;
    carry_parameters(archive, 1, at_start_);
    carry_parameters(archive, 2, now_);
    carry_parameters(archive, 3, reported);
    archive.field(4, requires_startup_settings_);
    archive.field(5, followed_login_trigger_);
    archive.field(6, chose_role_);
    if (archive.is_restoring()) {
        note_reported(reported);
    }
}

std::string_view ClientSettings::client_encoding() const {
    const std::string *encoding = reported_->find("client_encoding");
    return encoding != nullptr ? std::string_view(*encoding) : "UTF8";
}

bool ClientSettings::started_with(std::string_view name) const {
    return std::ranges::any_of(at_start_->entries(), [name](const auto &entry) {
        return entry.name.size() == name.size() && strncasecmp(entry.name.data(), name.data(), name.size()) == 0;
    });
}

bool ClientSettings::started_with_one_of(const std::vector<std::string> &names) const {
    return std::ranges::any_of(
        names, [this](const std::string &name) { return name == "all" || at_start_->find(name) != nullptr; });
}

bool ClientSettings::has_custom() const {
    return std::ranges::any_of(at_start_->entries(), is_custom) || std::ranges::any_of(now_->entries(), is_custom);
}

bool ClientSettings::searches_temp_schema() const {
    const std::string *path = now_->find("search_path");
    return path != nullptr && mentions(*path, "pg_temp");
}

// -- Recording what statements have done.

// A custom setting that has been reset still exists for the session that had set it, with its default or empty.
ParameterSetRef ClientSettings::keeping_custom(ParameterSet::Entries entries) const {
    for (const auto &before : now_->entries()) {
        if (is_custom(before) &&
            std::none_of(entries.begin(), entries.end(), [&](const auto &now) { return now.name == before.name; })) {
            entries.push_back({before.name, reset_statement(before.name)});
        }
    }
    return now_->table().intern(std::move(entries));
}

void ClientSettings::set(std::string_view name, std::string_view statement) {
    if (const std::string *before = now_->find(name); before == nullptr || *before != statement) {
        now_ = now_->table().with(*now_, name, statement);
    }
}

void ClientSettings::follow_login_trigger(const ParameterSet::Entries &set_by_it) {
    if (set_by_it.empty() || std::exchange(followed_login_trigger_, true)) {
        return;
    }
    for (const ParameterSet::Entry &entry : set_by_it) {
        const std::string *at_start = at_start_->find(entry.name);
        const std::string *now = now_->find(entry.name);
        if (at_start != nullptr && now != nullptr && *now == *at_start) {
            set(entry.name, entry.value);
        }
    }
}

ParameterSetRef ClientSettings::reset(const std::vector<std::string> &names, bool restores) {
    const auto is_reset = [&names](std::string_view setting) {
        const bool is_identity = setting == "role" || setting == "session_authorization";
        return std::ranges::any_of(
            names, [&](const auto &name) { return name == setting || (name == "all" && !is_identity); });
    };
    for (const std::string &name : names) { // RESET makes a custom setting that did not exist
        if (name.contains('.') && !is_pooler_setting(name) && now_->find(name) == nullptr) {
            set(name, reset_statement(name));
        }
    }
    ParameterSet::Entries defaults = now_->copy();
    std::erase_if(defaults, [&is_reset](const auto &entry) { return is_reset(entry.name); });
    ParameterSet::Entries restored = defaults;
    for (const auto &entry : at_start_->entries()) {
        if (is_reset(entry.name)) {
            restored.push_back({entry.name, entry.value});
        }
    }
    ParameterSetRef now = keeping_custom(std::move(restored));
    ParameterSetRef there = restores ? now : keeping_custom(std::move(defaults));
    now_ = std::move(now);
    return there;
}

ParameterSetRef ClientSettings::take_over(ParameterSet::Entries found, const std::vector<std::string> &asked,
                                          bool restores) {
    ParameterSet::Entries entries = at_start_->copy();
    if (restores) {
        // If the probe asked for a custom setting and did not find it, the setting's value is empty.
        for (const std::string &name : asked) {
            if (at_start_->find(name) != nullptr) {
                entries.push_back({name, setting_statement(name, "")});
            }
        }
    }
    entries.insert(entries.end(), found.begin(), found.end());
    ParameterSetRef now = keeping_custom(std::move(entries));
    ParameterSetRef there = restores ? now : keeping_custom(std::move(found));
    now_ = std::move(now);
    return there;
}

void ClientSettings::drop(std::string_view name) {
    at_start_ = at_start_->table().without(*at_start_, name);
    now_ = now_->table().without(*now_, name);
}

void ClientSettings::forget_startup_name() {
    if (!requires_startup_settings_ && at_start_->find("application_name") != nullptr) {
        at_start_ = at_start_->table().without(*at_start_, "application_name");
    }
}

std::string ClientSettings::to_restore(const std::vector<std::string> &names) const {
    std::string sql;
    for (const auto &entry : at_start_->entries()) {
        if (std::ranges::any_of(names, [&](const std::string &name) { return name == "all" || name == entry.name; })) {
            // Use SET, not a query: like RESET it takes no snapshot, so SET TRANSACTION may still follow.
            sql += (sql.empty() ? "" : ";\n") + without_query(entry.value);
        }
    }
    return sql;
}

bool ClientSettings::require_startup_settings() {
    return !at_start_->empty() && !std::exchange(requires_startup_settings_, true);
}

// -- What was reported to the client.

bool ClientSettings::was_reported(std::string_view name, std::string_view value) const {
    const std::string *before = reported_->find(name);
    return before != nullptr && *before == value;
}

void ClientSettings::note_reported(std::string_view name, std::string_view value) {
    note_reported(reported_->table().with(*reported_, name, value));
}

void ClientSettings::note_reported(const ParameterSetRef &reported) {
    reported_ = reported;
    const std::string *scs = reported_->find("standard_conforming_strings");
    const std::string *encoding = reported_->find("client_encoding");
    lex_rules_.standard_conforming_strings = scs == nullptr || *scs != "off";
    lex_rules_.ascii_safe_encoding = encoding == nullptr || !encoding_embeds_ascii(*encoding);
}

std::string ClientSettings::report_changes(const ParameterSetRef &reported) {
    std::vector<const ParameterSet::SharedEntry *> changed;
    for (const auto &entry : reported->entries()) {
        if (!was_reported(entry.name, entry.value)) {
            changed.push_back(&entry);
        }
    }
    // Report in PostgreSQL's order, which ignores case. The order of a ParameterSet does not.
    std::ranges::sort(changed,
                      [](const auto *a, const auto *b) { return strcasecmp(a->name.c_str(), b->name.c_str()) < 0; });
    std::string messages;
    for (const auto *entry : changed) {
        append_parameter_status(messages, entry->name, entry->value);
    }
    note_reported(reported);
    return messages;
}

} // namespace pgbalancer
