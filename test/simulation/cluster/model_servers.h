// model_servers.h: the simulated time and chance, PostgreSQL servers reduced to their WAL, and the ledger of commits.
//
// A standby streams only while its WAL is a prefix of its source's. There is no WAL archive, no WAL is ever removed,
// and every record is flushed at once.
#pragma once

#include "common/log.h"
#include "common/text.h"
#include "pgclient/conninfo.h"
#include "pgclient/server_text.h"
#include "shm/node_layout.h"

#include <algorithm>
#include <bit>
#include <cstdint>
#include <fmt/core.h>
#include <functional>
#include <initializer_list>
#include <map>
#include <memory>
#include <optional>
#include <random>
#include <string>
#include <vector>

namespace pgbalancer::test {

constexpr int64_t kMs = 1000;
constexpr int64_t kSecond = 1'000'000;
constexpr uint64_t kSystemIdentifier = 7;

// What clock_gettime() returns in this program, in microseconds. 0 = the real time.
inline int64_t now_us = 0;

// Adds a line to the trace, which is the log.
#define TRACE(...)                                                                                                     \
    do {                                                                                                               \
        if (log_enabled(LogLevel::notice)) {                                                                           \
            log_fields(LogLevel::notice, "*** " + fmt::format(__VA_ARGS__), {});                                       \
        }                                                                                                              \
    } while (0)

// The same seed gives the same numbers with every standard library.
class Chance {
  public:
    explicit Chance(unsigned seed) : engine_(seed) {}
    int below(size_t limit) { return static_cast<int>(engine_() % limit); }
    bool percent(int probability) { return below(100) < probability; }
    int64_t one_of(std::initializer_list<int64_t> values) { return values.begin()[below(values.size())]; }

  private:
    std::mt19937 engine_;
};

// A server's name is its host name and its application_name.
inline std::string name_of_server(int number) { return "server" + std::to_string(number); }
// Returns -1 if the text names no server.
inline int number_of_server(std::string_view name) { return name.starts_with("server") ? name.back() - '0' : -1; }

using Settings = std::map<std::string, std::string>;
constexpr const char *kConninfo = "primary_conninfo";
constexpr const char *kStandbyNames = "synchronous_standby_names";

struct WalRecord {
    uint32_t id = 0; // unique among all servers
    uint32_t timeline = 1;
    uint64_t end_lsn = 0;
    bool by_hand = false; // the record's timeline, or an earlier one, began with a promotion by hand
    bool is_shutdown = false;
};

// What a snapshot of a server's disk holds.
struct DataDirectory {
    std::vector<WalRecord> wal = {{.end_lsn = 0x3000060}};
    size_t replayed = 1;          // number of records
    bool is_standby = true;       // standby.signal exists
    Settings altered;             // postgresql.auto.conf
    uint32_t newest_timeline = 1; // of the history files
};

// A session of synchronous_mode. Its server and its client share it, because either may end first.
struct KeeperSession {
    bool has_ended = false;
    bool is_watcher = false;
    int64_t began_us = now_us;
    int64_t asked_us = 0;
    std::optional<std::string> change; // a value for ALTER SYSTEM that is on its way
    int64_t arrives_us = 0;
};

struct Server {
    enum State { down, starting, up };

    DataDirectory data;
    State state = up;
    bool in_recovery = true;
    Settings loaded;         // as sessions see them
    bool must_load = false;  // a reload has been requested
    bool must_apply = false; // replication has not noticed `loaded` yet, which gives the next four fields
    int source = -1;
    std::string hosts; // with target_session_attrs=read-write, the source is the first primary among these
    SynchronousNames synchronous;
    bool is_quorum = false;
    bool commits_wait = false;       // the checkpointer has loaded a list of synchronous standbys
    int64_t checkpoint_until_us = 0; // until then, the checkpointer loads nothing
    std::vector<std::shared_ptr<KeeperSession>> keepers;
    int connections = 0;          // that the WAL receiver has attempted
    int64_t stalled_until_us = 0; // the receiver stays connected, but gets no WAL
    bool receives = false;
    int64_t heard_us = 0;          // when the WAL receiver got its last message
    bool has_asked_for_wal = true; // false after a start, until the standby has replayed its own files
    int64_t replay_waits_until_us = 0;
    bool is_promoting = false;
    uint64_t promoted_lsn = 0;
    int64_t started_us = 1;
    int64_t restart_ends_us = 0;  // until then, a restart_command is going to start this stopped primary
    int64_t boots_at_us = 0;      // 0 = the server stays as it is
    int64_t cut_off_until_us = 0; // no WAL reaches the server
    int64_t stuck_until_us = 0;   // no promotion finishes
    std::optional<DataDirectory> snapshot;

    std::string setting(const std::string &name) const { return loaded.contains(name) ? loaded.at(name) : ""; }
    bool is_primary() const { return state == up && !in_recovery; }
    bool is_standby() const { return state == up && in_recovery; }
    const WalRecord &last() const { return data.wal.back(); }
    const WalRecord &last_replayed() const { return data.wal[data.replayed - 1]; }
    bool has(size_t index, uint32_t id) const { return index < data.wal.size() && data.wal[index].id == id; }
    bool has_all_of(const Server &other) const { return has(other.data.wal.size() - 1, other.last().id); }

    // The answer to kServerStatusQuery.
    ServerStatus status() const {
        const bool hides = in_recovery && !has_asked_for_wal;
        return {.in_recovery = in_recovery,
                .receives = receives,
                .may_have_more = hides,
                .may_promote = true,
                .timeline = last().timeline,
                .system_identifier = kSystemIdentifier,
                .received_lsn = !in_recovery ? promoted_lsn : (hides ? last_replayed() : last()).end_lsn,
                .replayed_lsn = !in_recovery ? promoted_lsn : last_replayed().end_lsn};
    }

    // The history file of the server's newest timeline.
    std::string history_file() const {
        std::string text;
        for (size_t i = 1; i < data.wal.size(); i++) {
            if (const WalRecord &before = data.wal[i - 1]; before.timeline != data.wal[i].timeline) {
                text += fmt::format("{}\t0/{:X}\tno recovery target specified\n", before.timeline, before.end_lsn);
            }
        }
        return text;
    }
};

struct Commit {
    size_t index = 0; // in the WAL
    uint32_t id = 0;
    uint64_t lsn = 0;
    int server = 0;
    int64_t acknowledged_us = 0;
    unsigned confirmed_by = 0; // a bit for each standby that the commit has waited for
    unsigned recorded_on = 0;  // a bit for each standby whose position after the commit pgbalancer has had time to save
    bool is_direct = false;    // written past pgbalancer, on a server that was promoted by hand
    bool is_recorded = false;  // pgbalancer has had time to save a position after the commit
    bool may_be_missed = false; // a primary may lack the commit, but its last copy must stay
    bool may_be_lost = false;
};

// The servers, with what must not be lost. The first broken invariant is kept in `violation`.
class Servers {
  public:
    // `standby_names` is synchronous_standby_names in every server's postgresql.conf.
    Servers(Chance &chance, int count, std::string standby_names)
        : standby_names(std::move(standby_names)), chance_(chance), servers_(static_cast<size_t>(count)),
          count_(count) {
        servers_[0].in_recovery = servers_[0].data.is_standby = false;
        for (int i = 0; i < count; i++) {
            servers_[i].started_us = now_us - kSecond - i;
            if (i > 0) {
                set_source(i, 0);
            }
            load(i);
            apply(i);
        }
    }

    const std::string standby_names;
    unsigned requested_recoveries = 0; // a bit for each server whose own commits an operator has given up
    int overwrites = 0;
    int64_t promotions_fail_until_us = 0;
    bool has_slow_restarts = false;
    bool has_late_statements = false;
    bool keeps_commits = !standby_names.empty(); // acknowledged commits enter the ledger
    std::string violation;
    std::vector<Commit> ledger;

    std::optional<Commit> last_acknowledged;
    int64_t link_cut_until_us = 0;                // nothing passes between the sites
    std::function<void(int number)> on_promotion; // an operation is about to make this standby a primary

    int count() const { return count_; }
    // Includes the servers of the other site, which come last.
    int total() const { return static_cast<int>(servers_.size()); }
    bool are_linked(int one, int other) const {
        return (one < count_) == (other < count_) || now_us >= link_cut_until_us;
    }
    void add_to_other_site() { servers_.emplace_back().started_us = now_us - 2 * kSecond - total(); }
    Server &operator[](int number) { return servers_[static_cast<size_t>(number)]; }

    void violate(const std::string &what) {
        if (violation.empty()) {
            violation = what;
            TRACE("VIOLATION: {}", what);
            (void)log_configure({.file = {}, .level = LogLevel::fatal}); // ends the trace
        }
    }

    // ---- What servers do by themselves ----

    void turn() {
        for (int i = 0; i < total(); i++) {
            Server &server = servers_[i];
            serve_keepers(i);
            if (server.must_load) {
                load(i);
            }
            apply(i);
            if (server.state == Server::down && server.boots_at_us != 0 && now_us >= server.boots_at_us) {
                start(i);
            } else if (server.state == Server::starting && chance_.percent(70)) {
                finish_start(i);
            } else if (server.is_primary() && chance_.percent(3)) {
                append(i); // a checkpoint, or vacuum
            }
        }
        for (int i = 0; i < total(); i++) {
            if (servers_[i].is_standby()) {
                run_standby(i);
            }
        }
    }

    void serve_keepers(int number) {
        Server &server = servers_[number];
        std::erase_if(server.keepers, [&](const std::shared_ptr<KeeperSession> &session) {
            const bool is_closed = session.use_count() == 1;
            if (session->change && !session->has_ended && now_us >= session->arrives_us) {
                TRACE("server {} gets the list '{}'", number, *session->change);
                server.data.altered[kStandbyNames] = *std::exchange(session->change, std::nullopt);
                server.must_load = server.must_load || (is_closed && chance_.percent(70)); // an unrelated reload
            }
            return session->has_ended || (is_closed && !session->change);
        });
    }

    Commit append(int number) {
        Server &server = servers_[number];
        WalRecord record = server.last();
        record.id = ++last_id_;
        record.is_shutdown = false;
        record.end_lsn += chance_.one_of({120, 120, 400, 9000});
        server.data.wal.push_back(record);
        server.data.replayed = server.data.wal.size();
        return {.index = server.data.wal.size() - 1, .id = record.id, .lsn = record.end_lsn, .server = number};
    }

    bool streams(int standby, int source) const {
        const Server &server = servers_[standby];
        return server.is_standby() && server.receives && server.source == source;
    }

    int first_primary_among(std::string_view hosts) const {
        while (!hosts.empty()) {
            if (const int number = number_of_server(take_until(hosts, ',')); servers_[number].is_primary()) {
                return number;
            }
        }
        return -1;
    }

    int num_sync(int primary) const { return static_cast<int>(servers_[primary].synchronous.needed); }

    // Returns a bit for each standby that is `sync` or `quorum` in the primary's pg_stat_replication.
    unsigned synchronous_standbys(int primary) const {
        const Server &server = servers_[primary];
        unsigned standbys = 0;
        for (const std::string &name : server.synchronous.names) {
            const int listed = number_of_server(name);
            for (int i = 0; i < count(); i++) {
                const bool is_needed = server.is_quorum || std::popcount(standbys) < num_sync(primary);
                standbys |= (i == listed || name[0] == '*') && is_needed && streams(i, primary) ? 1U << i : 0;
            }
        }
        return standbys;
    }

    // Returns true, and enters the commit in the ledger, if enough standbys have it or its wait was canceled.
    bool acknowledge(Commit commit, bool is_canceled = false) {
        const unsigned standbys = synchronous_standbys(commit.server);
        for (int i = 0; i < count(); i++) {
            commit.confirmed_by |= (standbys >> i & 1) != 0 && holds(i, commit) ? 1U << i : 0;
        }
        if (!is_canceled && servers_[commit.server].commits_wait &&
            std::popcount(commit.confirmed_by) < num_sync(commit.server)) {
            return false;
        }
        commit.acknowledged_us = now_us;
        last_acknowledged = commit;
        if (keeps_commits) {
            ledger.push_back(commit);
        }
        return true;
    }

    // ---- What is done to servers ----

    void crash(int number) {
        Server &server = servers_[number];
        server.state = Server::down;
        server.receives = server.is_promoting = false;
        for (const auto &session : server.keepers) {
            session->has_ended = true;
        }
        for (Server &other : servers_) {
            other.receives = other.receives && other.source != number;
        }
    }

    // A primary writes a last checkpoint, and waits until its connected standbys have that.
    void shut_down(int number) {
        if (servers_[number].is_primary()) {
            append(number);
            servers_[number].data.wal.back().is_shutdown = true;
            for (int i = 0; i < total(); i++) {
                if (streams(i, number) && can_stream(i)) {
                    servers_[i].data.wal = servers_[number].data.wal;
                }
            }
        }
        crash(number);
    }

    void start(int number) {
        if (Server &server = servers_[number]; server.state == Server::down) {
            server.state = Server::starting;
            server.boots_at_us = server.restart_ends_us = 0;
            server.started_us = ++now_us;
        }
    }

    // The server's processes notice a reload one after another, at the latest in the next turn.
    void reload(int number) {
        servers_[number].must_load = true;
        if (chance_.percent(70)) {
            load(number);
            if (chance_.percent(70)) {
                apply(number);
            }
        }
    }

    void set_source(int standby, int source) {
        servers_[standby].data.altered[kConninfo] = "port=5432 host=" + name_of_server(source);
    }

    // The new timeline's number is only one more than any that this server knows.
    void promote(int number, bool by_hand) {
        Server &server = servers_[number];
        server.promoted_lsn = server.last().end_lsn;
        server.in_recovery = server.data.is_standby = server.is_promoting = server.receives = false;
        append(number);
        WalRecord &first = server.data.wal.back();
        first.timeline = ++server.data.newest_timeline;
        first.by_hand = first.by_hand || by_hand;
        TRACE("server {} leaves recovery at {:X}, on timeline {}", number, server.promoted_lsn, first.timeline);
        if (by_hand) {
            Commit direct = append(number);
            direct.is_direct = direct.may_be_missed = true;
            direct.acknowledged_us = now_us;
            ledger.push_back(direct);
        }
    }

    // Sets a stopped server back to its snapshot. A standby thereby breaks the promise that its confirmations gave,
    // which pgbalancer can notice only if it has recorded the standby's position.
    void restore(int number) {
        const Server before = servers_[number];
        servers_[number].data = *before.snapshot;
        for (Commit &commit : ledger) {
            if (before.has(commit.index, commit.id) && !holds(number, commit) &&
                (commit.recorded_on >> number & 1) == 0) {
                commit.may_be_missed = true;
                commit.may_be_lost =
                    commit.may_be_lost || (number != commit.server && copies(commit) <= num_sync(commit.server));
            }
        }
    }

    // Replaces the data of a stopped server with a copy of `source`, as pg_rewind or a base backup does. The server
    // keeps its settings.
    void overwrite(int number, int source) {
        const bool is_requested = (requested_recoveries >> number & 1) != 0;
        overwrites++;
        TRACE("server {} is overwritten from server {}", number, source);
        for (Commit &commit : ledger) {
            if (holds(number, commit) && !holds(source, commit)) {
                commit.may_be_lost = commit.may_be_lost || is_requested;
                if (!commit.may_be_lost && copies(commit) == 1) {
                    violate(fmt::format("the last copy of a commit is overwritten: {}", describe(commit)));
                }
            }
        }
        DataDirectory &data = servers_[number].data;
        Settings own = std::move(data.altered);
        data = servers_[source].data;
        data.altered = std::move(own);
        data.is_standby = true;
        set_source(number, source);
    }

    // ---- The ledger ----

    // An operator has chosen this server with --force.
    void give_up_what_lacks(int number) {
        for (Commit &commit : ledger) {
            commit.may_be_lost = commit.may_be_lost || !holds(number, commit);
        }
    }

    // A pgbalancer that does not know all servers has chosen this one.
    void excuse_what_lacks(int number) {
        for (Commit &commit : ledger) {
            commit.may_be_missed = commit.may_be_missed || !holds(number, commit);
        }
    }

    // Called when a pgbalancer would send writes to this server.
    void check_primary(int number) {
        for (Commit &commit : ledger) {
            if (holds(number, commit)) {
                commit.may_be_lost = commit.may_be_lost || commit.is_direct; // it has joined the cluster's history
            } else if (!commit.is_recorded && servers_[number].last().by_hand) {
                commit.may_be_missed = true;
            } else if (!commit.may_be_missed && !commit.may_be_lost) {
                violate(fmt::format("writes go to a server that lacks a commit: server {} lacks {}", number,
                                    describe(commit)));
            }
        }
    }

    bool holds(int number, const Commit &commit) const { return servers_[number].has(commit.index, commit.id); }

  private:
    int copies(const Commit &commit) const {
        return static_cast<int>(
            std::ranges::count_if(servers_, [&](const Server &server) { return server.has(commit.index, commit.id); }));
    }

    static std::string describe(const Commit &commit) {
        return fmt::format("the {}commit at {:X} of server {}", commit.is_direct ? "direct " : "", commit.lsn,
                           commit.server);
    }

    void load(int number) {
        Server &server = servers_[number];
        Settings files = server.data.altered;
        files.emplace(kStandbyNames, standby_names);
        server.must_load = false;
        server.must_apply = server.must_apply || files != server.loaded;
        server.loaded = std::move(files);
    }

    void apply(int number) {
        Server &server = servers_[number];
        if (std::exchange(server.must_apply, false)) {
            const std::string host = conninfo_address(server.setting(kConninfo))->host;
            const bool seeks_primary = server.setting(kConninfo).contains("read-write");
            const int source = !seeks_primary ? number_of_server(host) : host == server.hosts ? server.source : -1;
            server.hosts = seeks_primary ? host : "";
            server.receives = std::exchange(server.source, source) == source && server.receives;
            server.synchronous = parse_synchronous_names(server.setting(kStandbyNames));
            server.is_quorum = server.setting(kStandbyNames).starts_with("ANY");
        }
        if (now_us >= server.checkpoint_until_us) {
            server.commits_wait = server.synchronous.needed > 0;
        }
    }

    void finish_start(int number) {
        servers_[number].checkpoint_until_us = 0;
        load(number);
        apply(number);
        Server &server = servers_[number];
        server.state = Server::up;
        server.in_recovery = server.data.is_standby;
        server.has_asked_for_wal = false;
        server.promoted_lsn = 0;
        if (!server.in_recovery) {
            append(number); // the checkpoint at the end of crash recovery
        }
        TRACE("server {} is up as a {}, at {:X} on timeline {}", number, server.in_recovery ? "standby" : "primary",
              server.last().end_lsn, server.last().timeline);
    }

    bool reaches_source(int number) const {
        const Server &server = servers_[number];
        return server.source >= 0 && server.source != number && servers_[server.source].state == Server::up &&
               now_us >= server.cut_off_until_us && are_linked(number, server.source);
    }
    bool can_stream(int number) const {
        return reaches_source(number) && servers_[servers_[number].source].has_all_of(servers_[number]);
    }

    void run_standby(int number) {
        Server &server = servers_[number];
        DataDirectory &data = server.data;
        if (server.is_promoting && now_us >= server.stuck_until_us && chance_.percent(70)) {
            promote(number, false);
            return;
        }
        if (!server.receives && !server.hosts.empty()) {
            server.source = first_primary_among(server.hosts);
        }
        if (server.has_asked_for_wal && reaches_source(number)) {
            // A WAL receiver fetches the history files even if it cannot stream.
            data.newest_timeline = std::max(data.newest_timeline, servers_[server.source].last().timeline);
        }
        server.connections += server.receives ? 0 : 1;
        server.receives = server.has_asked_for_wal && can_stream(number) && (server.receives || chance_.percent(70));
        if (server.receives && server.loaded.contains("wal_receiver_timeout")) {
            server.heard_us = now_us; // the receiver has asked for a keepalive
        }
        if (server.receives && now_us >= server.stalled_until_us && chance_.percent(70) &&
            !server.has_all_of(servers_[server.source])) {
            server.heard_us = now_us;
            data.wal = servers_[server.source].data.wal;
        }
        if (now_us >= server.replay_waits_until_us && chance_.percent(80)) {
            data.replayed = data.wal.size();
            server.has_asked_for_wal = true;
        }
    }

    Chance &chance_;
    std::vector<Server> servers_;
    int count_;
    uint32_t last_id_ = 0;
};

// How one pgbalancer reaches the servers. Its nodes may be fewer than the servers, and in another order.
struct Network {
    Servers &servers;
    std::vector<int> server_of;            // by index in the node table; -1 = a reload has removed the node
    std::vector<int64_t> cut_off_until_us; // by server
    bool passes_commands = false;          // commands reach the machine of a server that is cut off
    bool misleads = false; // while a server is cut off, its address leads health checks to a standby that is no node

    int64_t check_timeout_us = 1500 * kMs;

    int nodes() const { return static_cast<int>(server_of.size()); }
    // Returns -1 if the server is no node.
    int node_of(int server) const {
        const auto node = std::ranges::find(server_of, server);
        return node == server_of.end() ? -1 : static_cast<int>(node - server_of.begin());
    }
    Server &server(int node) const { return servers[server_of[node]]; }
    bool reaches(int node) const { return reaches_server(server_of[node]); }
    bool reaches_server(int server) const {
        return now_us >= cut_off_until_us[server] && servers.are_linked(0, server);
    }
    bool answers(int node) const { return server_of[node] >= 0 && reaches(node) && server(node).state == Server::up; }
};

} // namespace pgbalancer::test
