// attribute_hash.h: a 32-bit hash (FNV-1a) of a column's or field's name. All non-ASCII names have the same hash,
// because their bytes depend on the client's encoding. At worst, a collision makes a harmless statement count as
// opaque. Pure.
#pragma once

#include <cstdint>
#include <string_view>

namespace pgbalancer {

constexpr uint32_t attribute_hash(std::string_view name) {
    uint32_t hash = 2166136261U;
    for (const char c : name) {
        if (static_cast<unsigned char>(c) >= 0x80) {
            return 0;
        }
        hash = (hash ^ static_cast<unsigned char>(c)) * 16777619U;
    }
    return hash;
}

} // namespace pgbalancer
