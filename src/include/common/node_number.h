// node_number.h: the type of a node's number, which is N of backend_*N.
//
// Users, stored state and peers name a node by its number. Its index in the node table is a plain int. The two differ
// if the numbers have gaps or have changed, so neither converts to the other: look the node up instead.
#pragma once

#include <cstdint>
#include <fmt/core.h>
#include <string>

namespace pgbalancer {

enum class NodeNumber : int32_t {};
inline constexpr NodeNumber kNoNodeNumber{-1};

// Returns N, for a parameter's name, a port or a message. It is never an index in the node table.
constexpr int32_t to_integer(NodeNumber number) { return static_cast<int32_t>(number); }
inline std::string to_text(NodeNumber number) { return std::to_string(to_integer(number)); }

// Every negative number means "none", because stored state may have been edited by hand.
constexpr bool names_node(NodeNumber number) { return number > kNoNodeNumber; }

// The number in a hint or a redirect. Sessions and cached statements have only 16 bits for it.
enum class ShortNodeNumber : uint16_t {};
constexpr NodeNumber widened(ShortNodeNumber number) { return NodeNumber{static_cast<uint16_t>(number)}; }

} // namespace pgbalancer

template <> struct fmt::formatter<pgbalancer::NodeNumber> {
    static constexpr auto parse(format_parse_context &context) { return context.begin(); }
    static auto format(pgbalancer::NodeNumber number, format_context &context) {
        return fmt::format_to(context.out(), "{}", to_integer(number));
    }
};
