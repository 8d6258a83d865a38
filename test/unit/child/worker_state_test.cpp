// When a worker warns that its certificate expires.
#include "child/base/worker_state.h"

#include "unit/test.h"

#include <string>

using namespace pgbalancer;

constexpr int64_t kHour = 3600;
constexpr int64_t kDay = 24 * kHour;

// Returns the hours before the expiry at which a warning is due.
std::string warnings(int64_t life, int64_t from, int64_t to) {
    CertificateWatch watch;
    std::string text;
    const int64_t end = 1000 * kDay;
    for (int64_t left = from; left >= to; left--) {
        if (watch.must_warn(end - life, end, end - left * kHour)) {
            text += std::to_string(left) + " ";
        }
    }
    return text;
}

TEST(the_warning_repeats_daily_before_and_after_expiry) {
    assert_string_equal(warnings(365 * kDay, 400, 280).c_str(), "336 312 288 ");
    assert_string_equal(warnings(5 * kDay, 100, -49).c_str(), "24 0 -24 -48 ");
}

TEST(a_new_certificate_gets_its_own_warning) {
    CertificateWatch watch;
    const bool first = watch.must_warn(0, 100 * kDay, 99 * kDay);
    const bool good = watch.must_warn(0, 200 * kDay, 99 * kDay + 1);
    const bool short_lived = watch.must_warn(0, 101 * kDay, 99 * kDay + 2);
    assert_true(first && !good && short_lived);
}
