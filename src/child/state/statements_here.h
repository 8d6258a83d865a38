// statements_here.h: how a client's prepared statements relate to its leased server connection: what a text means
// there, and what must be sent before a statement can be used. Discarded when the lease ends.
#pragma once

#include "child/state/parameter_set.h"
#include "child/state/prepared_statement.h"

#include <cstdint>
#include <memory>
#include <string>

namespace pgbalancer {

class StatementsHere {
  public:
    // Returns the key under which texts are parsed now: the session's private key, or else ParameterSet::meaning().
    const std::string &meaning(const ParameterSet &settings) const {
        return own_meaning_ ? *own_meaning_ : settings.meaning();
    }
    // Takes a new private key, because the session has set or defined something that other sessions do not see.
    void mean_something_else();
    bool means_something_else() const { return own_meaning_ != nullptr; }
    void mean_the_same() { own_meaning_.reset(); }
    // Returns the version to record when the statement is parsed here now. If it gets a private meaning that it was not
    // defined with, the version is 0, so that it is used only once.
    uint32_t version_of(const ClientStatement &known) const;

    // Identifies the meaning that texts have now, if the statement was prepared with another one; otherwise 0. Also 0
    // for a statement that no other session can share.
    uint64_t other_meaning(const PreparedStatement &statement, const ParameterSet &settings) const {
        const std::string &now = meaning(settings);
        const bool is_private = !statement.settings().empty() && statement.settings().front() == '\0';
        return now == statement.settings() || is_private ? 0 : std::hash<std::string>()(now) | 1;
    }

    // What the session must do before a Bind or Describe of a statement.
    enum class Need : uint8_t {
        nothing,
        parse,
        parse_and_compare, // also check that the description here equals the one that the client has seen
        compare,
        refusal, // the descriptions differ, so the client gets an error
    };
    struct There {
        bool exists = false; // the statement is prepared on this connection
        uint32_t version = 0;
        uint64_t shape = 0; // ShapeHash if the statement was described on this connection, else 0
    };
    Need need_of(const ClientStatement &known, There there);
    // Notes that the statement waits for its comparison. The next need_of() then accepts any version of it.
    void note_compared(const PreparedStatement &statement) { compared_ = &statement; }

    // The statement name in the DEALLOCATE in progress, or null if there is none.
    std::unique_ptr<std::string> deallocating;
    bool begin_portal = false; // the unnamed portal may still be that of a BEGIN which the client sent as a Query

  private:
    std::unique_ptr<std::string> own_meaning_; // the private key, a random string; null if there is none
    const PreparedStatement *compared_ = nullptr;
};

} // namespace pgbalancer
