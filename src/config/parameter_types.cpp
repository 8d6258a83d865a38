#include "config/parameter_types.h"

#include "common/auth_address.h"
#include "common/masking.h"
#include "common/number_text.h"
#include "common/pattern.h"
#include "common/typed_text.h"
#include "common/words.h"
#include "config/parameters.h"
#include "config/value_text.h"

#include <algorithm>
#include <arpa/inet.h>
#include <charconv>
#include <cmath>
#include <filesystem>
#include <limits>
#include <sys/un.h>

namespace pgbalancer {

namespace {

constexpr std::string_view kDigits = "0123456789";

// Returns true for the characters of host names, and for "*", which means every address.
bool is_of_names(char c) {
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '-' || c == '.' ||
           c == '_' || c == '*';
}

// The address may be followed by % and an interface name.
bool is_ipv6_address(std::string_view host) {
    in6_addr address{};
    return inet_pton(AF_INET6, std::string(host.substr(0, host.find('%'))).c_str(), &address) == 1;
}

// Detects four numbers that are no valid address: 10.0.0.300, or 010.0.0.1, which the system reads as 8.0.0.1.
bool is_wrong_ipv4(std::string_view host) {
    in_addr address{};
    return std::ranges::count(host, '.') == 3 && host.find_first_not_of("0123456789.") == std::string_view::npos &&
           inet_pton(AF_INET, std::string(host).c_str(), &address) != 1;
}

} // namespace

std::optional<std::string> host_complaint(std::string_view host) {
    constexpr size_t kLongestHostName = 255; // RFC 1035, 2.3.4
    if (is_ipv6_address(host)) {
        return std::nullopt;
    }
    const size_t colon = host.rfind(':');
    const bool has_port = colon != std::string_view::npos && colon > 0 && colon + 1 < host.size() &&
                          host.find_first_not_of(kDigits, colon + 1) == std::string_view::npos;
    if (has_port) {
        return "includes a port: set the port in its own parameter";
    }
    if (host.starts_with('[') && host.ends_with(']')) {
        return "is an address in brackets: remove the brackets";
    }
    const bool is_name = !host.empty() && host.size() <= kLongestHostName && std::ranges::all_of(host, is_of_names);
    return is_name && !is_wrong_ipv4(host) ? std::nullopt
                                           : std::optional<std::string>("is neither a host name nor an address");
}

namespace {

constexpr uint16_t kHighestNode = 127;

std::string unquoted_quotes(std::string_view text) {
    std::string out;
    for (size_t i = 0; i < text.size(); i++) {
        if (text[i] == '\\' && i + 1 < text.size()) {
            i++;
            out += text[i] == '\'' ? "" : "\\";
        }
        out += text[i];
    }
    return out;
}

std::optional<std::string> refusal(const std::string &expression, Pattern::Case how) {
    const auto pattern = Pattern::compile(expression, how);
    if (pattern) {
        return std::nullopt;
    }
    return "has \"" + printable(expression) + "\", which is not a valid regular expression: " + pattern.error().message;
}

std::string ratio_text(double ratio) {
    char buffer[400];
    const auto [end, error] = std::to_chars(buffer, buffer + sizeof buffer, ratio, std::chars_format::fixed);
    return error == std::errc{} ? std::string(buffer, end) : std::string();
}

// Removes a ratio such as "(0.5)" from the end of a target. Returns false if the ratio is malformed.
bool take_ratio(std::string_view &target, double &ratio) {
    const size_t open = target.find('(');
    if (open == std::string_view::npos) {
        return true;
    }
    if (!target.ends_with(')')) {
        return false;
    }
    const auto number = parse_number<double>(trimmed(target.substr(open + 1, target.size() - open - 2)));
    target = trimmed(target.substr(0, open));
    ratio = number.value_or(-1) + 0.0; // -0 becomes 0
    return ratio >= 0 && ratio <= 1;
}

bool take_target(std::string_view target, RedirectEntry &entry) {
    if (same_word(target, "primary")) {
        entry.kind = RedirectEntry::Kind::primary;
        return true;
    }
    if (same_word(target, "standby")) {
        entry.kind = RedirectEntry::Kind::standby;
        return true;
    }
    entry.kind = RedirectEntry::Kind::node;
    const auto id = parse_number<decltype(entry.node_id)>(target);
    entry.node_id = id.value_or(0);
    return id && *id <= kHighestNode;
}

} // namespace

TextResult<std::vector<std::string>> parse_query_patterns(std::string_view text) {
    std::vector<std::string> patterns;
    std::string pattern;
    const auto finish = [&] {
        if (const std::string_view whole = trimmed(pattern); !whole.empty()) {
            patterns.emplace_back(whole);
        }
        pattern.clear();
    };
    const std::string unescaped = unquoted_quotes(text);
    for (size_t i = 0; i < unescaped.size(); i++) {
        if (unescaped[i] == ';') {
            finish();
        } else if (unescaped[i] == '\\' && i + 1 < unescaped.size()) {
            i++;
            pattern += unescaped[i] == ';' ? "" : "\\";
            pattern += unescaped[i];
        } else {
            pattern += unescaped[i];
        }
    }
    finish();
    for (const std::string &each : patterns) {
        if (auto complaint = refusal(each, Pattern::Case::ignored)) {
            return std::move(*complaint);
        }
    }
    return patterns;
}

std::string query_patterns_text(const std::vector<std::string> &patterns) {
    std::string text;
    for (const std::string &pattern : patterns) {
        text += text.empty() ? "" : ";";
        for (const char c : pattern) {
            text += c == ';' ? "\\;" : std::string(1, c);
        }
    }
    return text;
}

TextResult<std::vector<std::string>> parse_name_patterns(std::string_view text) {
    auto items = parse_list(unquoted_quotes(text));
    if (!items) {
        return "is not a list of items separated by commas";
    }
    for (const std::string &item : *items) {
        if (auto complaint = refusal(item, Pattern::Case::matters)) {
            return std::move(*complaint);
        }
    }
    return std::move(*items);
}

TextResult<std::vector<RedirectEntry>> parse_redirects(std::string_view text) {
    const auto pairs = parse_named_words(unquoted_quotes(text));
    if (!pairs) {
        return "is not of the form name:node, name:node(ratio)";
    }
    std::vector<RedirectEntry> entries;
    for (const auto &[name, word] : *pairs) {
        RedirectEntry entry{.pattern = name};
        std::string_view target = word;
        if (!take_ratio(target, entry.ratio)) {
            return "has a ratio that is not a number from 0 to 1";
        }
        if (!take_target(target, entry)) {
            return "has a node that is not primary, standby or a node number";
        }
        if (auto complaint = refusal(name, Pattern::Case::matters)) {
            return std::move(*complaint);
        }
        entries.push_back(std::move(entry));
    }
    return entries;
}

std::string redirects_text(const std::vector<RedirectEntry> &entries) {
    NamedWords pairs;
    for (const RedirectEntry &entry : entries) {
        std::string target = entry.kind == RedirectEntry::Kind::primary   ? "primary"
                             : entry.kind == RedirectEntry::Kind::standby ? "standby"
                                                                          : std::to_string(entry.node_id);
        if (entry.ratio != 1) {
            target += "(" + ratio_text(entry.ratio) + ")";
        }
        pairs.emplace_back(entry.pattern, std::move(target));
    }
    return named_words_text(pairs);
}

namespace {

constexpr std::string_view kAll = "all";
constexpr std::string_view kSeparators = ",:";

std::string name_or_all(const std::string &name) {
    return name.empty() ? std::string(kAll) : name == kAll ? "\"all\"" : quoted_if_needed(name, kSeparators);
}

} // namespace

TextResult<std::vector<ServerUserEntry>> parse_server_users(std::string_view text) {
    std::vector<ServerUserEntry> entries;
    if (trimmed(text).empty()) {
        return entries;
    }
    for (const std::string_view item : split_unquoted(text, ',')) {
        const std::vector<std::string_view> parts = split_unquoted(item, ':');
        std::vector<std::string> names;
        for (const std::string_view part : parts) {
            auto name = unquoted(part);
            if (!name || name->empty()) {
                names.clear();
                break;
            }
            names.push_back(part == kAll ? std::string() : std::move(*name));
        }
        if (names.size() != 2 && names.size() != 3) {
            return "has \"" + printable(item) + "\", which is neither user:server_user nor database:user:server_user";
        }
        if (names.back().empty()) {
            return "has \"" + printable(item) + "\", which names no server user";
        }
        const bool everywhere = names.size() == 2;
        entries.push_back({.database = everywhere ? std::string() : std::move(names.front()),
                           .user = std::move(names[names.size() - 2]),
                           .server_user = std::move(names.back())});
    }
    return entries;
}

std::string server_user_text(const ServerUserEntry &entry) {
    return (entry.database.empty() ? "" : name_or_all(entry.database) + ":") + name_or_all(entry.user) + ":" +
           (entry.server_user == kAll ? "\"all\"" : quoted_if_needed(entry.server_user, kSeparators));
}

std::string server_users_text(const std::vector<ServerUserEntry> &entries) {
    std::string text;
    for (const ServerUserEntry &entry : entries) {
        text += (text.empty() ? "" : ", ") + server_user_text(entry);
    }
    return text;
}

namespace {

using Complaint = std::optional<std::string>;

const Word *find_word(std::span<const Word> words, std::string_view text) {
    const auto found = std::ranges::find_if(words, [&](const Word &word) { return same_word(word.text, text); });
    return found == words.end() ? nullptr : &*found;
}

std::optional<int> parse_integer(std::string_view text, int base = 10) {
    int value = 0;
    const char *end_of_text = text.data() + text.size();
    const auto [end, error] = std::from_chars(text.data(), end_of_text, value, base);
    if (error == std::errc::invalid_argument || end != end_of_text) {
        return std::nullopt;
    }
    if (error == std::errc::result_out_of_range) { // still an integer: the range check reports it
        return text.starts_with('-') ? std::numeric_limits<int>::min() : std::numeric_limits<int>::max();
    }
    return value;
}

std::string absolute_path(std::string_view text, const std::string &base_directory) {
    if (text.empty() || text.starts_with('/')) {
        return std::string(text);
    }
    return (std::filesystem::path(base_directory) / text).lexically_normal().string();
}

// A socket's path has to fit sockaddr_un, whatever the port.
Complaint check_socket_directory(std::string_view directory) {
    constexpr size_t kLongest = sizeof(sockaddr_un::sun_path) - sizeof "/.s.PGSQL.65535";
    if (directory.size() > kLongest) {
        return "is too long for the directory of a Unix-domain socket (" + std::to_string(kLongest) + " bytes)";
    }
    return std::nullopt;
}

Complaint check_network(std::string_view network) {
    if (!AddressRange::from_text(network)) {
        return "is neither an address nor a network such as 10.0.0.0/8";
    }
    return std::nullopt;
}

bool is_numeric_address(const std::string &text) {
    in6_addr address{};
    return inet_pton(AF_INET, text.c_str(), &address) == 1 || inet_pton(AF_INET6, text.c_str(), &address) == 1;
}

Complaint check_text(TextKind kind, std::string_view text) {
    switch (kind) {
    case TextKind::host: return text[0] == '/' ? check_socket_directory(text) : host_complaint(text);
    case TextKind::machine: return host_complaint(text);
    case TextKind::address:
        return is_numeric_address(std::string(text)) ? std::nullopt : Complaint("is not an IPv4 or IPv6 address");
    default: return std::nullopt;
    }
}

// SQL and shell commands: a line end may end a comment or a command there, so it is kept as it is.
bool takes_several_lines(const Parameter &parameter) {
    const std::string_view name = parameter.name;
    return name == "auth_query" || name.ends_with("_command") || name.ends_with("_cmd");
}

bool has_forbidden_character(const Parameter &parameter, std::string text) {
    if (takes_several_lines(parameter)) {
        std::erase_if(text, [](char c) { return c == '\n' || c == '\t'; });
    }
    return has_control_character(text);
}

// Reads text into the member a type points to.
struct Assign {
    const Parameter &parameter;
    std::string_view text;
    const std::string &base_directory;
    const Part &part;

    Complaint outside() const { return "is outside the range " + range_text(parameter); }

    Complaint operator()(const BoolType &type) const {
        for (const std::string_view yes : {"on", "true", "yes", "1", "t", "y"}) {
            if (same_word(text, yes)) {
                type.field.in(part) = true;
                return std::nullopt;
            }
        }
        for (const std::string_view no : {"off", "false", "no", "0", "f", "n"}) {
            if (same_word(text, no)) {
                type.field.in(part) = false;
                return std::nullopt;
            }
        }
        return "is neither on nor off";
    }

    Complaint operator()(const IntType &type) const {
        if (type.automatic != nullptr && same_word(text, "auto")) {
            type.field.in(part) = std::clamp(type.automatic(), type.min, type.max);
            return std::nullopt;
        }
        const auto value = parse_integer(text);
        if (!value) {
            return type.automatic != nullptr ? "is neither an integer nor auto" : "is not an integer";
        }
        if (*value < type.min || *value > type.max) {
            return outside();
        }
        type.field.in(part) = *value;
        return std::nullopt;
    }

    Complaint operator()(const PortType &type) const {
        const auto value = parse_integer(text);
        if (!value) {
            return "is not an integer";
        }
        if (*value < 1 || *value > 65535) {
            return outside();
        }
        type.field.in(part) = static_cast<uint16_t>(*value);
        return std::nullopt;
    }

    Complaint operator()(const PermissionsType &type) const {
        const auto value = parse_integer(text, 8);
        if (!value) {
            return "is not an octal number";
        }
        if (*value < 0 || *value > 0777) {
            return outside();
        }
        type.field.in(part) = static_cast<unsigned>(*value);
        return std::nullopt;
    }

    Complaint operator()(const RealType &type) const {
        double value = 0;
        const char *end_of_text = text.data() + text.size();
        const auto [end, error] = std::from_chars(text.data(), end_of_text, value);
        if (end != end_of_text || error == std::errc::invalid_argument || std::isnan(value)) {
            return "is not a number";
        }
        if (error == std::errc::result_out_of_range || value < type.min || value > type.max) {
            return outside();
        }
        type.field.in(part) = value + 0.0; // -0 becomes 0
        return std::nullopt;
    }

    Complaint operator()(const BytesType &type) const {
        const auto value = parse_bytes(text);
        if (!value) {
            return "is not a size: write a number of bytes, or a number with kB, MB, GB or TB";
        }
        if (*value > kMostBytes) {
            return outside();
        }
        type.field.in(part) = *value;
        return std::nullopt;
    }

    Complaint operator()(const DurationType &type) const {
        const auto value = parse_duration(text, type.unit);
        if (!value) {
            return "is not a duration: write a number with ms, s, min, h or d";
        }
        if (*value < type.min || *value > type.max) {
            return outside();
        }
        type.field.in(part) = *value;
        return std::nullopt;
    }

    Complaint operator()(const TextType &type) const {
        if (Complaint complaint = text.empty() ? std::nullopt : check_text(type.kind, text)) {
            return complaint;
        }
        const bool is_path =
            type.kind == TextKind::path || (type.kind == TextKind::authorities && text != kSystemAuthorities);
        type.field.in(part) = is_path ? absolute_path(text, base_directory) : std::string(text);
        return std::nullopt;
    }

    Complaint operator()(const ListType &type) const {
        auto items = parse_list(text);
        if (!items) {
            return "is not a list of items separated by commas";
        }
        for (std::string &item : *items) {
            if (type.kind == ListKind::directories) {
                item = absolute_path(item, base_directory);
            }
            if (item.empty()) {
                return "has an empty item";
            }
            if (Complaint complaint = type.kind == ListKind::directories ? check_socket_directory(item)
                                      : type.kind == ListKind::networks  ? check_network(item)
                                      : type.kind == ListKind::names     ? std::nullopt
                                                                         : host_complaint(item)) {
                return "has an item that " + *complaint;
            }
        }
        type.field.in(part) = std::move(*items);
        return std::nullopt;
    }

    Complaint operator()(const ChoiceType &type) const {
        const Word *word = find_word(type.words, text);
        if (word == nullptr) {
            return "is not one of " + range_text(parameter);
        }
        type.set(part, word->value);
        return std::nullopt;
    }

    Complaint operator()(const PoolModesType &type) const {
        const auto pairs = parse_named_words(text);
        if (!pairs) {
            return "is not of the form name:mode, name:mode";
        }
        std::vector<std::pair<std::string, PoolMode>> modes;
        for (const auto &[name, mode] : *pairs) {
            const Word *word = find_word(type.words, mode);
            if (word == nullptr) {
                return "has a mode that is not one of " + range_text(parameter);
            }
            if (std::ranges::find(modes, name, &std::pair<std::string, PoolMode>::first) != modes.end()) {
                return "names \"" + printable(name) + "\" twice";
            }
            modes.emplace_back(name, static_cast<PoolMode>(word->value));
        }
        type.field.in(part) = std::move(modes);
        return std::nullopt;
    }

    template <class T> static Complaint take(TextResult<T> result, T &into) {
        if (auto *complaint = std::get_if<std::string>(&result)) {
            return std::move(*complaint);
        }
        into = std::move(std::get<T>(result));
        return std::nullopt;
    }

    Complaint operator()(const PatternsType &type) const {
        return take(type.kind == PatternKind::queries ? parse_query_patterns(text) : parse_name_patterns(text),
                    type.field.in(part));
    }

    Complaint operator()(const RedirectsType &type) const { return take(parse_redirects(text), type.field.in(part)); }

    Complaint operator()(const ServerUsersType &type) const {
        return take(parse_server_users(text), type.field.in(part));
    }

    Complaint operator()(const TagsType &type) const {
        auto tags = NodeTags::parse(text);
        if (!tags) {
            return tags.error();
        }
        type.field.in(part) = std::move(*tags);
        return std::nullopt;
    }

    Complaint operator()(const BackendFlagsType &type) const {
        BackendConfig flags; // flags that are not mentioned keep their defaults
        std::string_view rest = text;
        std::vector<const FlagWord *> seen;
        for (bool more = !trimmed(text).empty(); more;) {
            const size_t bar = rest.find('|');
            const std::string_view word = trimmed(rest.substr(0, bar));
            const auto flag =
                std::ranges::find_if(type.words, [&](const FlagWord &f) { return same_word(f.text, word); });
            if (flag == type.words.end()) {
                return "must consist of the flags " + range_text(parameter) + ", joined by '|'";
            }
            const bool contradicts = std::ranges::any_of(
                seen, [&](const FlagWord *f) { return f->member == flag->member && f->value != flag->value; });
            if (contradicts) {
                return "both allows and disallows failover";
            }
            seen.push_back(&*flag);
            flags.*(flag->member) = flag->value;
            more = bar != std::string_view::npos;
            rest.remove_prefix(more ? bar + 1 : rest.size());
        }
        for (const FlagWord &word : type.words) {
            part.backend->*word.member = flags.*word.member;
        }
        return std::nullopt;
    }
};

} // namespace

std::optional<std::string> assign_parameter(const Parameter &parameter, std::string_view text,
                                            const std::string &base_directory, const Part &part) {
    if (has_forbidden_character(parameter, std::string(text))) {
        return "contains a control character";
    }
    // In a text value, a Unicode space may be intended. In other values it was pasted by accident, so replace it.
    const std::string plain =
        std::holds_alternative<TextType>(parameter.type) ? std::string(text) : with_plain_spaces(text, '"');
    return std::visit(Assign{parameter, plain, base_directory, part}, parameter.type);
}

namespace {

template <class... Fs> struct Overloaded : Fs... { using Fs::operator()...; };
template <class... Fs> Overloaded(Fs...) -> Overloaded<Fs...>; // clang 14 does not deduce it

std::string_view word_of(std::span<const Word> words, int value) {
    return std::ranges::find(words, value, &Word::value)->text;
}

// The words that are shown, without synonyms.
std::string joined_words(std::span<const Word> words) {
    std::string text;
    for (const Word &word : words) {
        if (word_of(words, word.value) == word.text) {
            text += (text.empty() ? "" : ", ") + std::string(word.text);
        }
    }
    return text;
}

std::string octal(unsigned value) {
    char buffer[16];
    const auto [end, error] = std::to_chars(buffer, buffer + sizeof buffer, value, 8);
    return error == std::errc{} ? "0" + std::string(buffer, end) : std::string();
}

std::string range_of(const BoolType &) { return "on, off"; }
std::string range_of(const IntType &type) {
    const std::string range = std::to_string(type.min) + " .. " + std::to_string(type.max);
    return type.automatic != nullptr ? "auto, or " + range : range;
}
std::string range_of(const PortType &) { return "1 .. 65535"; }
std::string range_of(const PermissionsType &) { return "0000 .. 0777"; }
std::string range_of(const RealType &type) { return decimal_text(type.min) + " .. " + decimal_text(type.max); }
std::string range_of(const BytesType &) { return "0 .. " + std::to_string(kMostBytes); }
std::string range_of(const DurationType &type) { return duration_text(type.min) + " .. " + duration_text(type.max); }
std::string range_of(const TextType &) { return {}; }
std::string range_of(const ListType &) { return {}; }
std::string range_of(const ChoiceType &type) { return joined_words(type.words); }
std::string range_of(const PoolModesType &type) { return joined_words(type.words); }
std::string range_of(const PatternsType &) { return {}; }
std::string range_of(const RedirectsType &) { return {}; }
std::string range_of(const TagsType &) { return {}; }
std::string range_of(const ServerUsersType &) { return {}; }
std::string range_of(const BackendFlagsType &type) {
    std::string text;
    for (const FlagWord &word : type.words) {
        text += (text.empty() ? "" : ", ") + std::string(word.text);
    }
    return text;
}

struct Show {
    const ConstPart &part;
    Secrets secrets;

    std::string operator()(const BoolType &type) const { return type.field.in(part) ? "on" : "off"; }
    std::string operator()(const IntType &type) const { return std::to_string(type.field.in(part)); }
    std::string operator()(const PortType &type) const { return std::to_string(type.field.in(part)); }
    std::string operator()(const PermissionsType &type) const { return octal(type.field.in(part)); }
    std::string operator()(const RealType &type) const { return decimal_text(type.field.in(part)); }
    std::string operator()(const BytesType &type) const { return std::to_string(type.field.in(part)); }
    std::string operator()(const DurationType &type) const { return duration_text(type.field.in(part)); }
    std::string operator()(const ListType &type) const { return list_text(type.field.in(part)); }
    std::string operator()(const ChoiceType &type) const { return std::string(word_of(type.words, type.get(part))); }
    std::string operator()(const TextType &type) const {
        const std::string &text = type.field.in(part);
        const bool mask = (type.kind == TextKind::secret && secrets != Secrets::plain) ||
                          (type.kind == TextKind::command && secrets == Secrets::masked);
        return mask && !text.empty() ? std::string(kMask) : text;
    }
    std::string operator()(const PoolModesType &type) const {
        NamedWords pairs;
        for (const auto &[name, mode] : type.field.in(part)) {
            pairs.emplace_back(name, word_of(type.words, static_cast<int>(mode)));
        }
        return named_words_text(pairs);
    }
    std::string operator()(const PatternsType &type) const {
        const auto &patterns = type.field.in(part);
        return type.kind == PatternKind::queries ? query_patterns_text(patterns) : list_text(patterns);
    }
    std::string operator()(const RedirectsType &type) const { return redirects_text(type.field.in(part)); }
    std::string operator()(const TagsType &type) const { return type.field.in(part).text(); }
    std::string operator()(const ServerUsersType &type) const { return server_users_text(type.field.in(part)); }
    std::string operator()(const BackendFlagsType &type) const {
        std::string text;
        for (const FlagWord &word : type.words) {
            if (part.backend->*word.member == word.value) {
                text += (text.empty() ? "" : "|") + std::string(word.text);
            }
        }
        return text;
    }
};

} // namespace

std::string parameter_text(const Parameter &parameter, const ConstPart &part, Secrets secrets) {
    return std::visit(Show{part, secrets}, parameter.type);
}

bool parameter_equal(const Parameter &parameter, const ConstPart &a, const ConstPart &b) {
    return std::visit(Overloaded{
                          [&](const ChoiceType &type) { return type.get(a) == type.get(b); },
                          [&](const BackendFlagsType &type) {
                              return std::ranges::all_of(type.words, [&](const FlagWord &word) {
                                  return a.backend->*word.member == b.backend->*word.member;
                              });
                          },
                          [&](const auto &type) { return type.field.in(a) == type.field.in(b); },
                      },
                      parameter.type);
}

void copy_parameter(const Parameter &parameter, const ConstPart &from, const Part &to) {
    std::visit(Overloaded{
                   [&](const ChoiceType &type) { type.set(to, type.get(from)); },
                   [&](const BackendFlagsType &type) {
                       for (const FlagWord &word : type.words) {
                           to.backend->*word.member = from.backend->*word.member;
                       }
                   },
                   [&](const auto &type) { type.field.in(to) = type.field.in(from); },
               },
               parameter.type);
}

bool is_secret(const Parameter &parameter) {
    const auto *text = std::get_if<TextType>(&parameter.type);
    return text != nullptr && text->kind == TextKind::secret;
}

bool is_quoted(const Parameter &parameter) {
    return std::visit(Overloaded{[](const TextType &) { return true; }, [](const ListType &) { return true; },
                                 [](const PoolModesType &) { return true; }, [](const PatternsType &) { return true; },
                                 [](const RedirectsType &) { return true; }, [](const TagsType &) { return true; },
                                 [](const ServerUsersType &) { return true; },
                                 [](const BackendFlagsType &) { return true; }, [](const auto &) { return false; }},
                      parameter.type);
}

bool keeps_backslashes(const Parameter &parameter) {
    return std::holds_alternative<PatternsType>(parameter.type) ||
           std::holds_alternative<RedirectsType>(parameter.type);
}

std::string type_text(const Parameter &parameter) {
    return std::visit(
        Overloaded{
            [](const BoolType &) { return "boolean"; },
            [](const IntType &) { return "integer"; },
            [](const PortType &) { return "integer"; },
            [](const PermissionsType &) { return "octal number"; },
            [](const RealType &) { return "number"; },
            [](const BytesType &) { return "size (bytes)"; },
            [](const DurationType &type) {
                return type.unit == DurationUnit::seconds ? "duration (seconds)" : "duration (milliseconds)";
            },
            [](const TextType &type) {
                switch (type.kind) {
                case TextKind::plain: return "text";
                case TextKind::secret: return "text (secret)";
                case TextKind::command: return "command";
                case TextKind::authorities: return "path, or system";
                case TextKind::path: return "path";
                case TextKind::host:
                case TextKind::machine: return "host";
                case TextKind::address: return "address";
                }
                return "text";
            },
            [](const ListType &type) {
                switch (type.kind) {
                case ListKind::addresses: return "list of addresses";
                case ListKind::directories: return "list of directories";
                case ListKind::networks: return "list of networks";
                case ListKind::names: return "list of names";
                }
                return "list";
            },
            [](const ChoiceType &) { return "one of"; },
            [](const PoolModesType &) { return "list of name:mode"; },
            [](const BackendFlagsType &) { return "flags"; },
            [](const PatternsType &type) {
                return type.kind == PatternKind::queries ? "patterns separated by semicolons" : "list of patterns";
            },
            [](const RedirectsType &) { return "list of pattern:node"; },
            [](const TagsType &) { return "list of name or name=value"; },
            [](const ServerUsersType &) { return "list of user:server_user or database:user:server_user"; },
        },
        parameter.type);
}

std::string range_text(const Parameter &parameter) {
    return std::visit([](const auto &type) { return range_of(type); }, parameter.type);
}

} // namespace pgbalancer
