// What a session does where a transaction has ended, by what its statements may have left behind.
#include "child/state/probe.h"

#include <cstdio>

#include "unit/test.h"

using namespace pgbalancer;

using Next = Boundary::Next;

const PendingSetting kSet{.alone = true, .name = "datestyle", .statement = "SET DateStyle = ISO", .resets = {}};
const PendingSetting kSets{.alone = false, .name = {}, .statement = {}, .resets = {}};
const PendingSetting kReset{.alone = true, .name = "datestyle", .statement = {}, .resets = {"datestyle"}};
const PendingSetting kResetRole{.alone = true, .name = "role", .statement = {}, .resets = {"role"}};
const PendingSetting kResetBehindSet{.alone = false, .name = {}, .statement = {}, .resets = {"datestyle"}};

struct Case {
    const char *what;
    BoundaryView view;
    Boundary expected;
};

const Case kCases[] = {
    {"nothing is left", {}, {.may_have_chosen_role = true}},
    {"session mode stays as it is",
     {.pins = kPinnedByMode, .effects = kOpaque},
     {.pins = kPinnedByMode, .may_have_chosen_role = true}},

    {"a SET of its own", {.effects = kSetsSetting, .setting = &kSet}, {.next = Next::take_setting}},
    {"one that failed", {.effects = kSetsSetting, .failed = true, .setting = &kSet}, {.next = Next::unchanged}},
    {"one that ran with others",
     {.effects = kSetsSetting, .setting = &kSets},
     {.next = Next::probe, .may_have_chosen_role = true}},
    {"one behind a function that may do anything",
     {.effects = kSetsSetting | kOpaque, .setting = &kSet},
     {.next = Next::probe, .may_have_chosen_role = true}},
    {"one of a session that is tied",
     {.pins = kPinnedByMode, .effects = kSetsSetting, .setting = &kSet},
     {.pins = kPinnedByMode, .may_have_chosen_role = true}},

    {"a RESET of its own", {.effects = kResets, .setting = &kReset}, {.next = Next::take_reset}},
    {"one that failed", {.effects = kResets, .failed = true, .setting = &kReset}, {.next = Next::unchanged}},
    {"one of a session that is tied",
     {.pins = kPinnedByMode, .effects = kResets, .setting = &kReset},
     {.next = Next::restore, .pins = kPinnedByMode, .may_have_chosen_role = true}},
    {"one that failed there",
     {.pins = kPinnedByMode, .effects = kResets, .failed = true, .setting = &kReset},
     {.pins = kPinnedByMode, .may_have_chosen_role = true}},
    {"one where the server restores by itself",
     {.pins = kPinnedByMode, .effects = kResets, .restores = true, .setting = &kReset},
     {.pins = kPinnedByMode, .may_have_chosen_role = true}},
    {"one behind a SET, and tied",
     {.pins = kPinnedByMode, .effects = kSetsSetting | kResets, .setting = &kResetBehindSet},
     {.next = Next::probe, .pins = kPinnedByMode, .may_have_chosen_role = true}},
    {"RESET ROLE",
     {.pins = kPinnedByMode, .effects = kResets, .setting = &kResetRole},
     {.next = Next::restore, .pins = kPinnedByMode}},
    {"DISCARD ALL", {.effects = kResets | kDeallocatesAll}, {.next = Next::compare}},
    {"what looks like a reset out of sight",
     {.pins = kPinnedByMode, .hidden_reset = true},
     {.next = Next::probe, .pins = kPinnedByMode, .may_have_chosen_role = true}},

    {"a function that may do anything", {.effects = kOpaque}, {.next = Next::compare, .may_have_chosen_role = true}},
    {"one called by who started with a role",
     {.effects = kOpaque, .began_with_role = true},
     {.next = Next::probe, .may_have_chosen_role = true}},
    {"LISTEN, and what may end it",
     {.pins = kPinnedByListen, .effects = kMayUnpin},
     {.next = Next::probe, .pins = kPinnedByListen, .may_have_chosen_role = true}},
    {"LISTEN, and nothing that could",
     {.pins = kPinnedByListen, .effects = kOpaque},
     {.pins = kPinnedByListen, .may_have_chosen_role = true}},

    {"LOAD", {.effects = kPinLoad, .loaded = true}, {.pins = kPinnedByLoad, .may_have_chosen_role = true}},
    {"LOAD that failed", {.effects = kPinLoad}, {.may_have_chosen_role = true}},
    {"state that no probe sees",
     {.effects = kPinSession | kOpaque},
     {.pins = kPinnedByUnknown, .may_have_chosen_role = true}},
    {"a number for which nobody will ask", {.effects = kPinSequence}, {.may_have_chosen_role = true}},
    {"one for which somebody may",
     {.effects = kPinSequence, .sequences_pin = true},
     {.pins = kPinnedBySequence, .may_have_chosen_role = true}},
    {"a temporary table that may be gone, and a number",
     {.pins = kPinnedByTempObject | kPinnedBySequence, .effects = kMayUnpin},
     {.next = Next::probe, .pins = kPinnedByTempObject | kPinnedBySequence, .may_have_chosen_role = true}},
    {"a number, and what may end other pins",
     {.pins = kPinnedBySequence, .effects = kMayUnpin},
     {.pins = kPinnedBySequence, .may_have_chosen_role = true}},
};

TEST(every_case) {
    bool right = true;
    for (const Case &c : kCases) {
        const Boundary found = decide_boundary(c.view);
        if (found.next != c.expected.next || found.pins != c.expected.pins ||
            found.may_have_chosen_role != c.expected.may_have_chosen_role) {
            printf("%s: next %d, pins %x, role %d\n", c.what, static_cast<int>(found.next), unsigned{found.pins},
                   int{found.may_have_chosen_role});
            right = false;
        }
    }
    assert_true(right);
}
