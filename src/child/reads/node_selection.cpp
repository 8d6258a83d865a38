// node_selection.cpp: choosing the node for a session's next Query or batch, and counting and logging the choice.
// The router (../routing/router.h) decides; this file collects its inputs.
#include "child/reads/row_limits.h"
#include "child/session/serving_worker.h"
#include "child/settings/leftover_settings.h"
#include "child/show/pooler_commands.h"
#include "child/state/statement_text.h"
#include "sql/statement_text.h"

#include <fmt/core.h>
#include <utility>

namespace pgbalancer {

namespace {

RoutingNeed unfit_batch() { return {.standby = false, .why = RouteReason::batch, .hintable = false}; }

inline CounterShm &counter_of(NodeCountersShm &counters, StatementVerb verb) {
    switch (verb) {
    case StatementVerb::select: return counters.selects;
    case StatementVerb::insert: return counters.inserts;
    case StatementVerb::update: return counters.updates;
    case StatementVerb::delete_: return counters.deletes;
    case StatementVerb::ddl: return counters.ddl;
    case StatementVerb::other: break;
    }
    return counters.others;
}

// Counts all statements of one text.
inline void count_statements(NodeCountersShm &counters, const Classification &what) {
    if (what.kind != StatementKind::multiple && what.kind != StatementKind::empty) {
        bump(counter_of(counters, what.verb));
        return;
    }
    for (size_t verb = 0; verb < what.verbs.size(); verb++) {
        if (what.verbs[verb] > 0) {
            bump(counter_of(counters, static_cast<StatementVerb>(verb)), what.verbs[verb]);
        }
    }
}

// Updates and returns what the router knows of the session: its settings, its ticket, and the isolation level of its
// deferred or next transaction.
RouteSession &update_route_state(Session &session) {
    RouteSession &memory = session.node_choice.memory();
    memory.defaults_us = session.pool()->defaults_us();
    memory.strict = session.pool()->settings().strict_reads;
    memory.stale = session.pool()->settings().stale_reads;
    if (const std::string *user = session.login.client_user()) {
        if (const UserConfig *entry = session.worker.config().find_user(*user);
            entry != nullptr && entry->read_your_writes) {
            memory.strict = entry->read_your_writes == ReadYourWrites::strict;
            memory.stale = entry->read_your_writes == ReadYourWrites::off;
        }
    }
    memory.visible_lsn = 0;
    memory.spreads_reads = false;
    if (const PoolerOptions::State *options = session.options.state()) {
        memory.visible_lsn =
            std::max(session.worker.required_lsn(options->settings.now().ticket), options->settings.awaited_lsn());
        memory.strict |= options->settings.now().strictness == Strictness::strict;
        memory.spreads_reads = options->settings.now().spread_reads;
    }
    TransactionIsolation level = session.settings.now()->default_isolation();
    if (level == TransactionIsolation::unspecified) {
        level = session.pool()->default_isolation();
    }
    switch (level) {
    case TransactionIsolation::read_uncommitted:
    case TransactionIsolation::read_committed: memory.isolation = DefaultIsolation::read_committed; break;
    case TransactionIsolation::repeatable_read: memory.isolation = DefaultIsolation::repeatable_read; break;
    default: memory.isolation = DefaultIsolation::serializable; break; // also if the level is not known yet
    }
    memory.stay_reason =
        session.database().login_trigger_may(kOpaque | kPinSession) ? StayReason::login_trigger : StayReason::none;
    memory.announced = session.transaction.deferred()
                           ? deferred_kind_of(session.transaction.begun_with()->statement()->what(), memory.isolation)
                           : DeferredKind::no_transaction;
    // A spread read is routed like the first read of a session. Otherwise, while anything is written, no other standby
    // would be known to be as fresh as the last one.
    if (memory.spreads_reads && memory.announced == DeferredKind::no_transaction) {
        memory.read_us = memory.seen_us = 0;
    }
    return memory;
}

// Whether a request that the primary serves should leave its transaction deferred; see may_set_leftovers().
bool precedes_custom_setting(Session &session, const RoutingNeed &need, RouteReason reason) {
    if (!may_set_leftovers(session, 1)) {
        return false;
    }
    // With one server, the router has not checked that the request may run apart from the rest of its transaction.
    const bool lacks_standby = reason >= RouteReason::single && reason <= RouteReason::unusable;
    return reason == RouteReason::balanced ||
           (lacks_standby && !need.several && !need.uses_now && need.hint == RoutingHint::none &&
            session.node_choice.memory().announced == DeferredKind::plain);
}

// Asks the router for the node of a request of `bytes` bytes. Returns false if the request waits for a standby.
bool choose_route(Session &session, RoutingNeed &need, size_t bytes) {
    const Topology &nodes = session.worker.topology();
    const LoadBalancing &how = session.worker.routing().balancing();
    const LocalSettings *local = session.transaction.local_settings();
    Route route;
    if (session.node_choice.is_retried()) {
        route = {.node = nodes.primary(), .reason = RouteReason::retried};
    } else if ((session.pins() & kPinnedByMode) != 0) { // the session has logged in without a server connection
        route = {.node = nodes.primary(), .reason = RouteReason::session_mode};
    } else if (need.sets_locally && local != nullptr && local->is_full()) {
        route = {.node = nodes.primary(), .reason = RouteReason::in_transaction};
    } else if (session.statements.real_names()) {
        // The session uses the client's own statement names, which exist only on its own server connection.
        route = {.node = nodes.primary(), .reason = RouteReason::session};
    } else {
        RouteSession &memory = update_route_state(session);
        ReplayWaits &waits = session.worker.replay_waits();
        const int64_t newest_mark_us = need.table_mark_us;
        const ReplayWaits::Read *resumed = waits.take_resumed(session);
        const uint64_t random = resumed != nullptr ? resumed->random : session.worker.rng().next();
        if (resumed != nullptr) {
            need.table_mark_us = std::min(need.table_mark_us, resumed->arrival_us);
        }
        if (memory.strict && need.queries) { // no standby is confirmed for a read that has just arrived
            need.arrival_us = resumed != nullptr ? resumed->arrival_us : INT64_MAX;
        }
        if (memory.read_from >= 0 && how.fresh &&
            (nodes.standbys() > 1 || nodes[memory.read_from].may_reach_other_than(memory.read_server))) {
            memory.changed_us = session.worker.last_change_us();
            // Behind one address, a session cannot stay with its standby, so any write would send its reads to the
            // primary. Only changes of the tables read count there. Other pgbalancers' changes leave no marks.
            if (how.by_table && nodes.standbys() == 1 && nodes[memory.read_from].servers.has_several() &&
                nodes.is_measured(nodes[memory.read_from]) && !session.worker.write_mandate().watched()) {
                memory.changed_us = std::min(memory.changed_us, newest_mark_us);
            }
        }
        route = decide_route(need, memory, nodes, how, session.worker.global_mark_us(), random);
        if (route.reason == RouteReason::stale || route.reason == RouteReason::ticket) {
            session.worker.note_missed_standby();
        }
        if (route.node != nodes.primary() &&
            !session.worker.pools().accepts_read(*session.pool(), route.node, route.reason == RouteReason::hint)) {
            route = {.node = nodes.primary(), .reason = RouteReason::unusable};
        }
        if ((route.table != kNoTable || route.may_improve || resumed != nullptr) &&
            waits.begin_wait(session, route, resumed != nullptr ? *resumed : ReplayWaits::Read{.random = random})) {
            return false;
        }
        note_route(memory, route, nodes);
    }
    session.node_choice.choose(route, nodes.primary(), bytes, need.only_reads() && session.transaction.none());
    // A busy table takes only this read to the primary, and the transaction stays deferred. But with pg_temp in the
    // search path, a read can create the temporary schema, which belongs to its transaction.
    if (session.transaction.deferred() && need.standby && !need.opens_on_primary && route.node >= 0 &&
        (route.table != kNoTable || precedes_custom_setting(session, need, route.reason)) &&
        !session.settings.searches_temp_schema()) {
        session.node_choice.choose_as_read(bytes);
    }
    session.transaction.note_read(session.node_choice.is_chosen() && need.queries);
    if (need.sets_locally && local == nullptr && session.node_choice.is_chosen()) {
        session.transaction.begin_local_settings(session.settings.reported());
    }
    return true;
}

StayReason stay_reason_of(const Session &session) {
    if ((session.pins() & kPinnedByMode) != 0) {
        return StayReason::session_mode;
    }
    if (session.pins() != kNotPinned) {
        return StayReason::pinned;
    }
    return session.server() != nullptr ? StayReason::transaction : StayReason::none;
}

RoutingNeed need_of(Session &session, const StatementRef &statement, std::string_view text, LocalScope scope) {
    return session.worker.need_of(*statement, session.database().facts, text, *session.settings.now(), scope,
                                  [&session] { return search_path_of(session); });
}

// Lets a standby run a SET in a deferred transaction, if the SET can be repeated there.
void allow_kept_setting(const Session &session, CachedStatement &statement, std::string_view text, RoutingNeed &need) {
    if (LocalSettings::can_keep(session, statement, text)) {
        need.standby = need.sets_locally = need.sets_for_session = true;
        need.queries = statement.what().only_queries;
    }
}

// Takes back what a statement's text has allowed, if its values do not allow it.
void check_set_values(const Session &session, RoutingNeed &need, const Classification &what, std::string_view text,
                      std::string_view values) {
    check_local_settings(need, what, text, values);
    if (what.only_queries && (what.effects & kSetsSetting) != 0 &&
        !LocalSettings::can_keep_call(session, text, values)) {
        need.merge({.standby = false, .why = RouteReason::session, .hintable = false});
    }
}

bool is_plain_commit(const Classification &what) {
    return what.kind == StatementKind::commit && (what.effects & kChain) == 0;
}

// Whether a COMMIT would leave a setting on the standby's connection.
bool commits_setting(const Session &session, const RoutingNeed &earlier) {
    const LocalSettings *local = session.transaction.local_settings();
    return earlier.sets_for_session || (local != nullptr && local->sets_for_session());
}

// Adds the need of one among several statements. A deferred transaction's COMMIT can end the block in which the standby
// runs the others, so it needs such a block.
void merge_need_of(Session &session, const StatementRef &statement, std::string_view text, LocalScope scope,
                   RoutingNeed &need) {
    (void)effects_of(session, statement); // drops outdated catalog facts first
    RoutingNeed own = scope != LocalScope::none && is_plain_commit(statement->what()) && !commits_setting(session, need)
                          ? RoutingNeed{.sets_locally = true}
                          : need_of(session, statement, text, need.sets_locally ? LocalScope::has_settings : scope);
    if (own.why == RouteReason::session && scope != LocalScope::none) {
        allow_kept_setting(session, *statement, text, own);
    }
    need.merge(own);
}

void merge_need_of(Session &session, const PreparedStatement &statement, RoutingNeed &need) {
    merge_need_of(session, statement.statement(), statement.readable_text(), session.transaction.local_scope(), need);
}

// Returns the need of a Query in a deferred transaction, taking its statements like those of a batch.
RoutingNeed need_of_statements(Session &session, std::span<const std::string_view> texts, LocalScope scope) {
    RoutingNeed need{.standby = !texts.empty(), .several = true};
    bool committed = false;
    for (size_t i = 0; i < texts.size() && need.standby; i++) {
        const StatementRef statement = classify_for(session, texts[i]);
        if (statement->what().kind != StatementKind::empty) {
            need.standby = !std::exchange(committed, is_plain_commit(statement->what()));
            merge_need_of(session, statement, texts[i], scope, need);
            check_set_values(session, need, statement->what(), texts[i], {});
        }
    }
    return need;
}

// Whether a server may refuse a parsed text before it runs any statement, for its encoding or for an escape.
bool may_be_refused_whole(const Session &session, std::string_view text) {
    const std::string *encoding = session.settings.reported()->find("server_encoding");
    const bool is_unconverted = session.settings.uses_utf8() && encoding != nullptr && *encoding == "UTF8";
    return text.contains('\\') || !(is_unconverted ? is_utf8(text) : std::ranges::all_of(text, is_ascii));
}

// Whether need_of_statements() may allow a standby.
bool may_read_in_block(const Classification &what) {
    return what.kind == StatementKind::multiple && !what.writes_relations && what.hint == RoutingHint::none &&
           !what.hint_ticket && (what.effects & (kDdl | kLocks)) == 0;
}

struct LeadingBegin {
    std::string_view text;
    StatementRef statement;
    RoutingNeed need; // of the other statements
};

// Returns the BEGIN with which a Query starts, if it can be deferred and a standby may run the other statements.
std::optional<LeadingBegin> leading_begin(Session &session, const Classification &what, std::string_view text) {
    if (session.server() != nullptr || !session.transaction.none() || !session.has_standbys() ||
        !may_read_in_block(what) || text.size() > kLongestRead || may_be_refused_whole(session, text)) {
        return {};
    }
    const std::vector<std::string_view> texts = split_statements(text, session.settings.lex_rules());
    const std::string_view first = texts.empty() ? "" : texts[0];
    StatementRef begin = classify_for(session, first);
    if (!DeferredTransaction::can_defer(session, begin->what(), first) || !std::ranges::all_of(first, is_ascii) ||
        deferred_kind_of(begin->what(), update_route_state(session).isolation) != DeferredKind::plain) {
        return {};
    }
    const RoutingNeed need = need_of_statements(session, std::span(texts).subspan(1), LocalScope::deferred);
    return need.standby ? std::optional(LeadingBegin{first, std::move(begin), need}) : std::nullopt;
}

RoutingNeed need_of_query(Session &session, const StatementRef &statement, std::string_view text) {
    text = statement->readable(text);
    RoutingNeed need = need_of(session, statement, text, session.transaction.local_scope());
    if (need.why == RouteReason::session && session.transaction.deferred()) {
        allow_kept_setting(session, *statement, text, need);
    }
    if (need.sets_locally) {
        check_set_values(session, need, statement->what(), text, {});
    }
    if (!need.standby && session.transaction.deferred() && may_read_in_block(statement->what()) &&
        need.why != RouteReason::refused) {
        RoutingNeed in_block = need_of_statements(session, split_statements(text, session.settings.lex_rules()),
                                                  session.transaction.local_scope());
        in_block.may_be_long |= need.may_be_long;
        need = in_block.standby ? in_block : need;
    }
    return need;
}

// Adds the need of statement `name`. Returns null if the statement is unknown, or is prepared under the client's name.
const PreparedStatement *merge_need_of(Session &session, std::string_view name, const ParsedAhead &parsed,
                                       RoutingNeed &need) {
    if (const PreparedStatementRef *statement = parsed.find(name)) {
        if (need.sets_locally) { // otherwise the need is the same as at the statement's Parse
            merge_need_of(session, **statement, need);
        }
        return &**statement;
    }
    const ClientStatement *named = session.statements.find(name);
    if (named == nullptr || !named->statement || named->has_client_name) {
        return nullptr;
    }
    merge_need_of(session, *named->statement, need);
    return &*named->statement;
}

// Merges the needs of a batch's messages. A standby gets the batch only if each portal is executed once, right after
// its Bind.
class BatchScan {
  public:
    BatchScan(Session &session, RoutingNeed &need) : session_(session), need_(need) {}

    // Reads up to Sync, or to a Flush before any Bind; `bytes` gets the size examined. Stops early if the batch needs
    // the primary, or if the client has stalled. Returns false to wait for the rest.
    bool read(std::string_view data, size_t &bytes) {
        BatchReader reader(data);
        while (need_.only_reads() || (need_.hintable && need_.hint != RoutingHint::none)) {
            const BatchReader::Step step = reader.next();
            if (step == BatchReader::Step::incomplete && !has_flush_ && !session_.buffer.is_cut()) {
                return false;
            }
            bytes = reader.bytes();
            const char type = step == BatchReader::Step::message ? reader.type() : '\0';
            FieldReader fields(reader.body());
            if (!fits(type, fields) || !fields.ok()) {
                need_.merge(unfit_batch());
            } else if (type == 'S' || (type == 'H' && bound_ == nullptr)) {
                break;
            }
        }
        return true;
    }

  private:
    bool fits(char type, FieldReader &fields) {
        switch (type) {
        case 'S': return !portal_ || session_.transaction.none(); // in a transaction, the portal outlives the batch
        case 'H': has_flush_ = true; return fields.rest().empty();
        case 'C': return true;
        case 'P': return !must_end_ && !portal_ && parse(fields);
        case 'B': return !must_end_ && !portal_ && bind(fields);
        case 'D':
            return fields.u8() == 'S'
                       ? !must_end_ && merge_need_of(session_, fields.string(), parsed_, need_) != nullptr
                       : portal_ == fields.string();
        case 'E': return std::exchange(portal_, std::nullopt) == fields.string() && execute(fields.u32());
        default: return false;
        }
    }
    bool parse(FieldReader &fields) {
        const std::string_view name = fields.string();
        const std::string_view text = fields.string();
        if (!fields.ok()) {
            return false;
        }
        session_.statements.last_scanned() = intern_statement(session_, text, fields.rest());
        merge_need_of(session_, *session_.statements.last_scanned(), need_);
        return parsed_.define(name, session_.statements.last_scanned());
    }
    bool bind(FieldReader &fields) {
        portal_ = fields.string();
        bound_ = merge_need_of(session_, fields.string(), parsed_, need_);
        if (bound_ != nullptr && need_.sets_locally) {
            check_set_values(session_, need_, bound_->statement()->what(), bound_->readable_text(), fields.rest());
        }
        return bound_ != nullptr;
    }
    bool execute(uint32_t row_limit) {
        CachedStatement &statement = *bound_->statement();
        const bool is_limited = row_limit != 0 && !session_.transaction.none() && obeys_row_limit(statement.what());
        need_.several |= std::exchange(has_executed_, true);
        need_.opens_on_primary |= is_limited && statement.row_limit_pause.length != 0; // or it might run there twice
        must_end_ = is_limited || is_plain_commit(statement.what());
        return !is_limited || !skips_standby_for_limit(statement);
    }

    Session &session_;
    RoutingNeed &need_;
    ParsedAhead parsed_;
    const PreparedStatement *bound_ = nullptr;
    std::optional<std::string_view> portal_; // bound and not executed yet
    bool has_executed_ = false;
    bool has_flush_ = false; // the client may await answers before it sends the rest
    bool must_end_ = false;  // no statement may follow
};

[[gnu::noinline]] bool route_batch(Session &session, std::string_view data) {
    if (session.server() == nullptr) {
        session.node_choice.reconsider();
        if (session.has_standbys() || may_set_leftovers(session, 1)) {
            RoutingNeed need;
            size_t bytes = 0;
            if (!BatchScan(session, need).read(data, bytes) || !choose_route(session, need, bytes)) {
                return false;
            }
        } else {
            choose_only_node(session);
        }
    }
    return session.lease(data);
}

// Implements log_per_node_statement and notice_per_node_statement, with pgpool's wording.
void log_route(Session &session, std::string_view text) {
    constexpr size_t kLongestShown = 1024;
    NodeSnapshot node;
    (void)session.worker.shared().read_node(session.server()->node(), node);
    const std::string reason = route_reason(session);
    if (session.worker.config().log_per_node_statement) {
        log_at(LogLevel::log, "DB node id: {} backend pid: {} reason: {} statement: {}", node.id,
               session.server()->server_pid(), reason, masked_statement(text, kLongestShown));
    }
    // A notice cannot be inserted in the middle of a server message.
    if (session.worker.config().notice_per_node_statement && !session.server()->mid_reply()) {
        std::string out;
        append_notice(
            out, "NOTICE", "00000",
            fmt::format("DB node id: {} reason: {} statement: {}", node.id, reason, text.substr(0, kLongestShown)));
        session.reply(out);
    }
}

} // namespace

RouteSession &route_state_of(Session &session) { return update_route_state(session); }

// Leases a connection to the primary, unless the session has one. Returns false if the session must wait.
bool ensure_server(Session &session) {
    if (session.server() != nullptr) {
        return true;
    }
    session.node_choice.reconsider();
    session.node_choice.set_route(
        {.node = session.primary(), .reason = session.has_standbys() ? RouteReason::unreadable : RouteReason::single});
    return session.request_server();
}

// Leases a connection for the batch in `data`. Returns false if the session must wait for it, or for more of the batch.
// Only the first message of a batch is routed.
bool ensure_server_for_batch(Session &session, std::string_view data) {
    return (session.server() != nullptr && !session.node_choice.is_chosen() && !session.node_choice.has_retry_bytes() &&
            !session.server()->wants_input_copy()) ||
           route_batch(session, data);
}

// Returns false if the Query waits for a standby.
bool route_query(Session &session, const StatementRef &statement, std::string_view text, size_t bytes) {
    RoutingNeed need = need_of_query(session, statement, text);
    if (bytes > BatchReader::kMaxBytes) {
        need.merge(unfit_batch());
    }
    if (!choose_route(session, need, bytes)) {
        return false;
    }
    // Run such a SHOW outside the deferred transaction, so that later reads can still go to standbys.
    if (session.node_choice.route().reason == RouteReason::not_shown && session.transaction.deferred() &&
        shows_no_transaction_state(statement->what()) && session.primary() >= 0) {
        session.node_choice.choose_as_read(bytes);
    }
    return true;
}

// Answers a Query's leading_begin(), and returns whether there was one. The BEGIN is then overwritten with spaces in
// the session's input, so that error positions stay the same.
bool answer_leading_begin(Session &session, const Classification &what, std::string_view text) {
    const std::optional<LeadingBegin> begin = leading_begin(session, what, text);
    std::string out;
    if (!begin || !session.transaction.run_command(session, begin->statement, begin->text, out)) {
        return false;
    }
    session.transaction.note_bound(false);
    session.reply(out);
    std::fill_n(const_cast<char *>(begin->text.data()), begin->text.size(), ' ');
    return true;
}

void choose_only_node(Session &session) {
    session.node_choice.set_route({.node = session.primary(), .reason = RouteReason::single});
}

// Sets the route of the next Query or batch, which stays on the current server connection.
void keep_route(Session &session) {
    if (session.server() == nullptr || session.node_choice.is_read() || !session.node_choice.was_sent()) {
        return;
    }
    if (session.has_standbys()) {
        RouteSession tied;
        tied.stay_reason = stay_reason_of(session);
        session.node_choice.set_route(
            decide_route({}, tied, session.worker.topology(), session.worker.routing().balancing(), 0, 0));
    } else {
        session.node_choice.set_route(session.node_choice.route());
    }
}

// Returns the session's state for SHOW POOL_… and EXPLAIN ROUTE.
CommandContext console_context(Session &session) {
    RouteSession state = update_route_state(session);
    if (const StayReason reason = stay_reason_of(session); reason != StayReason::none) {
        state.stay_reason = reason;
    }
    return {.worker = session.worker,
            .database = session.pool()->database(),
            .facts = current_facts(session),
            .settings = *session.settings.now(),
            .lex_rules = session.settings.lex_rules(),
            .client_encoding = session.settings.client_encoding(),
            .route = state,
            .node = session.server() != nullptr ? session.server()->node() : -1,
            .reported = *session.settings.reported(),
            .plain_hosts = session.pool()->target().hosts,
            .plain_port = session.pool()->target().port,
            .fixed_route =
                session.pool()->is_for_standbys() ? std::optional(expected_standby_route(session)) : std::nullopt,
            .need_of = [&session](const StatementRef &statement, std::string_view text) {
                const std::optional<LeadingBegin> begin = leading_begin(session, statement->what(), text);
                return begin ? begin->need : need_of_query(session, statement, text);
            }};
}

// -- Counting.

// Counts the route and starts timing, once per Query or batch. Call before sending. Returns the node's counters.
NodeCountersShm &count_route(Session &session, const StatementRef &statement, std::string_view text) {
    if (session.worker.config().log_min_duration_statement.count() >= 0) {
        memory_of(*session.server()).log.note_sent(session, statement, text);
    }
    if (session.worker.top_capacity() > 0) {
        memory_of(*session.server()).meter.note_sent(statement, session.node_choice.route());
    }
    NodeCountersShm &counters = session.worker.node_counters(session.server()->node());
    if (session.node_choice.note_sent()) {
        bump(counters.routed[static_cast<size_t>(session.node_choice.route().reason)]);
        session.server()->note_batch_begin(session.worker.turn_ms());
        if (const TableKey table = in_any_schema(session.node_choice.route().table); table != kNoTable) {
            NamedCountsShm &held = session.worker.shared().counts_of(session.worker.index(), Counted::held_reads);
            if (!held.count(table)) {
                held.add(table, session.pool()->database(), session.database().facts.table_name(table));
            }
        }
    }
    return counters;
}

void count_statement_sent(Session &session, const StatementRef &statement, std::string_view text) {
    count_statements(count_route(session, statement, text), statement->what());
    if (session.worker.config().log_per_node_statement || session.worker.config().notice_per_node_statement) {
        log_route(session, text);
    }
}

std::string route_reason(const Session &session) {
    return describe_reason(session.node_choice.route(), session.database().facts);
}

} // namespace pgbalancer
