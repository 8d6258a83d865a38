// assertion.h: checks of invariants, in builds without optimization, with a sanitizer, or for make check-world.
//
// Other builds do not evaluate the condition. An assertion is never about input, only about pgbalancer's own state.
#pragma once

#include <cstdio>
#include <cstdlib>

namespace pgbalancer {

#if !defined(__OPTIMIZE__) || defined(PGBALANCER_ASSERTIONS)
inline constexpr bool kHasAssertions = true;
#else
inline constexpr bool kHasAssertions = false;
#endif

[[noreturn]] inline void fail_assertion(const char *condition, const char *file, int line) {
    fprintf(stderr, "%s:%d: assertion failed: %s\n", file, line, condition);
    abort();
}

} // namespace pgbalancer

#define assert_invariant(condition)                                                                                    \
    (!::pgbalancer::kHasAssertions || (condition) ? void()                                                             \
                                                  : ::pgbalancer::fail_assertion(#condition, __FILE__, __LINE__))
