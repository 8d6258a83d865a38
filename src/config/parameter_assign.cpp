#include "config/parameter_assign.h"

#include "common/auth_address.h"
#include "common/typed_text.h"
#include "common/words.h"
#include "config/duration_text.h"
#include "config/host_text.h"
#include "config/list_text.h"
#include "config/parameter_value.h"
#include "config/pattern_text.h"
#include "config/server_user_text.h"
#include "config/size_text.h"

#include <algorithm>
#include <arpa/inet.h>
#include <charconv>
#include <cmath>
#include <filesystem>
#include <limits>
#include <sys/un.h>

namespace pgbalancer {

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

} // namespace pgbalancer
