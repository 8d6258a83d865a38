// parameter_lookup.h: from the names administrators write to rows of the parameter table. Pure.
#pragma once

#include "config/parameter.h"

#include <initializer_list>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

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

} // namespace pgbalancer
