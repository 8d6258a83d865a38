// node_selection.cpp: choosing the node for a session's next Query or batch, and keeping the router's inputs current.
#include "child/console/asker.h"
#include "child/pool/pool.h"
#include "child/protocol/batch_reader.h"
#include "child/server/server_connection.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "child/state/prepared_statement.h"
#include "child/state/statement_counts.h"
#include "child/state/statement_text.h"
#include "common/clock.h"
#include "common/log.h"
#include "common/masking.h"

#include <utility>

namespace pgbalancer {

namespace {

RoutingNeed unfit_batch() { return {.standby = false, .why = RouteReason::batch, .hintable = false}; }

} // namespace

// -- Choosing the node.

bool Session::ensure_server() {
    if (server_ != nullptr) {
        return true;
    }
    destination_.reconsider();
    destination_.go({.node = worker_.pools().primary(),
                     .reason = worker_.topology().any_standby() ? RouteReason::unreadable : RouteReason::single});
    return lease();
}

bool Session::ensure_server_for_query(const StatementRef &statement, std::string_view text, std::string_view message) {
    if (server_ == nullptr) {
        destination_.reconsider();
        if (worker_.topology().any_standby()) {
            RoutingNeed need = worker_.need_of(*statement, pool_->known().facts, text, *settings_.now());
            if (message.size() > BatchReader::kMaxBytes) {
                need.merge(unfit_batch());
            }
            choose_node(need, message.size());
            // Run such a SHOW outside the deferred transaction, so that later reads can still go to standbys.
            if (destination_.route().reason == RouteReason::not_shown && virtual_.deferred() &&
                shows_no_transaction_state(statement->what()) && worker_.pools().primary() >= 0) {
                destination_.choose_as_read(message.size());
            }
        } else {
            choose_single();
        }
    }
    return lease_chosen(message);
}

// Returns at once for all messages of a batch except the first, which is routed.
bool Session::ensure_server_for_batch(std::string_view data) {
    return (server_ != nullptr && !destination_.is_chosen() && !destination_.has_kept() && !server_->may_time_out()) ||
           route_batch(data);
}

[[gnu::noinline]] bool Session::route_batch(std::string_view data) {
    if (server_ == nullptr) {
        destination_.reconsider();
        if (worker_.topology().any_standby()) {
            RoutingNeed need;
            size_t bytes = 0;
            if (!look_ahead(data, need, bytes)) {
                return false;
            }
            choose_node(need, bytes);
        } else {
            choose_single();
        }
    }
    return lease_chosen(data);
}

bool Session::lease_chosen(std::string_view data) {
    if (server_ == nullptr && !lease()) {
        return false;
    }
    if (destination_.is_chosen()) {
        server_->begin_read(data.substr(0, destination_.left()));
        destination_.begin_read();
        return true;
    }
    const size_t kept = destination_.take_kept();
    if (kept > 0) {
        server_->keep_read(data.substr(0, kept));
    }
    if (server_->may_time_out() && !destination_.is_read()) {
        server_->begin_input_copy(data.data(), virtual_, kept > 0);
    }
    return true;
}

void Session::choose_node(const RoutingNeed &need, size_t bytes) {
    const Topology &nodes = worker_.topology();
    const LoadBalancing &how = worker_.routing().how();
    Route route;
    if (destination_.is_retried()) {
        route = {.node = nodes.primary(), .reason = RouteReason::retried};
    } else if (statements_.real_names()) {
        // The session uses the client's own statement names, which exist only on its own server connection.
        route = {.node = nodes.primary(), .reason = RouteReason::session};
    } else {
        RouteSession &memory = remember_state();
        if (memory.read_from >= 0 && nodes.standbys() > 1 && how.fresh) {
            memory.changed_us = worker_.last_change_us();
        }
        route = decide_route(need, memory, nodes, how, worker_.global_mark_us(), worker_.dice().roll());
        if (route.node != nodes.primary() && worker_.pools().out_of_reach(*pool_, route.node)) {
            route = {.node = nodes.primary(), .reason = RouteReason::unusable};
        }
        note_route(memory, route, nodes);
    }
    destination_.choose(route, nodes.primary(), bytes, need.standby && virtual_.none());
    virtual_.note_read(destination_.is_chosen() && need.queries);
}

void Session::choose_single() { destination_.go({.node = worker_.pools().primary(), .reason = RouteReason::single}); }

// Counts the route and starts timing, once per Query or batch. Call before sending. Returns the node's counters.
NodeCountersShm &Session::count_route() {
    NodeCountersShm &counters = worker_.shared().node_counters(worker_.index(), server_->node());
    if (destination_.note_sent()) {
        bump(counters.routed[static_cast<size_t>(destination_.route().reason)]);
        server_->note_batch_begin(worker_.turn_ms());
        if (const TableKey table = destination_.route().table; table != kNoTable) {
            NamedCountsShm &held = worker_.shared().counts_of(worker_.index(), Counted::held_reads);
            if (!held.count(table)) {
                held.add(table, pool_->database(), pool_->known().facts.table_name(table));
            }
        }
    }
    return counters;
}

void Session::count_statement_sent(const StatementRef &statement, std::string_view text) {
    count_statements(count_route(), statement->what());
    if (worker_.config().log_per_node_statement || worker_.config().notice_per_node_statement) {
        tell_route(text);
    }
}

// Implements log_per_node_statement and notice_per_node_statement, with pgpool's wording.
void Session::tell_route(std::string_view text) {
    constexpr size_t kLongestShown = 1024;
    NodeSnapshot node;
    (void)worker_.shared().read_node(server_->node(), node);
    const std::string reason = route_reason();
    const std::string where = "DB node id: " + std::to_string(node.id);
    const std::string what(text.substr(0, kLongestShown));
    if (worker_.config().log_per_node_statement) {
        log_at(LogLevel::log, "{} backend pid: {} reason: {} statement: {}", where, server_->server_pid(), reason,
               masked_statement(text, kLongestShown));
    }
    // A notice cannot be inserted in the middle of a server message.
    if (worker_.config().notice_per_node_statement && !server_->mid_reply()) {
        std::string out;
        append_notice(out, "NOTICE", "00000", where + " reason: " + reason + " statement: " + what);
        reply(out);
    }
}

std::string Session::route_reason() const { return describe_reason(destination_.route(), pool_->known().facts); }

// Sets the route of the next Query or batch, which stays on the current server connection.
void Session::note_tied() {
    if (server_ == nullptr || destination_.is_read() || !destination_.was_sent()) {
        return;
    }
    if (worker_.topology().any_standby()) {
        RouteSession tied;
        tied.tie = tie();
        destination_.go(decide_route({}, tied, worker_.topology(), worker_.routing().how(), 0, 0));
    } else {
        destination_.go(destination_.route());
    }
}

Tie Session::tie() const {
    if ((pins_ & kPinnedByMode) != 0) {
        return Tie::session_mode;
    }
    if (pins_ != kNotPinned) {
        return Tie::pinned;
    }
    return server_ != nullptr ? Tie::transaction : Tie::none;
}

Asker Session::asker() {
    RouteSession state = remember_state();
    state.tie = tie();
    return {.worker = worker_,
            .database = pool_->database(),
            .facts = catalog(),
            .settings = *settings_.now(),
            .lex_rules = settings_.lex_rules(),
            .client_encoding = settings_.client_encoding(),
            .route = state,
            .node = server_ != nullptr ? server_->node() : -1,
            .reported = *settings_.told()};
}

// Updates and returns what the router knows of the session: its settings, its ticket, and the isolation level of its
// deferred or next transaction.
RouteSession &Session::remember_state() {
    RouteSession &memory = destination_.memory();
    memory.defaults_us = pool_->defaults_us();
    memory.shown_lsn = own_ ? worker_.lsn_to_show(own_->settings.now().ticket) : 0;
    TransactionIsolation level = settings_.now()->default_isolation();
    if (level == TransactionIsolation::unspecified) {
        level = pool_->default_isolation();
    }
    switch (level) {
    case TransactionIsolation::read_uncommitted:
    case TransactionIsolation::read_committed: memory.isolation = DefaultIsolation::read_committed; break;
    case TransactionIsolation::repeatable_read: memory.isolation = DefaultIsolation::repeatable_read; break;
    default: memory.isolation = DefaultIsolation::serializable; break; // also if the level is not known yet
    }
    memory.announced = virtual_.deferred() ? announced_by(virtual_.begun_with()->statement()->what(), memory.isolation)
                                           : Announced::no_transaction;
    return memory;
}

RoutingNeed Session::need_of(const PreparedStatementRef &statement) {
    (void)effects_of(statement->statement()); // drops outdated catalog facts first
    return worker_.need_of(*statement->statement(), pool_->known().facts, statement->text(), *settings_.now());
}

// -- Routing a batch as a whole.

// Merges into `need` what the batch needs, up to Sync or to a Flush before any Bind; `bytes` gets the size examined.
// Stops early if the batch needs the primary, or if the client has stalled. Returns false to wait for the rest.
bool Session::look_ahead(std::string_view data, RoutingNeed &need, size_t &bytes) {
    ParsedAhead parsed;
    BatchReader reader(data);
    bool bound = false;
    bool portal = false; // a portal is bound and not executed yet
    bool executed = false;
    while (need.standby || (need.hintable && need.hint != RoutingHint::none)) {
        const BatchReader::Step step = reader.next();
        if (step == BatchReader::Step::incomplete && !intake_.is_cut()) {
            return false;
        }
        bytes = reader.bytes();
        FieldReader fields(reader.body());
        bool fits = step == BatchReader::Step::message;
        switch (fits ? reader.type() : '\0') {
        case 'S': return true;
        case 'H':
            if (!bound && reader.body().empty()) {
                return true;
            }
            fits = false; // after Flush, the client waits for answers before it sends the rest
            break;
        case 'P': {
            const std::string_view name = fields.string();
            const std::string_view text = fields.string();
            if (fits = fields.ok(); fits) {
                ahead_ = intern(text, fields.rest());
                need.merge(need_of(ahead_));
                fits = parsed.define(name, ahead_);
            }
            break;
        }
        case 'B': {
            // Only the unnamed portal fits. In a transaction, a named or partly read portal outlives Sync.
            const bool unnamed = fields.string().empty();
            bound = portal = true;
            fits = unnamed && merge_need_of(fields.string(), parsed, need);
            break;
        }
        case 'D': {
            const bool of_statement = fields.u8() == 'S';
            const std::string_view name = fields.string();
            fits = of_statement ? merge_need_of(name, parsed, need) : portal && name.empty();
            break;
        }
        case 'E': {
            const bool unnamed = fields.string().empty();
            fits = std::exchange(portal, false) && unnamed && (fields.u32() == 0 || virtual_.none());
            need.several |= std::exchange(executed, true);
            break;
        }
        case 'C': break;
        default: fits = false; break;
        }
        if (!fits || !fields.ok()) {
            need.merge(unfit_batch());
        }
    }
    return true;
}

// Adds the need of statement `name`. Returns false if the statement is unknown, or is prepared under the client's name.
bool Session::merge_need_of(std::string_view name, const ParsedAhead &parsed, RoutingNeed &need) {
    if (parsed.find(name) != nullptr) {
        return true; // the need was merged at the statement's Parse
    }
    const ClientStatement *named = statements_.find(name);
    if (named == nullptr || !named->statement || named->materialised) {
        return false;
    }
    need.merge(need_of(named->statement));
    return true;
}

// -- The end of a transaction, and of a lease.

void Session::end_transaction(bool committed) {
    note_transaction_end(destination_.memory(), worker_.routing().how());
    if (own_) {
        end_own_transaction(committed);
    }
}

ServerConnection *Session::detach() {
    ServerConnection *server = std::exchange(server_, nullptr);
    lease_.statements.mean_the_same();
    if (server != nullptr) {
        drop(worker_.counters().active_connections);
        worker_.topology().lease_ends(server->node());
        if (lease_.changes) { // the outcome is unknown, so assume that the changes were committed
            const int64_t now_us = monotonic_now_us();
            worker_.shared().note_write(now_us);
            raise_marks(*server, now_us);
            end_changes(*server);
        }
        if (lease_.footprint.may(kDdl)) { // the DDL may have been committed, too
            publish_ddl();
        }
        publish_altered_defaults(); // changed defaults may have been committed, too
    }
    return server;
}

} // namespace pgbalancer
