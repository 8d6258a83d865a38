// streamed_messages.cpp: messages that pass through as their bytes arrive: COPY data, the values of a Bind, a
// FunctionCall, and a Query or Parse that is too large to examine. A long text that is buffered is also read as its
// bytes arrive, so that other sessions are served in between.
#include "child/session/serving_worker.h"

#include <algorithm>

namespace pgbalancer {

// Forwards the message, or drops it, piece by piece as its bytes arrive.
size_t start_streaming(Session &session, MessageHeader header, std::string_view data, bool forward,
                       ClientBuffer::AfterMessage then) {
    const size_t n = std::min(data.size(), header.total());
    if (forward) {
        session.server()->send(data.substr(0, n));
    }
    session.buffer.stream(header.total() - n, forward, then);
    on_streamed(session);
    return n;
}

// Forwards or drops the next bytes of the streamed message. Returns how many bytes of `data` belong to it.
size_t continue_streaming(Session &session, std::string_view data) {
    const size_t n = std::min(session.buffer.rest(), data.size());
    if (session.buffer.forwards() && session.server() != nullptr) {
        if (session.this_lease.pending && session.this_lease.pending->large) {
            note_settings_in_large(session, data.substr(0, n), n < session.buffer.rest());
        }
        session.server()->send(data.substr(0, n));
        if (session.server()->blocked()) {
            session.await(Wait::server);
        }
    }
    session.buffer.pass(n);
    on_streamed(session);
    return n;
}

// Runs the actions that had to wait for the end of a streamed message.
void on_streamed(Session &session) {
    Lease &lease = session.this_lease;
    if (session.buffer.rest() > 0 || session.server() == nullptr) {
        return;
    }
    if (lease.pending) {
        lease.pending->large.reset();
    }
    switch (session.buffer.due()) {
    case ClientBuffer::AfterMessage::nothing: break;
    case ClientBuffer::AfterMessage::barrier_and_sync: session.server()->send_sync(); [[fallthrough]];
    case ClientBuffer::AfterMessage::barrier: session.await(Wait::ready); break;
    case ClientBuffer::AfterMessage::ready: {
        session.worker.to_servers().flush();
        const char status = lease.own_query.release();
        if (session.relay(status)) {
            lease.ends = false; // release_ready() ends the lease, perhaps after a query for the ticket
            lease.own_query.hold(status);
            release_ready(session);
        }
        break;
    }
    }
}

size_t on_copy_data(Session &session, MessageHeader header, std::string_view data) {
    // Outside of a COPY, CopyData is ignored, as in PostgreSQL.
    return start_streaming(session, header, data, session.server() != nullptr && !session.server()->quiet());
}

bool on_copy_end(Session &session, std::string_view message) {
    if (session.server() != nullptr && !session.server()->quiet()) {
        session.server()->send(message);
        session.server()->copy_in_ended();
    }
    return true;
}

size_t on_function_call(Session &session, MessageHeader header, std::string_view data) {
    constexpr uint32_t kSetConfig = 2078; // the OID of set_config() in pg_proc.dat
    if (data.size() < std::min(header.total(), kHeaderBytes + 4) || !ensure_server(session)) {
        return 0;
    }
    ClientBuffer::AfterMessage then = ClientBuffer::AfterMessage::nothing;
    if (!session.server()->skipping()) {
        const uint32_t function = FieldReader(data.substr(kHeaderBytes, header.body())).u32();
        const bool asks = function == kLastval || function == kCurrval;
        if ((asks && data.size() < header.total()) ||
            session.sequences.access(session, kPinSequence | (asks ? kReadsSequenceState : kNoEffect)) ==
                SequenceAccess::wait) {
            return 0;
        }
        const std::string answer =
            asks ? session.sequences.substitute_call(session, data.substr(kHeaderBytes, header.body())) : std::string();
        then = session.transaction.deferred() ? ClientBuffer::AfterMessage::barrier
                                              : ClientBuffer::AfterMessage::nothing; // as for a Query
        open_deferred_transaction(session);
        // A FunctionCall neither begins nor ends a transaction.
        note_unknown_statement(session, sent_kind(StatementKind::write));
        if (function == kSetConfig) {
            session.this_lease.traces.add(kPinSession); // the arguments are not read, so the setting's name is unknown
        }
        keep_route(session);
        bump(count_route(session).others);
        session.server()->expect(Reply::function_call);
        if (!answer.empty()) {
            session.server()->send_copy(answer);
            return start_streaming(session, header, data, false, then);
        }
    }
    return start_streaming(session, header, data, true, then);
}

void read_long_message(Session &session, MessageHeader header, std::string_view data) {
    std::string_view text = data.substr(kHeaderBytes, header.body());
    if (header.type == 'P') {
        text.remove_prefix(std::min(text.size(), until_nul(text).size() + 1));
    }
    std::unique_ptr<LongText> &work = session.buffer.long_text();
    text = text.substr(0, find_nul(text, work ? work->maker.arrived_bytes() : 0));
    if (text.size() <= kLongestRead || session.buffer.classified()) {
        return;
    }
    const LexRules rules = session.settings.lex_rules();
    if (!work || work->maker.rules() != rules) { // an earlier request may have changed the rules
        work.reset(new LongText{OutlineMaker(rules)});
        work->copy.reserve(header.type == 'P' ? header.body() : 0);
    }
    if (header.type == 'P') {
        work->copy.append(text.substr(work->copy.size()));
    }
    if (data.size() < header.total()) {
        work->maker.read(text);
        return;
    }
    session.buffer.keep_classified(session.worker.statements().classify_long(text, work->maker));
    if (header.type == 'Q') {
        work.reset();
    }
}

PreparedStatementRef intern_long_statement(Session &session, std::string_view text, std::string_view types,
                                           PreparedStatementTable::Context context) {
    LongText *const work = session.buffer.long_text().get();
    const StatementRef &classified = session.buffer.classified();
    if (work == nullptr || !classified || classified->long_bytes() != text.size()) { // not the client's own text
        return session.worker.prepared().intern(text, types, context, session.worker.statements());
    }
    context.classified = &classified;
    context.copy = &work->copy;
    work->prepared = session.worker.prepared().intern(text, types, context, session.worker.statements());
    return work->prepared;
}

// Handles a Query or Parse that is too large to be buffered.
size_t on_large_message(Session &session, MessageHeader header, std::string_view data) {
    if (data.size() == kHeaderBytes || !ensure_server(session)) {
        return 0; // wait; the first byte of a Parse's body shows whether the statement is named
    }
    if (session.server()->skipping()) {
        return start_streaming(session, header, data, true);
    }
    if (session.sequences.access(session, kPinSequence) == SequenceAccess::wait) {
        return 0; // the unread text may use sequences, like a FunctionCall
    }
    const bool is_barrier = header.type == 'Q' && session.transaction.deferred(); // as for a Query
    open_deferred_transaction(session);
    note_unknown_statement(session, sent_kind(StatementKind::unknown) | kSentHiddenEnd);
    if (header.type == 'P') {
        // Pin the session: no copy of the text is kept, so the statement cannot be prepared on another connection.
        session.this_lease.traces.add(kPinSession);
        uint32_t note = 0;
        if (data[kHeaderBytes] == '\0') {
            note = session.server()->change_unnamed(session.statements.unnamed(), {.exists = true, .statement = {}});
            session.statements.remove({});
            session.statements.unnamed().has_client_name = true;
        }
        session.server()->expect(Reply::parse, Purpose::client, note);
    } else {
        keep_route(session);
        bump(count_route(session).others);
        session.server()->expect(Reply::query, Purpose::client, replay_for(session).drop_unnamed());
        session.this_lease.make_pending().large = std::make_unique<StreamedSettings>();
        note_settings_in_large(session, data.substr(kHeaderBytes, header.body()), data.size() < header.total());
    }
    return start_streaming(session, header, data, true,
                           is_barrier ? ClientBuffer::AfterMessage::barrier : ClientBuffer::AfterMessage::nothing);
}

} // namespace pgbalancer
