#include "child/routing/router.h"

#include <bit>
#include <limits>
#include <utility>

namespace pgbalancer {

namespace {

using Kind = RedirectTarget::Kind;

constexpr double kRandomRange = 4294967296.0; // 2^32, the number of 32-bit random values
constexpr size_t kMaxKeptBytes = 4096;        // a larger read on the primary is not worth copying for a retry

// Chooses the node for one Query or batch that a standby may run.
class Choice {
  public:
    Choice(const RoutingNeed &need, const RouteSession &session, const Topology &nodes, const LoadBalancing &how,
           int64_t global_mark_us, uint64_t random)
        : session_(session), nodes_(nodes), how_(how), need_(need), global_mark_us_(global_mark_us),
          shown_lsn_(std::max(session.visible_lsn, need.visible_lsn)), random_(random) {}

    Route make();
    // Chooses a fresh standby for a hint, ignoring redirect preferences and lag limits. Falls back to the primary.
    Route standby();

    // Whether the standby is known to have replayed everything that the session must see, and will let the read finish.
    bool is_fresh_enough(int index) const {
        const RoutingNode &node = nodes_[index];
        if (node.visible_lsn < shown_lsn_ || node.settings_unknown || hinders(node)) {
            return false;
        }
        // The standby must have replayed the role's and database's default settings that the session has.
        if (node.fresh_until_us < session_.defaults_us && node.fresh_until_us != 0) {
            return false;
        }
        // A strict read sees all that any standby can have shown before. The marks add the unflushed commits.
        if (session_.strict) {
            const int64_t mark_us = std::max(how_.by_table ? need_.table_mark_us : session_.mark_us, global_mark_us_);
            return keeps_up(node) && node.confirmed_until_us > need_.arrival_us &&
                   (mark_us == 0 || node.fresh_until_us > mark_us);
        }
        if (!how_.fresh || session_.stale) {
            return true;
        }
        // A session that changes to another standby must not see older data than on the previous one.
        if ((index != session_.read_from || node.may_reach_other_than(session_.read_server)) && session_.read_us != 0 &&
            node.fresh_until_us <= std::min(session_.read_us, session_.changed_us)) {
            return false;
        }
        // Without positions no standby is ever known to be fresh, so only the session's own writes count.
        const bool measured = nodes_.is_measured(node);
        const int64_t mark_us =
            std::max(how_.by_table && measured ? need_.table_mark_us : session_.mark_us, global_mark_us_);
        return (mark_us == 0 || node.fresh_until_us > mark_us) && node.fresh_until_us >= session_.seen_us &&
               (node.fresh_until_us != 0 || !measured);
    }

  private:
    // The nodes that pick() may pick.
    struct Candidates {
        bool primary = true;
        bool standbys = true;
        bool fresh_only = false;
        bool unweighted = false; // ignore weights, so that a node with weight 0 is eligible too
        int only = -1;
        int except = -1;
        bool except_standbys = false;
    };

    bool hinders(const RoutingNode &node) const {
        return (node.replay_is_blocked || (need_.may_be_long && node.cancels_reads)) && nodes_.has_primary();
    }
    bool lags(int index) const { return how_.lags(nodes_[index]); }
    bool keeps_up(const RoutingNode &node) const {
        return node.proven_lag_us >= 0 && node.proven_lag_us <= how_.max_wait_us && nodes_.has_primary();
    }
    bool may_confirm(int index) const;
    bool may_improve(const Route &route, int chosen) const;
    bool eligible(int index, const Candidates &candidates) const;
    int pick(const Candidates &candidates, uint32_t random) const;
    double weight(int index, const Candidates &candidates) const {
        return candidates.unweighted ? 1 : nodes_[index].weight;
    }
    int choose(RouteReason &reason) const;
    Candidates preferred() const;
    Route resolve(int chosen, RouteReason reason) const;
    Route to_primary(RouteReason reason) const { return {.node = nodes_.primary(), .reason = reason}; }
    // Routes to the primary because no standby is fresh enough, and finds the reason to report.
    Route to_primary() const {
        bool any = shown_lsn_ == 0;
        bool lacks_table = false;
        const RoutingNode *hindering = nullptr;
        for (int i = 0; i < nodes_.size(); i++) {
            const RoutingNode &node = nodes_[i];
            if (node.standby && hinders(node)) {
                hindering = &node;
                continue;
            }
            any = any || (node.standby && node.visible_lsn >= shown_lsn_);
            lacks_table |= node.standby && node.fresh_until_us != 0 && node.fresh_until_us <= need_.table_mark_us;
        }
        if (hindering != nullptr && !lacks_table) {
            return to_primary(hindering->replay_is_blocked ? RouteReason::lagging : RouteReason::conflict);
        }
        Route route = to_primary(any ? RouteReason::stale : RouteReason::ticket);
        route.table = any && lacks_table ? need_.table : kNoTable;
        return route;
    }
    uint32_t low_bits() const { return static_cast<uint32_t>(random_); }

    const RouteSession &session_;
    const Topology &nodes_;
    const LoadBalancing &how_;
    const RoutingNeed &need_;
    int64_t global_mark_us_;
    uint64_t shown_lsn_;
    uint64_t random_;
};

bool Choice::eligible(int index, const Candidates &candidates) const {
    const RoutingNode &node = nodes_[index];
    if ((candidates.only >= 0 && index != candidates.only) || index == candidates.except ||
        (candidates.except_standbys && node.standby) || node.silent || node.settings_differ) {
        return false;
    }
    if (node.standby) {
        return candidates.standbys && (node.weight > 0 || candidates.unweighted) &&
               (!candidates.fresh_only || is_fresh_enough(index));
    }
    return candidates.primary && index == nodes_.primary() && node.up && !nodes_.isolated() && !node.exceeds_site_lag &&
           (node.weight > 0 || candidates.unweighted);
}

// Whether the standby is not known to have what a strict read needs, but will probably be so in time.
bool Choice::may_confirm(int index) const {
    const RoutingNode &node = nodes_[index];
    return keeps_up(node) && node.confirmed_until_us <= need_.arrival_us && !node.settings_unknown && !hinders(node);
}

// See Route::may_improve. `chosen` is a standby, or -1 if a hint allows any.
bool Choice::may_improve(const Route &route, int chosen) const {
    if (route.node != nodes_.primary()) { // without a wait, the standby that answers first would get all reads
        return chosen >= 0 && may_confirm(chosen) && nodes_[chosen].proven_lag_us == 0 && !lags(chosen);
    }
    for (int i = 0; i < nodes_.size(); i++) {
        if (eligible(i, {.primary = false, .unweighted = chosen < 0 || i == chosen}) && may_confirm(i) &&
            (chosen < 0 || !lags(i))) {
            return true;
        }
    }
    return false;
}

// Picks a node by weight; with least_connections, only among those with the lowest load per weight. Returns -1 if none.
int Choice::pick(const Candidates &candidates, uint32_t random) const {
    const auto load = [&](int i) { return nodes_[i].active / weight(i, candidates); };
    double most = std::numeric_limits<double>::infinity();
    for (int i = 0; how_.policy == LoadBalancePolicy::least_connections && i < nodes_.size(); i++) {
        most = eligible(i, candidates) ? std::min(most, load(i)) : most;
    }
    const auto may = [&](int i) { return eligible(i, candidates) && load(i) <= most; };
    double total = 0;
    int last = -1;
    for (int i = 0; i < nodes_.size(); i++) {
        if (may(i)) {
            total += weight(i, candidates);
            last = i;
        }
    }
    double point = total * (static_cast<double>(random) / kRandomRange);
    for (int i = 0; i < last; i++) {
        if (may(i)) {
            if (point < weight(i, candidates)) {
                return i;
            }
            point -= weight(i, candidates);
        }
    }
    return last;
}

Choice::Candidates Choice::preferred() const {
    switch (session_.redirect.kind) {
    case Kind::primary: return {.standbys = false, .unweighted = true};
    case Kind::standby: return {.primary = false};
    case Kind::node: return {.unweighted = true, .only = nodes_.find_id(widened(session_.redirect.node_id))};
    case Kind::none: break;
    }
    return {};
}

// Chooses a node for the session, transaction or statement, regardless of lag. Returns -1 if no node is eligible.
int Choice::choose(RouteReason &reason) const {
    const RedirectTarget &redirect = session_.redirect;
    const Candidates all{};
    if (redirect.kind == Kind::none || (redirect.kind == Kind::node && nodes_.find_id(widened(redirect.node_id)) < 0)) {
        const int standby = session_.spreads_reads ? pick({.primary = false}, low_bits()) : -1;
        return standby >= 0 ? standby : pick(all, low_bits());
    }
    const auto threshold = static_cast<double>(redirect.ratio) * kRandomRange;
    if (static_cast<double>(random_ >> 32) < threshold) {
        Candidates target = preferred();
        int node = pick(target, low_bits());
        if (node < 0) { // the preferred nodes may all have weight 0
            target.unweighted = true;
            node = pick(target, low_bits());
        }
        if (node >= 0) {
            reason = RouteReason::preference;
            return node;
        }
        return pick(all, low_bits());
    }
    // The choices outside the preference's ratio go to the other nodes.
    Candidates others{};
    switch (redirect.kind) {
    case Kind::primary: others.primary = false; break;
    case Kind::standby: others.except_standbys = true; break;
    case Kind::node: others.except = nodes_.find_id(widened(redirect.node_id)); break;
    case Kind::none: break;
    }
    const int node = pick(others, low_bits());
    return node >= 0 ? node : pick(all, low_bits());
}

// Returns the route for this statement: the chosen node, or another node if the chosen standby is stale or lags.
Route Choice::resolve(int chosen, RouteReason reason) const {
    if (!nodes_[chosen].standby) {
        return to_primary(reason);
    }
    if (!is_fresh_enough(chosen)) {
        chosen = pick({.primary = false, .fresh_only = true}, low_bits());
        if (chosen < 0) {
            return to_primary();
        }
    }
    if (!lags(chosen)) {
        return {.node = chosen, .reason = reason};
    }
    if (!how_.prefer_lower_lag && !session_.spreads_reads) {
        return to_primary(RouteReason::lagging);
    }
    int least = -1;
    for (int i = 0; i < nodes_.size(); i++) {
        if (eligible(i, {.primary = false, .fresh_only = true}) && !lags(i) &&
            (least < 0 || std::pair(nodes_[i].lag_bytes, nodes_[i].delay_us) <
                              std::pair(nodes_[least].lag_bytes, nodes_[least].delay_us))) {
            least = i;
        }
    }
    return least < 0 ? to_primary(RouteReason::lagging) : Route{.node = least, .reason = RouteReason::lower_lag};
}

Route Choice::make() {
    const bool keeps =
        !(how_.per_statement || session_.spreads_reads) || session_.announced != DeferredKind::no_transaction;
    RouteReason reason = RouteReason::balanced;
    int chosen = session_.chosen;
    if (!keeps || chosen < 0 || session_.chosen_version != nodes_.version()) {
        chosen = choose(reason);
    } else if (session_.chosen_by_preference) {
        reason = RouteReason::preference;
    }
    if (chosen < 0) {
        return to_primary(RouteReason::unusable);
    }
    Route route = resolve(chosen, reason);
    route.chosen = keeps ? static_cast<int16_t>(chosen) : int16_t{-1};
    route.by_preference = reason == RouteReason::preference;
    route.may_improve = session_.strict && nodes_[chosen].standby && may_improve(route, chosen);
    return route;
}

Route Choice::standby() {
    int node = pick({.primary = false, .fresh_only = true}, low_bits());
    if (node < 0) {
        node = pick({.primary = false, .fresh_only = true, .unweighted = true}, low_bits());
    }
    Route route = node >= 0 ? Route{.node = node, .reason = RouteReason::hint} : to_primary();
    route.may_improve = session_.strict && may_improve(route, -1);
    return route;
}

RouteReason reason_of(StayReason stay_reason) {
    switch (stay_reason) {
    case StayReason::pinned: return RouteReason::pinned;
    case StayReason::session_mode: return RouteReason::session_mode;
    case StayReason::login_trigger: return RouteReason::session;
    default: return RouteReason::in_transaction;
    }
}

bool disabled_by_write(const RouteSession &session, DisableOnWrite on_write) {
    switch (on_write) {
    case DisableOnWrite::always: return session.wrote;
    case DisableOnWrite::trans_transaction:
        return session.wrote_in_transaction && session.announced != DeferredKind::no_transaction;
    default: return false;
    }
}

} // namespace

void RoutingNeed::merge(const RoutingNeed &other) {
    if (standby && !other.standby) {
        why = other.why;
    }
    unparsed_read = (unparsed_read && other.only_reads()) || (standby && other.unparsed_read);
    standby &= other.standby;
    hintable &= other.hintable;
    changes |= other.changes;
    uses_now |= other.uses_now;
    several |= other.several;
    queries |= other.queries;
    sets_locally |= other.sets_locally;
    may_be_long |= other.may_be_long;
    opens_on_primary |= other.opens_on_primary;
    sets_for_session |= other.sets_for_session;
    visible_lsn = std::max(visible_lsn, other.visible_lsn);
    if (other.table_mark_us > table_mark_us) {
        table_mark_us = other.table_mark_us;
        table = other.table;
    }
    if (other.hint == RoutingHint::none || hint == RoutingHint::primary) {
        return;
    }
    const bool differs = hint != RoutingHint::none && (hint != other.hint || hint_node != other.hint_node);
    hint = differs ? RoutingHint::primary : other.hint;
    hint_node = other.hint_node;
}

LoadBalancing LoadBalancing::of(const Config &config) {
    using std::chrono::microseconds;
    return {.enabled = config.load_balance_mode,
            .per_statement = config.statement_level_load_balance,
            .prefer_lower_lag = config.prefer_lower_delay_standby,
            .fresh = config.read_your_writes != ReadYourWrites::off,
            .by_table =
                config.read_your_writes == ReadYourWrites::table || config.read_your_writes == ReadYourWrites::strict,
            .global = config.read_your_writes == ReadYourWrites::global,
            .policy = config.load_balance_policy,
            .on_write = config.disable_load_balance_on_write,
            .max_lag_bytes = config.delay_threshold,
            .max_delay_us = microseconds(config.delay_threshold_by_time).count(),
            .max_wait_us = microseconds(config.read_your_writes_wait).count()};
}

Route decide_route(const RoutingNeed &need, const RouteSession &session, const Topology &nodes,
                   const LoadBalancing &how, int64_t global_mark_us, uint64_t random) {
    const auto to_primary = [&](RouteReason reason) { return Route{.node = nodes.primary(), .reason = reason}; };
    if (session.stay_reason != StayReason::none) {
        return to_primary(reason_of(session.stay_reason));
    }
    if (!nodes.any_standby()) {
        return to_primary(RouteReason::single);
    }
    if (need.hint == RoutingHint::primary) {
        return to_primary(RouteReason::hint);
    }
    const int hinted = need.hint == RoutingHint::node ? nodes.find_id(widened(need.hint_node)) : -1;
    if (hinted >= 0 && hinted == nodes.primary()) {
        return to_primary(RouteReason::hint);
    }
    const bool to_standby = need.hint == RoutingHint::standby || (hinted >= 0 && nodes[hinted].standby);
    if (!need.standby && !(to_standby && need.hintable)) {
        return to_primary(need.why);
    }
    // Several statements that need the same snapshot or the same now() go to the primary, because a retry could split
    // them between two nodes.
    if (session.announced == DeferredKind::isolated || session.isolation == DefaultIsolation::serializable ||
        (need.several && session.isolation != DefaultIsolation::read_committed)) {
        return to_primary(RouteReason::isolation);
    }
    if (need.uses_now && (need.several || session.announced != DeferredKind::no_transaction)) {
        return to_primary(RouteReason::now_in_transaction);
    }
    if (to_standby && hinted >= 0) {
        const bool shows = nodes[hinted].visible_lsn >= std::max(session.visible_lsn, need.visible_lsn);
        return shows ? Route{.node = hinted, .reason = RouteReason::hint} : to_primary(RouteReason::ticket);
    }
    Choice choice(need, session, nodes, how, global_mark_us, random);
    if (to_standby) {
        return choice.standby();
    }
    if (!how.enabled) {
        return to_primary(RouteReason::off);
    }
    if (disabled_by_write(session, how.on_write)) {
        return to_primary(RouteReason::wrote);
    }
    return choice.make();
}

void note_route(RouteSession &session, const Route &route, const Topology &nodes) {
    if (route.chosen >= 0) {
        session.chosen = route.chosen;
        session.chosen_version = nodes.version();
        session.chosen_by_preference = route.by_preference;
    }
    if (route.node >= 0 && nodes[route.node].standby) {
        session.seen_us = std::max(session.seen_us, nodes[route.node].fresh_until_us);
    }
}

void note_transaction_end(RouteSession &session, const LoadBalancing &how) {
    if (how.per_statement || session.spreads_reads) {
        session.chosen = -1;
    }
}

void NodeChoice::choose(const Route &route, int primary, size_t bytes, bool repeatable) {
    reconsider();
    set_route(route);
    if (route.node != primary) {
        left_ = static_cast<uint32_t>(bytes);
        state_ = State::chosen;
    } else if (repeatable && bytes <= kMaxKeptBytes && state_ != State::retried_after_refusal) { // that one may write
        kept_ = static_cast<uint16_t>(bytes);
    }
}

void NodeChoice::reconsider() {
    left_ = kept_ = 0;
    if (state_ == State::chosen) {
        state_ = State::none;
    }
}

// Each worker has its own topology versions. The chosen node stays if both workers know the same generation of nodes.
// After an upgrade, the nodes may have other indexes. The monotonic clock is the same, so times stay valid.
void NodeChoice::carry(StateArchive &archive, const Topology &topology) {
    if (archive.is_upgrade()) {
        using enum RedirectTarget::Kind;
        RedirectTarget &redirect = memory_.redirect;
        archive.field(1, memory_.mark_us);
        archive.field(2, memory_.seen_us);
        archive.field(3, memory_.read_us);
        archive.field(4, memory_.wrote);
        archive.field(5, memory_.wrote_in_transaction);
        archive.field(6, memory_.untracked_statement);
        archive.choice(7, redirect.kind, {none, primary, standby, node});
        redirect.node_id = ShortNodeNumber{archive.value(8, static_cast<uint16_t>(redirect.node_id))};
        redirect.ratio = std::bit_cast<float>(archive.value(9, std::bit_cast<uint32_t>(redirect.ratio)));
        archive.require(redirect.ratio >= 0 && redirect.ratio <= 1);
        return;
    }
    const auto nodes = archive.value(1, memory_.chosen_version == topology.version() ? topology.nodes_generation() : 0);
    archive.bytes(2, memory_);
    if (nodes != 0 && nodes == topology.nodes_generation()) {
        memory_.chosen_version = topology.version();
    } else if (archive.is_restoring()) {
        memory_.chosen = -1;
    }
}

} // namespace pgbalancer
