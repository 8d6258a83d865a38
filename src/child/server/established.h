// established.h: what is set on one server connection, and so whom it can serve.
//
// Custom settings (names with a dot) once set on a connection stay visible there as empty strings. A session that has
// not set them itself must not see them; nor may one started with other settings than the connection was, or one that
// needs a connection of its own kind get another.
// A server process makes its temporary schema once, and PostgreSQL treats the transaction that makes it as one that has
// used temporary objects: who names pg_temp in search_path gets a process that has none yet.
#pragma once

#include "child/state/parameter_set.h"

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

class Established {
  public:
    explicit Established(const ParameterSetRef &none) : now_(none), born_with_(none) {}

    const ParameterSetRef &now() const { return now_; }
    // The startup settings in its own startup packet: what RESET restores there. Empty if it serves anybody.
    const ParameterSetRef &born_with() const { return born_with_; }
    void be_born_with(const ParameterSetRef &birth) { born_with_ = birth; }
    // True: it differs from other connections since then.
    bool set(ParameterSetRef settings);
    bool note_custom(const std::string &name);
    void note_temp_schema() { has_temp_schema_ = true; }
    bool has_temp_schema() const { return has_temp_schema_; }
    void discard_all() {
        now_ = born_with_;
        trusted_settings_ = SIZE_MAX;
    }

    // -- What a login trigger has set (PostgreSQL 17). Every session starts with these values, so they are not among
    // now(). A session that changes or resets one has it among its own settings from then on, and the connection fits
    // only such sessions.
    void note_login_settings(ParameterSet::Entries found) { login_settings_ = std::move(found); }
    const ParameterSet::Entries &login_settings() const { return login_settings_; }
    bool has_login_settings() const { return !login_settings_.empty(); }

    // A function was changed past pgbalancer, and an earlier session may have called it here. Only the first `count`
    // of the database's custom settings were probed then: the value of a later one may be that session's.
    void distrust_settings_after(size_t count) { trusted_settings_ = std::min(trusted_settings_, count); }
    bool distrusts_settings() const { return trusted_settings_ != SIZE_MAX; }

    // Turns the settings that a probe has found into those that belong to the session. `asked`: the database's custom
    // settings.
    ParameterSet::Entries settings_of_session(ParameterSet::Entries found, const ParameterSet &at_start,
                                              const std::vector<std::string> &asked) const;

    struct Needs {
        const ParameterSetRef &birth;    // what it must have been born with; empty: any that fits otherwise will do
        const ParameterSetRef &at_start; // what the client has started with
        const ParameterSetRef &now;
        bool no_temp_schema; // there must be none yet
    };
    bool fits(const Needs &needs) const;

    // What the server has said in ParameterStatus, now and before anybody used the connection.
    const ParameterSetRef &reported() const { return reported_; }
    const ParameterSetRef &reported_first() const { return reported_first_; }
    void log_in(const ParameterSetRef &reported) { reported_ = reported_first_ = reported; }
    void report(ParameterSetRef reported) { reported_ = std::move(reported); }

    // Digests of what the server had for its settings when all were asked for: the same one again means that nothing
    // has been set since. Null: not known.
    const std::string *digest() const;
    void note_digest(std::string digest);

  private:
    static constexpr size_t kMostDigests = 8;

    ParameterSetRef now_;
    ParameterSetRef born_with_;
    ParameterSetRef reported_;
    ParameterSetRef reported_first_;
    std::vector<std::string> custom_;
    std::vector<std::pair<ParameterSetRef, std::string>> digests_; // oldest first
    ParameterSet::Entries login_settings_;
    size_t trusted_settings_ = SIZE_MAX;
    bool has_temp_schema_ = false;
};

} // namespace pgbalancer
