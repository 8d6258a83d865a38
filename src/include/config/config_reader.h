// config_reader.h: reads settings from their sources: a `key = value` file, a YAML file, or the environment.
//
// A reader knows only the syntax. It returns raw names and values, and config_loader.cpp validates them. The two file
// readers are pure. The functions for the environment (environment.cpp) read files and query the kernel.
#pragma once

#include "common/result.h"
#include "config/config.h"
#include "config/config_loader.h"

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// How the value was written. YAML sequences and mappings are converted to the syntax of parse_list(). `unreadable`
// means that the reader has reported an error, and only the name is known.
enum class ValueShape : uint8_t { single, list, named_words, unreadable };

// One `name = value` as written; neither the name nor the value is validated yet.
struct Setting {
    std::string name;
    std::string value;
    int line; // from 1
    ValueShape shape = ValueShape::single;
    // The value with its backslashes not treated as escapes, for regular expressions. Set for quoted values of the
    // `key = value` syntax and for environment variables, but not for YAML.
    std::optional<std::string> verbatim = std::nullopt;
    bool bare = false;            // without quotes
    bool ends_at_comment = false; // unquoted, and directly followed by a #
};

struct Settings {
    std::vector<Setting> list;
    bool complete = true; // false if reading stopped at an error, so settings may be missing
};

// Larger files are refused, which bounds the readers' time and memory.
inline constexpr size_t kMaxConfigBytes = 16 * 1024 * 1024;

// Collects the problems of one configuration file. The list is bounded, so that a garbage file does not fill memory or
// the terminal.
class ProblemList {
  public:
    explicit ProblemList(std::string file) : file_(std::move(file)) {}

    void add(int line, std::string message, ConfigSeverity severity);
    template <class... Args> void error(int line, fmt::format_string<Args...> format, Args &&...args) {
        add(line, fmt::format(format, std::forward<Args>(args)...), ConfigSeverity::error);
    }
    template <class... Args> void warning(int line, fmt::format_string<Args...> format, Args &&...args) {
        add(line, fmt::format(format, std::forward<Args>(args)...), ConfigSeverity::warning);
    }
    // Adds an error that explains the other problems, and is listed first.
    void headline(std::string message);

    // For a file with includes, whose lines are numbered in the order of reading: `line` and the following lines are
    // in `file`, from `line_in_file` on.
    void continue_in(int line, std::string file, int line_in_file);
    std::pair<std::string, int> location_of(int line) const; // the file, and the line in it

    bool has_errors() const { return has_errors_; }
    // Returns the headline, then the problems by line, then those about the whole file. Leaves the list empty.
    std::vector<ConfigProblem> take();

  private:
    std::string file_;
    std::map<int, std::pair<std::string, int>> parts_; // see continue_in()
    std::vector<ConfigProblem> headline_;              // one at most
    std::vector<ConfigProblem> problems_;
    size_t dropped_ = 0;
    bool has_errors_ = false;
};

// Reads the `key = value` syntax of pgpool-II and PostgreSQL.
//
// Each line holds one setting. `=` is optional, and `#` starts a comment outside quotes. A value in single quotes may
// contain '' and the escapes \b \f \n \r \t \ooo, and \x for x itself (PostgreSQL manual, 20.1.2). An unquoted value
// ends at white space, # or a quote. An unreadable line is reported and skipped, so the result is always complete.
Settings read_conf(std::string_view text, ProblemList &problems);

// conf_quoted() quotes a value so that read_conf() returns it unchanged in Setting::value. With `keep`, backslashes are
// not doubled, and the unchanged value is in Setting::verbatim.
enum class Backslashes : uint8_t { escape, keep };
std::string conf_quoted(std::string_view value, Backslashes backslashes = Backslashes::escape);

// Reads a configuration in YAML.
//
// The document is one mapping of parameter names to values. A list may be written as a sequence, and a list of
// name:mode as a mapping. A sequence of mappings under `backends` is short for backend_*N: each mapping is a node, and
// N is its `id` or else its position, from 0. `peers`, `databases`, `users` and `cancel_peers` work likewise. Anchors,
// aliases and further documents are refused. Reading stops at the first syntax error, or at nesting deeper than any
// parameter needs.
Settings read_yaml(std::string_view text, ProblemList &problems);

// A parameter set by an environment variable, such as PGBALANCER_CONF_PORT=9999. A variable whose name ends in _FILE
// gives the path of a file that holds the value.
struct ConfigVariable {
    std::string variable;
    std::string parameter; // as spelled in the variable, in capitals; find_parameter() checks that it exists
    std::string value;
};

// Returns the configuration variables of an environment (environ), sorted by name. Reads the files that they name.
std::vector<ConfigVariable> find_config_variables(const char *const *environment, std::vector<ConfigProblem> &problems);

// These convert the variables to and from the text that processes pass to each other.
std::string config_variables_text(const std::vector<ConfigVariable> &variables);
std::vector<ConfigVariable> parse_config_variables(std::string_view text);

// The next functions find this machine's pgbalancer_node_id, so that all machines can share one configuration file.

// Returns the path of the file, beside the configuration file, that contains only the number.
std::string own_number_path(const Config &config);
// Returns nullopt if the file does not exist.
Result<std::optional<int>> read_own_number(const std::string &path);
// Returns the id of the peer whose host name is this machine's address or name; -1 if none or several match.
int detect_own_number(const std::vector<PeerConfig> &peers);

} // namespace pgbalancer
