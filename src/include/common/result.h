// result.h: an expected failure is a value.
//
// Result<T> holds either a T or an Error; Result<T, E> holds a T or an E. Network, peer, configuration and file errors
// are returned this way. Broken invariants are not: they abort the process, and the supervisor replaces it. No function
// that returns a Result throws on purpose.
#pragma once

#include <cerrno>
#include <cstring>
#include <fmt/core.h>
#include <string>
#include <utility>
#include <variant>

namespace pgbalancer {

// What went wrong. `sqlstate` is set where the error may reach a PostgreSQL client (five
// characters, PostgreSQL manual appendix A) and empty elsewhere.
struct Error {
    std::string message;
    std::string sqlstate = {};
};

// Usage: return make_error("could not open {}: {}", path, strerror(errno));
template <class... Args> Error make_error(fmt::format_string<Args...> format, Args &&...args) {
    return {fmt::format(format, std::forward<Args>(args)...)};
}

template <class T, class E = Error> class [[nodiscard]] Result {
  public:
    Result(T value) : state_(std::in_place_index<0>, std::move(value)) {} // NOLINT: implicit by design
    Result(E error) : state_(std::in_place_index<1>, std::move(error)) {} // NOLINT

    explicit operator bool() const { return state_.index() == 0; }
    T &value() { return std::get<0>(state_); }
    const T &value() const { return std::get<0>(state_); }
    T &operator*() { return value(); }
    const T &operator*() const { return value(); }
    T *operator->() { return &value(); }
    const T *operator->() const { return &value(); }
    const E &error() const { return std::get<1>(state_); }

  private:
    std::variant<T, E> state_;
};

struct Ok {};
using Status = Result<Ok>;

// Builds an Error from errno after a failed system call. Call it before errno can change.
inline Error system_error(const char *what) { return make_error("{}: {}", what, strerror(errno)); }

inline Error system_error(const char *what, const std::string &path) {
    return make_error("{} \"{}\": {}", what, path, strerror(errno));
}

} // namespace pgbalancer
