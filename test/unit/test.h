// test.h: defines and registers unit tests, which CMocka runs.
//
// Include this header last, because CMocka's macros have common names. A failed assertion leaves by longjmp and skips
// destructors, so a test computes first and asserts afterwards.
#pragma once

// CMocka needs these before its own header, outside extern "C".
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

extern "C" {
#include <cmocka.h>
}

namespace pgbalancer::test {

// These return a value only so that the macros can call them outside a function.
bool add_test(const char *source_path, const CMUnitTest &test);
bool add_setup(const char *source_path, void (*setup)());

} // namespace pgbalancer::test

// Usage: TEST(a_header_counts_itself) { assert_int_equal(...); }
#define TEST(name) TEST_WITH_TEARDOWN(name, nullptr)
#define TEST_WITH_TEARDOWN(name, teardown)                                                                             \
    void name(void **);                                                                                                \
    const bool name##_is_added = ::pgbalancer::test::add_test(__FILE__, cmocka_unit_test_teardown(name, teardown));    \
    void name(void **)
// A test with a whole worker. It fails if its scene has counted a mistake (support/worker_scene.h).
#define SCENE_TEST(name) TEST_WITH_TEARDOWN(name, ::pgbalancer::test::no_mistakes)

// Usage: BEFORE_TESTS { ... }. The block runs once, before the first test of its file.
#define BEFORE_TESTS                                                                                                   \
    void before_tests();                                                                                               \
    const bool setup_is_added = ::pgbalancer::test::add_setup(__FILE__, before_tests);                                 \
    void before_tests()
