// primitives.h: the building blocks of the tables in shared memory (layout.h): texts, counters, the seqlock and the
// mutex.
#pragma once

#include <algorithm>
#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <pthread.h>
#include <string_view>
#include <type_traits>

namespace pgbalancer {

static_assert(std::atomic<uint64_t>::is_always_lock_free && std::atomic<uint32_t>::is_always_lock_free);

inline constexpr size_t kCacheLineBytes = 64;

// A text of at most N - 1 bytes, padded with zero bytes. set() truncates a longer text, and stops at a zero byte.
template <size_t N> struct FixedText {
    static constexpr size_t kMaxBytes = N - 1;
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

// A histogram of durations. The worker reads the clock once per loop turn, with the resolution of a kernel tick (1 to
// 10 ms). So the sum is correct on average, but durations below the first bound cannot be distinguished.
inline constexpr std::array<uint32_t, 11> kDurationBoundsMs{10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10000, 30000};
struct DurationsShm {
    std::array<CounterShm, kDurationBoundsMs.size() + 1> counts{}; // bucket i: above bound i-1, up to bound i
    CounterShm sum_ms{0};

    void add(uint64_t ms) {
        if (ms == 0) {
            bump(counts[0]);
            return;
        }
        size_t i = 0;
        while (i < kDurationBoundsMs.size() && ms > kDurationBoundsMs[i]) {
            i++;
        }
        bump(counts[i]);
        bump(sum_ms, ms);
    }
};

// A value one process writes and any other reads, without a lock.
//
// The value lives in shared memory and has one writer at a time, which each declaration names. Readers never make the
// writer wait: a reader copies the words and then checks whether the sequence has changed. All accesses are atomic, so
// there is no data race. The fences follow Boehm, "Can seqlocks get along with programming language memory models?"
// (2012). A writer that is killed during a write leaves an odd sequence, and reads fail until the next write.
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

// A seqlock whose value stays readable while its writer is preempted, or after the writer was killed. The two copies
// are written one after the other, so one of them is always complete. Use it where a failed read would change a
// decision.
template <class T> class DoubleSeqlockShm {
  public:
    void write(const T &value) {
        first_.write(value);
        second_.write(value);
    }
    // The first copy is tried again in case the writer has moved on to the second one meanwhile.
    [[nodiscard]] bool read(T &value) const { return first_.read(value) || second_.read(value) || first_.read(value); }

  private:
    SeqlockShm<T> first_;
    SeqlockShm<T> second_;
};

// A mutex in shared memory, for data that several processes write and cannot write in one atomic step.
//
// If a process is killed while it holds the mutex, the next process still gets it. So the guarded data must be
// consistent after every single store; nothing repairs it. The mutex is held for less than a microsecond, without a
// system call or an allocation. An ordinary transaction does not need it, and the supervisor takes it only for an
// operator's request to reconnect. Lock it with boost::interprocess::scoped_lock.
class RobustMutexShm {
  public:
    // Construct the mutex in the segment before the first fork. It needs no destructor: it disappears with the segment.
    RobustMutexShm();
    RobustMutexShm(const RobustMutexShm &) = delete;
    RobustMutexShm &operator=(const RobustMutexShm &) = delete;

    void lock() { check_locked(pthread_mutex_lock(&mutex_)); }
    void unlock() { pthread_mutex_unlock(&mutex_); }

  private:
    void check_locked(int outcome);

    pthread_mutex_t mutex_;
};

} // namespace pgbalancer
