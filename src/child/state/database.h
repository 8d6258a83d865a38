// database.h: what a worker knows about one database: its catalog facts and its sequences. The pools of all users share
// it. README.md explains how the workers share one snapshot of the catalog.
//
// One object per database and worker. No I/O: Pools sends the queries (../pool/pool_catalog.cpp). Times are monotonic.
#pragma once

#include "child/state/parameter_set.h"
#include "child/state/sequences.h"
#include "shm/shared_state.h"
#include "sql/catalog_facts.h"
#include "sql/classification.h"
#include "sql/ddl_change.h"

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// The functions and relations that some statements have named.
class CodeNames {
  public:
    // Adds the functions and relations that a statement names. For a DO block, adds every word.
    void add_statement(const Classification &what, std::string_view text);
    void add_words(std::string_view text);
    // Returns the effects of all these names (CatalogFacts::effects_of_name()).
    uint32_t effects(const CatalogFacts &facts) const;
    bool empty() const { return written_.empty(); }
    // Whether a statement has called a user's function by name, or had code of its own.
    bool has_code() const { return has_code_; }
    void carry(StateArchive &archive);

  private:
    static constexpr size_t kMaxNames = 10000; // beyond this limit, the names have the effects of any name

    void add(std::string_view name, bool written);

    std::map<std::string, bool, std::less<>> written_; // for each name: whether a statement may have written it
    bool has_code_ = false;
};

// The DDL of a transaction, which the other sessions learn of when the transaction ends.
struct PendingDdl {
    DdlChange::Reach reach = DdlChange::Reach::nothing;
    std::vector<TableKey> touched; // CatalogFacts::keys_for_ddl() of the names in DdlChange
    std::vector<TableKey> redefined;
    std::vector<TableKey> writes_redefined;
    bool brings_state = false; // defines code that may leave state in a session
    bool keeps_state = false;  // state that no probe finds
    bool hides_state = false;  // and a probe finds that state only with a new snapshot

    bool redefines() const {
        return reach == DdlChange::Reach::any_object || !redefined.empty() || !writes_redefined.empty();
    }
    void add(const DdlChange &change, const CatalogFacts &facts);
};

// The answer to catalog_digest_query().
struct CatalogDigest {
    std::string digest;
    bool login_trigger = false;
};

class Database {
  public:
    // `number` differs for each Database of a worker. `qualified_name` also names the server, if that is a plain one.
    Database(uint32_t number, std::string name, std::string qualified_name, const SharedState &shared);
    const std::string &name() const { return name_; }
    const std::string &qualified_name() const { return qualified_name_; }

    CatalogFacts facts; // up to date only if is_current()
    CatalogVersionShm &version;

    // -- Following the other workers.
    bool is_current() const { return seen_version_ == version.version.load(std::memory_order_acquire); }
    uint64_t seen_version() const { return seen_version_; }
    uint64_t seen_definitions() const { return seen_definitions_; } // CatalogVersionShm::definitions
    // What direct DDL or a new snapshot means for the server connections.
    struct News {
        bool noticed = false;       // code was changed directly at the server; the snapshot may still be missing
        bool renew = false;         // code may have run on them without the right probe
        bool bypassed = false;      // that code was changed directly at the server
        int64_t after_ms = 0;       // and after this time
        size_t probed_settings = 0; // only so many of custom_settings were probed until now
    };
    // Takes the newest shared snapshot, and the DDL since. `rules` is a hash of the configuration that a snapshot
    // depends on.
    News follow(uint64_t rules);
    // Makes the statements unknown that can reach DDL whose commit is under way. They may run its code before
    // publish().
    void announce(const PendingDdl &ddl);
    // Tells all workers of DDL that has ended.
    void publish(const PendingDdl &ddl);

    // -- Reading the catalog. One worker at a time does so.
    // Whether the snapshot covers the DDL that had ended at this time.
    bool covers(int64_t time_us) const { return facts.loaded() && facts.snapshot().read_us > time_us; }
    // For the catalog of standby sessions: outdates the facts if a server that has all commits up to `replayed_us` has
    // got new DDL from the primary.
    void follow_replay(int64_t replayed_us);
    // Whether a statement that ended at this time may have run DDL with hidden state, which is not published yet.
    bool awaits_commit(int64_t ended_us) const;
    bool wants_read() const { return wants_read_; }
    // Returns true if the pool is to send the catalog query now. The query may wait for a budget; start_read() does
    // not.
    bool start_wanted_read(int64_t now_ms);
    // Returns false if another connection is running the query.
    bool start_read(int64_t now_ms);
    bool is_reading() const { return reads_under_way_ > 0; }
    bool has_just_failed(int64_t now_ms) const { return now_ms < failed_until_ms_; }
    // Whether a lock has stopped the catalog query for so long that no session waits for a snapshot any more.
    bool is_locked(int64_t now_ms) const;
    // One of these ends each started read. Call follow() before and after finish_read().
    void finish_read(CatalogSnapshot snapshot, uint64_t rules, int64_t now_ms);
    enum class ReadFailure : uint8_t { none, locked, other };
    void abandon_read(int64_t now_ms, ReadFailure failure);
    void postpone_read(); // the next free connection runs the query, without waiting for the budget again

    void note_use() { used_ = true; } // a session wants a server connection
    bool is_used() const { return used_; }
    void note_unknown_use() { hinders_ = true; } // a statement runs without facts
    void suspect_facts(int64_t now_ms);          // the facts seem outdated by an unreported change

    // -- The check, which confirms the facts by comparing the catalog's digest with the snapshot's. Any worker's check
    // counts for all. `primary` says which server is asked: a standby's answer counts only for reads on standbys.
    static constexpr int64_t kCheckGraceMs = 900; // the facts expire this long after a check has become due
    // `longest_ms` is relcache_expire.
    int64_t check_due_ms(bool primary, int64_t longest_ms) const;
    // Returns false if another connection is running the check, or if the last check has just ended.
    bool start_check(bool primary, int64_t now_ms);
    bool is_being_checked(int64_t now_ms) const { return now_ms < version.checking_until_ms.load(); }
    bool awaits_primary() const { return checks_of_primary_ > 0; }
    // One of these ends each started check. `answer` is null if the query has failed. Call follow() before and after.
    void take_check(bool primary, int64_t sent_ms, int64_t now_ms, const CatalogDigest *answer);
    void abandon_check(bool primary); // the next connection runs the check at once
    // While the facts are expired, all statements are unknown. Call follow() afterwards.
    void set_expired(bool expired);
    bool is_expired() const { return expired_; }
    bool has_login_trigger() const { return login_trigger_; }
    // Whether the snapshot shows what the login trigger does.
    bool knows_login_trigger() const { return facts.snapshot().login_trigger && !is_outdated_by(version.hidden_us); }
    // Whether there is a login trigger that may have one of these effects.
    bool login_trigger_may(uint32_t effects) const {
        const CatalogSnapshot &snapshot = facts.snapshot();
        return login_trigger_ &&
               (!snapshot.login_trigger || (snapshot.uses[snapshot.login_triggers].effects & effects) != 0);
    }

    // -- Custom settings. PostgreSQL lists them nowhere, so the probe (probe.h) must ask for each by name.
    std::vector<std::string> custom_settings;  // names (with a dot) that statements or functions set in this database
    bool add_custom_setting(std::string name); // returns false if there are too many names; no probe asks for this one
    // Adds names from the texts of functions. They may exceed the limit for the names in clients' statements.
    void add_settings_of_functions(const std::vector<std::string> &names);
    // The same for the names in DDL, which all workers get with the DDL's marks.
    void share_settings(const std::vector<std::string> &names);
    bool too_many_settings = false; // functions set more than a probe can ask for

    SequenceReaders sequence_readers;
    SequenceSources sequence_sources;
    // Whether a session with these startup settings may call currval() or lastval(): another session with the same
    // settings (the same application) has done so, or an object in the catalog calls them.
    bool reads_sequence_values(const ParameterSetRef &startup) const;
    // What any client of the database has asked for, in any worker, or an object in the catalog may ask for.
    SequenceReads sequence_reads() const {
        return facts.reads_sequence_values() ? SequenceReads::any
                                             : static_cast<SequenceReads>(version.sequence_reads.load());
    }
    void note_sequence_reads(SequenceReads asked) { raise_time(version.sequence_reads, static_cast<int64_t>(asked)); }
    // Keeps reads on the primary until a standby has all commits so far, because some may have marked the wrong tables.
    void note_unmarked_writes();

  private:
    bool is_outdated_by(const std::atomic<int64_t> &time_us) const { return !covers(time_us.load()); }
    uint64_t check_key(bool primary, const std::string &digest) const;
    int64_t confirmed_ms(bool primary) const;
    int64_t check_interval_ms() const;
    News take(CatalogSnapshot snapshot);
    void mark_redefined(const PendingDdl &ddl, int64_t now_us);
    bool note_difference(const std::string &digest, int64_t now_ms);
    void note_bypass(int64_t time_us);
    void take_shared_settings();
    void forget_sequences_since(int64_t time_us);

    const std::string name_;
    const std::string qualified_name_;
    int64_t replayed_ddl_us_ = 0; // see follow_replay()
    const SharedState &shared_;
    const uint64_t key_;
    uint64_t seen_version_ = UINT64_MAX;
    uint64_t seen_definitions_ = 0;
    uint64_t seen_snapshot_ = 0;
    int64_t seen_bypass_us_ = 0;
    std::unique_ptr<CatalogSnapshot> just_read_; // from finish_read() until follow()

    bool used_ = false;      // since this worker last read the catalog
    bool hinders_ = false;   // since the snapshot was taken, a statement has run without facts
    bool suspected_ = false; // see suspect_facts()
    bool urgent_ = false;    // the next catalog query waits for nothing
    bool wants_read_ = true;
    int reads_under_way_ = 0;
    int64_t retry_ms_ = 0; // when to ask for the budget again
    int64_t failed_until_ms_ = 0;

    struct Checks {
        int64_t confirmed_ms = 0; // by this worker
        int64_t next_ms = 0;      // no check is sent before this time
    };
    Checks &checks(bool primary) { return primary ? of_primary_ : of_standbys_; }
    Checks of_primary_;
    Checks of_standbys_;
    int checks_of_primary_ = 0; // under way
    bool expired_ = false;
    bool checked_once_ = false;
    bool login_trigger_ = false;
};

} // namespace pgbalancer
