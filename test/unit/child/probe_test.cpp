// What a session does when a transaction has ended, and what the rows of the probe mean.
#include "child/protocol/wire.h"
#include "child/state/probe.h"
#include "shm/layout.h"

#include <optional>
#include <set>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::literals;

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

    {"a lone SET", {.effects = kSetsSetting, .setting = &kSet}, {.next = Next::take_setting}},
    {"a failed SET", {.effects = kSetsSetting, .failed = true, .setting = &kSet}, {.next = Next::unchanged}},
    {"a SET among other statements",
     {.effects = kSetsSetting, .setting = &kSets},
     {.next = Next::probe, .may_have_chosen_role = true}},
    {"a SET after an opaque function",
     {.effects = kSetsSetting | kOpaque, .setting = &kSet},
     {.next = Next::probe, .may_have_chosen_role = true}},
    {"a SET in a pinned session",
     {.pins = kPinnedByMode, .effects = kSetsSetting, .setting = &kSet},
     {.pins = kPinnedByMode, .may_have_chosen_role = true}},

    {"a lone RESET", {.effects = kResets, .setting = &kReset}, {.next = Next::take_reset}},
    {"a failed RESET", {.effects = kResets, .failed = true, .setting = &kReset}, {.next = Next::unchanged}},
    {"a RESET in a pinned session",
     {.pins = kPinnedByMode, .effects = kResets, .setting = &kReset},
     {.next = Next::restore, .pins = kPinnedByMode, .may_have_chosen_role = true}},
    {"a failed RESET in a pinned session",
     {.pins = kPinnedByMode, .effects = kResets, .failed = true, .setting = &kReset},
     {.pins = kPinnedByMode, .may_have_chosen_role = true}},
    {"a RESET on a connection with the startup settings",
     {.pins = kPinnedByMode, .effects = kResets, .restores = true, .setting = &kReset},
     {.pins = kPinnedByMode, .may_have_chosen_role = true}},
    {"a RESET after a SET in a pinned session",
     {.pins = kPinnedByMode, .effects = kSetsSetting | kResets, .setting = &kResetBehindSet},
     {.next = Next::probe, .pins = kPinnedByMode, .may_have_chosen_role = true}},
    {"RESET ROLE",
     {.pins = kPinnedByMode, .effects = kResets, .setting = &kResetRole},
     {.next = Next::restore, .pins = kPinnedByMode}},
    {"DISCARD ALL", {.effects = kResets | kDeallocatesAll}, {.next = Next::compare}},
    {"a suspected reset inside a function",
     {.pins = kPinnedByMode, .hidden_reset = true},
     {.next = Next::probe, .pins = kPinnedByMode, .may_have_chosen_role = true}},

    {"an opaque function", {.effects = kOpaque}, {.next = Next::compare, .may_have_chosen_role = true}},
    {"an opaque function in a session that started with a role",
     {.effects = kOpaque, .began_with_role = true},
     {.next = Next::probe, .may_have_chosen_role = true}},
    {"LISTEN, and a statement that may end it",
     {.pins = kPinnedByListen, .effects = kMayUnpin},
     {.next = Next::probe, .pins = kPinnedByListen, .may_have_chosen_role = true}},
    {"LISTEN, and no statement that could end it",
     {.pins = kPinnedByListen, .effects = kOpaque},
     {.pins = kPinnedByListen, .may_have_chosen_role = true}},

    {"LOAD", {.effects = kPinLoad, .loaded = true}, {.pins = kPinnedByLoad, .may_have_chosen_role = true}},
    {"LOAD that failed", {.effects = kPinLoad}, {.may_have_chosen_role = true}},
    {"state that no probe sees",
     {.effects = kPinSession | kOpaque},
     {.pins = kPinnedByUnknown, .may_have_chosen_role = true}},
    {"a sequence value that will not be read", {.effects = kPinSequence}, {.may_have_chosen_role = true}},
    {"a sequence value that may be read",
     {.effects = kPinSequence, .sequences_pin = true},
     {.pins = kPinnedBySequence, .may_have_chosen_role = true}},
    {"a temporary table that may be gone",
     {.pins = kPinnedByTempObject, .effects = kMayUnpin},
     {.next = Next::compare, .pins = kPinnedByTempObject, .may_have_chosen_role = true}},
    {"a temporary table that may be gone, after a SET",
     {.pins = kPinnedByTempObject, .effects = kMayUnpin, .earlier_effects = kSetsSetting},
     {.next = Next::probe, .pins = kPinnedByTempObject, .may_have_chosen_role = true}},
    {"a temporary table that may be gone, and a sequence value",
     {.pins = kPinnedByTempObject | kPinnedBySequence, .effects = kMayUnpin},
     {.next = Next::probe, .pins = kPinnedByTempObject | kPinnedBySequence, .may_have_chosen_role = true}},
    {"a sequence value, and a statement that may add a pin",
     {.pins = kPinnedBySequence, .effects = kPinTempObject},
     {.next = Next::probe, .pins = kPinnedBySequence, .may_have_chosen_role = true}},
    {"a sequence value, and a statement that may end other pins",
     {.pins = kPinnedBySequence, .effects = kMayUnpin},
     {.pins = kPinnedBySequence, .may_have_chosen_role = true}},
};

TEST(each_boundary_gets_its_next_step) {
    for (const Case &c : kCases) {
        const Boundary found = decide_boundary(c.view);
        if (found.next != c.expected.next || found.pins != c.expected.pins ||
            found.may_have_chosen_role != c.expected.may_have_chosen_role) {
            fail_msg("%s: next %d, pins %x, role %d", c.what, static_cast<int>(found.next), unsigned{found.pins},
                     int{found.may_have_chosen_role});
        }
    }
}

const std::vector<std::string> kNone;

std::string row(const std::vector<std::optional<std::string_view>> &columns) {
    std::string message;
    MessageWriter w(message);
    w.begin('D').u16(static_cast<uint16_t>(columns.size()));
    for (const auto &column : columns) {
        w.u32(column ? static_cast<uint32_t>(column->size()) : UINT32_MAX).bytes(column.value_or(""));
    }
    w.end();
    return message.substr(kHeaderBytes);
}

bool read(const std::string &bytes, ProbeResult &result) {
    const std::vector<char> exact(bytes.begin(), bytes.end()); // no readable bytes follow
    return read_probe_row({exact.data(), exact.size()}, result);
}

TEST(probe_rows_give_pin_reasons) {
    const std::pair<std::string_view, uint16_t> cases[] = {
        {"listen", kPinnedByListen},    {"temp", kPinnedByTempObject},       {"cursor", kPinnedByHoldCursor},
        {"prepared", kPinnedByPrepare}, {"advisory", kPinnedByAdvisoryLock}, {"role", kPinnedBySetting},
    };
    ProbeResult all;
    uint16_t expected = 0;
    for (const auto &[kind, reason] : cases) {
        ProbeResult one;
        assert_true(read(row({kind, "", ""}), one) && read(row({kind, "", ""}), all));
        expected |= reason;
        assert_int_equal(one.reasons, reason);
        assert_int_equal(one.reasons & ~kProbedReasons, 0); // a later probe can find it gone
        assert_true(one.settings.empty());
        assert_int_equal(all.reasons, expected);
    }
}

TEST(probe_rows_give_settings) {
    struct Case {
        std::string_view name, value;
        const char *key;
        const char *statement;
    };
    const Case cases[] = {
        {"work_mem", "64kB", "work_mem", "SELECT pg_catalog.set_config('work_mem', '64kB', false)"},
        {"DateStyle", "ISO, MDY", "datestyle", "SELECT pg_catalog.set_config('DateStyle', 'ISO, MDY', false)"},
        {"app.user", "O'Neil", "app.user", "SELECT pg_catalog.set_config('app.user', 'O''Neil', false)"},
        {"search_path", "", "search_path", "SELECT pg_catalog.set_config('search_path', '', false)"},
    };
    for (const Case &c : cases) {
        ProbeResult result;
        assert_true(read(row({"setting", c.name, c.value}), result));
        const ParameterSet::Entry entry = result.settings.empty() ? ParameterSet::Entry{} : result.settings[0];
        assert_int_equal(result.reasons, kNotPinned);
        assert_int_equal(result.settings.size(), 1);
        assert_string_equal(entry.name.c_str(), c.key);
        assert_string_equal(entry.value.c_str(), c.statement);
    }
}

TEST(other_rows_are_refused) {
    const std::string cases[] = {
        row({}),
        row({"listen"}),
        row({"listen", ""}),
        row({"listen", "", "", ""}),
        row({"", "", ""}),
        row({"Listen", "", ""}),
        row({"settings", "a", "b"}),
        row({std::nullopt, "", ""}),
        row({"setting", std::nullopt, "b"}),
        row({"setting", "a", std::nullopt}),
        "\0\3\0\0\0\6listen\xff\xff\xff\xfe\0\0\0\0"s,
        "\0\3\0\0\0\6listen\x7f\xff\xff\xff\0\0\0\0"s,
    };
    for (const std::string &bytes : cases) {
        ProbeResult result;
        assert_false(read(bytes, result));
        assert_int_equal(result.reasons, kNotPinned);
        assert_true(result.settings.empty());
    }
}

TEST(a_truncated_row_is_refused) {
    const std::string whole = row({"setting", "app.user", "bob"});
    ProbeResult result;
    size_t taken = 0;
    for (size_t size = 0; size < whole.size(); size++) {
        taken += read(whole.substr(0, size), result) ? 1 : 0;
    }
    assert_true(result.settings.empty());
    assert_true(read(whole, result));
    assert_int_equal(taken, 0);
}

TEST(every_reason_has_a_text_that_fits) {
    std::set<std::string_view> texts;
    size_t cut = 0;
    for (uint16_t bit = kPinnedByMode; bit <= kPinnedByUnknown; bit <<= 1U) {
        const std::string_view text = pin_reason_text(bit);
        decltype(ConnectionInfo::pinned_reason) shown;
        shown.set(text);
        cut += shown.view() == text ? 0 : 1;
        texts.insert(text);
    }
    assert_int_equal(cut, 0);
    assert_int_equal(texts.size(), 11);
    assert_int_equal(texts.count(""), 0);
    assert_true(pin_reason_text(kNotPinned).empty());
    assert_true(pin_reason_text(kPinnedByUnknown | kPinnedByListen | kPinnedBySequence) == "listen");
}

TEST(custom_settings_are_asked_by_name) {
    const std::string plain = probe_query({.custom_settings = kNone});
    const std::vector<std::string> names = {"app.user", "x.it's\\"};
    const std::string asked = probe_query({.custom_settings = names});
    const auto mentions = [&asked](std::string_view what) { return asked.contains(what); };
    assert_true(asked.starts_with(plain));
    assert_true(mentions("unnest(ARRAY['app.user', E'x.it''s\\\\'])"));
}
