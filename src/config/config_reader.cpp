#include "config/config_reader.h"

#include "common/text.h"
#include "common/yaml.h"
#include "config/parameters.h"
#include "config/value_text.h"

#include <algorithm>
#include <iterator>
#include <limits>
#include <optional>
#include <set>
#include <tuple>

namespace pgbalancer {

void ProblemList::add(int line, std::string message, ConfigSeverity severity) {
    constexpr size_t kMaxProblems = 200;
    has_errors_ |= severity == ConfigSeverity::error;
    if (problems_.size() >= kMaxProblems) {
        dropped_++;
        return;
    }
    problems_.push_back({.file = file_, .line = line, .message = std::move(message), .severity = severity});
}

void ProblemList::headline(std::string message) {
    has_errors_ = true;
    headline_ = {{.file = file_, .line = 0, .message = std::move(message), .severity = ConfigSeverity::error}};
}

void ProblemList::continue_in(int line, std::string file, int line_in_file) {
    parts_[line] = {std::move(file), line_in_file};
}

std::pair<std::string, int> ProblemList::location_of(int line) const {
    auto part = parts_.upper_bound(line);
    if (part == parts_.begin()) {
        return {file_, line};
    }
    --part;
    return {part->second.first, part->second.second + line - part->first};
}

std::vector<ConfigProblem> ProblemList::take() {
    std::ranges::stable_sort(problems_, {}, [](const ConfigProblem &problem) {
        return problem.line == 0 ? std::numeric_limits<int>::max() : problem.line;
    });
    for (ConfigProblem &problem : problems_) {
        std::tie(problem.file, problem.line) = location_of(problem.line);
    }
    if (dropped_ > 0) {
        problems_.push_back({.file = file_,
                             .line = 0,
                             .message = fmt::format("{} further problems are not shown", dropped_),
                             .severity = has_errors_ ? ConfigSeverity::error : ConfigSeverity::warning});
        dropped_ = 0;
    }
    problems_.insert(problems_.begin(), headline_.begin(), headline_.end());
    headline_.clear();
    return std::exchange(problems_, {});
}

std::string to_string(const ConfigProblem &problem) {
    return fmt::format("{}:{} {}: {}", problem.file, problem.line > 0 ? fmt::format("{}:", problem.line) : "",
                       problem.severity == ConfigSeverity::error ? "error" : "warning", problem.message);
}

// -- The `key = value` syntax.

namespace {

bool is_name(std::string_view text) {
    const auto letter = [](char c) { return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c == '_'; };
    const auto digit = [](char c) { return c >= '0' && c <= '9'; };
    return !text.empty() && letter(text[0]) && std::ranges::all_of(text, [&](char c) { return letter(c) || digit(c); });
}

bool is_octal_digit(char c) { return c >= '0' && c <= '7'; }

// Reads one line, and stops at the first error.
class LineReader {
  public:
    explicit LineReader(std::string_view line) : rest_(line) {}

    bool at_end() {
        skip_space();
        return rest_.empty() || rest_[0] == '#';
    }

    // Takes the token at the position of the name; it may not be a valid name.
    std::string_view name() { return take_until(" \t\r\f\v#'="); }

    std::string_view rest() const { return rest_; }

    void skip_equals_sign() {
        skip_space();
        if (rest_.starts_with('=')) {
            rest_.remove_prefix(1);
        }
    }

    // Returns nullopt if a quote is not closed. For a quoted value, `verbatim` gets the text with only '' unescaped.
    std::optional<std::string> value(std::optional<std::string> &verbatim) {
        if (rest_.starts_with('\'')) {
            rest_.remove_prefix(1);
            verbatim.emplace();
            return quoted(*verbatim);
        }
        return std::string(take_until(" \t\r\f\v#'"));
    }

  private:
    void skip_space() {
        while (!rest_.empty() && is_space(rest_[0])) {
            rest_.remove_prefix(1);
        }
    }

    std::string_view take(size_t length) {
        const std::string_view taken = rest_.substr(0, length);
        rest_.remove_prefix(length);
        return taken;
    }
    std::string_view take_until(std::string_view stops) {
        return take(std::min(rest_.find_first_of(stops), rest_.size()));
    }

    std::optional<std::string> quoted(std::string &verbatim) {
        std::string value;
        while (!rest_.empty()) {
            const char c = take(1)[0];
            if (c == '\'') {
                if (!rest_.starts_with('\'')) {
                    return value;
                }
                value += take(1);
                verbatim += c;
            } else if (c != '\\') {
                value += c;
                verbatim += c;
            } else if (rest_.empty()) {
                return std::nullopt;
            } else {
                const std::string_view before = rest_;
                value += escaped();
                verbatim += c;
                verbatim += before.substr(0, before.size() - rest_.size());
            }
        }
        return std::nullopt;
    }

    char escaped() {
        if (is_octal_digit(rest_[0])) {
            unsigned code = 0;
            for (int digits = 0; digits < 3 && !rest_.empty() && is_octal_digit(rest_[0]); digits++) {
                code = code * 8 + static_cast<unsigned>(take(1)[0] - '0');
            }
            return static_cast<char>(code);
        }
        switch (const char c = take(1)[0]) {
        case 'b': return '\b';
        case 'f': return '\f';
        case 'n': return '\n';
        case 'r': return '\r';
        case 't': return '\t';
        default: return c;
        }
    }

    std::string_view rest_;
};

void read_line(std::string_view line, int number, std::vector<Setting> &settings, ProblemList &problems) {
    LineReader reader(line);
    if (reader.at_end()) {
        return;
    }
    const std::string_view name = reader.name();
    if (!is_name(name)) { // the rest of the line may be a secret, so it is not shown
        problems.error(number, "\"{}\" is not a parameter name", printable(name));
        return;
    }
    Setting &setting = settings.emplace_back(
        Setting{.name = std::string(name), .value = {}, .line = number, .shape = ValueShape::unreadable});
    reader.skip_equals_sign();
    if (reader.at_end()) {
        problems.error(number, "parameter \"{}\" has no value; write '' for an empty value", printable(name));
        return;
    }
    if (begins_with_typographic_quote(reader.rest())) {
        problems.error(number, "the value of \"{}\" is in typographic quotes: use plain single quotes (')",
                       printable(name));
        return;
    }
    std::optional<std::string> value = reader.value(setting.verbatim);
    setting.bare = !setting.verbatim;
    setting.ends_at_comment = setting.bare && reader.rest().starts_with('#');
    if (!value) {
        problems.error(number, "the quoted value of \"{}\" has no closing quote on this line", printable(name));
        return;
    }
    // What is left may be the tail of a secret, so it is not shown.
    if (!reader.at_end()) {
        problems.error(
            number, "unexpected text after the value of \"{}\"; put a value with spaces, quotes or # in single quotes",
            printable(name));
        return;
    }
    setting.value = std::move(*value);
    setting.shape = ValueShape::single;
}

} // namespace

Settings read_conf(std::string_view text, ProblemList &problems) {
    Settings settings;
    for (int number = 1; !text.empty(); number++) {
        read_line(without_unicode_spaces(take_until(text, '\n'), '\''), number, settings.list, problems);
    }
    return settings;
}

std::string conf_quoted(std::string_view value, Backslashes backslashes) {
    std::string text = "'";
    for (const char c : value) {
        if (c == '\n' && backslashes == Backslashes::escape) {
            text += "\\n";
            continue;
        }
        text += c;
        if (c == '\'' || (c == '\\' && backslashes == Backslashes::escape)) {
            text += c;
        }
    }
    return text += '\'';
}

// -- YAML.

namespace {

// A YAML sequence of mappings, such as `backends`, that stands for parameters whose names end in a number.
struct Group {
    std::string_view key;
    std::string_view entry_name; // names one entry in messages
    Numbered kind;
    std::string_view prefix; // added to a key, unless the key already is a parameter name
};
constexpr Group kGroups[] = {{"backends", "a backend", Numbered::node, "backend_"},
                             {"peers", "a peer", Numbered::peer, "wd_"},
                             {"databases", "a database", Numbered::database, "database_"},
                             {"users", "a user", Numbered::user, "user_"},
                             {"cancel_peers", "a peer", Numbered::cancel_peer, "cancel_peer_"}};

bool is_parameter_of(const Group &group, const std::string &name) {
    const auto ref = find_parameter(name + "0");
    return ref && ref->parameter->numbered() == group.kind;
}

bool is_null(const YamlEvent &event) {
    if (!event.is_plain()) {
        return false;
    }
    const std::string_view text = event.text();
    return text.empty() || text == "~" || text == "null" || text == "Null" || text == "NULL"; // YAML 1.1, null type
}

// Twice the depth that any parameter needs. Deeper input is not even skipped: libyaml's time is quadratic in the depth.
constexpr int kMaxDepth = 8;

int depth_change(yaml_event_type_t type) {
    switch (type) {
    case YAML_SEQUENCE_START_EVENT:
    case YAML_MAPPING_START_EVENT: return 1;
    case YAML_SEQUENCE_END_EVENT:
    case YAML_MAPPING_END_EVENT: return -1;
    default: return 0;
    }
}

// Every read_ and skip_ function starts with the event that opens its node as the current one and ends with the
// event that closes it. After a syntax error, or nesting that is too deep, `failed_` is set and all of them return at
// once.
class YamlReader {
  public:
    YamlReader(std::string_view text, ProblemList &problems) : parser_(text), problems_(problems) {}

    Settings read() {
        read_stream();
        return {.list = std::move(settings_), .complete = !failed_};
    }

  private:
    bool advance() {
        if (failed_) {
            return false;
        }
        if (!parser_.next(event_)) {
            failed_ = true;
            problems_.error(parser_.problem_line(), "not valid YAML: {}{}", parser_.problem(), parser_.hint());
            return false;
        }
        if (event_.is(YAML_ALIAS_EVENT) || event_.anchor() != nullptr) {
            problems_.error(event_.line(), "anchors and aliases are not supported");
        }
        if (depth_ += depth_change(event_.type()); depth_ > kMaxDepth) {
            failed_ = true;
            problems_.error(event_.line(), "the YAML file is nested too deeply");
            return false;
        }
        return true;
    }

    void read_stream() {
        if (!advance() || !advance() || event_.is(YAML_STREAM_END_EVENT)) { // stream start, document start
            return;
        }
        if (!advance()) {
            return;
        }
        if (event_.is(YAML_MAPPING_START_EVENT)) {
            read_mapping([this](std::string name, int line) { read_parameter(std::move(name), line); });
        } else if (!event_.is(YAML_SCALAR_EVENT) || !is_null(event_)) {
            problems_.error(event_.line(), "expected a mapping of parameter names to values");
            skip_node();
        }
        if (advance() && advance() && !event_.is(YAML_STREAM_END_EVENT)) { // document end
            problems_.error(event_.line(), "the file must contain only one YAML document");
        }
    }

    // Calls on_value(key, line of the key) with each value's first event as the current one.
    template <class OnValue> void read_mapping(OnValue on_value) {
        while (advance() && !event_.is(YAML_MAPPING_END_EVENT)) {
            const int line = event_.line();
            if (!event_.is(YAML_SCALAR_EVENT)) {
                problems_.error(line, "expected a name");
                skip_node();
                if (advance()) {
                    skip_node();
                }
                continue;
            }
            std::string key{event_.text()};
            if (advance()) {
                on_value(std::move(key), line);
            }
        }
    }

    void read_parameter(std::string name, int line) {
        const auto *group =
            std::ranges::find_if(kGroups, [&](const Group &known) { return equals_ignoring_case(name, known.key); });
        if (group != std::end(kGroups)) {
            read_group(*group);
        } else {
            read_setting(std::move(name), line, settings_);
        }
    }

    void read_setting(std::string name, int line, std::vector<Setting> &into) {
        Setting setting{.name = std::move(name), .value = {}, .line = line};
        bool complete = false;
        switch (event_.type()) {
        case YAML_SCALAR_EVENT: complete = read_scalar(setting.name, setting.value); break;
        case YAML_SEQUENCE_START_EVENT:
            setting.shape = ValueShape::list;
            complete = read_list(setting.name, setting.value);
            break;
        case YAML_MAPPING_START_EVENT:
            setting.shape = ValueShape::named_words;
            complete = read_named_words(setting.name, setting.value);
            break;
        default: break; // an alias, reported already
        }
        if (!complete) {
            setting.shape = ValueShape::unreadable;
        }
        into.push_back(std::move(setting));
    }

    bool read_scalar(const std::string &name, std::string &value) {
        if (event_.is(YAML_ALIAS_EVENT)) { // reported already
            return false;
        }
        if (!event_.is(YAML_SCALAR_EVENT)) {
            problems_.error(event_.line(), "the value of \"{}\" is nested too deeply", printable(name));
            skip_node();
            return false;
        }
        if (is_null(event_)) {
            problems_.error(event_.line(), "parameter \"{}\" has no value; write '' for an empty value",
                            printable(name));
            return false;
        }
        value = event_.text();
        if (event_.is_block()) {
            value.erase(value.find_last_not_of('\n') + 1); // YAML keeps the end of the last line
        } else if (event_.is_plain()) {
            if (begins_with_typographic_quote(value)) {
                problems_.error(event_.line(),
                                "the value of \"{}\" is in typographic quotes: use plain single quotes (')",
                                printable(name));
                return false;
            }
            value = trimmed(with_plain_spaces(value, '\0'));
        }
        return true;
    }

    bool read_list(const std::string &name, std::string &value) {
        std::vector<std::string> items;
        bool complete = true;
        while (advance() && !event_.is(YAML_SEQUENCE_END_EVENT)) {
            complete &= read_scalar(name, items.emplace_back());
        }
        value = list_text(items);
        return complete && !failed_;
    }

    bool read_named_words(const std::string &name, std::string &value) {
        NamedWords pairs;
        bool complete = true;
        read_mapping([&](std::string key, int) {
            std::string word;
            complete &= read_scalar(name, word);
            if (word.find_first_of(",:\"") != std::string::npos) { // these characters would be read as list syntax
                problems_.error(event_.line(), "\"{}\" is not a mapping of names to words", printable(name));
                complete = false;
            }
            pairs.emplace_back(std::move(key), std::move(word));
        });
        value = named_words_text(pairs);
        return complete && !failed_;
    }

    void read_group(const Group &group) {
        if (!event_.is(YAML_SEQUENCE_START_EVENT)) {
            problems_.error(event_.line(), "{} must be a sequence of mappings", group.key);
            skip_node();
            return;
        }
        std::set<int> numbers;
        for (int position = 0; advance() && !event_.is(YAML_SEQUENCE_END_EVENT); position++) {
            if (!event_.is(YAML_MAPPING_START_EVENT)) {
                problems_.error(event_.line(), "{} must be a sequence of mappings", group.key);
                skip_node();
                continue;
            }
            read_entry(group, position, numbers);
        }
    }

    void read_entry(const Group &group, int position, std::set<int> &numbers) {
        const int line = event_.line();
        std::vector<Setting> members;
        std::optional<int> number = position;
        read_mapping([&](std::string key, int key_line) {
            if (!key.empty() && key.back() >= '0' && key.back() <= '9') { // the digits would merge with the appended id
                problems_.error(key_line, "in {}, names must not end in a number", group.key);
                skip_node();
            } else if (equals_ignoring_case(key, "id")) {
                std::string text;
                number = read_scalar(key, text) ? parse_number_of(group.kind, text) : std::nullopt;
            } else {
                read_setting(std::move(key), key_line, members);
            }
        });
        if (failed_) {
            return;
        }
        if (!number || *number > highest_number(group.kind)) {
            problems_.error(line, "the id of {} must be a number from 0 to {}", group.entry_name,
                            highest_number(group.kind));
            return;
        }
        if (!numbers.insert(*number).second) {
            problems_.error(line, "{} {} appears twice in {}", group.entry_name.substr(2), *number, group.key);
            return;
        }
        for (Setting &member : members) {
            const std::string_view prefix = is_parameter_of(group, member.name) ? "" : group.prefix;
            member.name = fmt::format("{}{}{}", prefix, member.name, *number);
            settings_.push_back(std::move(member));
        }
    }

    void skip_node() {
        int depth = 0;
        do {
            depth += depth_change(event_.type());
        } while (depth > 0 && advance());
    }

    YamlParser parser_;
    YamlEvent event_;
    ProblemList &problems_;
    std::vector<Setting> settings_;
    int depth_ = 0;
    bool failed_ = false;
};

} // namespace

Settings read_yaml(std::string_view text, ProblemList &problems) { return YamlReader(text, problems).read(); }

} // namespace pgbalancer
