// sequence_values.cpp: keeping currval() and lastval() correct, although PostgreSQL keeps them per server connection.
// Before another session gets the connection, the session receives its sequence values (pool_sequences.cpp). These
// saved values replace its later calls of currval() and lastval(). To "draw" is to advance a sequence, and a
// statement's "sources" are the tables and functions through which it may draw (sequence_sources.h).
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "sql/statement_rest.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

constexpr size_t kMostDoubted = 32;
constexpr int64_t kSequenceKeptMs = 1000;

} // namespace

// Makes the server connection's sequence values right for this session. Another session's values are discarded, so they
// stay hidden, and the server answers as it would in a session that never used the sequence.
Session::Sequences Session::claim_sequences(uint32_t effects, const StatementRef &statement, std::string_view text) {
    const bool asks = (effects & kReadsSequenceState) != 0;
    if (asks && !lease_.drew) { // currval() in the same transaction as nextval() needs no pin
        pool_->known().sequence_askers.note_question(settings_.at_start());
    }
    const bool here = lease_.drew || server_->has_numbers_of(*this);
    if (drawn_ && drawn_->untold() && !here) {
        if (worker_.pools().fetch_numbers(*this)) {
            await_numbers();
            return Sequences::wait;
        }
        lose_numbers();
    }
    const bool is_told = drawn_ && !drawn_->told.empty();
    const bool misread = asks && !is_told && !here && !server_->drawn_here().any() &&
                         server_->drawn_here().written_by_another(identity_);
    if (misread) {
        pool_->known().facts_misled(worker_.now_ms());
    } else if (!server_->drawn_here().any() || here) {
        if (!is_told || server_->drawn_here().knows_all()) {
            return Sequences::own;
        }
        const Sequences caught_up =
            asks || asks_sequences() ? catch_up_on_numbers(asks, statement, text) : Sequences::own;
        if (caught_up != Sequences::own || (asks && !statement)) { // a FunctionCall: answered_call() handles it
            return caught_up;
        }
        std::string unsearched;
        const Asked asked = asked_out_of_sight(statement, text, unsearched);
        if (asked != Asked::nothing || !unsearched.empty()) {
            return restore_numbers(asked, std::move(unsearched));
        }
        return server_->quiet() && asks_sequences() ? Sequences::ahead : Sequences::own;
    }
    if (!asks && !worker_.config().sequence_pin) {
        return Sequences::own;
    }
    if (!server_->quiet()) {
        if (!server_->ends_by_itself()) {
            return asks ? Sequences::foreign : Sequences::own; // no internal query can be sent within a batch
        }
        intake_.await(Wait::ready);
        return Sequences::wait;
    }
    if (server_->transaction_status() == 'E') {
        return Sequences::own; // the transaction has failed, so the server refuses the statement anyway
    }
    server_->drawn_here().forget();
    server_->drawn_here().note_writer(0);
    lease_.exchange.set_aim(Exchange::Aim::restore);
    server_->send_internal_query("DISCARD SEQUENCES", Purpose::settings);
    worker_.to_servers().flush();
    intake_.await(Wait::exchange);
    return Sequences::wait;
}

// Finds out which saved values are still valid, for a session that reads sequence values now or may do so later. For
// that, the server reports what the session has drawn here, and from which sequences this statement will draw.
Session::Sequences Session::catch_up_on_numbers(bool asks, const StatementRef &statement, std::string_view text) {
    const bool untold = drawn_->untold();
    std::string sources = (!asks || !untold) && statement ? unsearched_sources(statement, text) : std::string();
    if ((sources.empty() && !(asks && untold)) || server_->transaction_status() == 'E') {
        return Sequences::own;
    }
    if (untold && !add_sources(sources, drawn_->from)) {
        return Sequences::own; // too many sources for one query
    }
    if (server_->quiet()) {
        worker_.pools().ask_for_numbers(*server_, *this, std::move(sources));
        intake_.await(Wait::exchange);
        return Sequences::wait;
    }
    if (server_->ends_by_itself()) {
        intake_.await(Wait::ready);
        return Sequences::wait;
    }
    if (asks) {
        drawn_->told = still_told();
    }
    return Sequences::own;
}

// Restores the saved values on the server, for calls that cannot be replaced in the statement's text. `unsearched` is
// as in asked_out_of_sight().
Session::Sequences Session::restore_numbers(Asked asked, std::string unsearched) {
    DrawnHere &there = server_->drawn_here();
    if ((unsearched.empty() && there.has_restored(asked)) || server_->transaction_status() == 'E' ||
        there.take_attempt(sequence_user())) {
        return Sequences::own;
    }
    if (!server_->quiet()) {
        if (!server_->ends_by_itself()) {
            return Sequences::own; // no internal query can be sent within a batch
        }
        intake_.await(Wait::ready);
        return Sequences::wait;
    }
    if (!unsearched.empty() || drawn_->untold()) {
        if (!add_sources(unsearched, drawn_->from)) {
            return Sequences::own; // too many sources for one query
        }
        worker_.pools().ask_for_numbers(*server_, *this, std::move(unsearched));
    } else {
        worker_.pools().restore_numbers(*server_, *this, asked);
    }
    intake_.await(Wait::exchange);
    return Sequences::wait;
}

// Before a batch is sent, restores the sequence values that its `rest` needs. They cannot be restored in the middle of
// a batch, and drivers send BEGIN and the first statement together. Returns false if the message must wait.
bool Session::has_numbers_for_batch(Sequences sequences, std::string_view rest) {
    if (sequences != Sequences::ahead) {
        return sequences != Sequences::wait;
    }
    Asked asked = Asked::nothing;
    std::string unsearched;
    while (rest.size() >= kHeaderBytes) {
        const MessageHeader header = read_header(rest.data());
        if (check_frontend_header(header) != FrontendCheck::ok || header.type == 'S' || rest.size() < header.total()) {
            break;
        }
        FieldReader fields(rest.substr(kHeaderBytes, header.body()));
        (void)fields.string(); // skip the statement name of a Parse, or the portal name of a Bind
        const std::string_view second = fields.string();
        if (header.type == 'P' && fields.ok()) {
            const StatementRef statement = worker_.statements().classify(second, lex_rules());
            asked = std::max(asked, asked_out_of_sight(statement, second, unsearched));
        } else if (header.type == 'B' && fields.ok()) {
            const ClientStatement *bound = statements_.find(second);
            if (bound != nullptr && bound->statement) {
                asked = std::max(
                    asked, asked_out_of_sight(bound->statement->statement(), bound->statement->text(), unsearched));
            }
        }
        rest.remove_prefix(header.total());
    }
    return (asked == Asked::nothing && unsearched.empty()) ||
           restore_numbers(asked, std::move(unsearched)) != Sequences::wait;
}

// Returns which sequence values a statement may read indirectly: in functions, views, defaults, DO blocks or stored
// text. `statement` is null for an unread text. `unsearched` gets sources to look up in the catalog first.
Asked Session::asked_out_of_sight(const StatementRef &statement, std::string_view text, std::string &unsearched) const {
    if (!statement) {
        return asks_sequences() ? Asked::any : Asked::nothing;
    }
    const Classification &what = statement->what();
    if (what.kind == StatementKind::multiple) {
        Asked asked = Asked::nothing;
        for (const std::string_view part : split_statements(text, lex_rules())) {
            asked =
                std::max(asked, asked_out_of_sight(worker_.statements().classify(part, lex_rules()), part, unsearched));
        }
        return asked;
    }
    constexpr uint32_t kExecutes = kNamesPrepared | kOpaque;
    if ((what.effects & kExecutes) == kExecutes && asks_sequences()) {
        return Asked::any; // an EXECUTE, whose prepared statement may read any value
    }
    const bool is_unread = what.kind == StatementKind::do_block || what.kind == StatementKind::unknown;
    const bool keeps_question = (what.effects & kReadsSequenceState) != 0 && !what.runs_query;
    const Asked asked = is_unread || keeps_question ? asked_in(text) : Asked::nothing;
    const CatalogFacts &facts = pool_->known().facts;
    if (facts.loaded() && (!facts.asks_sequences() || moves_in(statement) == 0)) {
        return asked;
    }
    const std::string sources = sources_of(what, kOpaque, text, lex_rules());
    if (sources.empty()) {
        return is_unread ? Asked::any : asked;
    }
    const auto *known = pool_->known().sequence_sources.find(sources);
    if (known == nullptr) {
        unsearched = sources;
        return asked;
    }
    return std::max(asked, known->asked);
}

// Returns a hint for a currval() or lastval() error that arises because the value came from another server connection.
std::string_view Session::hint_on(const ServerReport &report) const {
    if (report.sqlstate != "55000" || (report.routine != "currval_oid" && report.routine != "lastval") || !drawn_ ||
        drawn_->told.empty()) {
        return {};
    }
    return "Call nextval() in the same transaction. Inside a function, view or default, currval() from an earlier "
           "transaction is known only if your role owns the sequence, directly or by membership. It is not known while "
           "another open transaction uses the sequence.";
}

// Returns the saved values whose sequences the session has certainly not advanced since. A doubtful value is dropped,
// because an error is better than an outdated value.
SequenceNumbers Session::still_told() const {
    SequenceNumbers left;
    if (!drawn_->untold()) {
        return drawn_->told;
    }
    const auto *known = drawn_->hidden ? nullptr : pool_->known().sequence_sources.find(drawn_->from);
    if (known != nullptr && known->complete) {
        left = drawn_->told;
        left.drop(known->sequences);
    }
    return left;
}

// Returns the sources of the first statement in `text` whose sources have not been looked up in the catalog yet.
std::string Session::unsearched_sources(const StatementRef &statement, std::string_view text) {
    if (statement->what().kind == StatementKind::multiple) {
        for (const std::string_view part : split_statements(text, lex_rules())) {
            std::string sources = unsearched_sources(worker_.statements().classify(part, lex_rules()), part);
            if (!sources.empty()) {
                return sources;
            }
        }
        return {};
    }
    const uint32_t effects = moves_in(statement);
    std::string sources = effects != 0 ? sources_of(statement->what(), effects, text, lex_rules()) : std::string();
    return pool_->known().sequence_sources.find(sources) == nullptr ? sources : std::string();
}

void Session::await_numbers() {
    lease_.exchange.set_aim(Exchange::Aim::numbers);
    intake_.await(Wait::exchange);
}

bool Session::asks_sequences() const { return pool_->known().asks_sequences(settings_.at_start()); }

// Whether a function, view or default may read sequence values, and restoring them on a server is not known to work.
bool Session::asks_out_of_sight() const {
    return pool_->known().facts.asks_sequences() && pool_->restores_numbers() != Pool::Restores::yes;
}

bool Session::needs_numbers() const {
    return worker_.config().sequence_pin && phase_ == Phase::ready && drawn_ && drawn_->untold();
}

void Session::take_numbers(SequenceNumbers numbers) {
    if (!drawn_) {
        drawn_ = std::make_unique<DrawnNumbers>();
    }
    drawn_->told.add(std::move(numbers));
    drawn_->from.clear();
    drawn_->hidden = false;
    drawn_->earlier = false;
    lease_.drew = false;
    if (lease_.exchange.reach(Exchange::Aim::numbers)) {
        resume(Wait::exchange);
        deliver_cancel();
    }
}

void Session::lose_numbers() {
    if (drawn_) {
        drawn_->told = still_told();
    }
    take_numbers({});
}

// Returns the statement's effects among kMayMoveSequences, and with those also kRunsCode. While the catalog is unknown,
// any cast might be opaque, so only the tables and functions that the statement names count.
uint32_t Session::moves_in(const StatementRef &statement) const {
    const Classification &what = statement->what();
    const CatalogFacts &facts = pool_->known().facts;
    const uint32_t shown = what.only_place_hidden ? what.effects & ~kOpaque : what.effects;
    if (facts.loaded()) {
        const uint32_t effects = shown == what.effects ? statement->effects(facts) : shown | facts.effects_of(what);
        return (effects & kMayMoveSequences) != 0 ? effects & (kMayMoveSequences | kRunsCode) : kNoEffect;
    }
    return (shown & kMayMoveSequences) | (what.filled.empty() ? kNoEffect : kSerialInsert) |
           (what.functions.empty() ? kNoEffect : kOpaque);
}

// Whether the statement may advance a sequence through something that it does not name.
bool Session::hides_draws(const Classification &what) const {
    return ((what.effects & kOpaque) != 0 && !what.only_place_hidden) || pool_->known().facts.hides_draws(what);
}

// Records the sources from which the statement will draw. Their values are fetched if another session needs the server
// connection.
void Session::note_draw(const Classification &what, uint32_t effects, std::string_view text) {
    if (what.kind == StatementKind::discard) {
        server_->drawn_here().forget_restored();
        server_->drawn_here().note_temporary(false);
    }
    if (what.kind == StatementKind::discard && (what.name == "all" || what.name == "sequences")) {
        drawn_.reset();
        lease_.drew = false;
        worker_.pools().disown(*this, server_);
        return;
    }
    if ((effects & kMayMoveSequences) == 0) {
        return;
    }
    const std::string sources = sources_of(what, effects, text, lex_rules());
    const bool hidden = sources.empty() || hides_draws(what) || !pool_->known().facts.loaded();
    if (!hidden) {
        const auto *known = pool_->known().sequence_sources.find(sources);
        if (known != nullptr && known->nothing()) {
            return;
        }
    }
    if (!drawn_) {
        drawn_ = std::make_unique<DrawnNumbers>();
    }
    drawn_->hidden = !add_sources(drawn_->from, sources) || hidden || drawn_->hidden;
    lease_.drew = true;
}

// Forgets draws for ON COMMIT DROP tables, whose sequences are dropped with them. `effects` are those of the ended
// transaction. Returns them without kSerialInsert if nothing else has drawn.
uint32_t Session::forget_transient_draws(uint32_t effects) {
    if (!lease_.unsettled || lease_.unsettled->transient_tables.empty()) {
        return effects;
    }
    const std::vector<std::string> tables = std::exchange(lease_.unsettled->transient_tables, {});
    // After DDL or opaque code, a table of that name may have been altered or replaced, so keep the draws.
    if (!lease_.drew || !drawn_ || pins_ != kNotPinned || (effects & (kDdl | kOpaque | kPinTempObject)) != 0) {
        return effects;
    }
    for (const std::string &table : tables) {
        if (!pool_->known().facts.has_relation(table)) {
            remove_source(drawn_->from, SourceKind::filled, table);
        }
    }
    lease_.drew = drawn_->untold();
    return lease_.drew ? effects : effects & ~kSerialInsert;
}

void Session::note_hidden_draw() {
    if (!drawn_) {
        drawn_ = std::make_unique<DrawnNumbers>();
    }
    drawn_->hidden = true;
    lease_.drew = true;
}

// Removes from `known` the values of the sequences that the statement itself may advance.
void Session::drop_drawn(SequenceNumbers &known, const StatementRef &statement, std::string_view text) const {
    const uint32_t effects = moves_in(statement);
    if (effects == 0) {
        return;
    }
    const Classification &what = statement->what();
    const auto *sources = pool_->known().sequence_sources.find(sources_of(what, effects, text, lex_rules()));
    if (sources == nullptr || hides_draws(what)) {
        known = {};
    } else if (!sources->nothing()) {
        known.drop(sources->sequences);
    }
}

// Returns the text with saved values in place of currval() and lastval(), or an empty string if nothing is replaced.
std::string Session::answered(const StatementRef &statement, std::string_view text) const {
    if (drawn_->told.empty() || server_->drawn_here().knows_all()) {
        return {};
    }
    SequenceNumbers known = drawn_->told;
    const auto answer = [this, &known](const StatementRef &one, std::string_view its) {
        drop_drawn(known, one, its);
        const AskedWhen when =
            one->what().kind == StatementKind::declare_cursor ? AskedWhen::later : AskedWhen::at_once;
        return one->what().runs_query ? with_answers(its, lex_rules(), known, when) : std::string();
    };
    if (statement->what().kind != StatementKind::multiple) {
        return answer(statement, text);
    }
    std::string all;
    bool any = false;
    for (const std::string_view part : split_statements(text, lex_rules())) {
        const std::string other = answer(worker_.statements().classify(part, lex_rules()), part);
        any = any || !other.empty();
        all.append(other.empty() ? part : other);
    }
    return any ? all : std::string();
}

// Turns a FunctionCall of currval() or lastval() into a call of int8up(), which returns its argument, the saved value.
// Returns an empty string if no value is known.
std::string Session::answered_call(std::string_view body) const {
    constexpr uint32_t kInt8Up = 1910; // the OID of int8up() in pg_proc.dat
    if (!drawn_ || drawn_->untold()) {
        return {};
    }
    FieldReader fields(body);
    const uint32_t function = fields.u32();
    std::optional<int64_t> value;
    const uint16_t formats = fields.u16();
    if (function == kLastval && formats == 0 && fields.u16() == 0) {
        value = drawn_->told.last;
    } else if (function == kCurrval && formats == 1 && fields.u16() == 1 /* binary */ && fields.u16() == 1 &&
               fields.u32() == sizeof(uint32_t)) {
        const auto known = std::ranges::find(drawn_->told.current, fields.u32(), &SequenceNumber::sequence);
        value = known != drawn_->told.current.end() ? std::optional(known->value) : std::nullopt;
    }
    const uint16_t format = fields.u16();
    std::string call;
    if (value && fields.ok()) {
        const auto bits = static_cast<uint64_t>(*value);
        MessageWriter w(call);
        w.begin('F').u32(kInt8Up).u16(1).u16(1).u16(1).u32(sizeof bits);
        w.u32(static_cast<uint32_t>(bits >> 32)).u32(static_cast<uint32_t>(bits)).u16(format).end();
    }
    return call;
}

// Whether the session is idle, is pinned only by sequence values, and can give up its connection. If saved values may
// not be enough (asks_out_of_sight()), the session must also have been silent for kSequenceKeptMs, which makes a
// currval() unlikely. `urgent` skips that delay, because another session has waited too long.
bool Session::keeps_only_sequences(bool urgent) const {
    return pins_ == kPinnedBySequence && phase_ == Phase::ready && intake_.may_go_on() && server_->quiet() &&
           server_->transaction_status() == 'I' && lease_.footprint.effects() == 0 && intake_.empty() &&
           intake_.rest() == 0 &&
           (urgent || !asks_out_of_sight() || worker_.now_ms() - activity_ms_ >= kSequenceKeptMs);
}

// Ends a pin by sequence values. No probe ran during the pin, so other possible state is probed before the lease ends.
void Session::part_from_sequences() {
    set_pins(kNotPinned);
    if ((lease_.footprint.traces() & kProbedEffects) == 0) {
        finish_lease();
        return;
    }
    lease_.exchange.set_aim(Exchange::Aim::part);
    begin_probe(ProbedSettings::all);
}

void Session::note_sequence_moves(const StatementRef &statement, uint32_t effects, std::string_view text) {
    note_draw(statement->what(), effects, text);
    if ((effects & kMovesSequences) == 0) {
        return;
    }
    const size_t doubted = lease_.unsettled ? lease_.unsettled->doubted.size() : 0;
    const bool first = doubted == 0 && !pool_->known().facts.loaded() && asks_sequences() &&
                       !lease_.footprint.ever_may(kMovesSequences);
    if (first || (doubted > 0 && doubted < kMostDoubted)) {
        lease_.to_settle().doubted.push_back(statement);
    }
}

// Re-examines statements that ran while the catalog was unknown. If the catalog now proves that they advanced no
// sequence, the sequence pin ends, and the probes skipped meanwhile are due. Returns the effects to settle.
uint32_t Session::release_doubted(uint32_t effects) {
    if (!lease_.unsettled || lease_.unsettled->doubted.empty() || !catalog().loaded()) {
        return effects;
    }
    const CatalogFacts &facts = pool_->known().facts;
    const std::vector<StatementRef> doubted = std::exchange(lease_.unsettled->doubted, {});
    if (doubted.size() == kMostDoubted || std::ranges::any_of(doubted, [&facts](const StatementRef &statement) {
            return (statement->effects(facts) & kMovesSequences) != 0;
        })) {
        return effects;
    }
    set_pins(pins_ & static_cast<uint16_t>(~kPinnedBySequence));
    return (effects | lease_.footprint.traces()) & ~kMovesSequences;
}

} // namespace pgbalancer
