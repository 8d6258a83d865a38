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

constexpr int64_t kCheckIntervalMs = 5000;
constexpr int64_t kStandbyCheckLateMs = 1000;
constexpr int64_t kCheckOverdueMs = 9000;

// Even with constant DDL, the catalog queries that can wait keep this distance, and take a tenth of a server core.
constexpr int64_t kReadIntervalMs = 500;
constexpr int64_t kReadTimeShare = 10;
// A worker that has died, or whose query hangs, holds up the others for this long, or for kReadTimeShare queries.
constexpr int64_t kReadTimeoutMs = 2000;
constexpr int64_t kBudgetRetryMs = 100;
constexpr int64_t kFailureRetryMs = 1000;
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
        // A first snapshot may date from a time when no worker watched the database.
        if (newer && !facts.loaded() && monotonic_now_us() / 1000 - confirmed_ms(newer->digest) > kCheckOverdueMs) {
            newer.reset();
        }
    }
    const News news = newer && newer->read_us > before_us ? take(std::move(*newer)) : News();
    facts.follow_ddl(shared_.definition_marks(), version.unbounded_us.load(std::memory_order_acquire));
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
                    .after_ms = unchanged_ms_,
                    .probed_settings = custom_settings.size()};
    if (!is_outdated_by(version.changed_us) || bypassed) {
        sequence_sources.forget(); // no marks say what has changed
    }
    add_settings_of_functions(snapshot.custom_settings);
    login_trigger_ = snapshot.login_trigger;
    unchanged_ms_ = snapshot.read_us / 1000;
    hinders_ = suspected_ = urgent_ = false;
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
        raise_time(shared_.definition_marks().of(name).redefined_us, now_us);
    }
    for (const TableKey name : ddl.writes_redefined) {
        raise_time(shared_.definition_marks().of(name).writes_redefined_us, now_us);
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
    const auto touch = [&](TableKey name) { raise_time(shared_.definition_marks().of(name).touched_us, now_us); };
    for (const std::vector<TableKey> *names : {&ddl.touched, &ddl.redefined, &ddl.writes_redefined}) {
        std::ranges::for_each(*names, touch);
    }
    touch(facts.key_of(kAnyObject));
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

void Database::check_age(int64_t now_ms, int64_t expire_ms) {
    wants_read_ |= used_ && expire_ms > 0 && now_ms - facts.snapshot().read_us / 1000 > expire_ms;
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
    if (now_ms < version.next_read_ms.load(std::memory_order_relaxed)) {
        return false;
    }
    // A snapshot that has only expired stays in use, and many databases expire together, so its query is charged
    // double.
    const int64_t cost_ms = version.read_cost_ms.load() * (is_outdated_by(version.changed_us) ? 1 : 2);
    if (!hinders_ && !shared_.take_catalog_time(now_ms, cost_ms)) {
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

void Database::abandon_read(int64_t now_ms, bool failed) {
    reads_under_way_--;
    failed_until_ms_ = failed ? now_ms + kFailureRetryMs : 0;
    used_ |= !failed;
    version.reading_until_ms.store(0);
}

void Database::postpone_read() {
    abandon_read(0, false);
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
        if (facts.loaded() && ((snapshot.digest != before.digest && !is_outdated_by(version.changed_us)) ||
                               (has_new_settings && !is_outdated_by(version.hidden_us)))) {
            note_bypass(snapshot.read_us - 1);
        } else if (facts.has_fewer_tables_than(snapshot)) { // the DDL through pgbalancer does not explain all changes
            note_unmarked_writes();
        }
        if (facts.loaded() && (has_new_settings || facts.has_less_state_than(snapshot))) {
            raise_time(version.renewal_us, snapshot.read_us - 1);
        }
        shared_.function_checks().note(check_key(snapshot.digest), sent_ms);
        seen_snapshot_ = shared_.snapshots().write(key_ ^ rules, snapshot.to_bytes());
        shared_.snapshots().release(version.snapshot.exchange(seen_snapshot_));
        version.version.fetch_add(1, std::memory_order_acq_rel);
        just_read_ = std::make_unique<CatalogSnapshot>(std::move(snapshot));
    }
    reads_under_way_--;
    version.reading_until_ms.store(0);
}

// -- The check for DDL that has bypassed pgbalancer.

uint64_t Database::check_key(const std::string &digest) const { return key_ ^ SharedState::name_key(digest); }

// Returns when any worker last found this digest on the primary.
int64_t Database::confirmed_ms(const std::string &digest) const {
    return shared_.function_checks().time_of(check_key(digest));
}

int64_t Database::check_due_ms(bool primary) {
    if (!checked_once_) {
        return 0;
    }
    if (facts.loaded()) {
        unchanged_ms_ = std::max(unchanged_ms_, confirmed_ms(facts.snapshot().digest));
        checked_ms_ = std::max(checked_ms_, unchanged_ms_);
    }
    const int64_t last_ms = primary ? checked_ms_ : std::max(checked_ms_ + kStandbyCheckLateMs, standby_checked_ms_);
    return std::max(last_ms + kCheckIntervalMs, checking_until_ms_);
}

bool Database::start_check(bool primary, int64_t now_ms) {
    if (now_ms < check_due_ms(primary)) {
        return false;
    }
    checking_until_ms_ = checked_once_ ? std::max(checked_ms_, standby_checked_ms_) + kCheckOverdueMs : 0;
    return true;
}

void Database::take_check(bool primary, int64_t sent_ms, const CatalogDigest *answer) {
    int64_t &last_ms = primary ? checked_ms_ : standby_checked_ms_;
    last_ms = std::max(last_ms, sent_ms);
    checked_once_ = true;
    checking_until_ms_ = 0;
    if (answer == nullptr || covers(sent_ms * 1000)) {
        return;
    }
    login_trigger_ = answer->login_trigger || (!primary && login_trigger_);
    if (!facts.loaded() || answer->digest == facts.snapshot().digest) {
        if (primary) {
            shared_.function_checks().note(check_key(answer->digest), sent_ms);
        }
    } else if (primary && is_outdated_by(version.changed_us)) {
        urgent_ = wants_read_ = true; // DDL through pgbalancer may explain it, but only a new snapshot can tell
    } else if (primary || sent_ms - confirmed_ms(facts.snapshot().digest) > kCheckIntervalMs) {
        // A standby's digest also differs while it lags. Reads then go to the primary, which is asked in its place.
        const int64_t now_us = monotonic_now_us();
        note_bypass(now_us);
        version.note_unknown_change(now_us);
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
    if (std::ranges::find(custom_settings, name) != custom_settings.end()) {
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
        if (std::ranges::find(custom_settings, name) != custom_settings.end()) {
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
