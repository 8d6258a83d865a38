// Which standbys have what was acknowledged: as they are lost, come back, are told off and are not known at all.
#include "health/synchronous_set.h"

#include "unit/test.h"

using namespace pgbalancer;

const std::vector<std::string> kNames = {"server0", "server1", "server2", "server3"};

// The sender's word for a standby that commits wait for, up to where it has flushed.
WalSenderRow waited_for(const char *name, uint64_t flushed_lsn) {
    return {.application_name = name, .state = "streaming", .sync_state = "quorum", .flushed_lsn = flushed_lsn};
}

PositionSample primary_at(uint64_t lsn, uint32_t num_sync, std::vector<WalSenderRow> senders, uint32_t timeline = 1) {
    PositionSample sample;
    sample.flushed_lsn = lsn;
    sample.timeline = timeline;
    sample.num_sync = num_sync;
    sample.senders = std::move(senders);
    return sample;
}

// "12/1": nodes 1 and 2, a commit is on one of them.
std::string text_of(const SynchronousSet &set) {
    std::string text;
    for (size_t node = 0; node < set.members().nodes.size(); node++) {
        text += set.members().nodes[node] ? std::to_string(node) : "";
    }
    return text + "/" + std::to_string(set.members().num_sync);
}

struct Step {
    const char *what;
    PositionSample sample;
    const char *members;
    int primary = 0;
};

void run(const std::vector<Step> &steps, SynchronousSet set = SynchronousSet({})) {
    for (const Step &step : steps) {
        set.take(step.primary, step.sample, kNames);
        if (text_of(set) != step.members) {
            fail_msg("%s: %s, not %s", step.what, text_of(set).c_str(), step.members);
        }
    }
}

TEST(one_that_is_lost_counts_until_others_have_what_it_had) {
    run({
        {"both are level", primary_at(100, 1, {waited_for("server1", 100), waited_for("server2", 100)}), "12/1"},
        {"the first lags", primary_at(200, 1, {waited_for("server1", 150), waited_for("server2", 200)}), "12/1"},
        {"the second is lost", primary_at(210, 1, {waited_for("server1", 150)}), "12/1"},
        {"still", primary_at(300, 1, {waited_for("server1", 209)}), "12/1"},
        {"the first has caught up", primary_at(400, 1, {waited_for("server1", 210)}), "1/1"},
        {"the second is back", primary_at(400, 1, {waited_for("server1", 210), waited_for("server2", 1)}), "12/1"},
    });
}

TEST(while_none_is_there_nothing_changes) {
    run({
        {"one", primary_at(100, 1, {waited_for("server2", 100)}), "2/1"},
        {"it is lost", primary_at(100, 1, {}), "2/1"},
        {"long ago", primary_at(900, 1, {}), "2/1"},
        {"another is named in its place", primary_at(900, 1, {waited_for("server1", 100)}), "12/1"},
        {"and has caught up", primary_at(950, 1, {waited_for("server1", 900)}), "1/1"},
        {"nobody is waited for any more", primary_at(950, 0, {}), "/0"},
    });
}

TEST(for_how_many_a_commit_waits) {
    const auto both = [](uint64_t lsn) { return std::vector{waited_for("server1", lsn), waited_for("server2", lsn)}; };
    run({
        {"for two", primary_at(100, 2, both(100)), "12/2"},
        {"for one only", primary_at(200, 1, both(100)), "12/1"},
        {"for two again: earlier ones are on one", primary_at(300, 2, both(200)), "12/1"},
        {"those are on both by now", primary_at(400, 2, both(300)), "12/2"},
        {"one is lost: nothing is acknowledged", primary_at(500, 2, {waited_for("server1", 500)}), "12/2"},
    });
}

TEST(those_that_are_no_nodes_may_have_it_as_well) {
    const auto three = [](uint64_t lsn) {
        return std::vector{waited_for("SERVER1", lsn), waited_for("server2", lsn), waited_for("archive", 100)};
    };
    run({
        {"two of three", primary_at(100, 2, three(100)), "12/1"},
        {"the archive is lost", primary_at(200, 2, {waited_for("server1", 200), waited_for("server2", 150)}), "12/1"},
        {"what it had is on both", primary_at(300, 2, {waited_for("server1", 300), waited_for("server2", 200)}),
         "12/2"},
    });
}

// Their positions are those of another history.
TEST(after_a_promotion) {
    run({
        {"before", primary_at(1000, 1, {waited_for("server1", 1000), waited_for("server2", 1000)}), "12/1"},
        {"nobody follows yet", primary_at(500, 1, {}, 2), "12/1", 1},
        {"one does", primary_at(500, 1, {waited_for("server2", 400)}, 2), "12/1", 1},
        {"and has everything", primary_at(600, 1, {waited_for("server2", 500)}, 2), "2/1", 1},
    });
}

TEST(what_a_predecessor_knew) {
    const SynchronousSet before({.nodes = {false, false, true}, .num_sync = 1});
    run({{"not level yet", primary_at(100, 2, {waited_for("server1", 50), waited_for("server3", 100)}), "123/1"},
         {"level", primary_at(100, 2, {waited_for("server1", 100), waited_for("server3", 100)}), "13/2"}},
        before);
    run({{"replication is not synchronous any more", primary_at(100, 0, {}), "/0"}}, before);
}

TEST(doubts) {
    const struct {
        const char *what;
        PositionSample sample;
        SynchronousDoubt doubt;
    } cases[] = {
        {"all is known", primary_at(1, 1, {waited_for("server1", 1)}), SynchronousDoubt::none},
        {"no standby is there", primary_at(1, 1, {}), SynchronousDoubt::none},
        {"other names", primary_at(1, 1, {waited_for("pg1", 1), waited_for("pg2", 1)}), SynchronousDoubt::strangers},
        {"one of two", primary_at(1, 1, {waited_for("server1", 1), waited_for("pg2", 1)}), SynchronousDoubt::strangers},
        {"both", primary_at(1, 2, {waited_for("server1", 1), waited_for("pg2", 1)}), SynchronousDoubt::none},
    };
    for (const auto &c : cases) {
        SynchronousSet set({});
        set.take(0, c.sample, kNames);
        if (set.doubt() != c.doubt) {
            fail_msg("%s", c.what);
        }
    }
}
