// statements_here.h: what a client's prepared statements are on the server connection that it has leased: what a text
// means there, and what has to be done before a statement can be used. Ends with the lease.
#pragma once

#include "child/state/parameter_set.h"
#include "child/state/prepared_statement.h"

#include <cstdint>
#include <memory>
#include <string>

namespace pgbalancer {

class StatementsHere {
  public:
    // Besides the settings of the session: which names and literals in a text stand for what (ParameterSet::meaning()).
    const std::string &meaning(const ParameterSet &settings) const {
        return own_meaning_ ? *own_meaning_ : settings.meaning();
    }
    // From now on, and for nobody else: something was set or defined of which others know nothing.
    void mean_something_else();
    bool means_something_else() const { return own_meaning_ != nullptr; }
    void mean_the_same() { own_meaning_.reset(); }
    // As what a statement is parsed here now. It may mean what it means to nobody else, nor to this client later:
    // version 0 serves once.
    uint32_t version_of(const ClientStatement &known) const;

    // Identifies the meaning that texts have now, if the statement was prepared with another one; otherwise 0. Also 0
    // for a statement that no other session can share.
    uint64_t other_meaning(const PreparedStatement &statement, const ParameterSet &settings) const {
        const std::string &now = meaning(settings);
        const bool is_private = !statement.settings().empty() && statement.settings().front() == '\0';
        return now == statement.settings() || is_private ? 0 : std::hash<std::string>()(now) | 1;
    }

    // What comes before a Bind or Describe of a statement.
    enum class Need : uint8_t {
        nothing,
        parse,
        parse_and_compare, // the client was shown what it takes and returns: is it the same here?
        compare,
        refusal, // it is not
    };
    struct There {
        bool exists = false; // it is prepared here
        uint32_t version = 0;
        uint64_t shape = 0; // if it was described here, else 0
    };
    Need need_of(const ClientStatement &known, There there);
    // It waits for the comparison, and is then used as it is.
    void note_compared(const PreparedStatement &statement) { compared_ = &statement; }

    // The name in the DEALLOCATE under way; null: there is none.
    std::unique_ptr<std::string> deallocating;
    bool begin_portal = false; // the unnamed portal may still be that of a BEGIN which the client sent as a Query

  private:
    std::unique_ptr<std::string> own_meaning_; // like nobody else's
    const PreparedStatement *compared_ = nullptr;
};

} // namespace pgbalancer
