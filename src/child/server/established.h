// established.h: Established holds the settings of one server connection, and decides which sessions it can serve.
//
// A custom setting (a name with a dot) stays visible as an empty string once it was set on a connection. A session that
// has not set it must not see it. A connection that logged in with startup settings serves only sessions with the same
// startup settings, and a session that needs such a connection gets no other.
// A server process creates its temporary schema once, and PostgreSQL treats the creating transaction as having used
// temporary objects. So a session with pg_temp in its search_path gets a process without a temporary schema.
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
    // The settings in the connection's own startup packet, which RESET restores. Empty for a general connection.
    const ParameterSetRef &born_with() const { return born_with_; }
    void be_born_with(const ParameterSetRef &birth) { born_with_ = birth; }
    // Both functions return true if they record a new setting that makes this connection differ from others.
    bool set(ParameterSetRef settings);
    bool note_custom(const std::string &name);
    void note_temp_schema() { has_temp_schema_ = true; }
    bool has_temp_schema() const { return has_temp_schema_; }
    void discard_all() {
        now_ = born_with_;
        trusted_settings_ = SIZE_MAX;
    }

    // -- Settings made by a login trigger (PostgreSQL 17). Every session starts with these values, so now() omits them.
    // If a session changes or resets such a setting, it becomes one of the session's own settings, and the connection
    // then fits only sessions that have it too.
    void note_login_settings(ParameterSet::Entries found) { login_settings_ = std::move(found); }
    const ParameterSet::Entries &login_settings() const { return login_settings_; }
    bool has_login_settings() const { return !login_settings_.empty(); }

    // Called when a function was changed without pgbalancer seeing it, and an earlier session may have called it here.
    // Only the first `count` of the database's custom settings were probed then, so later ones may be that session's.
    void distrust_settings_after(size_t count) { trusted_settings_ = std::min(trusted_settings_, count); }
    bool distrusts_settings() const { return trusted_settings_ != SIZE_MAX; }

    // Returns the session's own settings, given the settings that a probe has found. `asked` lists the database's
    // custom settings.
    ParameterSet::Entries settings_of_session(ParameterSet::Entries found, const ParameterSet &at_start,
                                              const std::vector<std::string> &asked) const;

    struct Needs {
        const ParameterSetRef &birth; // required startup settings of the connection; empty if there is no requirement
        const ParameterSetRef &at_start; // the client's startup settings
        const ParameterSetRef &now;
        bool no_temp_schema; // the connection must not have a temporary schema yet
    };
    bool fits(const Needs &needs) const;

    // The server's ParameterStatus values: the current ones, and those at login.
    const ParameterSetRef &reported() const { return reported_; }
    const ParameterSetRef &reported_first() const { return reported_first_; }
    void log_in(const ParameterSetRef &reported) { reported_ = reported_first_ = reported; }
    void report(ParameterSetRef reported) { reported_ = std::move(reported); }

    // Returns the digest of the server's settings from the last full probe with the current now(), or null if there is
    // none. If the server returns the same digest again, no setting has changed.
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
