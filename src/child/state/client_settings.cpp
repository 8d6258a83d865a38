#include "child/state/client_settings.h"

#include "child/protocol/wire.h"

#include <algorithm>
#include <cstring>
#include <strings.h>
#include <utility>

namespace pgbalancer {

namespace {

bool is_custom(const ParameterSet::SharedEntry &entry) { return entry.name.find('.') != std::string::npos; }

} // namespace

void ClientSettings::arrive(ParameterSetRef at_start, ParameterSetRef now, const ParameterSetRef &told) {
    at_start_ = std::move(at_start);
    now_ = std::move(now);
    note_told(told);
}

std::string_view ClientSettings::client_encoding() const {
    const std::string *encoding = told_->find("client_encoding");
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
    return path != nullptr && strcasestr(path->c_str(), "pg_temp") != nullptr;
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
    now_ = now_->table().with(*now_, name, statement);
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

ParameterSetRef ClientSettings::reset(std::string_view name, bool restores) {
    ParameterSetTable &table = now_->table();
    const ParameterSetRef defaults = name == "all" ? table.empty() : table.without(*now_, name);
    const std::string *at_start = at_start_->find(name);
    const ParameterSetRef restored = name == "all"         ? at_start_
                                     : at_start != nullptr ? table.with(*now_, name, *at_start)
                                                           : defaults;
    ParameterSetRef there = keeping_custom((restores ? restored : defaults)->copy());
    now_ = keeping_custom(restored->copy());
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

bool ClientSettings::need_birth() { return !at_start_->empty() && !std::exchange(needs_birth_, true); }

// -- What was reported to the client.

bool ClientSettings::was_told(std::string_view name, std::string_view value) const {
    const std::string *before = told_->find(name);
    return before != nullptr && *before == value;
}

void ClientSettings::note_told(std::string_view name, std::string_view value) {
    note_told(told_->table().with(*told_, name, value));
}

void ClientSettings::note_told(const ParameterSetRef &reported) {
    told_ = reported;
    const std::string *scs = told_->find("standard_conforming_strings");
    const std::string *encoding = told_->find("client_encoding");
    lex_rules_.standard_conforming_strings = scs == nullptr || *scs != "off";
    lex_rules_.ascii_is_ascii = encoding == nullptr || !encoding_embeds_ascii(*encoding);
}

std::string ClientSettings::tell(const ParameterSetRef &reported) {
    std::vector<const ParameterSet::SharedEntry *> changed;
    for (const auto &entry : reported->entries()) {
        if (!was_told(entry.name, entry.value)) {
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
    note_told(reported);
    return messages;
}

} // namespace pgbalancer
