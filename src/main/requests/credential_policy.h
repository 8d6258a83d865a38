// credential_policy.h: decides what each member's files of API users and keys must contain. Pure.
//
// The agreed state has the last *change* that was requested for each name, and a *report* of each member's files. A
// member applies a change once, and notes its serial in the file. So an edit by hand stays, and a restored file catches
// up. Nothing else is copied into an existing file: if two files differ, nothing shows which of them is newer.
#pragma once

#include "common/json.h"
#include "common/result.h"
#include "restapi/credential_file.h"

#include <array>
#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

namespace pgbalancer {

struct SharedChange {
    std::string entry = {};                 // empty = the user or key was removed
    int64_t serial = 0;                     // about the wall clock time of the change, in microseconds
    std::vector<std::string> replaced = {}; // digests of the last entries that this name had before
};

// One file of one member.
struct CredentialReport {
    bool is_configured = false;
    bool exists = false;
    int64_t serial = 0;
    CredentialEntries entries = {};
    std::string fault = {}; // why the member cannot apply changes
    bool operator==(const CredentialReport &) const = default;
};

// What is agreed about the users, or about the keys.
struct CredentialRecord {
    std::map<std::string, SharedChange> changes;
    std::map<int, CredentialReport> reports; // by the member's number; an earlier release sends none

    int64_t last_serial() const;
    bool is_reported(const std::string &name) const; // some member's file has this name
};

using MemberNumbers = std::set<int>;

struct WantedCredentials {
    CredentialEntries entries;
    int64_t serial = 0;
};
// Returns what the file of the member `self` must contain. A missing file gets what the other members have in common.
WantedCredentials decide_credentials(const CredentialRecord &record, const CredentialFile &file, int self,
                                     const MemberNumbers &members);

// Returns the names whose entries differ between members, even after these have applied all changes that they can.
std::set<std::string> differing_credentials(const CredentialRecord &record, const MemberNumbers &members);

// Adds a change, and returns its serial. Fails if the request was checked before another change that it depends on.
Result<int64_t> add_change(CredentialRecord &record, const CredentialChange &change, int64_t now_us);

// Returns true if the member's file has the change with this serial, or the member has no such file.
bool has_applied(const CredentialReport &report, const CredentialChange &change, int64_t serial);

// ---- The part `credentials` of the agreed state, which is a stored format ----

struct AgreedCredentials {
    std::array<CredentialRecord, 2> records;

    CredentialRecord &of(CredentialKind kind) { return records[static_cast<size_t>(kind)]; }
    const CredentialRecord &of(CredentialKind kind) const { return records[static_cast<size_t>(kind)]; }
};

// An empty text is an empty part. Returns nullopt if the part has a later version.
std::optional<AgreedCredentials> read_agreed_credentials(const std::string &text);
// The part must leave room for the others in one proposal. So the oldest removals are left out if necessary, and the
// result is nullopt if that is not enough.
std::optional<std::string> write_agreed_credentials(AgreedCredentials agreed);

Json report_to_json(const CredentialReport &report);
CredentialReport report_from_json(const Json &object);

} // namespace pgbalancer
