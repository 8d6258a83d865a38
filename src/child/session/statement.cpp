#include "child/console/pooler_commands.h"
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/client_buffer.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"

#include <algorithm>
#include <numeric>
#include <utility>

namespace pgbalancer {

void Intake::put_back(std::string_view bytes, size_t instead_of) {
    kept_.consume(instead_of);
    const std::string behind(kept_.view());
    kept_.clear();
    kept_.append(bytes);
    kept_.append(behind);
}

// PART
// dispatching a client's messages, and handling those outside the extended protocol. A message is
// either buffered whole and examined, or streamed. While the session must wait, it consumes nothing, and it handles the
// same message again later.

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

// Handles a complete message. `data` begins with `message`, and includes what the client has sent after it.
inline bool Session::handle_whole(std::string_view message, std::string_view data) {
    switch (message[0]) {
    case 'Q': return on_query(message);
    case 'P': return on_parse(message, data);
    case 'D': return on_describe(message, data);
    case 'E': return on_execute(message);
    case 'C': return on_close(message);
    case 'S': return on_sync(message);
    case 'H': return on_flush(message);
    default: return on_copy_end(message); // CopyDone or CopyFail
    }
}

void Session::on_terminate() {
    if (must_finish_first()) {
        intake_.await(Wait::ready); // answer the earlier requests before closing
    } else {
        gone();
    }
}

// Handles a message that follows an error or a lost transaction. Returns nullopt if the message is handled as usual.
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

// Refuses a message in a failed transaction that no server has, unless the message ends the transaction. If possible,
// the failed transaction is opened on a server instead. Returns nullopt if the message is handled as usual.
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
            return {}; // on_virtual_query() handles the Query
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

// Whether the message must wait for the previous answer. While other sessions wait, a session runs one statement or
// batch at a time. Otherwise a pipelining client could keep its server connection forever.
bool Session::must_give_way(char type) const {
    return server_ != nullptr && worker_.pools().waiting() > 0 && pins_ == kNotPinned && type != 'd' && type != 'c' &&
           type != 'f' && type != 'S' && type != 'H' && server_->ends_by_itself() &&
           worker_.pools().is_wanted(*server_);
}

// Makes the message wait during a hold. A pinned session keeps its server connection, but starts nothing new on it.
bool Session::must_be_held(char type) {
    if (server_ == nullptr || !worker_.pools().bars(server_->node()) || server_->busy() || server_->mid_reply() ||
        type == 'S' || type == 'H' || type == 'd' || type == 'c' || type == 'f') {
        return false;
    }
    waiting_since_ms_ = worker_.now_ms();
    intake_.await(Wait::hold);
    return true;
}

// Forwards the message, or drops it, piece by piece as its bytes arrive.
size_t Session::start_streaming(MessageHeader header, std::string_view data, bool forward, Intake::Then then) {
    const size_t n = std::min(data.size(), header.total());
    if (forward) {
        server_->send(data.substr(0, n));
    }
    intake_.stream(header.total() - n, forward, then);
    on_streamed();
    return n;
}

// Runs the actions that had to wait for the end of a streamed message.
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

// Whether the statement may begin a transaction. Sequence values must then be discarded first: inside the transaction,
// discarding them would take a snapshot, and a later SET TRANSACTION would fail.
bool Session::begins_transaction(uint32_t effects) const {
    return virtual_.deferred() || (effects & kTransactionControl) != 0;
}

bool Session::on_query(std::string_view message) {
    const std::string_view text = until_nul(message.substr(kHeaderBytes));
    if (may_be_pooler_command(text) && !virtual_.failed() && may_answer_here() && on_local_command(text)) {
        return true;
    }
    if (server_ != nullptr && server_->skipping()) {
        server_->send(message); // the server ignores the Query until Sync, as on a direct connection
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

// Answers a Query without a server if possible. Returns Step::next if a server must run the Query.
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

// Gets a server connection that may run the Query, and that has the session's settings and sequence values.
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
            return Step::wait; // after an earlier error, the server must skip this Query; our Sync would end that
        }
        statements_.remove({});
        refuse_reset();
        server_->send_sync(); // the Sync supplies the ReadyForQuery for this Query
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
    // Send nothing after this Query yet: if the deferred BEGIN fails, the server skips everything up to a Sync.
    lease_.barrier = lease_.barrier || (virtual_.deferred() && !destination_.is_read());
    open_deferred_transaction();
    const bool first = server_->quiet() && server_->transaction_status() == 'I';
    const std::string with_numbers = may_be_answered(effects) ? answered(statement, text) : std::string();
    note_effects(statement, effects, text);
    if (first && (effects & kTransactionControl) != 0 && !server_->quiet()) {
        // note_effects() has prepared statements under the client's names, which takes a snapshot. Send Sync, so that
        // the snapshot does not belong to the transaction that the Query begins.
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

// Fails a message of the extended protocol with an error. The following messages are skipped up to Sync.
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
            refuse_message(kInvalidFormat); // a malformed Sync still ends the batch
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
        note_tied(); // the next batch stays on this connection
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
    // Outside of a COPY, CopyData is ignored, as in PostgreSQL.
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
    constexpr uint32_t kSetConfig = 2078; // the OID of set_config() in pg_proc.dat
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
        then = virtual_.deferred() ? Intake::Then::barrier : Intake::Then::nothing; // as in send_query()
        open_deferred_transaction();
        note_unknown_statement(sent_kind(StatementKind::write)); // a FunctionCall neither begins nor ends a transaction
        if (function == kSetConfig) {
            lease_.footprint.add(kPinSession); // the arguments are not read, so the setting's name is unknown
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

// Handles a Query or Parse that is too large to be buffered.
size_t Session::on_large(MessageHeader header, std::string_view data) {
    if (data.size() == kHeaderBytes || !ensure_server()) {
        return 0; // wait; the first byte of a Parse's body shows whether the statement is named
    }
    if (server_->skipping()) {
        return start_streaming(header, data, true);
    }
    if (own_sequences(kPinSequence) == Sequences::wait) {
        return 0; // the unread text may use sequences, like a FunctionCall
    }
    const bool is_barrier = header.type == 'Q' && virtual_.deferred(); // as in send_query()
    open_deferred_transaction();
    note_unknown_statement(sent_kind(StatementKind::unknown) | kSentHiddenEnd);
    if (header.type == 'P') {
        // Pin the session: no copy of the text is kept, so the statement cannot be prepared on another connection.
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
