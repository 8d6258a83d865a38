// options.h: reads the options of a command line, as a table of OptionSpec rows describes them. Prints nothing.
//
// The programs `pgbalancer` and `bctl` use read_options(), which accepts every spelling of getopt_long. The commands
// of `pgbalancer`, such as `init`, use read_exact_options(): getopt_long cannot be told to refuse an abbreviation.
#pragma once

#include "common/result.h"

#include <cstdint>
#include <functional>
#include <span>
#include <string>
#include <string_view>
#include <type_traits>
#include <vector>

namespace pgbalancer {

enum class OptionValue : uint8_t {
    none,
    required,     // --name=VALUE or --name VALUE
    after_equals, // --name=VALUE; for read_exact_options() only
};

// Checks and stores an option's value, which is empty if the option takes none. An error ends the reading.
using OptionHandler = std::function<Status(const std::string &value)>;

struct OptionSpec {
    const char *name; // without the leading "--"
    char letter;      // the short form; 0 = none
    OptionValue value;
    OptionHandler handler;
    bool is_final = false; // the words after this option are ignored, as after --help
};

// Handlers that store the option's value, or a constant. `target` must outlive the handler.
template <class Target> OptionHandler store_value(Target &target) {
    return [&target](const std::string &value) -> Status {
        target = value;
        return Ok{};
    };
}
template <class Target> OptionHandler store_constant(Target &target, std::type_identity_t<Target> constant) {
    return [&target, constant](const std::string &) -> Status {
        target = constant;
        return Ok{};
    };
}

// For read_exact_options(): collects the operands, and refuses an unknown option.
OptionHandler store_operand(std::vector<std::string> &operands);

struct ParsedOptions {
    std::vector<std::string_view> given; // the names of the options that were found
    std::vector<std::string> operands;   // the other words; none after a final option
};

// Calls the handlers in the order of the command line. `arguments` begins with the program's name, as argv does.
Result<ParsedOptions> read_options(std::span<const char *const> arguments, std::span<const OptionSpec> options);

// Like read_options(), but an option must be spelled out. Every other word goes to `on_other_word`, which decides
// whether the word is an operand or an unknown option.
Status read_exact_options(std::span<const std::string> words, std::span<const OptionSpec> options,
                          const OptionHandler &on_other_word);

// Returns the word after -h, or "" if there is none or it is an option. Users of psql mean a host by that word.
std::string_view word_after_h(std::span<const char *const> arguments);

// Returns true if `name` is one of the `names`, which are separated by spaces.
bool lists_option(std::string_view names, std::string_view name);

} // namespace pgbalancer
