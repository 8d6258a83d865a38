// When a member fences its own server, permits its start and starts it, and how long a failover waits for the fence.
#include "failover/guard_policy.h"

#include "watchdog/mandate/leader_mandate.h"

#include "unit/test.h"

using namespace pgbalancer;

namespace {

static_assert(kRightEndsUs == kWriteEndUs);

constexpr int64_t kSecond = 1'000'000;
constexpr int64_t kStart = 100 * kSecond; // of the member's process
constexpr int64_t kLastGrant = kStart + 10 * kSecond;

// A member of three that is in contact with the others at `now_us`.
constexpr GuardView in_contact(NamedNode named, int64_t now_us = kLastGrant) {
    return {.now_us = now_us,
            .writes_until_us = now_us + kWriteMandateUs,
            .named = named,
            .has_primary = true,
            .others_can_fail_over = true,
            .is_voter = true};
}

constexpr GuardView silent_for(int64_t silence_us, NamedNode named = NamedNode::own) {
    GuardView view = in_contact(named);
    view.now_us += silence_us;
    return view;
}

template <class Value> constexpr GuardView with(GuardView view, Value GuardView::*member, Value value) {
    view.*member = value;
    return view;
}

constexpr GuardView in_failover(NamedNode named, bool is_promised) {
    GuardView view = in_contact(named);
    view.failover_holds = true;
    view.is_promised = is_promised;
    view.has_primary = false;
    return view;
}

constexpr GuardView seen_as_primary(GuardView view) { return with(view, &GuardView::seen_as_primary_us, view.now_us); }

constexpr GuardView kPrimary = in_contact(NamedNode::own);
constexpr GuardView kStandby = in_contact(NamedNode::other);
constexpr GuardView kJustStarted{.now_us = kStart, .named = NamedNode::own, .others_can_fail_over = true};
constexpr GuardView kStillAlone = with(kJustStarted, &GuardView::now_us, kStart + 60 * kSecond);

GuardPolicy after(const GuardView &before, const GuardView &now) {
    GuardPolicy policy;
    policy.observe(with(before, &GuardView::now_us, kStart));
    policy.observe(before);
    policy.observe(now);
    return policy;
}

} // namespace

TEST(a_server_is_fenced_only_if_another_may_become_the_primary) {
    using enum FenceReason;
    const GuardView cut = silent_for(6 * kSecond);
    const GuardView second = seen_as_primary(kStandby);
    const struct {
        const char *what;
        GuardView before, now;
        FenceReason reason;
    } cases[] = {
        {"all is well", kPrimary, seen_as_primary(kPrimary), none},
        {"an election or a busy machine", kPrimary, silent_for(6 * kSecond - 1), none},
        {"the member is cut off", kPrimary, cut, cut_off},
        {"it has given up its vote for an upgrade", kPrimary, with(cut, &GuardView::is_voter, false), cut_off},
        {"the others cannot fail over", kPrimary, with(cut, &GuardView::others_can_fail_over, false), none},
        {"it was the only voter once", with(kPrimary, &GuardView::writes_until_us, kForEver), silent_for(7 * kSecond),
         cut_off},
        {"its right is withdrawn at once", kPrimary, with(silent_for(kSecond), &GuardView::writes_until_us, int64_t{0}),
         none},
        {"a standby is cut off", kStandby, silent_for(60 * kSecond, NamedNode::other), none},
        {"it is promoted by hand meanwhile", kStandby, seen_as_primary(silent_for(60 * kSecond, NamedNode::other)),
         cut_off},
        {"the promised standby is cut off", in_failover(NamedNode::own, true), cut, cut_off},
        {"the member starts first after a clean shutdown", kJustStarted, seen_as_primary(kStillAlone), none},
        {"the others then readmit it", kJustStarted, with(kStillAlone, &GuardView::is_voter, true), none},
        {"it starts alone after a crash", with(kJustStarted, &GuardView::is_voter, true), kStillAlone, cut_off},
        {"a failover has not chosen yet", kPrimary, in_failover(NamedNode::own, false), none},
        {"another node is promised", kPrimary, in_failover(NamedNode::other, true), replaced},
        {"another node is the primary", kPrimary, kStandby, replaced},
        {"a standby stays one", kStandby, in_failover(NamedNode::other, true), none},
        {"a second primary appears", kStandby, second, replaced},
        {"it replaces a lost primary by hand", kStandby, with(second, &GuardView::has_primary, false), none},
        {"it appears beside a promised node", kStandby, seen_as_primary(in_failover(NamedNode::other, true)), replaced},
        {"a switchover has promoted it", kStandby, with(second, &GuardView::switchover_holds, true), none},
        {"the member's knowledge is old", kStandby, seen_as_primary(silent_for(3 * kSecond, NamedNode::other)), none},
    };
    for (const auto &c : cases) {
        if (const FenceReason reason = after(c.before, c.now).decide_fence(c.now); reason != c.reason) {
            fail_msg("%s: reason %d", c.what, static_cast<int>(reason));
        }
    }
}

TEST(a_server_starts_in_the_role_that_the_members_have_decided) {
    using enum StartRole;
    const GuardView in_maintenance = with(kStandby, &GuardView::in_maintenance, true);
    const struct {
        const char *what;
        GuardView now;
        bool may_be_primary;
        StartRole role;
    } cases[] = {
        {"it is the primary", kPrimary, true, primary},
        {"a new site has no primary yet", in_contact(NamedNode::none), true, primary},
        {"another node is the primary", kStandby, false, standby},
        {"maintenance mode is on", in_maintenance, false, standby},
        {"the primary is down too", with(in_maintenance, &GuardView::has_primary, false), true, standby},
        {"the member has just started", kJustStarted, false, none},
        {"the right to write has ended", silent_for(kWriteMandateUs), false, none},
        {"a standby's member is cut off", silent_for(kWriteMandateUs, NamedNode::other), false, none},
        {"a failover has begun", in_failover(NamedNode::own, false), false, none},
        {"another node is promised", in_failover(NamedNode::other, true), false, none},
        {"it is promised itself", in_failover(NamedNode::own, true), true, none},
        {"a restart or a switchover starts it", with(kPrimary, &GuardView::is_worked_on, true), true, none},
        {"a recovery starts it", with(kStandby, &GuardView::is_worked_on, true), false, none},
    };
    for (const auto &c : cases) {
        const GuardPolicy policy = after(c.now, c.now);
        if (policy.why_no_primary(c.now).empty() != c.may_be_primary || policy.decide_start(c.now) != c.role) {
            fail_msg("%s: role %d", c.what, static_cast<int>(policy.decide_start(c.now)));
        }
    }
}

TEST(a_promise_counts_as_applied_only_after_a_successful_fence) {
    const GuardView promised = in_failover(NamedNode::other, true);
    GuardPolicy policy = after(kPrimary, kPrimary);
    assert_true(policy.owes_fence(promised));
    policy.observe(promised);
    policy.begin_fence();
    assert_true(policy.owes_fence(promised));
    assert_int_equal(policy.decide_fence(promised), FenceReason::none);
    policy.end_fence(false, kLastGrant);
    assert_true(policy.owes_fence(promised));
    assert_int_equal(policy.decide_fence(promised), FenceReason::replaced);
    assert_int_equal(policy.decide_start(kStandby), StartRole::none);
    policy.begin_fence();
    policy.end_fence(true, kLastGrant);
    assert_false(policy.owes_fence(promised));
    assert_int_equal(policy.decide_fence(seen_as_primary(promised)), FenceReason::none); // that check is older
    assert_int_equal(policy.decide_start(kStandby), StartRole::standby);
}

TEST(each_cut_causes_one_fence) {
    const GuardView cut = silent_for(10 * kSecond);
    const GuardView back = in_contact(NamedNode::own, cut.now_us + kSecond);
    GuardPolicy policy = after(kPrimary, cut);
    policy.begin_fence();
    assert_false(policy.why_no_primary(back).empty());
    policy.end_fence(true, cut.now_us);
    policy.observe(cut);
    assert_int_equal(policy.decide_fence(cut), FenceReason::none);
    policy.observe(back);
    assert_int_equal(policy.decide_start(back), StartRole::primary);
    const GuardView cut_again = with(back, &GuardView::now_us, back.now_us + 6 * kSecond);
    assert_int_equal(policy.decide_fence(cut_again), FenceReason::cut_off);
}

TEST(a_failover_waits_for_the_fence_of_a_member_that_has_not_applied_the_promise) {
    const int64_t promised = kLastGrant + 5 * kSecond;
    const struct {
        const char *what;
        GuardedMember member;
        int64_t led_since_us, from_us;
    } cases[] = {
        {"it has applied the promise", {.has_applied = true, .heard_us = promised}, kStart, 0},
        {"it is silent", {.heard_us = kLastGrant}, kStart, kLastGrant + kFencedAfterUs},
        {"an earlier leader may have heard it", {}, kLastGrant + kSecond, kLastGrant + kSecond + kFencedAfterUs},
        {"it is heard, but does not follow", {.heard_us = promised + kSecond}, kStart, promised + kFencedAfterUs},
    };
    for (const auto &c : cases) {
        if (fenced_from(c.member, c.led_since_us, promised) != c.from_us) {
            fail_msg("%s", c.what);
        }
    }
    const GuardView last_moment = silent_for(kFencedAfterUs - kFenceTimeUs);
    assert_int_equal(after(kPrimary, last_moment).decide_fence(last_moment), FenceReason::cut_off);
}
