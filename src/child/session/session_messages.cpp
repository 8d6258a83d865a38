// session_messages.cpp: Session taking what its client sends. A message is either understood, and then it is whole in
// one span, or it is streamed. Nothing is consumed as long as the session must wait for something; the same message
// comes again then.
#include "child/console/pooler_commands.h"
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"

#include <algorithm>
#include <numeric>
#include <utility>

namespace pgbalancer {

namespace {

constexpr std::string_view kInvalidFormat = "invalid message format";

} // namespace

size_t Session::handle(MessageHeader header, std::string_view data) {
    if (const FrontendCheck check = check_frontend_header(header); check != FrontendCheck::ok) {
        refuse_header(header, check);
        return 0;
    }
    if (header.type == 'X') {
        on_terminate();
        return 0;
    }
    if (discarding_ || refused_ || virtual_.refuses()) {
        if (const auto taken = handle_behind_error(header, data)) {
            return *taken;
        }
    }
    if (must_wait(header.type)) {
        return 0;
    }
    switch (header.type) {
    case 'B': return on_bind(header, data);
    case 'd': return on_copy_data(header, data);
    case 'F': return on_function_call(header, data);
    case 'Q':
    case 'P':
        if (header.total() > kMaxUnderstoodBytes) {
            return on_large(header, data);
        }
        break;
    default: break;
    }
    if (header.type == 'P' && may_be_command_batch(data)) {
        if (const auto taken = on_command_batch(data)) {
            return *taken;
        }
    }
    if (data.size() < header.total() || !handle_whole(data.substr(0, header.total()), data)) {
        return 0;
    }
    if (server_ != nullptr && server_->queue_full()) {
        intake_.await(Wait::queue);
    }
    return header.total();
}

// `data` begins with the message.
inline bool Session::handle_whole(std::string_view message, std::string_view data) {
    switch (message[0]) {
    case 'Q': return on_query(message);
    case 'P': return on_parse(message, data);
    case 'D': return on_describe(message, data);
    case 'E': return on_execute(message);
    case 'C': return on_close(message);
    case 'S': return on_sync(message);
    case 'H': return on_flush(message);
    default: return on_copy_end(message); // 'c', 'f'
    }
}

void Session::on_terminate() {
    if (must_finish_first()) {
        intake_.await(Wait::ready); // what was sent before it is answered before it
    } else {
        gone();
    }
}

// pgbalancer has refused what came before, or must refuse this. Nothing: it is handled as usual.
std::optional<size_t> Session::handle_behind_error(MessageHeader header, std::string_view data) {
    if (discarding_ && header.type != 'S') {
        return refused_ && !look_at_refused(header, data) ? 0 : start_streaming(header, data, false);
    }
    const auto refused = std::move(refused_);
    if (refused && refused->leaves_open() &&
        !refuse_transaction(data.size() > header.total(),
                            {"57P01", "terminating connection because a transaction could not begin",
                             "The client had already sent more statements for that transaction.",
                             "Reconnect and retry the transaction."})) {
        return 0;
    }
    return virtual_.refuses() ? refuse_in_failed_transaction(header, data) : std::nullopt;
}

void Session::refuse_header(MessageHeader header, FrontendCheck check) {
    if (check == FrontendCheck::bad_length) {
        protocol_violation("invalid message length");
        return;
    }
    protocol_violation("invalid frontend message type " +
                       std::to_string(static_cast<int>(static_cast<unsigned char>(header.type))));
}

// The transaction failed before a server heard of it: only its end is accepted, unless it can become a failed one of a
// server's. Nothing: it is handled as usual.
std::optional<size_t> Session::refuse_in_failed_transaction(MessageHeader header, std::string_view data) {
    switch (header.type) {
    case 'P':
    case 'B':
        if (server_ != nullptr) {
            break;
        }
        if (const auto taken = on_command_batch(data)) {
            return taken;
        }
        break;
    case 'Q':
        if (header.total() <= kMaxUnderstoodBytes) {
            return {}; // on_virtual_query
        }
        break;
    case 'D':
    case 'E':
    case 'F': break;
    default: return {};
    }
    if (virtual_.fails_on_server()) {
        fail_on_server();
        return 0;
    }
    std::string out;
    append_loss(out, virtual_.refuse());
    if (header.type == 'Q' || header.type == 'F') {
        end_answer(out, virtual_.status());
    } else {
        discarding_ = true;
    }
    reply(out);
    return start_streaming(header, data, false);
}

bool Session::must_wait(char type) {
    if (destination_.is_under_way() || must_give_way(type)) {
        intake_.await(Wait::ready);
        return true;
    }
    return must_be_held(type);
}

// A client that sends its next statement before the last is answered would keep the server connection for ever: as long
// as others wait, one statement or batch is under way at a time.
bool Session::must_give_way(char type) const {
    return server_ != nullptr && worker_.pools().waiting() > 0 && pins_ == kNotPinned && type != 'd' && type != 'c' &&
           type != 'f' && type != 'S' && type != 'H' && server_->ends_by_itself() &&
           worker_.pools().is_wanted(*server_);
}

// A pinned session keeps its server connection, but begins nothing there while that is held.
bool Session::must_be_held(char type) {
    if (server_ == nullptr || !worker_.pools().bars(server_->node()) || server_->busy() || server_->mid_reply() ||
        type == 'S' || type == 'H' || type == 'd' || type == 'c' || type == 'f') {
        return false;
    }
    waiting_since_ms_ = worker_.now_ms();
    intake_.await(Wait::hold);
    return true;
}

// Passes the message on (or drops it) as its bytes come.
size_t Session::start_streaming(MessageHeader header, std::string_view data, bool forward, Intake::Then then) {
    const size_t n = std::min(data.size(), header.total());
    if (forward) {
        server_->send(data.substr(0, n));
    }
    intake_.stream(header.total() - n, forward, then);
    on_streamed();
    return n;
}

// What had to wait for the end of the message passing through.
void Session::on_streamed() {
    if (intake_.rest() > 0 || server_ == nullptr) {
        return;
    }
    if (lease_.unsettled) {
        lease_.unsettled->large.reset();
    }
    switch (intake_.due()) {
    case Intake::Then::nothing: break;
    case Intake::Then::barrier_and_sync: server_->send_sync(); [[fallthrough]];
    case Intake::Then::barrier: intake_.await(Wait::ready); break;
    case Intake::Then::ready: {
        worker_.to_servers().flush();
        const char status = lease_.exchange.release();
        if (conclude(status)) {
            lease_.exchange.hold(status);
            release_ready();
        }
        break;
    }
    }
}

void Session::barrier() {
    if (lease_.barrier) {
        lease_.barrier = false;
        intake_.await(Wait::ready);
    }
}

// Within it the server would not forget a sequence without taking a snapshot, which SET TRANSACTION must come before.
bool Session::begins_transaction(uint32_t effects) const {
    return virtual_.deferred() || (effects & kTransactionControl) != 0;
}

bool Session::on_query(std::string_view message) {
    const std::string_view text = until_nul(message.substr(kHeaderBytes));
    if (may_be_pooler_command(text) && !virtual_.failed() && may_answer_here() && on_local_command(text)) {
        return true;
    }
    if (server_ != nullptr && server_->skipping()) {
        server_->send(message); // ignored there, as it would be without us
        return true;
    }
    StatementRef statement = std::move(waiting_statement_);
    if (!statement) {
        statement = worker_.statements().classify(text, lex_rules());
    }
    Step step = answer_query(statement, text);
    if (step == Step::next) {
        const uint32_t effects = effects_of(statement);
        note_question(effects);
        step = reach_server_for_query(statement, effects, text, message);
        if (step == Step::next) {
            send_query(statement, effects, text, message);
        }
    }
    if (step == Step::wait) {
        waiting_statement_ = std::move(statement);
    }
    return step != Step::wait;
}

// As far as no server needs to hear of it.
inline Session::Step Session::answer_query(const StatementRef &statement, std::string_view text) {
    if (statement->what().pooler_setting && !virtual_.refuses() && concerns_own(*statement, text)) {
        if (const Step step = on_own_query(text); step != Step::next) {
            return step;
        }
    }
    if ((server_ == nullptr && on_virtual_query(statement, text)) ||
        (may_answer_here() && on_local_deallocate(statement))) {
        return Step::done;
    }
    if (virtual_.failed()) {
        fail_on_server();
        return Step::wait;
    }
    return Step::next;
}

// One that may run the statement, and has the session's settings and sequences.
[[gnu::always_inline]] inline Session::Step Session::reach_server_for_query(const StatementRef &statement,
                                                                            uint32_t effects, std::string_view text,
                                                                            std::string_view message) {
    if ((effects & (kNamesPrepared | kAboutClients)) != 0) {
        if ((effects & kNamesPrepared) != 0 && awaits_answers()) {
            return Step::wait;
        }
        if (const Step step = (effects & kAboutClients) != 0 ? intercept_query(text) : Step::next; step != Step::next) {
            return step;
        }
    }
    const Birth birth = birth_for(statement, effects, text);
    if (birth == Birth::wrong) {
        if (awaits_answers()) {
            return Step::wait; // if one is an error the server skips this Query, and a Sync of ours would end that
        }
        statements_.remove({});
        refuse_reset();
        server_->send_sync(); // its ReadyForQuery is the Query's
        server_->expect(Reply::sync);
        return Step::done;
    }
    if (birth == Birth::wait || !ensure_server_for_query(statement, text, message)) {
        return Step::wait;
    }
    const uint32_t moves = hidden_moves(statement, effects) | (begins_transaction(effects) ? kOpaque : kNoEffect);
    return own_sequences(moves, statement, text) == Sequences::wait ? Step::wait : Step::next;
}

[[gnu::always_inline]] inline void Session::send_query(const StatementRef &statement, uint32_t effects,
                                                       std::string_view text, std::string_view message) {
    // Should our BEGIN fail, the server skips what is there.
    lease_.barrier = lease_.barrier || (virtual_.deferred() && !destination_.is_read());
    open_deferred_transaction();
    const bool first = server_->quiet() && server_->transaction_status() == 'I';
    const std::string with_numbers = may_be_answered(effects) ? answered(statement, text) : std::string();
    note_effects(statement, effects, text);
    if (first && (effects & kTransactionControl) != 0 && !server_->quiet()) {
        // Statements are being prepared under the client's names. The snapshots that takes must not be those of a
        // transaction which the Query begins.
        server_->send_sync();
        server_->expect(Reply::sync, Purpose::reading);
    }
    note_tied();
    count_statement_sent(statement, text);
    const Classification &what = statement->what();
    lease_.footprint.note_query(what.kind == StatementKind::multiple ? std::reduce(what.verbs.begin(), what.verbs.end())
                                                                     : uint16_t{1});
    server_->expect(Reply::query, Purpose::client, preparing().drop_unnamed());
    if (with_numbers.empty()) {
        server_->send(message);
    } else {
        std::string other;
        append_query(other, with_numbers);
        server_->send_copy(other);
    }
    barrier();
}

// A message of the extended protocol gets an error: whatever follows it up to Sync is skipped.
void Session::refuse(std::string_view sqlstate, std::string_view message) {
    if (server_ != nullptr) {
        force_error(*server_, sqlstate, message);
        return;
    }
    discarding_ = true;
    bump(worker_.counters().errors);
    std::string out;
    append_error(out, "ERROR", sqlstate, message);
    reply(out);
    virtual_.note_failure();
}

bool Session::on_sync(std::string_view message) {
    if (server_ == nullptr) {
        if (message.size() != kHeaderBytes) {
            refuse_message(kInvalidFormat); // it ends the batch all the same
        }
        if (own_ && virtual_.none()) {
            end_own_transaction(!discarding_);
        }
        discarding_ = false;
        std::string out;
        if (virtual_.lost_batch()) {
            append_loss(out, virtual_.refuse());
        }
        end_answer(out, virtual_.status());
        reply(out);
        return true;
    }
    server_->send(message);
    if (!server_->copying_in()) {
        if (News *news = this->news()) {
            news->note_reason(route_reason());
        }
        server_->stop_skipping();
        server_->expect(Reply::sync);
        note_tied(); // the next batch
        barrier();
    }
    return true;
}

bool Session::on_flush(std::string_view message) {
    if (message.size() != kHeaderBytes && (server_ == nullptr || !(server_->skipping() || server_->copying_in()))) {
        refuse_message(kInvalidFormat);
        return true;
    }
    if (destination_.is_read()) {
        flush_read();
    } else if (server_ != nullptr) {
        server_->send(message);
        server_->deliver_local_replies();
    }
    return true;
}

size_t Session::on_copy_data(MessageHeader header, std::string_view data) {
    // Outside of a copy it is ignored, as PostgreSQL ignores it.
    return start_streaming(header, data, server_ != nullptr && !server_->quiet());
}

bool Session::on_copy_end(std::string_view message) {
    if (server_ != nullptr && !server_->quiet()) {
        server_->send(message);
        server_->copy_in_ended();
    }
    return true;
}

size_t Session::on_function_call(MessageHeader header, std::string_view data) {
    constexpr uint32_t kSetConfig = 2078; // its number in pg_proc.dat
    if (data.size() < std::min(header.total(), kHeaderBytes + 4) || !ensure_server()) {
        return 0;
    }
    Intake::Then then = Intake::Then::nothing;
    if (!server_->skipping()) {
        const uint32_t function = FieldReader(data.substr(kHeaderBytes, header.body())).u32();
        const bool asks = function == kLastval || function == kCurrval;
        if ((asks && data.size() < header.total()) ||
            own_sequences(kPinSequence | (asks ? kReadsSequenceState : kNoEffect)) == Sequences::wait) {
            return 0;
        }
        const std::string answer = asks ? answered_call(data.substr(kHeaderBytes, header.body())) : std::string();
        then = virtual_.deferred() ? Intake::Then::barrier : Intake::Then::nothing; // as in on_query()
        open_deferred_transaction();
        note_unknown_statement(sent_kind(StatementKind::write)); // it neither begins nor ends a transaction
        if (function == kSetConfig) {
            lease_.footprint.add(kPinSession); // of what is among the arguments, which are not read
        }
        note_tied();
        count_unread_sent();
        server_->expect(Reply::function_call);
        if (!answer.empty()) {
            server_->send_copy(answer);
            return start_streaming(header, data, false, then);
        }
    }
    return start_streaming(header, data, true, then);
}

// A Query or Parse too large to be buffered.
size_t Session::on_large(MessageHeader header, std::string_view data) {
    if (data.size() == kHeaderBytes || !ensure_server()) {
        return 0; // a Parse begins with the statement's name
    }
    if (server_->skipping()) {
        return start_streaming(header, data, true);
    }
    if (own_sequences(kPinSequence) == Sequences::wait) {
        return 0; // as in on_function_call()
    }
    const bool is_barrier = header.type == 'Q' && virtual_.deferred(); // as in on_query()
    open_deferred_transaction();
    note_unknown_statement(sent_kind(StatementKind::unknown) | kSentHiddenEnd);
    if (header.type == 'P') {
        // It cannot be prepared again elsewhere: the session stays where it is.
        lease_.footprint.add(kPinSession);
        uint32_t note = 0;
        if (data[kHeaderBytes] == '\0') {
            note = server_->change_unnamed(statements_.unnamed(), {.exists = true, .statement = {}});
            statements_.remove({});
            statements_.unnamed().materialised = true;
        }
        server_->expect(Reply::parse, Purpose::client, note);
    } else {
        note_tied();
        count_unread_sent();
        server_->expect(Reply::query, Purpose::client, preparing().drop_unnamed());
        lease_.to_settle().large = std::make_unique<std::string>();
        note_settings_in_large(data.substr(0, header.total()), data.size() < header.total());
    }
    return start_streaming(header, data, true, is_barrier ? Intake::Then::barrier : Intake::Then::nothing);
}

} // namespace pgbalancer
