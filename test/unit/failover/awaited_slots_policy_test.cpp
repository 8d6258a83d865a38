// Which slots synchronized_standby_slots names, on the primary and on a standby.
#include "failover/decisions/awaited_slots_policy.h"

#include <fmt/format.h>

#include "unit/test.h"

using namespace pgbalancer;

namespace {

constexpr const char *kSlot0 = "pgbalancer_node_0";
constexpr const char *kSlot1 = "pgbalancer_node_1";
constexpr const char *kSlot2 = "pgbalancer_node_2";

// Node 0 is the primary, and node 1 streams through its node slot.
std::vector<SlotsOfNode> with_third(SlotUse use, const char *own_slot = kSlot2) {
    return {{.node_slot = kSlot0, .own_slot = "", .use = SlotUse::primary},
            {.node_slot = kSlot1, .own_slot = kSlot1, .use = SlotUse::streams},
            {.node_slot = kSlot2, .own_slot = own_slot, .use = use}};
}

void check_list(const char *what, const SlotNames &list, const SlotNames &expected) {
    if (list != expected) {
        fail_msg("%s: %s", what, fmt::format("{}", fmt::join(list, ",")).c_str());
    }
}

} // namespace

TEST(the_primary_awaits_the_standbys_that_may_be_promoted) {
    using enum SlotUse;
    const struct {
        const char *what;
        SlotNames present;
        std::vector<SlotsOfNode> nodes;
        bool commits_wait;
        SlotNames expected;
    } cases[] = {
        {"both stream", {}, with_third(streams), false, {kSlot1, kSlot2}},
        {"a base backup has copied a list", {kSlot0}, with_third(streams), false, {kSlot1, kSlot2}},
        {"a standby has the operator's slot", {kSlot2}, with_third(streams, "db3"), false, {"db3", kSlot1}},
        {"a standby that reconnects stays", {kSlot2}, with_third(reconnects), false, {kSlot1, kSlot2}},
        {"but is not added", {}, with_third(reconnects), false, {kSlot1}},
        {"an absent standby leaves", {kSlot2}, with_third(absent), false, {kSlot1}},
        {"also with the operator's slot", {"db3"}, with_third(absent, "db3"), false, {kSlot1}},
        {"but not while commits wait", {kSlot2}, with_third(absent), true, {kSlot1, kSlot2}},
        {"a removed standby always leaves", {kSlot2}, with_third(removed), true, {kSlot1}},
        {"so does an unknown node", {"pgbalancer_node_7"}, with_third(absent), true, {kSlot1}},
        {"another receiver stays", {"archive"}, with_third(absent), false, {"archive", kSlot1}},
    };
    for (const auto &one : cases) {
        check_list(one.what, decide_awaited_slots(one.present, one.nodes, one.commits_wait), one.expected);
    }
}

TEST(a_standby_lists_the_servers_that_would_follow_it) {
    const auto nodes = with_third(SlotUse::streams, "db3");
    check_list("by their node slots", decide_slots_after_promotion({"db3"}, nodes, 1, {"db3", kSlot1}),
               {kSlot0, kSlot2});
    check_list("only those that the primary awaits", decide_slots_after_promotion({kSlot2}, nodes, 1, {kSlot1}),
               {kSlot0});
    check_list("and the other receivers of its own list",
               decide_slots_after_promotion({"archive"}, nodes, 2, {"backup", kSlot1}), {"archive", kSlot0, kSlot1});
}
