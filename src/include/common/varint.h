// varint.h: numbers of variable length, as in Protocol Buffers. Each byte has seven bits, the lowest first. Its highest
// bit says that another byte follows.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

inline void append_varint(std::string &bytes, uint64_t value) {
    for (; value >= 0x80; value >>= 7) {
        bytes.push_back(static_cast<char>(value | 0x80));
    }
    bytes.push_back(static_cast<char>(value));
}

// Removes the number from the front of `bytes`. Returns nullopt if it is cut off or too long.
inline std::optional<uint64_t> take_varint(std::string_view &bytes) {
    uint64_t value = 0;
    for (unsigned shift = 0; shift < 64 && !bytes.empty(); shift += 7) {
        const auto byte = static_cast<uint8_t>(bytes.front());
        bytes.remove_prefix(1);
        value |= uint64_t{byte & 0x7fU} << shift;
        if (byte < 0x80) {
            return value;
        }
    }
    return std::nullopt;
}

} // namespace pgbalancer
