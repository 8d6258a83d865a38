#include "child/state/named_settings.h"

#include "child/state/parameter_set.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

constexpr size_t kMaxNamedSettings = 64;

// Settings with the context "user" in PostgreSQL 13 to 19 that applications often change, besides affects_parsing().
constexpr std::string_view kUserSettings[] = {
    "application_name",
    "client_min_messages",
    "default_transaction_deferrable",
    "default_transaction_isolation",
    "default_transaction_read_only",
    "idle_in_transaction_session_timeout",
    "jit",
    "lock_timeout",
    "plan_cache_mode",
    "random_page_cost",
    "row_security",
    "statement_timeout",
    "synchronous_commit",
    "work_mem",
};

bool is_custom_name(std::string_view name) { return name.contains('.'); }

void add_once(std::vector<std::string> &names, const std::string &name) {
    if (!std::ranges::contains(names, name)) {
        names.push_back(name);
    }
}

} // namespace

bool is_user_setting(std::string_view name) {
    return is_custom_name(name) || affects_parsing(name) || name.starts_with("enable_") ||
           std::ranges::contains(kUserSettings, name);
}

bool NamedSettings::covers(std::string_view name) const {
    const auto is_reset = [name](const std::string &reset) { return reset == name || reset == "all"; };
    return has_unnamed_ || std::ranges::count(changes_.sets, name) != 0 ||
           std::ranges::any_of(changes_.resets, is_reset);
}

void NamedSettings::add(const SettingChange &change, std::string statement) {
    any_ = true;
    has_unnamed_ |= unexecuted_portal_ || changes_.sets.size() + changes_.resets.size() >= kMaxNamedSettings;
    if (has_unnamed_) {
        return;
    }
    add_once(change.resets ? changes_.resets : changes_.sets, change.name);
    changes_.statements.erase(change.name);
    const auto is_called = [this](const std::string &name) { return std::ranges::contains(called_, name); };
    if (!change.resets && !statement.empty() && !is_called(change.name)) {
        changes_.statements.emplace(change.name, std::move(statement));
    } else if (change.resets) {
        std::erase_if(changes_.sets, [&](const std::string &name) {
            const bool is_reset = name == change.name || (change.name == "all" && name != "role");
            if (!is_reset || !(is_custom_name(name) || is_called(name))) {
                return is_reset;
            }
            // The probe reads the value: a custom setting goes on existing, and a call may yet run.
            changes_.statements.erase(name);
            changes_.may_end_with_reset = true;
            return false;
        });
    }
}

void NamedSettings::add_call(const std::string &name) {
    add({name});
    if (!has_unnamed_) {
        add_once(called_, name);
    }
}

void NamedSettings::note_bind(std::string_view portal, bool changes) {
    has_unnamed_ |= unexecuted_portal_.has_value();
    if (changes) {
        unexecuted_portal_ = portal;
    }
}

void NamedSettings::note_execute(std::string_view portal) {
    if (unexecuted_portal_ == portal) {
        unexecuted_portal_.reset();
    }
}

void NamedSettings::note_error(std::string_view sqlstate) {
    note_rollback();
    may_be_forbidden_ |= any_ && (sqlstate == "42501" || sqlstate == "55P02" || sqlstate == "25P02");
}

std::optional<NamedSettings::Changes> NamedSettings::take() {
    NamedSettings ended = std::exchange(*this, {});
    if (ended.has_unnamed_ || ended.unexecuted_portal_) {
        return std::nullopt;
    }
    if (ended.has_rolled_back_ && ended.may_have_committed_) { // only the server knows which changes have lasted
        const bool can_ask = !ended.may_be_forbidden_ && ended.changes_.resets.empty() &&
                             std::ranges::all_of(ended.changes_.sets, is_user_setting);
        return can_ask ? std::optional(Changes{.resets = {}, .sets = std::move(ended.changes_.sets)}) : std::nullopt;
    }
    return ended.has_rolled_back_ ? Changes() : std::move(ended.changes_);
}

} // namespace pgbalancer
