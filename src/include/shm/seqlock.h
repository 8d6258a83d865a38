// seqlock.h: a value one process writes and any other reads, without a lock.
//
// The value lives in shared memory and has one writer at a time, which each declaration names. Readers never make the
// writer wait: a reader copies the words and then checks whether the sequence has changed. All accesses are atomic, so
// there is no data race. The fences follow Boehm, "Can seqlocks get along with programming language memory models?"
// (2012). A writer that is killed during a write leaves an odd sequence, and reads fail until the next write.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <type_traits>

namespace pgbalancer {

template <class T> class SeqlockShm {
    static_assert(std::is_trivially_copyable_v<T>);
    static constexpr size_t kWords = (sizeof(T) + sizeof(uint64_t) - 1) / sizeof(uint64_t);

  public:
    // Only the value's single writer may call this.
    void write(const T &value) {
        std::array<uint64_t, kWords> raw{};
        memcpy(raw.data(), &value, sizeof value);
        const uint64_t odd = sequence_.load(std::memory_order_relaxed) | 1;
        sequence_.store(odd, std::memory_order_relaxed);
        std::atomic_thread_fence(std::memory_order_release);
        for (size_t i = 0; i < kWords; i++) {
            words_[i].store(raw[i], std::memory_order_relaxed);
        }
        sequence_.store(odd + 1, std::memory_order_release);
    }

    // Returns false if the value was never written, or if every attempt meets an unfinished or abandoned write.
    [[nodiscard]] bool read(T &value) const {
        for (int attempt = 0; attempt < kAttempts; attempt++) {
            const uint64_t before = sequence_.load(std::memory_order_acquire);
            if (before == 0) {
                return false;
            }
            if ((before & 1) != 0) {
                continue;
            }
            std::array<uint64_t, kWords> raw;
            for (size_t i = 0; i < kWords; i++) {
                raw[i] = words_[i].load(std::memory_order_relaxed);
            }
            std::atomic_thread_fence(std::memory_order_acquire);
            if (sequence_.load(std::memory_order_relaxed) == before) {
                memcpy(static_cast<void *>(&value), raw.data(), sizeof value);
                return true;
            }
        }
        return false;
    }

  private:
    // A write takes well under a microsecond; a writer that was preempted in the middle is not worth waiting for.
    static constexpr int kAttempts = 1000;

    std::atomic<uint64_t> sequence_{0};
    std::array<std::atomic<uint64_t>, kWords> words_{};
};

} // namespace pgbalancer
