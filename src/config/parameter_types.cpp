#include "config/parameter_types.h"

#include "common/network.h"
#include "common/text.h"

#include <algorithm>
#include <arpa/inet.h>
#include <charconv>
#include <cmath>
#include <filesystem>
#include <limits>
#include <sys/un.h>

namespace pgbalancer {

// -- Booleans and numbers.

namespace {

std::optional<int64_t> parse_integer(std::string_view text, int base = 10) {
    int64_t value = 0;
    const char *end_of_text = text.data() + text.size();
    const auto [end, error] = std::from_chars(text.data(), end_of_text, value, base);
    if (error == std::errc::invalid_argument || end != end_of_text) {
        return std::nullopt;
    }
    if (error == std::errc::result_out_of_range) { // still an integer: the range check reports it
        return text.starts_with('-') ? std::numeric_limits<int64_t>::min() : std::numeric_limits<int64_t>::max();
    }
    return value;
}

Error out_of_range(const TypeInfo &type) { return make_error("is outside the range {}", type.range); }

} // namespace

Result<bool> BoolType::parse(RawValue raw) {
    const auto is_any_of = [raw](std::initializer_list<std::string_view> words) {
        return std::ranges::any_of(words,
                                   [raw](std::string_view word) { return equals_ignoring_case(raw.text, word); });
    };
    const bool on = is_any_of({"on", "true", "yes", "1", "t", "y"});
    return on || is_any_of({"off", "false", "no", "0", "f", "n"}) ? Result(on) : Error{"is neither on nor off"};
}

Result<int> IntType::parse(RawValue raw) const {
    if (automatic != nullptr && equals_ignoring_case(raw.text, "auto")) {
        return std::clamp(automatic(), min, max);
    }
    const auto value = parse_integer(raw.text);
    if (!value) {
        return Error{automatic != nullptr ? "is neither an integer nor auto" : "is not an integer"};
    }
    return *value >= min && *value <= max ? Result(static_cast<int>(*value)) : out_of_range(info());
}

Result<uint16_t> PortType::parse(RawValue raw) {
    const auto value = parse_integer(raw.text);
    if (!value) {
        return Error{"is not an integer"};
    }
    return *value >= 1 && *value <= 65535 ? Result(static_cast<uint16_t>(*value)) : out_of_range(info());
}

Result<unsigned> PermissionsType::parse(RawValue raw) {
    const auto value = parse_integer(raw.text, 8);
    if (!value) {
        return Error{"is not an octal number"};
    }
    return *value >= 0 && *value <= 0777 ? Result(static_cast<unsigned>(*value)) : out_of_range(info());
}

Result<double> RealType::parse(RawValue raw) const {
    double value = 0;
    const char *end_of_text = raw.text.data() + raw.text.size();
    const auto [end, error] = std::from_chars(raw.text.data(), end_of_text, value);
    if (end != end_of_text || error == std::errc::invalid_argument || std::isnan(value)) {
        return Error{"is not a number"};
    }
    const bool in_range = error != std::errc::result_out_of_range && value >= min && value <= max;
    return in_range ? Result(value + 0.0) : out_of_range(info()); // -0 becomes 0
}

Result<uint64_t> BytesType::parse(RawValue raw) {
    const auto value = parse_bytes(raw.text);
    if (!value) {
        return Error{"is not a size: write a number of bytes, or a number with kB, MB, GB or TB"};
    }
    return *value <= kMax ? Result(*value) : out_of_range(info());
}

Result<std::chrono::milliseconds> DurationType::parse(RawValue raw) const {
    const auto value = parse_duration(raw.text, unit);
    if (!value) {
        return Error{"is not a duration: write a number with ms, s, min, h or d"};
    }
    return *value >= min && *value <= max ? Result(*value) : out_of_range(info());
}

// -- Texts, and lists of texts.

namespace {

// Returns true for the characters of host names, and for "*", which means every address.
bool is_host_name_character(char c) {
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

Status check_host(std::string_view host) {
    constexpr size_t kLongestHostName = 255; // RFC 1035, 2.3.4
    if (is_ipv6_address(host)) {
        return Ok{};
    }
    const size_t colon = host.rfind(':');
    if (colon != std::string_view::npos && colon > 0 && colon + 1 < host.size() &&
        host.find_first_not_of("0123456789", colon + 1) == std::string_view::npos) {
        return Error{"includes a port: set the port in its own parameter"};
    }
    if (host.starts_with('[') && host.ends_with(']')) {
        return Error{"is an address in brackets: remove the brackets"};
    }
    const bool is_name =
        !host.empty() && host.size() <= kLongestHostName && std::ranges::all_of(host, is_host_name_character);
    return is_name && !is_wrong_ipv4(host) ? Status(Ok{}) : Error{"is neither a host name nor an address"};
}

// A socket's path has to fit sockaddr_un, whatever the port.
Status check_socket_directory(std::string_view directory) {
    constexpr size_t kLongest = sizeof(sockaddr_un::sun_path) - sizeof "/.s.PGSQL.65535";
    if (directory.size() > kLongest) {
        return make_error("is too long for the directory of a Unix-domain socket ({} bytes)", kLongest);
    }
    return Ok{};
}

Status check_network(std::string_view text) {
    return AddressRange::from_text(text) ? Status(Ok{})
                                         : Error{"is neither an address nor a network such as 10.0.0.0/8"};
}

Status check_address(const std::string &text) {
    in6_addr address{};
    const bool valid =
        inet_pton(AF_INET, text.c_str(), &address) == 1 || inet_pton(AF_INET6, text.c_str(), &address) == 1;
    return valid ? Status(Ok{}) : Error{"is not an IPv4 or IPv6 address"};
}

std::string absolute_path(std::string_view text, std::string_view base_directory) {
    if (text.empty() || text.starts_with('/')) {
        return std::string(text);
    }
    return (std::filesystem::path(base_directory) / text).lexically_normal().string();
}

} // namespace

TypeInfo TextType::info() const {
    constexpr std::string_view kNames[] = {"text", "text (secret)", "command", "path, or system", "path", "host",
                                           "host", "address",       "text"};
    return {
        .name = kNames[static_cast<size_t>(kind)], .form = TypeInfo::text, .yaml_sequence = kind == TextKind::items};
}

Result<std::string> TextType::parse(RawValue raw) const {
    std::string text(raw.text);
    if (kind == TextKind::path || (kind == TextKind::authorities && text != kSystemAuthorities)) {
        return absolute_path(text, raw.base_directory);
    }
    Status valid = Ok{};
    if (kind == TextKind::host && text.starts_with('/')) {
        valid = check_socket_directory(text);
    } else if (kind == TextKind::host || kind == TextKind::machine) {
        valid = check_host(text);
    } else if (kind == TextKind::address) {
        valid = check_address(text);
    }
    return valid || text.empty() ? Result(std::move(text)) : valid.error();
}

TypeInfo ListType::info() const {
    constexpr std::string_view kNames[] = {"list of addresses", "list of directories", "list of networks",
                                           "list of names", "list of hosts"};
    return {.name = kNames[static_cast<size_t>(kind)], .form = TypeInfo::list, .yaml_sequence = true};
}

Result<std::vector<std::string>> ListType::parse(RawValue raw) const {
    auto items = parse_list(raw.text);
    if (!items) {
        return Error{"is not a list of items separated by commas"};
    }
    for (std::string &item : *items) {
        if (item.empty()) {
            return Error{"has an empty item"};
        }
        Status valid = Ok{};
        if (item.starts_with('@') && (kind == ListKind::directories || kind == ListKind::hosts)) { // an abstract socket
            valid = check_socket_directory(item);
        } else if (kind == ListKind::directories || (kind == ListKind::hosts && item.starts_with('/'))) {
            item = absolute_path(item, raw.base_directory);
            valid = check_socket_directory(item);
        } else if (kind != ListKind::names) {
            valid = kind == ListKind::networks ? check_network(item) : check_host(item);
        }
        if (!valid) {
            return make_error("has an item that {}", valid.error().message);
        }
    }
    return std::move(*items);
}

// -- Words from a fixed set.

namespace {

const EnumWord *find_word(std::span<const EnumWord> words, std::string_view text) {
    const auto found =
        std::ranges::find_if(words, [&](const EnumWord &word) { return equals_ignoring_case(word.text, text); });
    return found == words.end() ? nullptr : &*found;
}

std::string_view word_of(std::span<const EnumWord> words, int value) {
    return std::ranges::find(words, value, &EnumWord::value)->text;
}

// The words that are shown, without synonyms.
std::string joined_words(std::span<const EnumWord> words) {
    std::string text;
    for (const EnumWord &word : words) {
        if (word_of(words, word.value) == word.text && !word.text.empty()) {
            text += (text.empty() ? "" : ", ") + std::string(word.text);
        }
    }
    return text;
}

} // namespace

TypeInfo ChoiceType::info() const { return {"one of", joined_words(words)}; }

Result<int> ChoiceType::parse(RawValue raw) const {
    const EnumWord *word = find_word(words, raw.text);
    return word != nullptr ? Result(word->value) : make_error("is not one of {}", joined_words(words));
}

std::string ChoiceType::print(int value) const { return std::string(word_of(words, value)); }

TypeInfo PoolModesType::info() const {
    return {.name = "list of name:mode", .range = joined_words(words), .form = TypeInfo::list, .yaml_mapping = true};
}

Result<PoolModesType::Modes> PoolModesType::parse(RawValue raw) const {
    const auto pairs = parse_named_words(raw.text);
    if (!pairs) {
        return Error{"is not of the form name:mode, name:mode"};
    }
    Modes modes;
    for (const auto &[name, mode] : *pairs) {
        const EnumWord *word = find_word(words, mode);
        if (word == nullptr) {
            return make_error("has a mode that is not one of {}", joined_words(words));
        }
        if (std::ranges::contains(modes, name, &Modes::value_type::first)) {
            return make_error("names \"{}\" twice", printable(name));
        }
        modes.emplace_back(name, static_cast<PoolMode>(word->value));
    }
    return modes;
}

std::string PoolModesType::print(const Modes &modes) const {
    NamedWords pairs;
    for (const auto &[name, mode] : modes) {
        pairs.emplace_back(name, word_of(words, static_cast<int>(mode)));
    }
    return named_words_text(pairs);
}

Result<BackendFlagsType::Flags> BackendFlagsType::parse(RawValue raw) {
    bool allows = false, disallows = false, always_primary = false, many_servers = false;
    for (const std::string_view word : split_unquoted(raw.text, '|')) {
        if (equals_ignoring_case(word, "ALLOW_TO_FAILOVER")) {
            allows = true;
        } else if (equals_ignoring_case(word, "DISALLOW_TO_FAILOVER")) {
            disallows = true;
        } else if (equals_ignoring_case(word, "ALWAYS_PRIMARY")) {
            always_primary = true;
        } else if (equals_ignoring_case(word, "MANY_SERVERS")) {
            many_servers = true;
        } else if (!trimmed(raw.text).empty()) {
            return make_error("must consist of the flags {}, joined by '|'", info().range);
        }
        if (allows && disallows) {
            return Error{"both allows and disallows failover"};
        }
    }
    if (many_servers && (allows || always_primary)) {
        return Error{"cannot combine MANY_SERVERS with ALLOW_TO_FAILOVER or ALWAYS_PRIMARY"};
    }
    return Flags{!disallows && !many_servers, always_primary, many_servers};
}

std::string BackendFlagsType::print(Flags flags) {
    return fmt::format("{}{}{}", flags.allow_to_failover ? "ALLOW_TO_FAILOVER" : "DISALLOW_TO_FAILOVER",
                       flags.always_primary ? "|ALWAYS_PRIMARY" : "", flags.many_servers ? "|MANY_SERVERS" : "");
}

Result<NodeTags> TagsType::parse(RawValue raw) {
    auto tags = NodeTags::parse(raw.text);
    return tags ? Result(std::move(*tags)) : Error{tags.error()};
}

Result<NamedWords> SettingsType::parse(RawValue raw) {
    NamedWords settings;
    if (trimmed(raw.text).empty()) {
        return settings;
    }
    for (std::string_view item : split_unquoted(raw.text, ',')) {
        const std::string name = lower_case(trimmed(take_until(item, '=')));
        const auto value = unquoted(trimmed(item));
        if (name.empty() || name.find_first_of("\" ") != std::string::npos || !value) {
            return Error{"is not of the form name=value, name=\"value\""};
        }
        if (name == "user" || name == "database" || name == "replication" || name == "options") {
            return make_error("has \"{}\", which is not a setting", name);
        }
        settings.emplace_back(name, *value);
    }
    return settings;
}

std::string SettingsType::print(const NamedWords &settings) {
    std::string text;
    for (const auto &[name, value] : settings) {
        text += fmt::format("{}{}={}", text.empty() ? "" : ", ", name, quoted_if_needed(value));
    }
    return text;
}

// -- Regular expressions.

namespace {

// Replaces \' with a quote, and keeps every other backslash.
std::string unescape_quotes(std::string_view text) {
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

Status check_pattern(const std::string &expression, Pattern::Case how) {
    if (const auto pattern = Pattern::compile(expression, how); !pattern) {
        return make_error("has \"{}\", which is not a valid regular expression: {}", printable(expression),
                          pattern.error().message);
    }
    return Ok{};
}

std::vector<std::string> split_query_patterns(std::string_view text) {
    std::vector<std::string> patterns;
    std::string pattern;
    const auto finish = [&] {
        if (const std::string_view whole = trimmed(pattern); !whole.empty()) {
            patterns.emplace_back(whole);
        }
        pattern.clear();
    };
    for (size_t i = 0; i < text.size(); i++) {
        if (text[i] == ';') {
            finish();
        } else if (text[i] == '\\' && i + 1 < text.size()) {
            i++;
            pattern += text[i] == ';' ? "" : "\\";
            pattern += text[i];
        } else {
            pattern += text[i];
        }
    }
    finish();
    return patterns;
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
    if (equals_ignoring_case(target, "primary")) {
        entry.kind = RedirectEntry::Kind::primary;
        return true;
    }
    if (equals_ignoring_case(target, "standby")) {
        entry.kind = RedirectEntry::Kind::standby;
        return true;
    }
    entry.kind = RedirectEntry::Kind::node;
    const auto id = parse_number<uint16_t>(target);
    entry.node_id = ShortNodeNumber{id.value_or(0)};
    return id && *id < kMaxNodes;
}

} // namespace

TypeInfo PatternsType::info() const {
    return {.name = kind == PatternKind::queries ? "patterns separated by semicolons" : "list of patterns",
            .form = TypeInfo::list,
            .yaml_sequence = kind == PatternKind::names,
            .keeps_backslashes = true};
}

Result<std::vector<std::string>> PatternsType::parse(RawValue raw) const {
    const bool queries = kind == PatternKind::queries;
    const std::string text = unescape_quotes(raw.text);
    auto patterns = queries ? split_query_patterns(text) : parse_list(text);
    if (!patterns) {
        return Error{"is not a list of items separated by commas"};
    }
    for (const std::string &pattern : *patterns) {
        if (Status valid = check_pattern(pattern, queries ? Pattern::Case::ignored : Pattern::Case::matters); !valid) {
            return valid.error();
        }
    }
    return std::move(*patterns);
}

std::string PatternsType::print(const std::vector<std::string> &patterns) const {
    if (kind == PatternKind::names) {
        return list_text(patterns);
    }
    std::string text;
    for (const std::string &pattern : patterns) {
        text += text.empty() ? "" : ";";
        for (const char c : pattern) {
            text += c == ';' ? "\\;" : std::string(1, c);
        }
    }
    return text;
}

Result<std::vector<RedirectEntry>> RedirectsType::parse(RawValue raw) {
    const auto pairs = parse_named_words(unescape_quotes(raw.text));
    if (!pairs) {
        return Error{"is not of the form name:node, name:node(ratio)"};
    }
    std::vector<RedirectEntry> entries;
    for (const auto &[name, word] : *pairs) {
        RedirectEntry entry{.pattern = name};
        std::string_view target = word;
        if (!take_ratio(target, entry.ratio)) {
            return Error{"has a ratio that is not a number from 0 to 1"};
        }
        if (!take_target(target, entry)) {
            return Error{"has a node that is not primary, standby or a node number"};
        }
        if (Status valid = check_pattern(name, Pattern::Case::matters); !valid) {
            return valid.error();
        }
        entries.push_back(std::move(entry));
    }
    return entries;
}

std::string RedirectsType::print(const std::vector<RedirectEntry> &entries) {
    NamedWords pairs;
    for (const RedirectEntry &entry : entries) {
        std::string target = entry.kind == RedirectEntry::Kind::primary   ? "primary"
                             : entry.kind == RedirectEntry::Kind::standby ? "standby"
                                                                          : to_text(widened(entry.node_id));
        if (entry.ratio != 1) {
            target += "(" + decimal_text(entry.ratio) + ")";
        }
        pairs.emplace_back(entry.pattern, std::move(target));
    }
    return named_words_text(pairs);
}

// -- Server users.

namespace {

constexpr std::string_view kAll = "all";

std::string name_or_all(const std::string &name) {
    return name.empty() ? std::string(kAll) : name == kAll ? "\"all\"" : quoted_if_needed(name, ",:");
}

} // namespace

Result<std::vector<ServerUserEntry>> ServerUsersType::parse(RawValue raw) {
    std::vector<ServerUserEntry> entries;
    if (trimmed(raw.text).empty()) {
        return entries;
    }
    for (const std::string_view item : split_unquoted(raw.text, ',')) {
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
            return make_error("has \"{}\", which is neither user:server_user nor database:user:server_user",
                              printable(item));
        }
        if (names.back().empty()) {
            return make_error("has \"{}\", which names no server user", printable(item));
        }
        const bool everywhere = names.size() == 2;
        entries.push_back({.database = everywhere ? std::string() : std::move(names.front()),
                           .user = std::move(names[names.size() - 2]),
                           .server_user = std::move(names.back())});
    }
    return entries;
}

std::string ServerUsersType::print(const std::vector<ServerUserEntry> &entries) {
    std::string text;
    for (const ServerUserEntry &entry : entries) {
        text += text.empty() ? "" : ", ";
        text += entry.database.empty() ? "" : name_or_all(entry.database) + ":";
        text += name_or_all(entry.user) + ":" + name_or_all(entry.server_user);
    }
    return text;
}

} // namespace pgbalancer
