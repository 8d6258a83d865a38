// client_statements.h: one client's prepared statements under the client's own names, which servers normally never see.
//
// A Parse or Close takes effect here when it is sent, and is undone if the server fails or skips it. Until the reply,
// the name is *undecided*, and a later batch that uses the name must wait. Many more messages change the unnamed
// statement, so the server connection keeps its earlier states (UnnamedChanges). Single-threaded, no I/O.
#pragma once

#include "child/state/prepared_statement.h"
#include "child/state/statements_under_way.h"

#include <cstdint>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

class ClientStatements {
  public:
    // Returns null if the client has no statement of this name. An empty name gives the unnamed statement's entry,
    // which always exists but may be empty. The pointer is valid until the next change.
    ClientStatement *find(std::string_view name) { return name.empty() ? &unnamed_ : find_named(name); }
    // Like find(), but never returns the unnamed statement, to which SQL commands cannot refer.
    NamedStatement *find_named(std::string_view name);
    ClientStatement &unnamed() { return unnamed_; }
    std::vector<NamedStatement> &named() { return named_; } // sorted
    const std::vector<NamedStatement> &named() const { return named_; }

    void define(NamedStatement statement);
    void remove(std::string_view name);
    void remove_named() { named_ = {}; }
    // Copies the entry of this name for put_back(). An empty or closed entry means the client has no such statement.
    NamedStatement copy(std::string_view name);
    void put_back(NamedStatement &&before);

    // Whether statements are prepared under the client's own names, because SQL commands (EXECUTE) may refer to them.
    bool real_names() const { return real_names_; }
    void use_real_names() { real_names_ = true; }

    // Whether every Parse and Close has been answered, and every statement can be prepared on another connection.
    bool settled() const;

    // -- Recording the server's replies.
    void decided(std::string_view name, uint32_t note); // the Parse or Close was answered
    void failed(const Note &parse);                     // undoes a Parse that failed or was skipped
    void kept(const Note &close);                       // undoes a Close that was skipped
    void described(const Note &note, uint64_t shape);

  private:
    std::vector<NamedStatement> named_;
    ClientStatement unnamed_; // if `materialised` is set, the text is not known because it was too large to keep
    bool real_names_ = false;
};

} // namespace pgbalancer
