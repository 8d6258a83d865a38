// word_classifier.cpp: finds what a text reads and changes from its tokens alone, without the grammar.
#include "sql/classifier.h"

#include "sql/statement_text.h"
#include "sql/text/token_reader.h"

#include <algorithm>
#include <initializer_list>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

namespace {

class WordReader {
  public:
    WordReader(const std::vector<SqlToken> &tokens, bool in_body, Classification &what)
        : tokens_(tokens), in_body_(in_body),
          has_begin_(in_body && std::ranges::any_of(tokens, [](const SqlToken &token) { return token.is("begin"); })),
          what_(what) {}

    void read() {
        for (size_t i = 0; i < tokens_.size(); i++) {
            note_name(i);
            if (in_body_ && tokens_[i].is_name()) {
                what_.effects |= effects_of_name(i) | (begins_lasting_command(i) ? kOpaque : kNoEffect);
            }
            if (tokens_[i].kind != SqlToken::Kind::word || at(i - 1).is(".")) {
                continue;
            }
            next_ = i + 1;
            note_write(tokens_[i], at(i - 1));
            if (begins_statement(i) && at(i + 1).kind != SqlToken::Kind::symbol) {
                next_ = i + 1;
                note_command(tokens_[i]);
            }
        }
    }

  private:
    // Returns token `i`, or a semicolon for positions before the first token and after the last.
    const SqlToken &at(size_t i) const { return i < tokens_.size() ? tokens_[i] : semicolon_; }
    bool skip(std::initializer_list<std::string_view> choices) {
        const bool found = next_ < tokens_.size() && at(next_).is_any(choices);
        next_ += found ? 1 : 0;
        return found;
    }
    void skip_all(std::initializer_list<std::string_view> choices) {
        while (skip(choices)) {
        }
    }
    void take_relation(std::vector<std::string> &names) {
        skip_all({"if", "not", "exists", "only", "("});
        while (at(next_ + 1).is(".")) {
            next_ += 2;
        }
        if (at(next_).is_name()) {
            names.push_back(at(next_++).name());
        }
    }
    void take_filled_relation() {
        const size_t before = what_.written.size();
        take_relation(what_.written);
        if (in_body_ && what_.written.size() > before) {
            what_.filled.push_back(what_.written.back());
        }
    }
    void take_relations(std::vector<std::string> &names) {
        do {
            take_relation(names);
            skip_all({"*", ")"});
        } while (skip({","}));
    }

    bool begins_statement(size_t i) const {
        return at(i - 1).is(";") || (in_body_ && at(i - 1).is_any({"begin", "then", "else", "loop", ">>"})) ||
               at(i - 1).is_any({"analyze", "analyse", "verbose"}) || (at(i - 1).is(")") && at(i).is("create"));
    }

    void note_other_ddl() { what_.ddl_scope = std::max(what_.ddl_scope, DdlScope::database); }

    void note_name(size_t i) {
        const SqlToken &token = tokens_[i];
        if (token.kind == SqlToken::Kind::symbol && token.text.find_first_of(",()[].;:") == std::string::npos) {
            what_.operators.emplace_back(token.text);
        }
        if (!token.is_name()) {
            return;
        }
        const std::string &name = what_.relations.emplace_back(token.name());
        if (at(i + 1).is("(")) {
            what_.functions.push_back(name);
            what_.uses_unnamed_tables |= builtin_runs_queries(name);
        } else if (at(i - 1).is(".")) {
            what_.attributes.push_back(attribute_hash(name));
            if (at(i - 2).is(")")) { // (value).name may call name(value)
                what_.functions.push_back(name);
            }
        }
    }

    // -- What a body leaves in the session.

    // A builtin function's name counts even without a parenthesis, because value.name also calls a function.
    uint32_t effects_of_name(size_t i) const {
        constexpr uint32_t kLeavesState = kOpaque | kPinAdvisoryLock | kPinSession | kAltersDefaults | kDdl;
        const std::string name = tokens_[i].name();
        const uint32_t effects = builtin_function_effects(name).value_or(kNoEffect);
        const bool leaves_state = ((effects & kLeavesState) != 0 && !sets_for_transaction(i)) ||
                                  name.starts_with("pg_temp") || selects_into_table(i);
        return (leaves_state ? kOpaque : kNoEffect) | (effects & kPinSequence);
    }
    // Whether token `i` begins set_config(…, true), which lasts only for the transaction.
    bool sets_for_transaction(size_t i) const {
        if (tokens_[i].name() != "set_config" || !at(i + 1).is("(")) {
            return false;
        }
        size_t end = i + 2;
        for (int depth = 1; !at(end).is_any({";", "set_config"}); end++) { // so each token is passed only once
            depth += at(end).is("(") ? 1 : at(end).is(")") ? -1 : 0;
            if (depth == 0) {
                return at(end - 1).is("true") && at(end - 2).is(",");
            }
        }
        return false;
    }
    // SELECT INTO creates a table in the language SQL, but sets variables in PL/pgSQL. Only PL/pgSQL bodies have a
    // BEGIN.
    bool selects_into_table(size_t i) const {
        return tokens_[i].is("into") && !at(i - 1).is_any({"insert", "merge"}) && !has_begin_;
    }
    // Whether token `i` marks a command that may change the session, or that runs code which its text does not name.
    bool begins_lasting_command(size_t i) const {
        const SqlToken &word = tokens_[i];
        if (word.is("hold")) {
            return at(i - 1).is("with");
        }
        if (!begins_statement(i) || at(i + 1).is_any({":=", "=", "."})) {
            return false;
        }
        if (word.is("set")) {
            return !at(i + 1).is_any({"local", "constraints", "transaction"}) || at(i + 2).is_any({".", "=", "to"});
        }
        return word.is_any({"alter", "analyse", "analyze", "cluster", "create", "deallocate", "discard", "do", "drop",
                            "explain", "listen", "load", "prepare", "refresh", "reindex", "repack", "reset", "vacuum"});
    }

    // -- What a text changes.

    // Notes writing commands. They may occur in the middle of a statement, because of WITH and PL/pgSQL's loops.
    void note_write(const SqlToken &word, const SqlToken &before) {
        if (word.is("update")) {
            note_update();
        } else if (word.is_any({"insert", "merge"}) && skip({"into"})) {
            take_filled_relation();
        } else if (word.is("delete") && skip({"from"})) {
            take_relation(what_.written);
        } else if (word.is("execute")) {
            what_.uses_unnamed_tables = true;
        } else if (word.is("into") && !in_body_ && !before.is_any({"insert", "merge"})) {
            note_select_into();
        }
    }
    // UPDATE counts only if a table, an optional alias and SET follow. This excludes FOR UPDATE, DO UPDATE, ON UPDATE.
    void note_update() {
        std::vector<std::string> table;
        if (!at(next_).is("set")) {
            take_relation(table);
            skip_all({"*", ")", "as"});
        }
        if (!table.empty() && (at(next_).is("set") || at(next_ + 1).is("set"))) {
            what_.written.push_back(table.front());
        }
    }
    void note_select_into() {
        skip({"global", "local"});
        if (skip({"temp", "temporary"})) {
            skip({"table"});
            take_relation(what_.temporary);
        } else {
            note_other_ddl();
        }
    }

    void note_command(const SqlToken &command) {
        if (command.is_any({"grant", "revoke", "reassign"}) ||
            (command.is_any({"create", "alter", "drop"}) && skip({"role", "user", "group", "database", "owned"}))) {
            what_.ddl_scope = DdlScope::both;
        } else if (command.is("create")) {
            note_create();
        } else if (command.is("alter") && skip({"table"})) {
            take_relation(what_.altered);
        } else if (command.is("drop") && skip({"table"})) {
            take_relations(what_.dropped);
        } else if (command.is("truncate")) {
            skip({"table"});
            take_relations(what_.written);
            skip_all({"restart", "continue", "identity"});
            what_.uses_unnamed_tables |= skip({"cascade"});
        } else if (command.is_any({"copy", "refresh"})) {
            skip_all({"binary", "materialized", "view", "concurrently"});
            take_filled_relation();
        } else if (command.is_any({"alter", "drop", "do", "import"}) ||
                   (command.is_any({"comment", "security"}) && skip({"on", "label"}))) {
            note_other_ddl();
        } else if (command.is("commit") && skip({"prepared"})) {
            what_.uses_unnamed_tables = true;
        } else if (command.is("open") && in_body_) {
            what_.effects |= kNow; // the caller may fetch from the cursor until the transaction ends
        }
    }
    void note_create() {
        skip({"global", "local", "unique"});
        if (skip({"temp", "temporary"}) && skip({"table"})) {
            take_relation(what_.temporary);
        } else if (skip({"index"})) {
            while (!at(next_).is_any({";", "create"}) && !skip({"on"})) {
                next_++;
            }
            take_relation(what_.altered);
        } else {
            note_other_ddl();
        }
    }

    const std::vector<SqlToken> &tokens_;
    const SqlToken semicolon_{SqlToken::Kind::symbol, ";"};
    bool in_body_;
    bool has_begin_;
    Classification &what_;
    size_t next_ = 0;
};

Classification read_words(std::string_view text, LexRules rules, bool in_body) {
    Classification what;
    what.by_words = true;
    const auto tokens = all_tokens(text, rules);
    if (!tokens) {
        what.uses_unnamed_tables = true;
        return what;
    }
    WordReader(*tokens, in_body, what).read();
    sort_unique(what.relations);
    sort_unique(what.functions);
    sort_unique(what.operators);
    sort_unique(what.attributes);
    what.types = what.relations;
    return what;
}

// Returns nullopt unless the DO block is dollar-quoted PL/pgSQL.
std::optional<std::string_view> body_of_block(std::string_view statement) {
    std::vector<SqlToken> tokens = all_tokens(statement).value_or(std::vector<SqlToken>());
    std::erase_if(tokens, [](const SqlToken &token) { return token.is_any({"do", "language", "plpgsql", ";"}); });
    if (tokens.size() != 1 || tokens[0].kind != SqlToken::Kind::string || !tokens[0].text.starts_with('$')) {
        return std::nullopt;
    }
    const size_t tag = tokens[0].text.find('$', 1) + 1;
    return tokens[0].text.substr(tag, tokens[0].text.size() - 2 * tag);
}

// Returns where DDL begins in the text between two semicolons of a block, or the size of that text.
size_t start_of_ddl(std::string_view piece) {
    bool may_begin = true;
    for (TokenReader tokens(piece); const SqlToken token = tokens.next();) {
        if (may_begin && token.is_any({"create", "alter", "drop", "grant", "revoke", "comment"})) {
            return static_cast<size_t>(token.text.data() - piece.data());
        }
        may_begin = token.is_any({"begin", "then", "else", "loop"});
    }
    return piece.size();
}

} // namespace

Classification classify_words(std::string_view sql, LexRules rules) { return read_words(sql, rules, false); }

Classification classify_body(std::string_view body) { return read_words(body, {}, true); }

Classification classify_block(std::string_view statement) {
    if (const std::optional<std::string_view> body = body_of_block(statement)) {
        return classify_body(*body);
    }
    Classification what;
    what.by_words = what.uses_unnamed_tables = true;
    what.ddl_scope = DdlScope::database;
    return what;
}

BlockParts split_block(std::string_view statement) {
    BlockParts parts;
    for (const std::string_view piece : split_statements(body_of_block(statement).value_or(""), {})) {
        const size_t at = start_of_ddl(piece);
        parts.rest.append(piece.substr(0, at)).append(at < piece.size() ? ";" : "");
        parts.ddl.append(piece.substr(at));
    }
    return parts;
}

} // namespace pgbalancer
