// Several pgbalancers and a watchdog that agrees at once: who follows takes over, who leads proposes, and answers are
// honest.
#include "main/watchdog_client.h"

#include "watchdog/agreed_state.h"

#include <cstring>
#include <deque>

#include "unit/test.h"

using namespace pgbalancer;

// An instance with one thing to agree on, and the channel to its watchdog process.
class Instance final : public Agreement::Site {
  public:
    explicit Instance(int number) : agreement(loop, *this, number) {}

    ClusterState present() const override { return state; }
    std::vector<Event> events_after(uint64_t number) const override {
        std::vector<Event> news;
        for (const Event &event : events) {
            if (event.number > number) {
                news.push_back(event);
            }
        }
        return news;
    }
    uint64_t last_event() const override { return events.empty() ? 0 : events.back().number; }
    void adopt(const AgreedText &agreed, Agreement::Share share, bool) override {
        if (share == Agreement::Share::all && agreed.has("paused")) {
            state = agreed.state;
        }
        verdicts += share == Agreement::Share::verdict ? 1 : 0;
    }
    bool in_force() const override { return is_in_force; }
    bool complies() const override { return does_comply; }
    void on_agreement() override {}
    void on_settled() override { settled++; }
    bool tell_watchdog(ControlType type, std::span<const std::byte> body, const std::string &text) override {
        if (type == ControlType::propose) {
            TagBody tag{};
            memcpy(&tag, body.data(), sizeof tag);
            proposals.emplace_back(tag.tag, text);
        } else {
            memcpy(&told, body.data(), sizeof told);
        }
        return true;
    }
    void pause(int64_t since_us) { state.paused_since_us = since_us; }
    void happen() { events.push_back({.number = last_event() + 1, .type = EventType::paused, .text = {}}); }

    EventLoop loop;
    Agreement agreement;
    ClusterState state;
    std::vector<Event> events;
    std::deque<std::pair<uint64_t, std::string>> proposals;
    InForceBody told{};
    bool is_in_force = true;
    bool does_comply = true;
    int settled = 0;
    int verdicts = 0;
};

class Watchdog {
  public:
    // The next proposal of this one. False: it was decided on something older.
    bool commit(Instance &from) {
        const std::string command = from.proposals.front().second;
        tag_ = from.proposals.front().first;
        from.proposals.pop_front();
        return state.apply(++index_, command);
    }
    void tell(Instance &to, uint64_t term, bool leads) {
        to.agreement.on_agreed({.revision = state.revision(), .term = term, .leads = leads}, state.text());
    }
    void conclude(Instance &to, ProposalOutcome outcome) {
        to.agreement.on_proposed({.tag = tag_, .outcome = outcome, .revision = state.revision()});
    }

    AgreedState state;

  private:
    uint64_t index_ = 0;
    uint64_t tag_ = 0;
};

using Fate = Agreement::Fate;

TEST(the_founders_state_counts) {
    Watchdog watchdog;
    Instance founder(1);
    Instance other(2);
    founder.pause(5);
    other.pause(9);
    watchdog.tell(founder, 1, true);
    const bool committed = watchdog.commit(founder);
    watchdog.tell(other, 1, false);
    assert_true(committed);
    assert_true(founder.state.paused_since_us == 5);
    assert_true(other.state.paused_since_us == 5);
    assert_true(other.proposals.empty());
}

TEST(a_change_is_done_when_it_is_in_force_everywhere) {
    Watchdog watchdog;
    Instance leader(1);
    watchdog.tell(leader, 1, true);
    watchdog.commit(leader);
    watchdog.tell(leader, 1, true);
    watchdog.conclude(leader, ProposalOutcome::in_force);
    leader.pause(5);
    const uint64_t change = leader.agreement.note_change();
    leader.agreement.look();
    leader.agreement.look();
    const size_t proposed = leader.proposals.size();
    watchdog.commit(leader);
    watchdog.tell(leader, 1, true);
    const Fate committed = leader.agreement.fate(change);
    // What is so already waits for the same.
    const uint64_t same = leader.agreement.note_change();
    leader.agreement.look();
    const Fate same_before = leader.agreement.fate(same);
    watchdog.conclude(leader, ProposalOutcome::in_force);
    const uint64_t nothing = leader.agreement.note_change();
    leader.agreement.look();
    assert_int_equal(proposed, 1);
    assert_true(committed == Fate::open && same_before == Fate::open);
    assert_true(leader.agreement.fate(change) == Fate::in_force);
    assert_true(leader.agreement.fate(same) == Fate::in_force);
    assert_true(leader.agreement.fate(nothing) == Fate::in_force);
    assert_true(leader.proposals.empty());
}

TEST(what_comes_while_a_proposal_is_under_way_comes_next) {
    Watchdog watchdog;
    Instance leader(1);
    watchdog.tell(leader, 1, true);
    leader.pause(5);
    leader.agreement.look();
    const size_t under_way = leader.proposals.size();
    watchdog.commit(leader);
    watchdog.tell(leader, 1, true);
    const bool second = watchdog.commit(leader);
    assert_int_equal(under_way, 1);
    assert_true(second);
    assert_true(watchdog.state.text().find("\"since_us\":5") != std::string::npos);
}

TEST(a_new_leader_first_takes_over_what_was_agreed) {
    Watchdog watchdog;
    Instance first(1);
    Instance second(2);
    first.pause(5);
    watchdog.tell(first, 1, true);
    watchdog.commit(first);
    second.pause(9);
    watchdog.tell(second, 2, true);
    const size_t proposed = second.proposals.size();
    // The first one comes back to lead, and has not heard that somebody else did.
    first.pause(0);
    second.pause(7);
    second.agreement.look();
    watchdog.commit(second);
    watchdog.tell(first, 3, true);
    assert_int_equal(proposed, 0);
    assert_true(first.state.paused_since_us == 7);
}

TEST(who_leads_no_longer_says_so) {
    Watchdog watchdog;
    Instance leader(1);
    watchdog.tell(leader, 1, true);
    watchdog.commit(leader);
    watchdog.tell(leader, 1, true);
    leader.pause(5);
    const uint64_t change = leader.agreement.note_change();
    leader.agreement.look();
    watchdog.conclude(leader, ProposalOutcome::unknown);
    const Fate before = leader.agreement.fate(change);
    watchdog.tell(leader, 2, false);
    const Fate after = leader.agreement.fate(change);
    const int64_t undone = leader.state.paused_since_us;
    // The next one is not mixed up with it.
    watchdog.tell(leader, 3, true);
    const uint64_t next = leader.agreement.note_change();
    leader.agreement.look();
    assert_true(before == Fate::open);
    assert_true(after == Fate::lost);
    assert_true(undone == 0);
    assert_true(leader.agreement.fate(next) == Fate::in_force && leader.agreement.fate(change) != Fate::open);
}

TEST(nobody_leads_without_a_watchdog_process) {
    Watchdog watchdog;
    Instance leader(1);
    watchdog.tell(leader, 1, true);
    leader.agreement.on_watchdog_gone();
    const bool leads = leader.agreement.leads();
    leader.proposals.clear();
    leader.pause(5);
    leader.agreement.look();
    assert_false(leads);
    assert_true(leader.proposals.empty());
}

TEST(what_is_in_force_here_is_told_when_it_is) {
    Watchdog watchdog;
    Instance leader(1);
    Instance other(2);
    watchdog.tell(leader, 1, true);
    watchdog.commit(leader);
    other.is_in_force = other.does_comply = false;
    watchdog.tell(other, 1, false);
    const uint64_t before = other.told.revision;
    other.is_in_force = true;
    other.agreement.look();
    const InForceBody then = other.told;
    other.does_comply = true;
    const bool turned = other.loop.turn(); // it looks again by itself
    assert_true(turned);
    assert_int_equal(before, 0);
    assert_int_equal(then.revision, watchdog.state.revision());
    assert_int_equal(then.complied, 0);
    assert_int_equal(other.told.complied, watchdog.state.revision());
}

TEST(each_event_is_told_once) {
    Watchdog watchdog;
    Instance leader(1);
    leader.happen(); // before it led: nobody else's business
    watchdog.tell(leader, 1, true);
    leader.happen();
    watchdog.commit(leader);
    watchdog.tell(leader, 1, true);
    watchdog.commit(leader);
    watchdog.tell(leader, 1, true);
    leader.agreement.look();
    const auto agreed = read_agreed(watchdog.state.text());
    assert_true(leader.proposals.empty());
    assert_true(static_cast<bool>(agreed));
    assert_int_equal(agreed->events.size(), 1);
    assert_true(agreed->events[0].event.number == 2 && agreed->events[0].event.peer == 1);
}
