// client_settings.h: the settings of one client: its startup settings, its current settings, and the values that were
// reported to it.
//
// Clients with equal settings share one set (parameter_set.h), and each server connection has its own set. The session
// decides how to apply the client's settings to a connection, and when to report changes. A server connection
// *restores* if its startup packet carried the client's startup settings: RESET then works there as it does without a
// pooler. On other connections RESET gives the server's default, and the session sets the client's value again.
#pragma once

#include "child/state/parameter_set.h"
#include "common/state_archive.h"
#include "sql/fingerprint.h"

namespace pgbalancer {

inline bool is_custom(const ParameterSet::SharedEntry &entry) { return entry.name.contains('.'); }

class ClientSettings {
  public:
    explicit ClientSettings(const ParameterSetRef &none) : at_start_(none), now_(none), reported_(none) {}

    void start_with(const ParameterSetRef &settings) { at_start_ = now_ = settings; } // called at login
    // `by_mode`: the session is in session mode, and so needs a connection of its own in any worker.
    bool can_move(bool by_mode) const {
        return (by_mode || !requires_startup_settings_) && !chose_role_ && !has_custom();
    }
    void carry(StateArchive &archive);

    // The startup settings and the current settings, both as name → the SQL statement that sets the value.
    const ParameterSetRef &at_start() const { return at_start_; }
    const ParameterSetRef &now() const { return now_; }
    // The values that ParameterStatus messages have reported to the client: name → value.
    const ParameterSetRef &reported() const { return reported_; }
    // The rules for reading the client's SQL text, derived from the reported settings.
    const LexRules &lex_rules() const { return lex_rules_; }
    std::string_view client_encoding() const;
    const std::string *application_name() const { return reported_->find("application_name"); }
    bool uses_utf8() const { return client_encoding() == "UTF8"; }

    // Whether the startup settings contain `name`. Case is ignored, so a name from a ParameterStatus can be used.
    bool started_with(std::string_view name) const;
    // Whether the startup settings contain one of `names`. The name "all" always matches.
    bool started_with_one_of(const std::vector<std::string> &names) const;
    bool has_role() const { return now_->find("role") != nullptr || now_->find("session_authorization") != nullptr; }
    // Whether a startup setting or a current setting is a custom one, of an extension or an application.
    bool has_custom() const;
    // Whether the text of search_path mentions pg_temp.
    bool searches_temp_schema() const;

    // -- Recording what statements have done. reset() and take_over() return the settings that the server connection
    // has now. If the connection does not restore, these lack the startup values that were reset.
    void set(std::string_view name, std::string_view statement);
    // A login trigger runs after the startup values are set, so its values win. Only the first call counts.
    void follow_login_trigger(const ParameterSet::Entries &set_by_it);
    ParameterSetRef reset(const std::vector<std::string> &names, bool restores); // names as in SettingChange
    // Adopts the settings that a probe has `found`. `asked` lists the custom settings that the probe asked for.
    ParameterSetRef take_over(ParameterSet::Entries found, const std::vector<std::string> &asked, bool restores);
    void drop(std::string_view name); // also from the startup settings
    // From now on, a reset gives application_name the server's default.
    void forget_startup_name();
    // Returns SQL that restores the startup values of `names` ("all" for every one), or "" if none of them has one.
    std::string to_restore(const std::vector<std::string> &names) const;

    // -- What was reported to the client.
    bool was_reported(std::string_view name, std::string_view value) const;
    void note_reported(std::string_view name, std::string_view value);
    void note_reported(const ParameterSetRef &reported);
    // Returns ParameterStatus messages for the values that the client does not know yet, and records them as reported.
    std::string report_changes(const ParameterSetRef &reported);

    // Whether the client started with a role and may have left it with SET ROLE NONE.
    bool chose_role() const { return chose_role_; }
    void note_role(bool may_be_chosen) { chose_role_ = may_be_chosen && at_start_->find("role") != nullptr; }

    // Whether the session may use only server connections that were opened with its startup settings.
    bool requires_startup_settings() const { return requires_startup_settings_; }
    // Turns that requirement on. Returns false if it was on already, or if the client has no startup settings.
    bool require_startup_settings();

  private:
    ParameterSetRef keeping_custom(ParameterSet::Entries entries) const;

    ParameterSetRef at_start_;
    ParameterSetRef now_;
    ParameterSetRef reported_;
    LexRules lex_rules_; // derived from reported_
    bool requires_startup_settings_ = false;
    bool followed_login_trigger_ = false;
    bool chose_role_ = false;
};

} // namespace pgbalancer
