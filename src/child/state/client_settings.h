// client_settings.h: the settings of one client: what it has started with, what it has set since, and what it was told
// of them.
//
// Sets are shared with all clients that have the same (parameter_set.h). Each server connection has a set of its own;
// in what way it is brought in line with these, and when the client hears of it, is the session's business. A server
// connection *restores* if its startup packet carried what the client has started with: then a RESET does there what it
// does without a pooler. Elsewhere it gives the server's default, and the session sets the client's value again.
// Single-threaded, no I/O.
#pragma once

#include "child/state/parameter_set.h"
#include "sql/fingerprint.h"

#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

class ClientSettings {
  public:
    explicit ClientSettings(const ParameterSetRef &none) : at_start_(none), now_(none), told_(none) {}

    // At login, and on its arrival from another worker.
    void start_with(const ParameterSetRef &settings) { at_start_ = now_ = settings; }
    void arrive(ParameterSetRef at_start, ParameterSetRef now, const ParameterSetRef &told);

    // Both as SQL: name → the statement that establishes the value.
    const ParameterSetRef &at_start() const { return at_start_; }
    const ParameterSetRef &now() const { return now_; }
    // By ParameterStatus: name → value.
    const ParameterSetRef &told() const { return told_; }
    // How the client's texts are to be read, by what it was told.
    const LexRules &lex_rules() const { return lex_rules_; }
    std::string_view client_encoding() const;
    bool speaks_utf8() const { return client_encoding() == "UTF8"; }

    // `name`: as a ParameterStatus has it, in whatever case.
    bool started_with(std::string_view name) const;
    // One of these is set at the start; "all" is any.
    bool started_with_one_of(const std::vector<std::string> &names) const;
    bool has_role() const { return now_->find("role") != nullptr; }
    // Some setting, of the start or now, belongs to an extension or an application.
    bool has_custom() const;
    // As far as the text of search_path shows.
    bool searches_temp_schema() const;

    // -- What statements have done. Each of the last two returns what the server connection has now, which is less than
    // the client's where that does not restore.
    void set(std::string_view name, std::string_view statement);
    // A login trigger runs after the startup values are set, so its values win. Only the first call counts.
    void follow_login_trigger(const ParameterSet::Entries &set_by_it);
    ParameterSetRef reset(std::string_view name, bool restores);
    // `found` there by a probe, which has asked for the settings of these names, too.
    ParameterSetRef take_over(ParameterSet::Entries found, const std::vector<std::string> &asked, bool restores);
    // SQL that gives settings back the values of the start after a RESET of these ("all": any); empty: it had none.
    std::string to_restore(const std::vector<std::string> &names) const;

    // -- What the client hears.
    bool was_told(std::string_view name, std::string_view value) const;
    void note_told(std::string_view name, std::string_view value);
    void note_told(const ParameterSetRef &reported);
    // The ParameterStatus messages that are news to the client.
    std::string tell(const ParameterSetRef &reported);

    // It may have done SET ROLE NONE, having started with a role.
    bool chose_role() const { return chose_role_; }
    void note_role(bool may_be_chosen) { chose_role_ = may_be_chosen && at_start_->find("role") != nullptr; }

    // From now on only server connections will do that restore.
    bool needs_birth() const { return needs_birth_; }
    // False: that is nothing new, or nothing to be born with.
    bool need_birth();

  private:
    ParameterSetRef keeping_custom(ParameterSet::Entries entries) const;

    ParameterSetRef at_start_;
    ParameterSetRef now_;
    ParameterSetRef told_;
    LexRules lex_rules_; // by told_
    bool needs_birth_ = false;
    bool followed_login_trigger_ = false;
    bool chose_role_ = false;
};

} // namespace pgbalancer
