// setting_calls.cpp: finds which settings a text sets, resets and shows.
//
// Dynamic SQL and other languages keep their statements in literals, so the text is read without regard to quoting. A
// match inside a comment or a message only adds a name that a probe asks for in vain.
#include "sql/setting_calls.h"

#include "common/text.h"
#include "sql/classifier.h"
#include "sql/outline.h"
#include "sql/statement_text.h"
#include "sql/text/token_reader.h"
#include "sql/text/word_search.h"

#include <utility>

namespace pgbalancer {

namespace {

// The bytes that are read for one command or call. This bounds the time for a text that never ends them.
constexpr size_t kLongestCommand = 4096;
constexpr size_t kLongCommands = 200; // later commands of a text get only kLongestSetInData
constexpr size_t kLongestSetInData = 256;

bool has_dot(std::string_view name) { return name.contains('.'); }

// Whether a text in quotes is a name, and not a format or the code between two literals.
bool is_written_out(std::string_view name) {
    return !name.empty() && TokenReader::is_name_part(name[0]) && !name.ends_with('.') &&
           name.find_first_of("'%{") == std::string_view::npos;
}

// Whether a literal ends here, and || appends to it.
bool is_continued(TokenReader tokens) {
    return (tokens.rest().starts_with('\'') || tokens.rest().starts_with('$')) &&
           tokens.next_tolerant().kind == SqlToken::Kind::quote && tokens.take("|");
}

struct SettingName {
    std::string text;
    bool is_whole = false; // not only the start of a name that format() or || completes
    bool is_local = false; // SET LOCAL precedes it
    bool has_gap = false;  // space follows a dot, as in a sentence
};

// Takes a name such as app."tenant".
SettingName take_setting_name(TokenReader &tokens) {
    SettingName name;
    for (;; name.text += '.') {
        const size_t left = tokens.rest().size();
        const std::string_view rest = tokens.skip_space();
        name.has_gap |= !name.text.empty() && rest.size() < left;
        std::string_view part(rest.begin(), token_scanner_detail::skip_word(rest.begin(), rest.end()));
        if (part.starts_with('$') || (part.ends_with('$') && part.find('$') + 1 < part.size())) {
            part = part.substr(0, part.find('$')); // a dollar quote
        }
        TokenReader behind(rest.substr(part.size()));
        if (rest.starts_with('"') ? !is_written_out(part = behind.next().unquoted()) : part.empty()) {
            return name;
        }
        tokens = behind;
        name.text += lower_case(part);
        if (!tokens.take(".")) {
            name.is_whole = !tokens.rest().starts_with('%') && !is_continued(tokens);
            return name;
        }
    }
}

// Takes what follows SET or RESET, up to the end of the setting's name.
SettingName take_target(TokenReader &tokens) {
    SettingName name = take_setting_name(tokens);
    const bool is_local = name.text == "local";
    for (int i = 0; i < 2 && (name.text == "local" || name.text == "session"); i++) {
        name = take_setting_name(tokens);
    }
    name.is_local = is_local;
    if (name.text == "time" && tokens.take("zone")) {
        name.text = "timezone";
    } else if (name.text == "authorization") {
        name.text = "session_authorization";
    }
    return name;
}

bool take_parenthesis(TokenReader &tokens) { return tokens.take("(") || tokens.take("\"", "("); }

ConstantArgument take_constant(TokenReader &tokens) {
    const std::string_view text = tokens.next().text;
    if (text.starts_with('\'') && text.find('\'', 1) == text.size() - 1 && !text.contains('\\')) {
        return {.literal = text.substr(1, text.size() - 2)};
    }
    return {.literal = {}, .parameter = text.starts_with('$') ? number_or_zero<size_t>(text.substr(1)) : 0};
}

// Reads the arguments of set_config() and what follows them, for SetConfigArguments::pairs.
std::optional<ConstantArgument> take_json_pairs(TokenReader tokens) {
    const bool of_object = tokens.take("key", ",", "value");
    if (!of_object && !(tokens.next().is_name() && tokens.take("->>", "0", ",") && tokens.next().is_name() &&
                        tokens.take("->>", "1"))) {
        return std::nullopt;
    }
    if (!tokens.take(",", "true", ")", "from") ||
        !(of_object ? tokens.next().is_any({"json_each_text", "jsonb_each_text"})
                    : tokens.next().is_any({"json_array_elements", "jsonb_array_elements"})) ||
        !tokens.take("(")) {
        return std::nullopt;
    }
    const ConstantArgument pairs = take_constant(tokens);
    return tokens.take(")") || tokens.take("::", "json", ")") || tokens.take("::", "jsonb", ")") ? std::optional(pairs)
                                                                                                 : std::nullopt;
}

// Finds each SET, RESET, set_config() and update of pg_settings in a text of any language.
class SettingReader {
  public:
    explicit SettingReader(std::string_view text) : tokens_(text) {
        std::string spaced; // in E'…', the escapes of blanks separate words too
        for (size_t at = text.find('\\'); at < text.size() && at + 1 < text.size(); at = text.find('\\', at + 1)) {
            if (const size_t blank = std::string_view("nrt").find(text[at + 1]); blank != text.npos) {
                tokens_ =
                    TokenReader((spaced.empty() ? spaced.assign(text) : spaced).replace(at, 2, 2, "\n\r\t"[blank]));
            }
        }
        while (const SqlToken token = tokens_.next_tolerant()) {
            if (!line_.empty() && token.text.data() > line_.end()) {
                // If a literal or a block comment may have ended in the line, its last token may be code.
                begins_ = begins_after_line_ ||
                          (begins_ && before_[0].kind != SqlToken::Kind::quote &&
                           (line_.find_first_of("'\"$") != line_.npos || line_.find("*/") != line_.npos));
                begins_after_line_ = false;
                line_ = {};
            }
            read(token);
            begins_ = begins_after(token);
            before_ = {token, before_[0], before_[1]};
        }
        // In a text with UPDATE, a variable that begins with SET is probably a part of that statement.
        found.keeps_state |= (connects_ && !disconnects_) || (assigns_set_ && executes_ && !updates_);
    }

    SettingCalls found;                   // in the order of the text
    std::vector<std::string> set_targets; // all that looks like a custom setting after SET

  private:
    // Whether a statement can begin after the token. A comment changes nothing, but is read too: it may be a part of a
    // literal that only looks like a comment.
    bool begins_after(const SqlToken &token) {
        const std::string_view rest = tokens_.rest();
        if (token.kind != SqlToken::Kind::symbol) {
            return token.kind == SqlToken::Kind::quote || token.is("begin") || token.is("then") || token.is("else") ||
                   token.is("loop") || token.is("atomic");
        }
        if (token.is("--")) {
            if (line_.empty()) {
                line_ = {token.text.begin(), token_scanner_detail::skip_line(rest.begin(), rest.end())};
            }
            begins_after_line_ |= begins_;
        } else if (token.is("/*")) {
            open_comments_.push_back(begins_);
        } else if (token.is("*/") && !open_comments_.empty()) {
            const bool began = open_comments_.back();
            open_comments_.pop_back();
            return began;
        }
        // A double quote may begin a string of another language.
        return token.is(";") || token.is(">") || (token.is("\"") && !rest.empty() && !TokenReader::is_blank(rest[0]));
    }

    TokenReader ahead() {
        return TokenReader(
            tokens_.rest().substr(0, ++commands_ <= kLongCommands ? kLongestCommand : kLongestSetInData));
    }
    void note_reset(const SettingName &name = {}) { found.resets.push_back(name.is_whole ? name.text : "all"); }
    void note_set(const SettingName &name) {
        if (name.is_whole && has_dot(name.text) && !token_scanner_detail::is_digit(name.text[0])) {
            found.sets.push_back(name.text);
        }
    }

    void read(const SqlToken &token) {
        if (before_[0].kind == SqlToken::Kind::quote && (token.is("=") || token.is("to")) && ahead().take("default")) {
            note_reset(); // 'SET ' || name || ' TO DEFAULT'
        } else if (token.text.size() < 3) {
            return;
        } else if (token.is("set")) {
            read_set(ahead());
        } else if (token.is("reset") && begins_) {
            read_reset(ahead());
        } else if (token.is("set_config")) {
            read_set_config(ahead());
        } else if (token.is("update")) {
            read_update(ahead());
        } else if (token.is("setseed")) {
            TokenReader call = ahead();
            found.keeps_state |= take_parenthesis(call);
        }
        executes_ |= token.is("execute");
        connects_ |= token.is("dblink_connect") || token.is("dblink_connect_u");
        disconnects_ |= token.is("dblink_disconnect");
    }

    void read_set(TokenReader tokens) {
        const SettingName name = take_target(tokens);
        if (!name.is_whole) {
            // EXECUTE 'SET app.' || name, EXECUTE format('SET %I …'), or v := 'SET ' || …; EXECUTE v
            const bool lasts = !name.is_local && before_[0].kind == SqlToken::Kind::quote;
            found.keeps_state |= lasts && (before_[1].is("execute") || before_[2].is("format"));
            assigns_set_ |= lasts && before_[1].is_any({"=", "default"});
            const std::string_view rest = tokens.rest();
            tokens = TokenReader(rest.substr(std::min(rest.find_first_of(" \t\r\n=;"), rest.size())));
        }
        const bool assigns = tokens.take("=") || tokens.take("to");
        if (!name.is_local && has_dot(name.text)) {
            set_targets.push_back(name.text);
            if (assigns || !name.has_gap) {
                note_set(name);
            }
        }
        if (!begins_) {
            return; // UPDATE … SET a = DEFAULT resets nothing
        }
        found.keeps_state |= name.text == "seed";
        const bool is_zone = !assigns && name.text == "timezone";
        if (((assigns || is_zone || name.text == "session_authorization") && tokens.take("default")) ||
            (is_zone && tokens.take("local"))) {
            note_reset(name);
        }
    }

    void read_reset(TokenReader tokens) {
        const std::string_view rest = tokens_.rest();
        const SettingName name = take_target(tokens);
        const std::string_view taken(rest.data(), tokens.rest().data());
        // The name may be computed, as in 'RESET ' || name or format('RESET %I', name), or follow a very long comment.
        if (!name.text.empty() || is_continued(tokens) ||
            (!taken.empty() && tokens.rest().substr(0, 1).find_first_of("%$'\"/") == 0)) {
            note_reset(name);
        }
        if (name.is_whole && taken.find_first_of("'\"$") == std::string_view::npos && open_comments_.empty() &&
            line_.empty()) {
            tokens_ = TokenReader(rest.substr(taken.size())); // no literal ends in these comments, so they are real
        }
    }

    void read_set_config(TokenReader tokens) {
        if (!take_parenthesis(tokens)) {
            return;
        }
        TokenReader first(tokens.skip_space());
        const bool is_literal = first.next_tolerant().kind == SqlToken::Kind::quote;
        SettingName name = take_setting_name(first);
        name.is_whole &= is_literal && first.next_tolerant().kind == SqlToken::Kind::quote &&
                         (!first.take("::") || take_setting_name(first).is_whole) && first.take(",");
        note_set(name);
        for (int depth = 1, commas = 0; depth > 0 && !tokens.rest().empty();) {
            const SqlToken token = tokens.next_tolerant();
            depth += token.is("(") ? 1 : token.is(")") ? -1 : 0;
            if (depth == 1 && token.is(",")) {
                if (++commas == 1 && tokens.take("null")) {
                    note_reset(name);
                }
                name.is_local = TokenReader(tokens).take("true", ")");
            }
        }
        found.keeps_state |= name.is_whole ? name.text == "seed" : !name.is_local;
    }

    // UPDATE pg_settings SET setting = NULL
    void read_update(TokenReader tokens) {
        updates_ = true;
        if (name_without_schema(take_setting_name(tokens).text) != "pg_settings") {
            return;
        }
        for (SqlToken token = tokens.next_tolerant(); token && !token.is(";"); token = tokens.next_tolerant()) {
            if (token.is_any({"null", "default"})) {
                note_reset();
            }
        }
    }

    TokenReader tokens_;
    std::array<SqlToken, 3> before_;  // the last tokens, the latest first
    bool begins_ = true;              // a statement can begin here
    std::string_view line_;           // the -- comment that is being read
    bool begins_after_line_ = false;  // a statement could begin before that comment
    std::vector<bool> open_comments_; // for each open /*, whether a statement could begin before it
    size_t commands_ = 0;
    bool assigns_set_ = false;
    bool executes_ = false;
    bool updates_ = false;
    bool connects_ = false;
    bool disconnects_ = false;
};

// Whether SettingReader may find something at a SET that these tokens follow. Most belong to UPDATE or ALTER.
bool may_set_setting(TokenReader tokens, bool follows_quote) {
    const SettingName name = take_target(tokens);
    const bool assigns = tokens.take("=") || tokens.take("to");
    return (!name.is_whole && follows_quote) || (assigns && (has_dot(name.text) || name.text == "seed")) ||
           ((assigns || name.text == "timezone" || name.text == "session_authorization") &&
            (tokens.take("default") || tokens.take("local")));
}

bool may_hide_commands(StatementKind kind) {
    return kind == StatementKind::multiple || kind == StatementKind::do_block || kind == StatementKind::unknown;
}

std::vector<std::string> take_schemas(TokenReader tokens, bool in_statement) {
    const auto is_part = [](char c) { return (c & 0x80) == 0 && (TokenReader::is_name_part(c) || c == '-'); };
    std::vector<std::string> schemas;
    do {
        const SqlToken token = tokens.next();
        std::string name = token.kind == SqlToken::Kind::word ? lower_case(token.text) : token.value().value_or("");
        if (name.empty() || name.size() > kLongestSqlName || !std::ranges::all_of(name, is_part) ||
            !(token.is_name() || (in_statement && token.text[0] == '\''))) {
            return {};
        }
        schemas.push_back(std::move(name));
    } while (tokens.take(","));
    const bool ends = tokens.skip_space().empty() || (in_statement && tokens.take(";"));
    return ends ? std::move(schemas) : std::vector<std::string>();
}

} // namespace

SettingCalls setting_calls_in(std::string_view text) {
    const bool has_sign = mentions(text, "set") || mentions(text, "default") || mentions(text, "dblink_connect");
    SettingCalls calls = has_sign ? SettingReader(text).found : SettingCalls();
    sort_unique(calls.sets);
    sort_unique(calls.resets);
    return calls;
}

void add_setting_calls(std::string_view text, size_t from, size_t until, SettingCalls &calls) {
    constexpr size_t kBytesBefore = 32;
    WordSearch search(text, {"set"}, from, until);
    for (SqlToken word; !(word.text = search.next()).empty();) {
        const auto at = static_cast<size_t>(word.text.data() - text.data());
        std::string_view before = text.substr(0, at).substr(at - std::min(at, kBytesBefore));
        const std::string_view last = before.substr(0, before.find_last_not_of(" \t") + 1);
        if (word.is("set")) {
            search.charge(WordSearch::kFewTokens);
            const TokenReader after(text.substr(at + word.text.size(), WordSearch::kWindowBytes));
            if (!may_set_setting(after, last.ends_with('\'') || last.ends_with('$'))) {
                continue;
            }
        } else if (!word.is_any({"reset", "set_config", "setseed"})) {
            continue;
        }
        search.charge(WordSearch::kWindow);
        // A statement may begin after a comment that starts before the examined part of the text.
        before = last.ends_with('\n') || last.ends_with("*/") ? before.substr(before.size()) : before;
        const SettingCalls found =
            SettingReader(text.substr(at - before.size(), before.size() + WordSearch::kWindowBytes)).found;
        calls.sets.insert(calls.sets.end(), found.sets.begin(), found.sets.end());
        calls.resets.insert(calls.resets.end(), found.resets.begin(), found.resets.end());
        calls.keeps_state |= found.keeps_state;
    }
    calls.keeps_state |= search.gave_up();
    sort_unique(calls.sets);
    sort_unique(calls.resets);
}

std::vector<std::string> custom_settings_in(const Classification &what, std::string_view text) {
    std::vector<std::string> names;
    if (has_dot(what.name)) {
        names.push_back(what.name);
    } else if (may_hide_commands(what.kind) && has_dot(text)) {
        names = SettingReader(text).set_targets;
    }
    for (const SettingChange &change : what.setting_changes) {
        if (has_dot(change.name) && !std::ranges::contains(names, change.name)) {
            names.push_back(change.name);
        }
    }
    return names;
}

std::vector<std::string> settings_reset_in(const Classification &what, std::string_view text) {
    switch (what.kind) {
    case StatementKind::reset:
    case StatementKind::set_local: return {what.name.empty() ? "all" : what.name};
    case StatementKind::discard: return {"all"};
    default: break;
    }
    std::vector<std::string> names = SettingReader(text).found.resets;
    if (names.empty() && ((what.effects & kResets) != 0 || !may_hide_commands(what.kind))) {
        names.emplace_back("all");
    }
    return names;
}

// Arguments are mostly data, and the number of names is limited. So a value must begin like a complete SET.
void add_setting_in_argument(std::string_view value, std::vector<std::string> &names) {
    if (TokenReader tokens(value.substr(0, kLongestSetInData)); tokens.take("set")) {
        SettingName name = take_target(tokens);
        if (!name.is_local && !name.has_gap && has_dot(name.text) && (tokens.take("=") || tokens.take("to"))) {
            names.push_back(std::move(name.text));
        }
    }
}

bool add_settings_in_literals(std::string_view text, std::vector<std::string> &names) {
    const auto is_quote = [](char c) { return c == '\'' || c == '$'; };
    if (text.size() <= kLongestRead) {
        for (size_t i = 0; i < text.size(); i++) {
            if (is_quote(text[i])) {
                add_setting_in_argument(text.substr(i + 1), names);
            }
        }
        return true;
    }
    WordSearch search(text, {"set"});
    for (std::string_view word; !(word = search.next()).empty();) {
        const char *const earliest = word.begin() - std::min<size_t>(word.begin() - text.begin(), kLongestSetInData);
        const char *start = word.begin();
        for (; word.size() == 3 && start > earliest && TokenReader::is_blank(start[-1]); start--) {
            search.charge(1);
        }
        if (word.size() == 3 && start > earliest && is_quote(start[-1])) {
            search.charge(WordSearch::kFewTokens);
            add_setting_in_argument({start, text.end()}, names);
        }
    }
    return !search.gave_up();
}

std::optional<SetConfigArguments> next_set_config(std::string_view text, size_t &at) {
    TokenReader tokens(text.substr(at));
    do {
        if (!tokens.seek("set_config")) {
            return std::nullopt;
        }
    } while (!take_parenthesis(tokens));
    const bool is_first = std::exchange(at, text.size() - tokens.rest().size()) == 0;
    if (const std::string_view name = tokens.skip_space(); !name.empty() && TokenReader::is_word_part(name[0])) {
        return SetConfigArguments{.name = {}, .value = {}, .pairs = take_json_pairs(tokens)};
    }
    SetConfigArguments call{.name = take_constant(tokens), .value = {}};
    if (!tokens.take(",") && !tokens.take("::", "text", ",") && !tokens.take("::", "varchar", ",")) {
        return SetConfigArguments();
    }
    const bool is_literal = tokens.skip_space().starts_with('\'');
    call.value = take_constant(tokens);
    if (is_literal && !call.value.literal) {
        call.value.literal = ""; // it has escapes, but is not NULL
    } else if (is_first && tokens.take(",", "false", ")") && is_empty_statement(tokens.rest())) {
        TokenReader start(text.substr(0, at));
        call.is_whole_text =
            start.take("select") && (start.take("set_config", "(") || start.take("pg_catalog", ".", "set_config", "("));
    }
    return call;
}

std::optional<std::string> take_shown_setting(std::string_view &text) {
    TokenReader tokens(text);
    if (!tokens.seek("current_setting")) {
        return std::nullopt;
    }
    text = tokens.rest();
    const std::string_view name = tokens.take("(") ? take_constant(tokens).literal.value_or("") : "";
    return lower_case(tokens.take(")") || tokens.take(",") ? name : "");
}

std::vector<std::string> schemas_in_path(std::string_view value) {
    // A value has no comments: their marks would be a part of a name.
    return without_comments(value) == value ? take_schemas(TokenReader(value), false) : std::vector<std::string>();
}

std::vector<std::string> schemas_in_set(std::string_view statement) {
    TokenReader tokens(statement);
    const bool has_list = tokens.seek("search_path") && (tokens.take("=") || tokens.take("to"));
    return has_list && without_comments(statement) == statement ? take_schemas(tokens, true)
                                                                : std::vector<std::string>();
}

bool is_replayable_set(const Classification &what, std::string_view text) {
    if (what.name == "datestyle") { // a part of DateStyle that the value leaves out keeps its previous value
        const std::string bare = lower_case(without_comments(text));
        const auto has_any = [words = every_word(bare)](std::initializer_list<std::string_view> choices) {
            return std::ranges::find_first_of(words, choices) != words.end();
        };
        if (!has_any({"iso", "sql", "postgres", "german"}) || !has_any({"ymd", "dmy", "mdy"})) {
            return false;
        }
    }
    const bool is_custom = what.name.contains('.');
    return !text.contains('\\') &&
           std::ranges::all_of(is_custom ? what.name : text, [](unsigned char c) { return c < 0x80; });
}

inline void StreamedSettings::follow(std::string_view rest) {
    const char c = rest[0];
    const auto token = [rest] { return TokenReader(rest).next_tolerant(); };
    if (place_ == Place::statement) {
        const bool may_quote = c == '$' && (rest.size() < 2 || !token_scanner_detail::is_digit(rest[1]));
        const bool may_hide = c == ';' || may_quote || ((c == '-' || c == '/') && token().is_any({"--", "/*"}));
        place_ = c == '\'' ? Place::literal : c == '"' ? Place::name : may_hide ? Place::anywhere : place_;
    } else if (place_ == Place::literal && c == '\'') {
        place_ = last_ == '\\' ? Place::anywhere : Place::statement;
    } else if (place_ == Place::name && c == '"') {
        place_ = Place::statement;
    } else if (place_ == Place::start && !TokenReader::is_blank(c)) {
        place_ = token().is_any({"insert", "update", "select", "with"}) ? Place::statement : Place::anywhere;
    }
}

std::vector<std::string> StreamedSettings::take(std::string_view part, bool is_last) {
    const std::string_view text = unread_.append(part);
    const size_t end = text.size() - std::min(text.size(), is_last ? 0 : kLongestSetInData);
    std::vector<std::string> names;
    for (size_t i = 0; i < end; last_ = text[i++]) {
        follow({text.data() + i, text.size() - i});
        if ((text[i] | 0x20) != 's' || place_ == Place::literal || TokenReader::is_word_part(last_)) {
            continue;
        }
        const std::string_view here = text.substr(i, kLongestSetInData);
        TokenReader tokens(here);
        if (place_ == Place::anywhere && tokens.take("set")) {
            if (SettingName name = take_target(tokens); !name.is_local && has_dot(name.text)) {
                names.push_back(std::move(name.text));
            }
        } else if (size_t at = 0; tokens.take("set_config") && take_parenthesis(tokens)) {
            const std::string_view name = next_set_config(here, at)->name.literal.value_or("");
            if (name.empty() || has_dot(name)) {
                names.push_back(lower_case(name));
            }
        }
    }
    unread_.erase(0, end);
    return names;
}

} // namespace pgbalancer
