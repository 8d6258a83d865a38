// What operators are told of those who are refused.
#include "watchdog/peer_network.h"

#include <string>

#include "unit/test.h"

using namespace pgbalancer;

constexpr int64_t kSecond = 1'000'000;

TEST(what_is_refused_again_and_again_is_told_until_it_is_over) {
    const struct {
        int64_t at;
        const char *refused; // then; empty: nobody
        const char *told;
    } steps[] = {
        {1, "b", ""},     {2, "b", ""},  {3, "b", "b"}, {4, "a", "b"}, {5, "a", "b"}, {6, "a", "a; b"},
        {7, "a", "a; b"}, {8, "a", "a"}, {9, "", "a"},  {13, "", ""},  {30, "b", ""}, {32, "b", "b"},
    };
    KeptOut kept;
    for (const auto &[at, refused, told] : steps) {
        if (*refused != '\0') {
            kept.note(refused, at * kSecond);
        }
        assert_string_equal(std::string(kept.text(at * kSecond)).c_str(), told);
    }
}
