// conditions.h: the facts about a server that can hinder a failover, a switchover, a recovery or a restart.
//
// A condition is one row of the table kConditions in conditions.cpp: what is asked, which operations it hinders,
// the message and the hint. The health process asks every server and stores the answers in shared memory. Health and
// the forecast judge those answers; the operations, `init` and `check --online` ask again. Nothing here does I/O.
//
// A *danger* is a problem that will stop the server if it lasts, because the disk fills or the transaction IDs run out.
// It need not hinder an operation. `why`, health and the metrics name it.
#pragma once

#include "config/config.h"
#include "shm/shared_state.h"

#include <map>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// pgbalancer's value of default_transaction_read_only on a former primary (failover/former_primaries.h). PostgreSQL
// reads it as true, and the spelling tells it from an operator's.
inline constexpr std::string_view kOwnReadOnly = "tru";
// Answers "own" for that value, otherwise "true", "false" or no row. It reads the configuration files, because
// pgbalancer's own connections override the setting.
inline constexpr std::string_view kReadOnlyQuery =
    "SELECT CASE setting WHEN 'tru' THEN 'own' ELSE (setting ~* '^(on|t|y|1)')::text END FROM pg_file_settings "
    "WHERE name = 'default_transaction_read_only' ORDER BY seqno DESC LIMIT 1";

// Bit flags for the operations that a node's problem hinders.
enum Hindrance : unsigned {
    kHindersFailoverTo = 1 << 0,          // a failover does not promote this standby
    kHindersWritesAfterFailover = 1 << 1, // clients could not write after a failover to this standby
    kHindersSwitchoverTo = 1 << 2,        // a switchover does not promote this standby
    kHindersSwitchoverFrom = 1 << 3,      // this primary cannot become a standby
    kHindersFollowing = 1 << 4,           // this standby cannot follow another primary
    kHindersRecovery = 1 << 5,
    kHindersRestart = 1 << 6,
    kHindersCommits = 1 << 7,       // commits on this primary wait or fail now
    kHindersEveryFailover = 1 << 8, // no failover can begin; reported as a problem of the primary
    kHindersConfirming = 1 << 9,    // as a standby, this node does not confirm commits as it is meant to
    kHindersKeepingWal = 1 << 10,   // too little WAL is kept for this node, or the node keeps too much
    kHindersUpdates = 1 << 11,      // an update of PostgreSQL's package does not restart this server
};

// A server's answers by condition name. A missing key means no answer. An empty value means NULL or an empty text.
using Answers = std::map<std::string, std::string, std::less<>>;

struct ServerAnswers {
    bool present = false; // the server answers and belongs to this cluster
    NodeRole role = NodeRole::unknown;
    Answers answers = {}; // a server that is down keeps its last answers
};

struct ClusterAnswers {
    const Config &config;
    const SharedState *shared = nullptr;   // null in a command-line tool, which has no shared memory
    int primary = -1;                      // index of the primary, or of the one that was lost; -1 = not known
    std::vector<ServerAnswers> nodes = {}; // same order as config.backends
};

struct Problem {
    int node = -1; // index in config.backends
    std::string_view condition;
    unsigned hinders = 0;
    bool warning = false; // the problem is reported to the operator, but does not stop an operation
    std::string message;  // without the node's name
    std::string hint;
    std::optional<WaitCause> danger = {};

    bool prevents(unsigned hindrances) const { return !warning && (hinders & hindrances) != 0; }
    std::string text() const { return hint.empty() ? message : fmt::format("{} ({})", message, hint); }
};

// Selects the conditions that a query includes in addition to the cheap ones that any user may read.
struct QueryScope {
    bool superuser = true;
    bool costly = true;
    bool monitor = false; // the user has pg_monitor; see may_monitor()
};
// Returns the names of the conditions in `scope` that a server is asked about.
std::vector<std::string_view> conditions_in(QueryScope scope);
// These return one SQL statement, whose result has a row with each condition's name and answer, and a row with the
// server's role. If the server refuses a part of it, the caller can ask for each condition separately.
std::string conditions_query(const BackendConfig &server, std::span<const std::string_view> conditions);
std::string conditions_query(const BackendConfig &server, QueryScope scope);
Answers read_answers(std::span<const std::vector<std::string>> rows);
// The role that the server had when it answered.
NodeRole reported_role(const Answers &answers);

// Returns true if the user that has got these answers may be asked the conditions that need pg_monitor.
bool may_monitor(const Answers &answers);

// Returns true if the server is a standby without primary_conninfo, which therefore reads only the archive.
bool has_no_source(const Answers &answers);
// Returns true if the primary has WAL receivers, but none with the standby's name: it streams from another server.
bool is_cascading(const Answers &standby, const Answers &primary);

// Returns the application_name that the standby has told, or else the one that pgbalancer would give it.
std::string streaming_name(const BackendConfig &server, const Answers &answers);
// Returns why synchronous_mode would not work, or an empty text.
std::string why_no_synchronous_mode(const ClusterAnswers &cluster);
// Returns the indexes of the standbys that synchronous_mode must rename, because they share a default name.
std::vector<int> standbys_to_name(const ClusterAnswers &cluster);

// For use_slots, by the last answers. Returns true if the node does not stream, and its slot on the primary keeps no
// WAL.
bool has_empty_slot(const SharedState &shared, int node);
// Returns the name of another WAL receiver that uses the node's slot on the primary, or an empty text.
std::string other_user_of_slot(const SharedState &shared, int node);

// Returns true if `command` uses backend_data_directoryN, and the server has found another server's data there.
bool would_touch_other_directory(const std::string &command, const BackendConfig &server, const Answers &answers);

// The answers that the health process has stored.
ClusterAnswers last_answers(const SharedState &shared, const Config &config);
Answers last_answers(const SharedState &shared, int node);
// Writes the answers to shared memory, omitting those that do not fit. Only the health process may call this.
void store_answers(SharedState &shared, int node, const Answers &answers);

// Returns all problems, ordered by node and then by table row. A problem lists only the operations that pgbalancer may
// perform on that node in its current role.
std::vector<Problem> find_problems(const ClusterAnswers &cluster);

// The dangers that the table has.
std::vector<WaitCause> all_dangers();

// Returns false for a problem that hinders only a switchover, if neither switchover nor failover is configured.
bool concerns_operator(const Config &config, const Problem &problem);

// The hindrances that keep an automatic failover from promoting a standby.
unsigned failover_bars(const Config &config);

// Says what stopping this standby would cause, and what to do first: that commits would hang, or that nothing keeps
// its WAL. Judges the last answers. The text has less than 350 bytes, and is empty if there is nothing to say.
std::string absence_warnings(const SharedState &shared, const Config &config, int node);

// The texts of the node's problems that prevent one of `hindrances`, joined; empty if there is none.
std::string obstacle_of(std::span<const Problem> problems, int node, unsigned hindrances);

// The problems that make health `degraded`: commits wait now, a node is losing its WAL, or a failover, synchronous
// replication or an update would not work as configured.
inline constexpr unsigned kDegradesHealth = kHindersCommits | kHindersFailoverTo | kHindersFollowing |
                                            kHindersEveryFailover | kHindersConfirming | kHindersKeepingWal |
                                            kHindersUpdates;

} // namespace pgbalancer
