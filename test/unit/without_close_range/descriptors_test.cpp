// Closing what was inherited, on a kernel that can close a range at once and on one that cannot.
#include "common/descriptors.h"

#include <cerrno>
#include <fcntl.h>
#include <string>
#include <unistd.h>
#include <vector>

#include "unit/test.h"

namespace {

using namespace pgbalancer;

// 0: the real one is not missed, since nothing is checked then but that no other way is gone.
int range_error = 0;
int range_calls = 0;

} // namespace

// In place of libc's.
extern "C" int close_range(unsigned, unsigned, int) noexcept {
    range_calls++;
    errno = range_error;
    return range_error == 0 ? 0 : -1;
}

namespace {

constexpr int kFirst = 100;

// Which of the descriptors 100 to 109 are open after the call; all were.
std::string left_open(int first, int last) {
    for (int fd = kFirst; fd < kFirst + 10; fd++) {
        dup2(STDERR_FILENO, fd);
    }
    close_descriptors(first, last);
    std::string left;
    for (int fd = kFirst; fd < kFirst + 10; fd++) {
        left += fcntl(fd, F_GETFD) >= 0 ? static_cast<char>('0' + fd - kFirst) : '-';
        close(fd);
    }
    return left;
}

TEST(a_range_is_closed_at_once) {
    range_error = 0;
    range_calls = 0;
    const std::string left = left_open(102, 104);
    assert_int_equal(range_calls, 1);
    assert_string_equal(left.c_str(), "0123456789"); // left to the kernel
}

TEST(descriptors_are_closed_singly_without_close_range) {
    for (const int error : {ENOSYS, EPERM}) {
        range_error = error;
        const std::string some = left_open(102, 104);
        const std::string one = left_open(109, 109);
        const std::string none = left_open(105, 104);
        const std::string rest = left_open(103, std::numeric_limits<int>::max());
        assert_string_equal(some.c_str(), "01---56789");
        assert_string_equal(one.c_str(), "012345678-");
        assert_string_equal(none.c_str(), "0123456789");
        assert_string_equal(rest.c_str(), "012-------");
    }
}

} // namespace
