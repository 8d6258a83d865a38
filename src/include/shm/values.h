// values.h: the basic types of the tables in shared memory (layout.h).
#pragma once

#include <algorithm>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <string_view>

namespace pgbalancer {

static_assert(std::atomic<uint64_t>::is_always_lock_free && std::atomic<uint32_t>::is_always_lock_free);

inline constexpr size_t kCacheLineBytes = 64;

// A text of at most N - 1 bytes, padded with zero bytes. set() truncates a longer text, and stops at a zero byte.
template <size_t N> struct FixedText {
    static constexpr size_t kMost = N - 1;
    char bytes[N] = {};

    void set(std::string_view text) {
        const size_t size = std::min({text.size(), N - 1, text.find('\0')});
        memset(bytes, 0, N);
        text.copy(bytes, size); // not memcpy, because an empty view's data() may be null
    }
    std::string_view view() const { return {bytes, strnlen(bytes, N)}; }
    bool operator==(const FixedText &) const = default;
};

// ---- Counters -------------------------------------------------------------------------------------

// A counter with a single writer, so it needs no locked instruction. Readers may see a slightly old value.
using CounterShm = std::atomic<uint64_t>;
inline void bump(CounterShm &counter, uint64_t n = 1) {
    counter.store(counter.load(std::memory_order_relaxed) + n, std::memory_order_relaxed);
}
inline void drop(CounterShm &counter, uint64_t n = 1) {
    counter.store(counter.load(std::memory_order_relaxed) - n, std::memory_order_relaxed);
}

} // namespace pgbalancer
