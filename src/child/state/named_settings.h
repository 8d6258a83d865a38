// named_settings.h: the settings that a transaction changes by name, with SET, RESET, DISCARD ALL or set_config().
//
// Reading pg_settings takes as long as twenty short statements. If the texts name every setting that may have changed,
// the probe (probe.h) asks only for the values that were set. A reset needs no probe, nor do values that the texts
// show. Pure; one for each lease.
#pragma once

#include "sql/classification.h"

#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// Whether every role may change this setting. False for many settings for which that holds, too.
bool is_user_setting(std::string_view name);

class NamedSettings {
  public:
    // Whether the boundary will deal with this setting, because a text may have changed it.
    bool covers(std::string_view name) const;

    // -- When a statement is sent.
    // `statement` gives the same value on any connection; it is empty if the text does not show the value.
    void add(const SettingChange &change, std::string statement = {});
    // A call of set_config() whose text does not show the value. In a cursor, it may run after later statements.
    void add_call(const std::string &name);
    // Notes a change that the texts do not show exactly.
    void add_unnamed() { any_ = has_unnamed_ = true; }
    // A bound statement takes effect only if its portal is executed. `changes` is true if add() was called for it.
    void note_bind(std::string_view portal, bool changes);
    void note_execute(std::string_view portal);

    // -- When the server answers. These count only after the first change.
    void note_commit() { may_have_committed_ = any_; } // also for a commit that is only possible
    void note_rollback() { has_rolled_back_ = any_; }  // also for ROLLBACK TO
    void note_error(std::string_view sqlstate);

    // -- At the boundary.
    struct Changes {
        std::vector<std::string> resets;                    // as in SettingChange
        std::vector<std::string> sets;                      // their values are recorded after the resets
        std::map<std::string, std::string> statements = {}; // for those of `sets` whose values the texts show
        bool may_end_with_reset = false;                    // one of `sets` was followed by its reset
    };
    // Returns what has changed, or nullopt if only a probe of all settings can tell. Begins anew.
    std::optional<Changes> take();

  private:
    Changes changes_;
    std::vector<std::string> called_; // by add_call()
    std::optional<std::string> unexecuted_portal_;
    bool any_ = false;
    bool has_unnamed_ = false;
    bool may_have_committed_ = false;
    bool has_rolled_back_ = false;
    bool may_be_forbidden_ = false; // a setting may be one that the session cannot make, such as a library's
};

} // namespace pgbalancer
