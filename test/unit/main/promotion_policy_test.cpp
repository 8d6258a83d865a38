// How the record of a promotion changes, how it is stored, and what is done with a promise.
#include "main/nodes/promotion_policy.h"

#include "main/nodes/stored_state.h"

#include "unit/test.h"

using namespace pgbalancer;

namespace {

constexpr NodeNumber kOld{0};
constexpr NodeNumber kNew{1};
constexpr NodeNumber kOther{2};

// The promotion of kNew, with the details of its choice.
constexpr Promotion at_stage(PromotionStage stage, uint64_t operation = 0) {
    return {.stage = stage, .node = kNew, .operation = operation, .lsn = 900, .gives_up_tail = true, .time_us = 7};
}
constexpr Promotion kNone;
constexpr Promotion kChosen = at_stage(PromotionStage::chosen);
constexpr Promotion kAgreed = at_stage(PromotionStage::promised, 5);
constexpr Promotion kPromisedAlone = at_stage(PromotionStage::promised);
constexpr Promotion kPromoted = at_stage(PromotionStage::promoted);
constexpr Promotion kMadePrimary = at_stage(PromotionStage::accepted);

constexpr Promotion with_node(Promotion promotion, NodeNumber node) {
    promotion.node = node;
    return promotion;
}

} // namespace

TEST(each_event_leads_to_its_stage) {
    using enum PromotionStage;
    const PromotionEvent choice{PromotionEvent::chosen,
                                {.node = kNew, .lsn = 900, .gives_up_tail = true, .time_us = 7}};
    const PromotionEvent old_is_back{
        .kind = PromotionEvent::in_use, .about = {.node = kOld}, .is_checked = true, .is_back = true};
    const PromotionEvent new_is_checked{.kind = PromotionEvent::in_use, .about = {.node = kNew}, .is_checked = true};
    const struct {
        const char *what;
        Promotion before;
        PromotionEvent event;
        Promotion after;
    } cases[] = {
        {"a standby is chosen", kNone, choice, kChosen},
        {"it is chosen again, and does not show its position",
         kChosen,
         {PromotionEvent::chosen, {.node = kNew, .gives_up_tail = true, .time_us = 7}},
         kChosen},
        {"another is chosen",
         kChosen,
         {PromotionEvent::chosen, {.node = kOther, .time_us = 8}},
         {.stage = chosen, .node = kOther, .time_us = 8}},
        {"the pgbalancers promise it", kChosen, {PromotionEvent::promised, {.node = kNew, .operation = 5}}, kAgreed},
        {"a second attempt keeps the promise", kAgreed, choice, kAgreed},
        {"and its first operation", kAgreed, {PromotionEvent::promised, {.node = kNew, .operation = 6}}, kAgreed},
        {"a switchover goes back",
         kAgreed,
         {PromotionEvent::chosen, {.node = kOld, .time_us = 8}},
         {.stage = promised, .node = kOld, .operation = 5, .time_us = 8}},
        {"a reload adds the node",
         with_node(kAgreed, kNoNodeNumber),
         {PromotionEvent::promised, {.node = kNew}},
         kAgreed},

        {"the standby is promoted", kAgreed, {PromotionEvent::promoted, {.node = kNew}}, kPromoted},
        {"another was promoted by hand", kChosen, {PromotionEvent::promoted, {.node = kOther}}, {promoted, kOther}},
        {"it is made the primary", kPromoted, {PromotionEvent::accepted, {.node = kNew}}, kMadePrimary},
        {"a primary without an operation", kNone, {PromotionEvent::accepted, {.node = kOther}}, {accepted, kOther}},
        {"another primary ends no promise", kAgreed, {PromotionEvent::accepted, {.node = kOther}}, kAgreed},
        {"nor a report that waits for agreement", kPromoted, {PromotionEvent::accepted, {.node = kOther}}, kPromoted},
        {"the new primary is not checked yet", kMadePrimary, {PromotionEvent::in_use, {.node = kNew}}, kMadePrimary},
        {"it is checked", kMadePrimary, new_is_checked, kNone},
        {"it is checked before its operation has ended", kAgreed, new_is_checked, {promised, kNew, 5}},

        {"the old primary returns to a single pgbalancer", kChosen, old_is_back, kPromisedAlone},
        {"it is lost again", kPromisedAlone, {PromotionEvent::suspended}, kChosen},
        {"it returns after the promotion is over", kMadePrimary, old_is_back, kNone},
        {"no promotion, no promise", kNone, old_is_back, kNone},
        {"another node takes writes", kChosen, {PromotionEvent::in_use, {.node = kOther}}, kNone},
        {"it would, but writes are held",
         kChosen,
         {.kind = PromotionEvent::in_use, .about = {.node = kOld}, .is_held = true},
         kChosen},
        {"it never does during a promise", kAgreed, {PromotionEvent::in_use, {.node = kOld}}, kAgreed},
        {"a report stands until it is agreed", kPromoted, {PromotionEvent::in_use, {.node = kOld}}, kPromoted},
        {"the history goes another way", kChosen, {PromotionEvent::overtaken}, kNone},
        {"a promise then stays, but gives up no WAL",
         kAgreed,
         {PromotionEvent::overtaken},
         {.stage = promised, .node = kNew, .operation = 5, .lsn = 900, .time_us = 7}},

        {"a promise is kept", kAgreed, {PromotionEvent::kept}, kMadePrimary},
        {"the completion of a promise keeps its proof",
         {.stage = PromotionStage::promised, .node = kNew, .is_proven = true},
         {PromotionEvent::chosen, {.node = kNew}},
         {.stage = PromotionStage::promised, .node = kNew, .is_proven = true}},
        {"a second choice needs its own proof",
         {.stage = PromotionStage::chosen, .node = kNew, .is_proven = true},
         {PromotionEvent::chosen, {.node = kNew}},
         {.stage = PromotionStage::chosen, .node = kNew}},
        {"a promise is given up", kAgreed, {PromotionEvent::given_up}, kNone},
        {"a choice is given up", kChosen, {PromotionEvent::given_up}, kNone},
        {"a later switchover gives up no finished promotion", kMadePrimary, {PromotionEvent::given_up}, kMadePrimary},
        {"a former leader's report was not agreed", kPromoted, {PromotionEvent::agreed_on, kAgreed}, kAgreed},
        {"nor was its promise", kAgreed, {PromotionEvent::agreed_on, kNone}, kNone},
    };
    for (const auto &c : cases) {
        if (const Promotion after = next_promotion(c.before, c.event); after != c.after) {
            fail_msg("%s: stage %d, node %d", c.what, static_cast<int>(after.stage), to_integer(after.node));
        }
    }
}

TEST(a_new_timeline_of_the_old_primary_overtakes_the_promotion) {
    const AcceptedHistory before{.timeline = 2, .writer = kOld};
    assert_false(overtakes_promotion(before, before));
    assert_false(overtakes_promotion(before, {.timeline = 3, .writer = kNew}));
    assert_true(overtakes_promotion(before, {.timeline = 3, .writer = kOld}));
    assert_true(overtakes_promotion(before, {.timeline = 2, .writer = kOther, .generation = 1}));
}

TEST(a_promise_is_kept_or_waits) {
    using enum PromiseStep;
    const struct {
        Promotion promotion;
        PromiseSituation now;
        PromiseStep step;
    } cases[] = {
        {kChosen, {}, none},
        {kAgreed, {}, resume},
        {kAgreed, {.primary = kOld}, resume},
        {kAgreed, {.primary = kNew}, kept},
        {kAgreed, {.is_lost = true}, lost},
        {kAgreed, {.is_lost = true, .was_primary = true}, kept},
        {with_node(kAgreed, kNoNodeNumber), {.is_lost = true}, wait},
        {kPromisedAlone, {.primary = kOld, .is_alone = true}, resume},
        {kPromisedAlone, {.primary = kNew, .is_alone = true}, kept},
        {kPromisedAlone, {.is_alone = true}, suspend},
    };
    for (const auto &c : cases) {
        assert_int_equal(decide_promise(c.promotion, c.now), c.step);
    }
}

TEST(a_promotion_is_stored_under_its_released_names) {
    const std::string successor = R"("successor":1,"successor_lsn":900,"gives_up_tail":true,"promotion_us":7)";
    const auto saved = read_state(R"({"version":1,"history":{"version":1,"writer":0,)" + successor + "}}");
    assert_true(saved && saved->nodes.history.promotion == kChosen);

    ClusterState state;
    state.nodes.history = {.writer = kOld, .promotion = kAgreed};
    const StateParts parts = differences(state, {});
    assert_true(parts.at("operation").find(R"("promised":1,"promised_by":5)") != std::string::npos);
    assert_true(parts.at("history").find(R"("promotion_us":7,"record_lsn":0,"successor":1,"successor_lsn":900)") !=
                std::string::npos);
    const auto agreed = read_agreed(R"({"values":{"history":{"value":)" + parts.at("history") +
                                    R"(},"operation":{"value":)" + parts.at("operation") + "}}}");
    assert_true(agreed && agreed->state.nodes.history.promotion == kAgreed);
}
