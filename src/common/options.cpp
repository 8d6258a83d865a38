#include "common/options.h"

#include "common/spelling.h"
#include "common/text.h"

#include <algorithm>
#include <getopt.h>

namespace pgbalancer {

namespace {

constexpr int kFirstLongOption = 256; // getopt_long returns a short option's letter, or this plus a long option's index

// Returns true for a word such as -Upostgres.
bool has_attached_value(const std::string &word, const OptionSpec &spec) {
    return spec.value == OptionValue::required && word.size() > 2 && word.starts_with(std::string{'-', spec.letter});
}

bool spells_option(const std::string &word, const OptionSpec &spec) {
    const std::string name = std::string("--") + spec.name;
    if (word.starts_with(name + "=")) {
        return spec.value == OptionValue::required || spec.value == OptionValue::after_equals;
    }
    return (word == name && spec.value != OptionValue::after_equals) || word == std::string{'-', spec.letter} ||
           has_attached_value(word, spec);
}

// Returns the end of the message about `word`, if that is a mistyped long option.
std::string option_hint(std::string_view word, std::span<const OptionSpec> options) {
    if (!word.starts_with("--")) {
        return "";
    }
    std::vector<std::string_view> names;
    for (const OptionSpec &spec : options) {
        names.emplace_back(spec.name);
    }
    const std::string_view name = nearest_word(word.substr(0, word.find('=')).substr(2), names);
    const auto meant = std::ranges::find(options, name, &OptionSpec::name);
    return meant == options.end()
               ? ""
               : did_you_mean(fmt::format("--{}{}", name, meant->value == OptionValue::none ? "" : "=..."));
}

} // namespace

OptionHandler store_operand(std::vector<std::string> &operands) {
    return [&operands](const std::string &word) -> Status {
        operands.push_back(word);
        const std::string name = word.substr(0, word.find('=')); // the value may be a secret
        return word.starts_with('-') ? make_error("unknown option \"{}\"", printable(name)) : Status(Ok{});
    };
}

Result<ParsedOptions> read_options(std::span<const char *const> arguments, std::span<const OptionSpec> options) {
    // With "-", getopt returns the operands in their order. The digits make it accept negative numbers.
    std::string letters = "-:0::1::2::3::4::5::6::7::8::9::";
    std::vector<option> long_options;
    for (const OptionSpec &spec : options) {
        const bool has_value = spec.value != OptionValue::none;
        const int code = kFirstLongOption + static_cast<int>(long_options.size());
        long_options.push_back({spec.name, has_value ? required_argument : no_argument, nullptr, code});
        if (spec.letter != 0) {
            letters.append(1, spec.letter).append(has_value ? ":" : "");
        }
    }
    long_options.emplace_back();
    // getopt wants a writable array, and keeps its position in globals, which are reset here.
    std::vector<char *> argv;
    for (const char *argument : arguments) {
        argv.push_back(const_cast<char *>(argument));
    }
    const int argc = static_cast<int>(argv.size());
    argv.push_back(nullptr);
    optind = 0;
    opterr = 0;
    ParsedOptions parsed;
    for (int c = 0; (c = getopt_long(argc, argv.data(), letters.c_str(), long_options.data(), nullptr)) != -1;) {
        if (c == 1 || (c >= '0' && c <= '9')) {
            parsed.operands.emplace_back(argv[static_cast<size_t>(optind) - 1]);
            continue;
        }
        if (c == ':' || c == '?') {
            const char *word = argv[static_cast<size_t>(optind) - 1];
            return c == ':' ? make_error("option {} needs a value", word)
                            : make_error("unknown option {}{}", word, option_hint(word, options));
        }
        const OptionSpec &spec = c >= kFirstLongOption ? options[static_cast<size_t>(c - kFirstLongOption)]
                                                       : *std::ranges::find(options, c, &OptionSpec::letter);
        if (const Status stored = spec.handler(spec.value == OptionValue::none ? "" : optarg); !stored) {
            return stored.error();
        }
        parsed.given.emplace_back(spec.name);
        if (spec.is_final) {
            return parsed;
        }
    }
    parsed.operands.insert(parsed.operands.end(), argv.begin() + optind, argv.begin() + argc); // those after "--"
    return parsed;
}

Status read_exact_options(std::span<const std::string> words, std::span<const OptionSpec> options,
                          const OptionHandler &on_other_word) {
    for (size_t i = 0; i < words.size(); i++) {
        const std::string &word = words[i];
        const auto spec = std::ranges::find_if(options, [&](const auto &one) { return spells_option(word, one); });
        if (spec == options.end()) {
            if (const Status accepted = on_other_word(word); !accepted) {
                return Error{accepted.error().message + option_hint(word, options)};
            }
            continue;
        }
        std::string value;
        if (has_attached_value(word, *spec)) {
            value = word.substr(2);
        } else if (const size_t equals = word.find('='); equals != std::string::npos) {
            value = word.substr(equals + 1);
        } else if (spec->value != OptionValue::none && i + 1 < words.size()) {
            value = words[++i];
        } else if (spec->value == OptionValue::required) {
            return make_error("option {} needs a value", word);
        }
        if (Status stored = spec->handler(value); !stored || spec->is_final) {
            return stored;
        }
    }
    return Ok{};
}

std::string_view word_after_h(std::span<const char *const> arguments) {
    const auto found = std::ranges::adjacent_find(
        arguments, [](std::string_view word, std::string_view next) { return word == "-h" && !next.starts_with('-'); });
    return found == arguments.end() ? "" : found[1];
}

bool lists_option(std::string_view names, std::string_view name) {
    return fmt::format(" {} ", names).contains(fmt::format(" {} ", name));
}

} // namespace pgbalancer
