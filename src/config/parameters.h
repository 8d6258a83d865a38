// parameters.h: the table of all parameters.
//
// The only place where a parameter's name, type, range, default and description are written down. Constant data.
#pragma once

#include "config/parameter_types.h"

#include <cstddef>
#include <initializer_list>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// Setting this parameter creates a node.
inline constexpr std::string_view kBackendHostname = "backend_hostname";
inline constexpr std::string_view kBackendPort = "backend_port";
// Setting this parameter creates a peer.
inline constexpr std::string_view kPeerHostname = "hostname";

// Returns all rows in the order of the manual; the rows of a section are adjacent.
std::span<const Parameter> parameter_table();
std::string_view section_title(Section section);

inline constexpr int kMaxNodeNumber = kMostNodes - 1;
inline constexpr int kNoNumber = -1;

// The highest number that nodes, or peers, can have.
int highest_number(Numbered kind);
// Parses a decimal number from 0 to highest_number(), without leading zeros.
std::optional<int> parse_number_of(Numbered kind, std::string_view digits);

// A row of the table and, for a numbered parameter, the number of the node or peer.
struct ParameterRef {
    const Parameter *parameter;
    int number = kNoNumber;

    std::string name() const;
};

// Finds a parameter by name, in upper or lower case. Returns nullopt if the name is unknown, or if its number is
// missing, superfluous, out of range or written with leading zeros.
std::optional<ParameterRef> find_parameter(std::string_view name);

// Returns the global parameter that a per-node or per-peer parameter inherits unless it is set, or null if none.
const Parameter *common_parameter(const Parameter &numbered);

// Returns every parameter of these configurations, in the order of the manual. Numbered ones are grouped by number.
std::vector<ParameterRef> parameters_of(std::initializer_list<const Config *> configs);

// Returns pgbalancer's name for a foreign parameter, or the likely name behind a typo; empty if there is neither.
std::string nearest_name(std::string_view name);

// Returns "unknown parameter ...", with a suggested name or the reason why pgbalancer has no such parameter.
std::string unknown_parameter_message(std::string_view name);

// Returns the object that holds this parameter, or nullopt if the configuration has no node or peer with that number.
std::optional<ConstPart> find_part(const Config &config, const ParameterRef &ref);
std::optional<Part> find_part(Config &config, const ParameterRef &ref);

// The backend with that number, or null.
const BackendConfig *find_backend(const Config &config, int node);

// On an error, leaves the parameter unchanged and returns a message to follow the quoted text ("is not an integer").
// Relative paths start from `base_directory`. For a numbered parameter, `part` holds the node or peer.
std::optional<std::string> assign_parameter(const Parameter &parameter, std::string_view text,
                                            const std::string &base_directory, const Part &part);

enum class Secrets : uint8_t {
    masked,         // passwords, keys and commands are masked
    commands_plain, // only passwords and keys are masked
    plain,
};
// The value as assign_parameter() reads it. A masked secret that is set is "********".
std::string parameter_text(const Parameter &parameter, const ConstPart &part, Secrets secrets);

bool parameter_equal(const Parameter &parameter, const ConstPart &a, const ConstPart &b);
void copy_parameter(const Parameter &parameter, const ConstPart &from, const Part &to);

bool is_secret(const Parameter &parameter);
// Whether the value is written in quotes in a configuration file.
bool is_quoted(const Parameter &parameter);
// Returns true if backslashes in the quoted value are literal, as for regular expressions.
bool keeps_backslashes(const Parameter &parameter);
// For the manual: "integer", "duration in seconds"; and the permitted values: "1 .. 65535", "on, off", or empty.
std::string type_text(const Parameter &parameter);
std::string range_text(const Parameter &parameter);

// Returns the number of insertions, deletions, replacements and swaps of neighbours that turn `a` into `b`, ignoring
// case (optimal string alignment). Takes |a| x |b| steps, so limit the length of untrusted input.
size_t edit_distance(std::string_view a, std::string_view b);

} // namespace pgbalancer
