// What a client sends while something is waited for: handled in order, once, and not before its time.
#include "child/session/client_buffer.h"

#include <string>

#include "unit/test.h"

using namespace pgbalancer;

using Wait = Intake::Wait;
using Then = Intake::Then;

// Messages of one letter, or of a digit and as many bytes.
struct Handler {
    Intake intake;
    std::string done;
    char waits_at = 0; // what waits for an exchange when it comes

    size_t process(std::string_view bytes) {
        size_t pos = 0;
        while (pos < bytes.size() && intake.may_go_on()) {
            const char c = bytes[pos];
            const size_t size = c >= '1' && c <= '9' ? size_t(c - '0') + 1 : 1;
            if (bytes.size() - pos < size) {
                break;
            }
            if (c == waits_at) {
                waits_at = 0;
                intake.await(Wait::exchange);
                break;
            }
            done += bytes.substr(pos, size);
            pos += size;
        }
        return pos;
    }
    auto handle() {
        return [this](std::string_view bytes) { return process(bytes); };
    }
    void read(std::string_view bytes) {
        if (intake.take(bytes, handle())) {
            intake.work_off(handle());
        }
    }
    void resume(Wait what) {
        if (intake.over(what) && intake.may_go_on()) {
            intake.go_on();
            intake.work_off(handle());
        }
    }
};

TEST(at_whatever_byte_it_is_cut) {
    const std::string all = "ab3xyzc1qd";
    bool right = true;
    for (size_t first = 0; first <= all.size(); first++) {
        for (size_t second = first; second <= all.size(); second++) {
            Handler h;
            h.waits_at = 'c';
            h.read(std::string_view(all).substr(0, first));
            h.read(std::string_view(all).substr(first, second - first));
            h.resume(Wait::exchange);
            h.read(std::string_view(all).substr(second));
            h.resume(Wait::exchange);
            right = right && h.done == all && h.intake.empty();
        }
    }
    assert_true(right);
}

TEST(nothing_passes_what_waits) {
    Handler h;
    h.waits_at = 'b';
    h.read("abc");
    const std::string before = h.done;
    h.intake.await(Wait::client);
    h.resume(Wait::exchange);
    const std::string still = h.done;
    h.resume(Wait::lease); // which nobody waits for
    const std::string also = h.done;
    h.resume(Wait::client);
    assert_string_equal(before.c_str(), "a");
    assert_string_equal(still.c_str(), "a");
    assert_string_equal(also.c_str(), "a");
    assert_string_equal(h.done.c_str(), "abc");
}

// The answer may come before whoever asked has returned.
TEST(what_is_over_at_once) {
    Intake intake;
    int calls = 0;
    const auto process = [&](std::string_view bytes) -> size_t {
        if (++calls == 1) {
            intake.await(Wait::lease);
            intake.over(Wait::lease);
            intake.go_on();
            return 0;
        }
        return bytes.size();
    };
    if (intake.take("ab", process)) {
        intake.work_off(process);
    }
    assert_int_equal(calls, 2);
    assert_true(intake.empty());
}

TEST(when_the_session_ends) {
    Intake intake;
    const bool more = intake.take("ab", [](std::string_view) { return Intake::kOver; });
    assert_false(more);
    assert_true(intake.empty());
}

TEST(what_is_due_behind_a_message) {
    Intake intake;
    intake.stream(10, true, Then::barrier);
    const Then early = intake.due();
    intake.pass(4);
    intake.postpone(Then::barrier_and_sync);
    intake.pass(6);
    const Then last = intake.due();
    const Then again = intake.due();
    assert_int_equal(early, Then::nothing);
    assert_int_equal(last, Then::barrier_and_sync);
    assert_int_equal(again, Then::nothing);
}

TEST(a_lost_server_is_not_waited_for) {
    Intake intake;
    intake.stream(10, true, Then::barrier);
    intake.await(Wait::ready);
    intake.await(Wait::hold);
    intake.await(Wait::client);
    intake.forget_server();
    intake.pass(10);
    const bool only_client = intake.waits_only_for(Wait::client);
    assert_true(only_client);
    assert_int_equal(intake.due(), Then::nothing);
}

TEST(what_is_put_back_comes_first) {
    Handler h;
    h.intake.keep("xxbc");
    h.intake.put_back("a", 2);
    h.intake.work_off(h.handle());
    assert_string_equal(h.done.c_str(), "abc");
}
