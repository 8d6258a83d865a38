// word_classifier.cpp: finds what a text reads and changes from its tokens alone, without the grammar.
#include "sql/statement/word_classifier.h"

#include "sql/classifier.h"
#include "sql/statement_text.h"
#include "sql/text/token_reader.h"

#include <algorithm>
#include <initializer_list>
#include <iterator>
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
            note_change(i);
        }
    }

  protected:
    // Returns token `i`, or a semicolon for positions before the first token and after the last.
    const SqlToken &at(size_t i) const { return i < tokens_.size() ? tokens_[i] : semicolon_; }
    // Returns the name that ends with token `i`. It has its schema if `keeps_schemas_` is set.
    std::string name_at(size_t i) const {
        const bool has_schema = keeps_schemas_ && at(i - 1).is(".") && at(i - 2).is_name();
        return has_schema ? at(i - 2).name() + '.' + at(i).name() : at(i).name();
    }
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
            names.push_back(name_at(next_++));
        }
    }
    void take_filled_relation() {
        const size_t before = what_.written.size();
        take_relation(what_.written);
        if (what_.written.size() > before) {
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

    void note_change(size_t i) {
        if (tokens_[i].kind != SqlToken::Kind::word || at(i - 1).is(".")) {
            return;
        }
        next_ = i + 1;
        note_write(tokens_[i], at(i - 1));
        if (begins_statement(i) && at(i + 1).kind != SqlToken::Kind::symbol) {
            next_ = i + 1;
            note_command(tokens_[i]);
        }
    }
    // Notes writing commands. They may occur in the middle of a statement, because of WITH and PL/pgSQL's loops.
    void note_write(const SqlToken &word, const SqlToken &before) {
        if (word.is("update")) {
            note_update(before.is_any({";", "(", ")"}));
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
    // Where a query may begin, UPDATE counts whatever follows its table. Elsewhere an optional alias and SET must
    // follow. This excludes FOR UPDATE, DO UPDATE and ON UPDATE.
    void note_update(bool may_begin_query) {
        std::vector<std::string> table;
        if (may_begin_query || !at(next_).is("set")) {
            take_relation(table);
            skip_all({"*", ")", "as"});
        }
        if (!table.empty() && (may_begin_query || at(next_).is("set") || at(next_ + 1).is("set"))) {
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
    bool keeps_schemas_ = false;
    Classification &what_;
    size_t next_ = 0;
};

// Collects the names, effects and written tables of a text of queries and row changes.
class QueryWordReader : WordReader {
  public:
    QueryWordReader(const std::vector<SqlToken> &tokens, Classification &what) : WordReader(tokens, false, what) {
        keeps_schemas_ = true;
    }

    // Returns false if the text has another kind of statement.
    bool read_queries() {
        for (size_t i = 0; i < tokens_.size(); i++) {
            if (at(i - 1).is(";") && !at(i).is(";") && !begin_statement(i)) {
                return false;
            }
            if (at(i).kind == SqlToken::Kind::symbol) {
                note_symbol(i);
            } else if (at(i).is_name()) {
                note_key_word(i);
                note_word(i);
                note_change(i);
            }
        }
        if (has_default_) {
            what_.filled = what_.written;
        }
        return true;
    }

  private:
    bool begin_statement(size_t i) {
        while (at(i).is("(")) {
            i++;
        }
        what_.verbs[static_cast<size_t>(StatementVerb::other)]++;
        in_select_list_ = at(i).is("select");
        return at(i).is_any({"select", "values", "table", "with", "update"}) ||
               (at(i).is_any({"insert", "merge"}) && at(i + 1).is("into")) ||
               (at(i).is("delete") && at(i + 1).is("from"));
    }

    void note_symbol(size_t i) {
        const std::string_view symbol = at(i).is("!=") ? "<>" : at(i).text;
        if (symbol == ".") {
            in_value_ |= !at(i - 1).is_name();
            return;
        }
        in_value_ = false;
        if (symbol == "=>" || symbol.find_first_of(",()[].;:") != std::string::npos) {
            return;
        }
        if (at(i - 1).is(".") && symbol == "*" && !at(i - 4).is("operator")) {
            return;
        }
        const bool has_schema = at(i - 1).is(".") && at(i - 2).is_name() && at(i - 2).name() != "pg_catalog";
        if (has_schema || !is_builtin_operator(symbol)) {
            what_.operators.push_back((has_schema ? at(i - 2).name() + '.' : "") + std::string(symbol));
        }
    }

    void note_key_word(size_t i) {
        const SqlToken &word = at(i);
        if (word.is("for") && at(i + 1).is_any({"update", "share", "no", "key"})) {
            what_.effects |= kLocks;
        } else if (word.is_any({"current_date", "current_time", "current_timestamp", "localtime", "localtimestamp"})) {
            what_.effects |= kNow;
        } else if (word.is("into") && !at(i - 2).is_any({";", "(", ")"})) {
            note_other_ddl(); // SELECT INTO, even after a column named merge
        }
        if (has_set_) {
            what_.updated_columns.push_back(attribute_hash(word.name()));
        }
        has_set_ |= word.is("set");
        has_default_ |= word.is("default");
        in_select_list_ &= !word.is("from");
    }

    void note_word(size_t i) {
        const std::string bare = at(i).name();
        const bool follows_dot = at(i - 1).is(".");
        in_value_ &= follows_dot;
        what_.effects |= bare.starts_with("pg_temp") ? kPinTempObject : builtin_relation_effects(bare);
        what_.reads_catalog |= builtin_reads_catalog(bare);
        if (follows_dot) {
            what_.attributes.push_back(attribute_hash(bare));
        }
        if (in_value_) { // (value).name may call name(value)
            note_call(i, bare);
            return;
        }
        // These are no objects: the first part of a dotted name, and table.column in a select list.
        if (at(i + 1).is(".") || (in_select_list_ && follows_dot && at(i - 3).is(",") && at(i + 1).is(","))) {
            return;
        }
        const std::string &name = what_.relations.emplace_back(name_at(i));
        const SqlToken &before = at(follows_dot ? i - 3 : i - 1);
        const bool has_arguments = at(i + 1).is("(");
        const bool is_inserted = before.is("into") && at(follows_dot ? i - 4 : i - 2).is("insert");
        if ((has_arguments && !is_inserted) || at(i).is("system_user")) {
            note_call(i, name);
        }
        // A type follows a word or ::, or comes before a constant or its modifiers.
        if (before.kind != SqlToken::Kind::symbol || before.is_any({"::", "."}) || has_arguments ||
            at(i + 1).kind != SqlToken::Kind::symbol) {
            what_.types.push_back(name);
        }
    }

    void note_call(size_t i, const std::string &name) {
        const std::string_view bare = name_without_schema(name);
        const bool may_be_builtin = bare == name || name.starts_with("pg_catalog.");
        const std::optional<uint32_t> effects = may_be_builtin ? builtin_function_effects(bare) : std::nullopt;
        if (!effects) {
            what_.functions.push_back(name);
            return;
        }
        what_.builtins.emplace_back(bare);
        what_.effects |= is_local_setting(i) ? kSetsLocally | kVolatile : *effects;
    }
    // A fingerprint keeps the TRUE only if set_config is not quoted. NULL resets the setting.
    bool is_local_setting(size_t i) const {
        return at(i).is("set_config") && sets_for_transaction(i) && !passes_null(i + 2);
    }
    // Whether the arguments that begin at token `i` have a NULL. Their parenthesis must be closed.
    bool passes_null(size_t i) const {
        int depth = 1;
        for (; depth > 0 && !at(i).is("null"); i++) {
            depth += at(i).is("(") ? 1 : at(i).is(")") ? -1 : 0;
        }
        return depth > 0;
    }

    bool in_select_list_ = false; // the statement begins with SELECT, and has had no FROM yet
    bool in_value_ = false;       // the last dot selects a field of a value that is no name
    bool has_set_ = false;
    bool has_default_ = false;
};

// The effects that mean the same without a parse tree. For the others, a session needs the arguments or a probe.
constexpr uint32_t kEffectsByWords = kNow | kNodeBound | kShowsSetting | kNamesPrepared | kVolatile | kLocks |
                                     kSetsLocally | kPinSequence | kReadsSequenceState | kPinAdvisoryLock | kMayUnpin;
// Bounds the lookups in the catalog.
constexpr size_t kMaxQueryWords = 2000;

// Fills in what follows from the names and effects.
void complete_query_words(Classification &what) {
    for (auto *names : {&what.functions, &what.builtins, &what.relations, &what.types, &what.operators, &what.written,
                        &what.filled}) {
        sort_unique(*names);
    }
    sort_unique(what.attributes);
    sort_unique(what.updated_columns);
    what.by_words = what.computes = true;
    what.writes_relations = !what.written.empty();
    // Newer syntax may write in further ways: UPDATE … FOR PORTION OF also inserts.
    what.write_kinds = what.writes_relations ? kInserts | kUpdates | kDeletes : 0;
    what.only_queries = !what.writes_relations;
    what.pooler_setting = what.only_queries && (what.effects & kSetsLocally) != 0;
    what.runs_query = what.verbs[static_cast<size_t>(StatementVerb::other)] == 1;
    const bool only_reads =
        what.only_queries && (what.effects & ~(kNow | kNodeBound | kShowsSetting | kNamesPrepared)) == 0;
    what.kind = !what.runs_query ? StatementKind::multiple : only_reads ? StatementKind::read : StatementKind::write;
}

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

std::optional<Classification> classify_query_words(std::string_view sql, LexRules rules) {
    IgnoreTokens ignored; // unlike all_tokens(), scan_tokens() refuses a word that directly follows a number
    const auto tokens = scan_tokens(sql, rules, ignored) ? all_tokens(sql, rules) : std::nullopt;
    Classification what;
    if (!tokens || !QueryWordReader(*tokens, what).read_queries()) {
        return std::nullopt;
    }
    complete_query_words(what);
    const auto is_settings = [](const std::string &name) { return name_without_schema(name) == "pg_settings"; };
    const bool needs_probe = (what.effects & ~kEffectsByWords) != 0 || what.ddl_scope != DdlScope::none ||
                             what.has_relation_ddl() || what.uses_unnamed_tables ||
                             std::ranges::any_of(what.written, is_settings);
    return needs_probe || what.relations.size() > kMaxQueryWords ? std::nullopt : std::optional(std::move(what));
}

Classification with_optional_calls(Classification words) {
    const auto is_call = [](const std::string &name) { return name.starts_with("pg_") || name.contains('.'); };
    const auto optional = std::stable_partition(words.functions.begin(), words.functions.end(), is_call);
    std::move(optional, words.functions.end(), std::back_inserter(words.builtins));
    words.functions.erase(optional, words.functions.end());
    sort_unique(words.builtins);
    words.by_words = false;
    return words;
}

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
