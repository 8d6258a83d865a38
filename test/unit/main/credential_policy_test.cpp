// The rules for shared API users and keys that a test from outside cannot reach: races, clocks, limits and versions.
#include "main/requests/credential_policy.h"

#include "unit/test.h"

using namespace pgbalancer;

namespace {

constexpr CredentialKind kUserKind = CredentialKind::user;
constexpr CredentialKind kKeyKind = CredentialKind::key;

} // namespace

TEST(a_change_that_was_checked_against_an_outdated_file_is_refused) {
    CredentialRecord users;
    const int64_t removed = *add_change(users, {kUserKind, "anna", ""}, 100);
    assert_false(static_cast<bool>(add_change(users, {kUserKind, "anna", "admin:revived"}, 101)));
    assert_false(
        static_cast<bool>(add_change(users, {kUserKind, "bob", ""}, 101))); // he may be the last administrator by now
    assert_true(static_cast<bool>(add_change(users, {kUserKind, "bob", "admin:new"}, 101)));
    assert_true(static_cast<bool>(add_change(users, {kUserKind, "anna", "admin:new", removed}, 102)));
}

TEST(a_serial_exceeds_all_known_ones_although_the_clock_is_behind) {
    CredentialRecord keys;
    keys.reports[1].serial = 500; // from an earlier group
    assert_int_equal(*add_change(keys, {kKeyKind, "a", "viewer:1"}, 100), 501);
    assert_int_equal(*add_change(keys, {kKeyKind, "b", "viewer:2"}, 50), 502);
}

TEST(an_outdated_agreed_state_does_not_undo_a_newer_file) {
    CredentialRecord keys;
    keys.changes["revoked"] = {.entry = "viewer:1", .serial = 100};
    const WantedCredentials wanted = decide_credentials(keys, {.exists = true, .serial = 200}, 0, {0, 1});
    assert_true(wanted.entries.empty() && wanted.serial == 200);
}

TEST(a_missing_file_is_not_filled_until_every_member_has_reported) {
    CredentialRecord keys;
    keys.reports[0] = {.is_configured = true, .exists = true, .entries = {{"script", "viewer:1"}}};
    assert_true(decide_credentials(keys, {}, 1, {0, 1, 2}).entries.empty());
    keys.reports[2] = {.is_configured = true};
    assert_true(decide_credentials(keys, {}, 1, {0, 1, 2}).entries == keys.reports[0].entries);
}

TEST(a_full_part_forgets_the_oldest_removal_and_never_an_entry) {
    AgreedCredentials agreed;
    auto &changes = agreed.of(kKeyKind).changes;
    const std::string long_name(60000, 'x');
    changes = {{long_name + "1", {.serial = 1}}, {long_name + "2", {.serial = 2}}, {"kept", {"viewer:1", 3}}};
    const auto kept = read_agreed_credentials(write_agreed_credentials(agreed).value())->of(kKeyKind).changes;
    assert_true(kept.size() == 2 && kept.contains(long_name + "2") && kept.contains("kept"));
    changes[long_name + "1"].entry = changes[long_name + "2"].entry = "viewer:1";
    assert_false(write_agreed_credentials(agreed).has_value());
}

TEST(version_1_of_the_part_stays_readable_and_a_later_one_is_left_alone) {
    const auto read = read_agreed_credentials(
        R"({"version":1,"key":{"changes":{"a":{"entry":"viewer:1","serial":7,"replaced":["ab"]}},"reports":)"
        R"({"2":{"configured":true,"exists":true,"serial":5,"entries":{"b":"admin:2"},"fault":"full"}}}})");
    const CredentialRecord &keys = read.value().of(kKeyKind);
    const SharedChange &change = keys.changes.at("a");
    assert_true(change.entry == "viewer:1" && change.serial == 7 && change.replaced.at(0) == "ab");
    const CredentialReport report{true, true, 5, {{"b", "admin:2"}}, "full"};
    assert_true(keys.reports.at(2) == report);
    assert_false(read_agreed_credentials(R"({"version":2})").has_value());
}
