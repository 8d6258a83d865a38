#include "child/state/database.h"

#include "child/protocol/wire.h"
#include "child/state/statement_text.h"
#include "common/clock.h"
#include "common/text.h"

#include <algorithm>
#include <cctype>
#include <iterator>
#include <utility>

namespace pgbalancer {

namespace {

// Together with kCheckGraceMs and a tick of the worker's clock, this makes two seconds.
constexpr int64_t kCheckIntervalMs = 1000;
// A larger catalog is checked less often, so that its checks take about a hundredth of a server core. The cost is
// estimated from the size, because the time that a check takes also grows with the server's load.
constexpr int64_t kSnapshotRowsPerCheckMs = 2000;
constexpr int64_t kCheckTimeShare = 100;
constexpr int64_t kCheckRetryMs = 500;
// A check that hangs holds up the other connections for this part of the interval.
constexpr int64_t kCheckTimeoutShare = 5;

// Even with constant DDL, the catalog queries that can wait keep this distance, and take a tenth of a server core.
constexpr int64_t kReadIntervalMs = 500;
constexpr int64_t kReadTimeShare = 10;
// A script's next DDL statement would outdate a new snapshot at once. So a query that no statement needs waits longer,
// unless DDL has paused for this long.
constexpr int64_t kDdlPauseMs = 20;
// A worker that has died, or whose query hangs, holds up the others for this long, or for kReadTimeShare queries.
constexpr int64_t kReadTimeoutMs = 2000;
constexpr int64_t kBudgetRetryMs = 100;
constexpr int64_t kFailureRetryMs = 1000;
// Sessions that need a snapshot wait this long for a locked catalog, counted from the first attempt of any of them.
constexpr int64_t kLockPatienceMs = 1000;
constexpr int64_t kLockRetryMs = 100;
// On a busy server a catalog query mostly waits. These bound the processor time that it is charged with.
constexpr int64_t kQueryMs = 20;
constexpr int64_t kRowsPerMs = 40;
// suspect_facts() ignores facts younger than this. Otherwise a client that calls currval() without having a value would
// cause constant rereading.
constexpr int64_t kFactsTrustedMs = 1000;
constexpr size_t kMaxSettingsOfFunctions = 2000;

} // namespace

// -- CodeNames and PendingDdl.

void CodeNames::add(std::string_view name, bool written) {
    if (const auto known = written_.find(name); known != written_.end()) {
        known->second |= written;
    } else if (written_.size() < kMaxNames) {
        written_.emplace(name, written);
    }
}

void CodeNames::carry(StateArchive &archive) {
    std::vector<std::pair<std::string, bool>> names(written_.begin(), written_.end());
    archive.list(1, names, [&](std::pair<std::string, bool> &name) {
        archive.field(1, name.first);
        archive.field(2, name.second);
        add(name.first, name.second);
    });
    archive.field(2, has_code_);
}

void CodeNames::add_statement(const Classification &what, std::string_view text) {
    has_code_ |= !what.functions.empty();
    for (const auto *names : {&what.functions, &what.builtins}) {
        for (const std::string &name : *names) {
            add(name, false);
        }
    }
    for (const std::string &name : what.relations) {
        add(name, what.writes_relations);
    }
    // A DO block among several statements shows as kResetsInside.
    if (what.kind == StatementKind::do_block || what.kind == StatementKind::unknown ||
        (what.kind == StatementKind::multiple && (what.effects & kResetsInside) != 0)) {
        add_words(text);
    }
}

void CodeNames::add_words(std::string_view text) {
    has_code_ = true;
    for (const std::string_view word : every_word(text)) {
        if (word[0] < '0' || word[0] > '9') {
            add(word, true); // a quoted name keeps its case
            add(lower_case(word), true);
        }
    }
}

uint32_t CodeNames::effects(const CatalogFacts &facts) const {
    uint32_t effects = kNoEffect;
    if (written_.size() == kMaxNames) {
        for (const CatalogUse &use : facts.snapshot().uses) {
            effects |= use.effects;
        }
    }
    for (const auto &[name, written] : written_) {
        effects |= facts.effects_of_name(name, written);
    }
    return effects;
}

void PendingDdl::add(const DdlChange &change, const CatalogFacts &facts) {
    const auto add_keys = [&facts](std::vector<TableKey> &keys, const std::vector<std::string> &names) {
        for (const std::string &name : names) {
            std::ranges::copy(facts.keys_for_ddl(name), std::back_inserter(keys));
        }
    };
    reach = std::max(reach, change.reach);
    add_keys(touched, change.touched);
    add_keys(redefined, change.redefined);
    add_keys(writes_redefined, change.writes_redefined);
    if (change.redefined.size() > change.functions.size()) {
        redefined.push_back(facts.key_of(kAnyRelation));
    }
}

// -- Following the other workers.

Database::Database(uint32_t number, std::string name, std::string qualified_name, const SharedState &shared)
    : facts(number, qualified_name), version(shared.catalog_version(qualified_name)), name_(std::move(name)),
      qualified_name_(std::move(qualified_name)), shared_(shared), key_(SharedState::name_key(qualified_name_)) {}

Database::News Database::follow(uint64_t rules) {
    seen_version_ = version.version.load(std::memory_order_acquire);
    seen_definitions_ = version.definitions.load(std::memory_order_acquire);
    const int64_t before_us = facts.snapshot().read_us;
    std::unique_ptr<CatalogSnapshot> newer = std::move(just_read_);
    const uint64_t position = version.snapshot.load(std::memory_order_acquire);
    if (std::exchange(seen_snapshot_, position) != position) {
        if (const std::string bytes = shared_.snapshots().read(position, key_ ^ rules); !bytes.empty()) {
            newer = std::make_unique<CatalogSnapshot>(CatalogSnapshot::from_bytes(bytes));
        }
    }
    News news = newer && newer->read_us > before_us ? take(std::move(*newer)) : News();
    const int64_t bypass_us = version.bypassed_us.load(std::memory_order_acquire);
    news.noticed = std::exchange(seen_bypass_us_, bypass_us) != bypass_us && before_us != 0 && bypass_us >= before_us;
    facts.follow_ddl(shared_.definition_marks(),
                     expired_ ? INT64_MAX : version.unbounded_us.load(std::memory_order_acquire));
    forget_sequences_since(before_us);
    take_shared_settings();
    wants_read_ = is_outdated_by(version.changed_us) || urgent_ || suspected_;
    return news;
}

Database::News Database::take(CatalogSnapshot snapshot) {
    const bool differs = facts.loaded() && snapshot.digest != facts.snapshot().digest;
    const bool bypassed = differs && is_outdated_by(version.bypassed_us);
    const News news{.renew = bypassed || (facts.loaded() && is_outdated_by(version.renewal_us)),
                    .bypassed = bypassed,
                    .after_ms = confirmed_ms(true),
                    .probed_settings = custom_settings.size()};
    if (!is_outdated_by(version.changed_us) || bypassed) {
        sequence_sources.forget(); // no marks say what has changed
    }
    add_settings_of_functions(snapshot.custom_settings);
    login_trigger_ = snapshot.login_trigger;
    of_primary_.confirmed_ms = snapshot.read_us / 1000;
    hinders_ = suspected_ = urgent_ = expired_ = false;
    facts.take(std::move(snapshot));
    return news;
}

// Forgets which sequences are behind the names that DDL has touched since that time.
void Database::forget_sequences_since(int64_t time_us) {
    if (version.any_table_us.load() >= time_us) {
        sequence_sources.forget();
    } else {
        sequence_sources.forget_if([&](std::string_view name) { return facts.touched_us(name) >= time_us; });
    }
}

void Database::mark_redefined(const PendingDdl &ddl, int64_t now_us) {
    for (const TableKey name : ddl.redefined) {
        shared_.definition_marks().raise(name, &DefinitionMarkShm::redefined_us, now_us);
    }
    for (const TableKey name : ddl.writes_redefined) {
        shared_.definition_marks().raise(name, &DefinitionMarkShm::writes_redefined_us, now_us);
    }
    if (ddl.reach == DdlChange::Reach::any_object) {
        raise_time(version.unbounded_us, now_us);
    }
    if (ddl.brings_state || ddl.reach == DdlChange::Reach::any_object) {
        version.definitions.fetch_add(1, std::memory_order_acq_rel);
    }
}

void Database::announce(const PendingDdl &ddl) {
    const int64_t now_us = monotonic_now_us();
    raise_time(version.hiding_us, ddl.hides_state ? now_us : 0);
    mark_redefined(ddl, now_us);
    version.version.fetch_add(1, std::memory_order_acq_rel);
}

void Database::publish(const PendingDdl &ddl) {
    const int64_t now_us = monotonic_now_us();
    const auto touch = [&](TableKey name) {
        shared_.definition_marks().raise(name, &DefinitionMarkShm::touched_us, now_us);
    };
    for (const std::vector<TableKey> *names : {&ddl.touched, &ddl.redefined, &ddl.writes_redefined}) {
        std::ranges::for_each(*names, touch);
    }
    touch(facts.key_of(kAnyObject));
    used_ = true;
    mark_redefined(ddl, now_us);
    raise_time(version.any_table_us, ddl.reach >= DdlChange::Reach::any_table ? now_us : 0);
    raise_time(version.hidden_us, ddl.hides_state ? now_us : 0);
    raise_time(version.changed_us, now_us);
    version.version.fetch_add(1, std::memory_order_acq_rel);
    shared_.ddl_generation().fetch_add(1, std::memory_order_acq_rel);
}

// -- Reading the catalog.

// If the DDL's worker still had no answer well after the statement's end, the statement has run before the commit.
bool Database::awaits_commit(int64_t ended_us) const {
    constexpr int64_t kAnswerTakesUs = 20'000;
    constexpr int64_t kAnnouncedUs = 1'000'000; // ten ticks
    const int64_t hiding_us = version.hiding_us.load(std::memory_order_acquire);
    return hiding_us > version.hidden_us.load(std::memory_order_acquire) && hiding_us < ended_us + kAnswerTakesUs &&
           monotonic_now_us() - hiding_us < kAnnouncedUs;
}

bool Database::is_locked(int64_t now_ms) const {
    const int64_t first_ms = version.first_locked_ms.load();
    return first_ms != 0 && now_ms - first_ms >= kLockPatienceMs &&
           now_ms - version.last_locked_ms.load() < 2 * kFailureRetryMs;
}

void Database::suspect_facts(int64_t now_ms) {
    if (now_ms - facts.snapshot().read_us / 1000 >= kFactsTrustedMs) {
        suspected_ = hinders_ = wants_read_ = true;
    }
}

bool Database::start_wanted_read(int64_t now_ms) {
    if (now_ms < std::max({retry_ms_, failed_until_ms_, version.reading_until_ms.load(std::memory_order_relaxed)}) ||
        (!facts.loaded() && !used_)) {
        return false;
    }
    if (urgent_ || (used_ && is_outdated_by(version.hidden_us))) { // also if there is no snapshot
        return start_read(now_ms);
    }
    const bool ddl_goes_on = !hinders_ && now_ms - version.changed_us.load() / 1000 < kDdlPauseMs;
    if (now_ms < version.next_read_ms.load(std::memory_order_relaxed) + (ddl_goes_on ? kCheckIntervalMs : 0)) {
        return false;
    }
    if (!hinders_ && !shared_.take_catalog_time(now_ms, version.read_cost_ms.load())) {
        retry_ms_ = now_ms + kBudgetRetryMs;
        return false;
    }
    return start_read(now_ms);
}

bool Database::start_read(int64_t now_ms) {
    int64_t until_ms = version.reading_until_ms.load();
    const int64_t timeout_ms = std::max(kReadTimeoutMs, kReadTimeShare * version.read_cost_ms.load());
    if (now_ms < until_ms || !version.reading_until_ms.compare_exchange_strong(until_ms, now_ms + timeout_ms)) {
        return false;
    }
    if (!is_current()) { // another worker may have just finished
        version.reading_until_ms.store(0);
        return false;
    }
    reads_under_way_++;
    used_ = false;
    return true;
}

void Database::abandon_read(int64_t now_ms, ReadFailure failure) {
    reads_under_way_--;
    failed_until_ms_ = failure == ReadFailure::other ? now_ms + kFailureRetryMs : 0;
    used_ |= failure == ReadFailure::none;
    if (failure == ReadFailure::locked) {
        int64_t never = 0;
        version.first_locked_ms.compare_exchange_strong(never, now_ms);
        version.last_locked_ms.store(now_ms);
    }
    const int64_t pause_ms = is_locked(now_ms) ? kFailureRetryMs : kLockRetryMs;
    version.reading_until_ms.store(failure == ReadFailure::locked ? now_ms + pause_ms : 0);
}

void Database::postpone_read() {
    abandon_read(0, ReadFailure::none);
    urgent_ = true;
}

void Database::finish_read(CatalogSnapshot snapshot, uint64_t rules, int64_t now_ms) {
    const int64_t sent_ms = snapshot.read_us / 1000;
    const int64_t cost_ms =
        std::clamp<int64_t>(now_ms - sent_ms, 1, kQueryMs + static_cast<int64_t>(snapshot.rows) / kRowsPerMs);
    version.read_cost_ms.store(cost_ms);
    version.next_read_ms.store(sent_ms + std::max(kReadIntervalMs, kReadTimeShare * cost_ms));
    if (!covers(snapshot.read_us)) {
        const CatalogSnapshot &before = facts.snapshot();
        const bool has_new_settings = !std::ranges::includes(before.custom_settings, snapshot.custom_settings);
        const bool is_direct = snapshot.digest != before.digest && !is_outdated_by(version.changed_us);
        if (facts.loaded() && ((is_direct && code_in_digest(snapshot.digest) != code_in_digest(before.digest)) ||
                               (has_new_settings && !is_outdated_by(version.hidden_us)))) {
            note_bypass(snapshot.read_us - 1);
        } else if (is_direct || facts.has_fewer_tables_than(snapshot)) { // DDL through pgbalancer does not explain all
            note_unmarked_writes();
        }
        if (facts.loaded() && (has_new_settings || facts.has_less_state_than(snapshot))) {
            raise_time(version.renewal_us, snapshot.read_us - 1);
        }
        seen_snapshot_ = shared_.snapshots().write(key_ ^ rules, snapshot.to_bytes());
        shared_.snapshots().release(version.snapshot.exchange(seen_snapshot_));
        version.version.fetch_add(1, std::memory_order_acq_rel);
        just_read_ = std::make_unique<CatalogSnapshot>(std::move(snapshot));
    }
    reads_under_way_--;
    version.first_locked_ms.store(0);
    version.reading_until_ms.store(0);
}

// -- The check.

uint64_t Database::check_key(bool primary, const std::string &digest) const {
    return (primary ? key_ : ~key_) ^ SharedState::name_key(digest);
}

// Returns when the catalog was last known to match the snapshot.
int64_t Database::confirmed_ms(bool primary) const {
    const int64_t shared_ms = shared_.catalog_checks().time_of(check_key(primary, facts.snapshot().digest));
    return std::max(shared_ms,
                    primary ? of_primary_.confirmed_ms : std::max(of_standbys_.confirmed_ms, confirmed_ms(true)));
}

int64_t Database::check_interval_ms() const {
    // With a user's type, the check also scans pg_attribute.
    const auto rows = static_cast<int64_t>(facts.snapshot().rows) * (facts.snapshot().types.empty() ? 1 : 2);
    return std::max(kCheckIntervalMs, kCheckTimeShare * rows / kSnapshotRowsPerCheckMs - kCheckGraceMs);
}

// A worker always checks before its first lease, because another database may have got the name.
int64_t Database::check_due_ms(bool primary, int64_t longest_ms) const {
    const int64_t interval_ms = std::min(check_interval_ms(), longest_ms > 0 ? longest_ms : INT64_MAX);
    return checked_once_ ? confirmed_ms(primary) + interval_ms : -kCheckGraceMs;
}

bool Database::start_check(bool primary, int64_t now_ms) {
    int64_t until_ms = version.checking_until_ms.load();
    if (now_ms < std::max(until_ms, checks(primary).next_ms) ||
        !version.checking_until_ms.compare_exchange_strong(until_ms,
                                                           now_ms + check_interval_ms() / kCheckTimeoutShare)) {
        return false;
    }
    checks_of_primary_ += primary ? 1 : 0;
    return true;
}

void Database::take_check(bool primary, int64_t sent_ms, int64_t now_ms, const CatalogDigest *answer) {
    checks(primary).next_ms = now_ms + kCheckRetryMs;
    checked_once_ = true;
    if (answer != nullptr && !covers(sent_ms * 1000)) {
        login_trigger_ = answer->login_trigger || (!primary && login_trigger_);
        const std::string &digest = facts.snapshot().digest;
        // While a standby lags, its digest may be older than the snapshot, or lack what the primary has shown.
        bool confirms = !facts.loaded() || (answer->digest == digest && (primary || !suspected_));
        if (!confirms && primary) {
            confirms = note_difference(answer->digest, now_ms);
        }
        if (confirms) {
            checks(primary).confirmed_ms = std::max(checks(primary).confirmed_ms, sent_ms);
        }
        if (confirms && facts.loaded()) {
            shared_.catalog_checks().note(check_key(primary, digest), sent_ms);
        }
    }
    abandon_check(primary); // last, because other workers wait for the outcome
}

void Database::abandon_check(bool primary) {
    checks_of_primary_ -= primary ? 1 : 0;
    version.checking_until_ms.store(0);
}

// Has the catalog read again. Returns true if the facts stay in use meanwhile, because a large catalog is read rarely
// and slowly. Otherwise each DDL statement would make all statements unknown there.
bool Database::note_difference(const std::string &digest, int64_t now_ms) {
    if (code_in_digest(digest) != code_in_digest(facts.snapshot().digest) && !is_outdated_by(version.changed_us)) {
        const int64_t now_us = monotonic_now_us();
        note_bypass(now_us);
        version.note_unknown_change(now_us);
        return false;
    }
    // Mostly this is a new table, or DDL through pgbalancer. Only a new snapshot can tell.
    suspected_ = hinders_ = wants_read_ = true;
    retry_ms_ = 0;
    const bool is_being_read = now_ms < version.reading_until_ms.load() && version.first_locked_ms.load() == 0;
    return now_ms < version.next_read_ms.load() ||
           (is_being_read && (is_outdated_by(version.changed_us) || check_interval_ms() > kCheckIntervalMs));
}

void Database::set_expired(bool expired) {
    if (std::exchange(expired_, expired) != expired) {
        seen_version_ = UINT64_MAX;
    }
}

void Database::follow_replay(int64_t replayed_us) {
    const CatalogVersionShm &of_primary = shared_.catalog_version(name_);
    const int64_t ddl_us = std::min(replayed_us, of_primary.changed_us.load());
    if (ddl_us > replayed_ddl_us_ && &of_primary != &version) { // two names can share a version
        replayed_ddl_us_ = ddl_us;
        version.note_unknown_change(monotonic_now_us());
    }
}

void Database::note_bypass(int64_t time_us) {
    raise_time(version.bypassed_us, time_us);
    version.definitions.fetch_add(1, std::memory_order_acq_rel);
    note_unmarked_writes();
}

void Database::note_unmarked_writes() {
    shared_.table_marks().raise(facts.unknown_change_key(), monotonic_now_us());
    shared_.table_marks().raise(facts.any_change_key(), monotonic_now_us());
}

// -- Custom settings and sequences.

bool Database::add_custom_setting(std::string name) {
    if (std::ranges::contains(custom_settings, name)) {
        return true;
    }
    if (custom_settings.size() >= kMaxCustomSettings) {
        return false;
    }
    custom_settings.push_back(std::move(name));
    return true;
}

void Database::add_settings_of_functions(const std::vector<std::string> &names) {
    for (const std::string &name : names) {
        if (std::ranges::contains(custom_settings, name)) {
            continue;
        }
        if (custom_settings.size() >= kMaxSettingsOfFunctions) {
            too_many_settings = true;
            return;
        }
        custom_settings.push_back(name);
    }
}

void Database::share_settings(const std::vector<std::string> &names) {
    NewSettingsShm &ring = shared_.new_settings();
    for (const std::string &name : names) {
        NewSettingsShm::Entry entry{.database = key_, .name = {}};
        entry.name.set(name);
        if (entry.name.view() == name && !std::ranges::binary_search(facts.snapshot().custom_settings, name)) {
            ring.entries[ring.count.fetch_add(1) % ring.entries.size()].write(entry);
        }
    }
    add_settings_of_functions(names);
}

void Database::take_shared_settings() {
    const NewSettingsShm &ring = shared_.new_settings();
    for (size_t i = 0; i < std::min<uint64_t>(ring.count.load(), ring.entries.size()); i++) {
        if (NewSettingsShm::Entry entry{}; ring.entries[i].read(entry) && entry.database == key_) {
            add_settings_of_functions({std::string(entry.name.view())});
        }
    }
}

bool Database::reads_sequence_values(const ParameterSetRef &startup) const {
    return facts.reads_sequence_values() || sequence_readers.all_read() || sequence_readers.is_known_reader(startup);
}

} // namespace pgbalancer
