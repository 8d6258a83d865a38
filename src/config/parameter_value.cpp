#include "config/parameter_value.h"

#include "common/masking.h"
#include "common/words.h"
#include "config/duration_text.h"
#include "config/list_text.h"
#include "config/pattern_text.h"
#include "config/server_user_text.h"

#include <algorithm>
#include <charconv>

namespace pgbalancer {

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
