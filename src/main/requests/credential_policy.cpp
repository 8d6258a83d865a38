#include "main/requests/credential_policy.h"

#include "common/passwords.h"
#include "common/text.h"

#include <algorithm>
#include <fmt/format.h>

namespace pgbalancer {

namespace {

constexpr int kCredentialsVersion = 1;
constexpr size_t kMaxCredentialsBytes = 96 << 10; // about half of RaftEngine::kMaxCommandBytes
constexpr size_t kMaxReplaced = 8;

std::string digest_of_entry(const std::string &entry) {
    return fmt::format("{:02x}", fmt::join(sha256(entry).bytes, "")).substr(0, 16);
}

// Returns an empty text if there is no such entry.
std::string entry_named(const CredentialEntries &entries, const std::string &name) {
    const auto found = entries.find(name);
    return found == entries.end() ? "" : found->second;
}

void set_entry(CredentialEntries &entries, const std::string &name, const std::string &entry) {
    entries = CredentialChange{.name = name, .entry = entry}.applied_to(std::move(entries));
}

// Returns the entries that a member has once it has caught up.
CredentialEntries caught_up(const CredentialRecord &record, const CredentialReport &report) {
    CredentialEntries entries = report.entries;
    for (const auto &[name, change] : record.changes) {
        if (change.serial > report.serial) {
            set_entry(entries, name, change.entry);
        }
    }
    return entries;
}

// Returns the entries that all other files have, and the changes that some still have. Returns nullopt if no other
// member has the file, or if one has not reported: it may have removed an entry.
std::optional<CredentialEntries> common_entries(const CredentialRecord &record, int self,
                                                const MemberNumbers &members) {
    std::vector<CredentialEntries> files;
    for (const int member : members) {
        const auto report = record.reports.find(member);
        if (member != self && report == record.reports.end()) {
            return std::nullopt;
        }
        if (member != self && report->second.exists) {
            files.push_back(caught_up(record, report->second));
        }
    }
    CredentialEntries common;
    for (const CredentialEntries &file : files) {
        for (const auto &line : file) {
            const auto has_it = [&line](const auto &other) { return entry_named(other, line.first) == line.second; };
            const auto change = record.changes.find(line.first);
            if (std::ranges::all_of(files, has_it) ||
                (change != record.changes.end() && change->second.entry == line.second)) {
                common.insert(line);
            }
        }
    }
    return files.empty() ? std::nullopt : std::optional(common);
}

// The file had this change, but has lost its serial. It may be an old copy, or a tool or an earlier release has written
// it anew. In that case the change could revive an entry. So it is repeated only where the file is provably older.
bool may_repeat(const std::string &name, const SharedChange &change, const CredentialFile &file) {
    return change.entry.empty() || file.modified_us < change.serial ||
           std::ranges::count(change.replaced, digest_of_entry(entry_named(file.entries, name))) > 0;
}

} // namespace

int64_t CredentialRecord::last_serial() const {
    int64_t last = 0;
    for (const auto &[name, change] : changes) {
        last = std::max(last, change.serial);
    }
    return last;
}

bool CredentialRecord::is_reported(const std::string &name) const {
    return std::ranges::any_of(reports, [&name](const auto &report) { return report.second.entries.contains(name); });
}

WantedCredentials decide_credentials(const CredentialRecord &record, const CredentialFile &file, int self,
                                     const MemberNumbers &members) {
    WantedCredentials wanted{.entries = file.entries, .serial = std::max(file.serial, record.last_serial())};
    if (auto common = file.exists ? std::nullopt : common_entries(record, self, members)) {
        wanted.entries = std::move(*common);
        return wanted;
    }
    const auto own = record.reports.find(self);
    const int64_t lost_serial = file.exists && file.serial == 0 && own != record.reports.end() ? own->second.serial : 0;
    for (const auto &[name, change] : record.changes) {
        if (change.serial > file.serial && (change.serial > lost_serial || may_repeat(name, change, file))) {
            set_entry(wanted.entries, name, change.entry);
        }
    }
    return wanted;
}

std::set<std::string> differing_credentials(const CredentialRecord &record, const MemberNumbers &members) {
    std::vector<CredentialEntries> files;
    for (const auto &[member, report] : record.reports) {
        if (members.contains(member) && (report.exists || !report.fault.empty())) {
            files.push_back(report.fault.empty() ? caught_up(record, report) : report.entries);
        }
    }
    std::set<std::string> names;
    for (const CredentialEntries &file : files) {
        for (const auto &line : file) {
            const auto lacks_it = [&line](const auto &other) { return entry_named(other, line.first) != line.second; };
            if (std::ranges::any_of(files, lacks_it)) {
                names.insert(line.first);
            }
        }
    }
    return names;
}

Result<int64_t> add_change(CredentialRecord &record, const CredentialChange &change, int64_t now_us) {
    // Whether a user is the last administrator depends on all other users.
    const bool removes_user = change.kind == CredentialKind::user && change.entry.empty();
    const auto earlier = record.changes.find(change.name);
    const int64_t own_serial = earlier == record.changes.end() ? 0 : earlier->second.serial;
    if ((removes_user ? record.last_serial() : own_serial) > change.based_on) {
        return make_error("another request has changed the {}s meanwhile; try again", kind_name(change.kind));
    }
    // The clock makes the serial exceed those of an earlier group, whose agreed state was deleted.
    int64_t serial = std::max({now_us, record.last_serial() + 1, change.based_on + 1});
    SharedChange &shared = record.changes[change.name];
    const auto note_replaced = [&](const std::string &entry) {
        if (!entry.empty() && std::ranges::count(shared.replaced, digest_of_entry(entry)) == 0) {
            shared.replaced.insert(shared.replaced.begin(), digest_of_entry(entry));
        }
    };
    note_replaced(shared.entry);
    for (const auto &[member, report] : record.reports) {
        note_replaced(entry_named(report.entries, change.name));
        serial = std::max(serial, report.serial + 1);
    }
    shared.replaced.resize(std::min(shared.replaced.size(), kMaxReplaced));
    shared.entry = change.entry;
    shared.serial = serial;
    return serial;
}

bool has_applied(const CredentialReport &report, const CredentialChange &change, int64_t serial) {
    return !report.is_configured ||
           (report.fault.empty() &&
            (report.serial >= serial || entry_named(report.entries, change.name) == change.entry));
}

// ---- The part of the agreed state ----

namespace {

int64_t serial_of(const Json &object) {
    return std::clamp<int64_t>(object.member("serial").integer().value_or(0), 0, kMaxCredentialSerial);
}

std::string string_in(const Json &value) { return std::string(value.string().value_or("")); }

Json credential_record_to_json(const CredentialRecord &record) {
    Json changes = Json::object();
    for (const auto &[name, change] : record.changes) {
        Json replaced = Json::array();
        for (const std::string &digest : change.replaced) {
            replaced.add(digest);
        }
        changes.set(name.c_str(),
                    Json::object({{"entry", change.entry}, {"serial", change.serial}, {"replaced", replaced}}));
    }
    Json reports = Json::object();
    for (const auto &[member, report] : record.reports) {
        reports.set(std::to_string(member).c_str(), report_to_json(report));
    }
    return Json::object({{"changes", changes}, {"reports", reports}});
}

CredentialRecord credential_record_from_json(const Json &object) {
    CredentialRecord record;
    const Json changes = object.member("changes");
    for (const char *name : changes.names()) {
        const Json stored = changes.member(name);
        SharedChange &change = record.changes[name];
        change = {.entry = string_in(stored.member("entry")), .serial = serial_of(stored)};
        std::ranges::transform(stored.member("replaced").elements(), std::back_inserter(change.replaced), string_in);
    }
    const Json reports = object.member("reports");
    for (const char *member : reports.names()) {
        record.reports[parse_number<int>(member).value_or(-1)] = report_from_json(reports.member(member));
    }
    return record;
}

// The last change stays, because later serials must exceed it. Returns false if there is no other removal.
bool forget_oldest_removal(CredentialRecord &record) {
    std::string oldest;
    int64_t serial = record.last_serial();
    for (const auto &[name, change] : record.changes) {
        if (change.entry.empty() && change.serial < serial) {
            oldest = name;
            serial = change.serial;
        }
    }
    return record.changes.erase(oldest) > 0;
}

} // namespace

Json report_to_json(const CredentialReport &report) {
    Json entries = Json::object();
    for (const auto &[name, entry] : report.entries) {
        entries.set(name.c_str(), entry);
    }
    return Json::object({{"configured", report.is_configured},
                         {"exists", report.exists},
                         {"serial", report.serial},
                         {"entries", entries},
                         {"fault", report.fault}});
}

CredentialReport report_from_json(const Json &object) {
    CredentialReport report{.is_configured = object.member("configured").boolean() == true,
                            .exists = object.member("exists").boolean() == true,
                            .serial = serial_of(object),
                            .fault = string_in(object.member("fault"))};
    const Json entries = object.member("entries");
    for (const char *name : entries.names()) {
        report.entries[name] = string_in(entries.member(name));
    }
    return report;
}

std::optional<AgreedCredentials> read_agreed_credentials(const std::string &text) {
    AgreedCredentials agreed;
    if (text.empty()) {
        return agreed;
    }
    const auto part = Json::parse(text);
    if (!part || part->member("version").integer() != kCredentialsVersion) {
        return std::nullopt;
    }
    for (const CredentialKind kind : kCredentialKinds) {
        agreed.of(kind) = credential_record_from_json(part->member(kind_name(kind)));
    }
    return agreed;
}

std::optional<std::string> write_agreed_credentials(AgreedCredentials agreed) {
    do {
        Json part = Json::object({{"version", kCredentialsVersion}});
        for (const CredentialKind kind : kCredentialKinds) {
            part.set(kind_name(kind), credential_record_to_json(agreed.of(kind)));
        }
        if (std::string text = part.dump(JsonStyle::canonical); text.size() <= kMaxCredentialsBytes) {
            return text;
        }
    } while (forget_oldest_removal(agreed.of(CredentialKind::key)) ||
             forget_oldest_removal(agreed.of(CredentialKind::user)));
    return std::nullopt;
}

} // namespace pgbalancer
