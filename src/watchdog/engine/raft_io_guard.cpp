#include "watchdog/engine/raft_io_guard.h"

#include <algorithm>
#include <memory>
#include <span>
#include <utility>

namespace pgbalancer {

namespace {

// The disk counts as failed if no write finishes for this many heartbeat intervals. The limit is high because a
// checkpoint of a server on the same machine may keep the disk busy for seconds.
constexpr unsigned kMostTicksForWrite = 300;

const struct raft *engine_of(const raft_io *io) { return static_cast<const struct raft *>(io->data); }

unsigned count_before_change(const raft_append_entries &message) {
    unsigned count = std::min(message.n_entries, 1U);
    while (count < message.n_entries && message.entries[count].type != RAFT_CHANGE) {
        count++;
    }
    return count;
}

// With `may`, C-Raft treats this member as a voter while this object exists, even if its own log says otherwise.
class MayVote {
  public:
    MayVote(struct raft &engine, bool may) {
        const std::span members(engine.configuration.servers, engine.configuration.n);
        const auto own = std::ranges::find(members, engine.id, &raft_server::id);
        if (may && own != members.end()) {
            role_ = &own->role;
            former_ = std::exchange(own->role, RAFT_VOTER);
        }
    }
    MayVote(const MayVote &) = delete;
    MayVote &operator=(const MayVote &) = delete;
    ~MayVote() {
        if (role_ != nullptr) {
            *role_ = former_;
        }
    }

  private:
    int *role_ = nullptr;
    int former_ = 0;
};

} // namespace

struct RaftIoGuard::Write {
    raft_io_append request;
    RaftIoGuard *guard;
    raft_io_append *original;
    raft_io_append_cb done;
};

RaftIoGuard &RaftIoGuard::of(const raft_io *io) { return *static_cast<RaftIoGuard *>(engine_of(io)->data); }

void RaftIoGuard::install(struct raft &raft) {
    raft.data = this;
    raft_io &io = *raft.io;
    plain_ = io;
    io.load = load;
    io.start = start;
    io.send = send;
    io.append = append;
    io.set_term = set_term;
    io.set_vote = set_vote;
    io.truncate = truncate;
}

bool RaftIoGuard::abstains(const raft_io *io) const { return plain_.time(const_cast<raft_io *>(io)) < abstains_until_; }

int RaftIoGuard::check(const raft_io *io, int status) {
    if (status != 0) {
        fail(*io->errmsg != '\0' ? io->errmsg : raft_strerror(status));
    }
    return status;
}

int RaftIoGuard::load(raft_io *io, raft_term *term, raft_id *vote, raft_snapshot **snapshot, raft_index *first,
                      raft_entry **entries, size_t *count) {
    RaftIoGuard &guard = of(io);
    const int status = guard.plain_.load(io, term, vote, snapshot, first, entries, count);
    const std::span loaded = status == 0 ? std::span(*entries, *count) : std::span<raft_entry>();
    for (size_t i = 0; i < loaded.size(); i++) {
        guard.last_command_ = loaded[i].type == RAFT_COMMAND ? *first + i : guard.last_command_;
    }
    const auto latest = std::ranges::find(loaded.rbegin(), loaded.rend(), RAFT_CHANGE, &raft_entry::type);
    if (latest == loaded.rend()) {
        return status;
    }
    raft_configuration members{};
    if (const int decoded = raft_configuration_decode(&latest->buf, &members); decoded != 0) {
        return decoded;
    }
    bool alone = true;
    for (raft_server &server : std::span(members.servers, members.n)) {
        const bool own = server.id == engine_of(io)->id;
        server.role = !guard.outlives_ ? server.role : own ? RAFT_VOTER : RAFT_SPARE;
        alone = alone && own == (server.role == RAFT_VOTER);
    }
    raft_buffer written{};
    if (guard.outlives_ && raft_configuration_encode(&members, &written) == 0) {
        std::copy_n(static_cast<const char *>(written.base), latest->buf.len, static_cast<char *>(latest->buf.base));
        raft_free(written.base);
    }
    raft_configuration_close(&members);
    if (!alone) {
        return 0;
    }
    *vote = 0;
    return set_term(io, ++*term);
}

// ---- Ticks and incoming messages ----

int RaftIoGuard::start(raft_io *io, unsigned interval, raft_io_tick_cb tick, raft_io_recv_cb receive) {
    RaftIoGuard &guard = of(io);
    guard.tick_ = tick;
    guard.receive_ = receive;
    return guard.plain_.start(io, interval, on_tick, on_message);
}

void RaftIoGuard::on_tick(raft_io *io) {
    RaftIoGuard &guard = of(io);
    if (guard.writes_ > 0 && ++guard.ticks_waited_ > kMostTicksForWrite) {
        guard.fail("the disk is full, or a write does not finish");
    }
    // On a member that is not the leader, a tick can only start an election, so skip it while abstaining.
    if (engine_of(io)->state == RAFT_LEADER || !guard.abstains(io)) {
        guard.tick_(io);
    }
}

void RaftIoGuard::on_message(raft_io *io, raft_message *message) {
    RaftIoGuard &guard = of(io);
    const struct raft *engine = engine_of(io);
    if (message->type == RAFT_TIMEOUT_NOW) {
        guard.asked_for_ = message->timeout_now.term + 1;
        guard.receive_(io, message);
        const bool stands = engine->state == RAFT_CANDIDATE && engine->candidate_state.disrupt_leader;
        guard.asked_for_ = stands ? engine->current_term : 0;
        return;
    }
    if (message->type == RAFT_APPEND_ENTRIES && message->append_entries.term >= engine->current_term) {
        const raft_index committed_at_leader = message->append_entries.leader_commit;
        guard.receive_(io, message);
        guard.note_append(engine->commit_index, committed_at_leader);
        return;
    }
    const bool asks = message->type == RAFT_REQUEST_VOTE && !message->request_vote.disrupt_leader;
    const bool helps = message->type == RAFT_REQUEST_VOTE_RESULT && !guard.was_asked(engine->current_term);
    if ((!asks && !helps) || !guard.abstains(io)) {
        const MayVote vote(*static_cast<struct raft *>(io->data), message->type == RAFT_REQUEST_VOTE);
        guard.receive_(io, message);
    }
}

// Counts appends without progress. A leader that is wrong about this member's log sends entries that are refused, or
// the same entries again and again.
void RaftIoGuard::note_append(raft_index committed_here, raft_index committed_at_leader) {
    const bool useless = committed_here <= most_committed_ && most_committed_ < committed_at_leader;
    useless_appends_ = useless ? useless_appends_ + 1 : 0;
    most_committed_ = std::max(most_committed_, committed_here);
}

// ---- Outgoing messages and disk writes ----

int RaftIoGuard::send(raft_io *io, raft_io_send *request, const raft_message *message, raft_io_send_cb done) {
    const RaftIoGuard &guard = of(io);
    if (!guard.failure_.empty()) {
        return RAFT_IOERR;
    }
    raft_message right = *message;
    if (message->type == RAFT_APPEND_ENTRIES) {
        // The follower notices that the omitted entries are missing, and the leader sends them then.
        right.append_entries.n_entries = count_before_change(message->append_entries);
    } else if (message->type == RAFT_REQUEST_VOTE) {
        right.request_vote.disrupt_leader &= guard.was_asked(message->request_vote.term);
    } else if (message->type == RAFT_REQUEST_VOTE_RESULT && !message->request_vote_result.vote_granted) {
        right.request_vote_result.term = std::max(message->request_vote_result.term, engine_of(io)->current_term);
    }
    return guard.plain_.send(io, request, &right, done);
}

int RaftIoGuard::append(raft_io *io, raft_io_append *request, const raft_entry *entries, unsigned count,
                        raft_io_append_cb done) {
    RaftIoGuard &guard = of(io);
    auto write = std::make_unique<Write>(Write{.request = {}, .guard = &guard, .original = request, .done = nullptr});
    write->request.data = write.get();
    const int status =
        guard.plain_.append(io, &write->request, entries, count, [](raft_io_append *finished, int outcome) noexcept {
            const std::unique_ptr<Write> own(static_cast<Write *>(finished->data));
            own->guard->writes_--;
            own->guard->ticks_waited_ = 0;
            if (own->done != nullptr) {
                own->done(own->original, outcome);
            }
        });
    guard.ticks_waited_ = guard.writes_++ == 0 ? 0 : guard.ticks_waited_;
    // A refused write may still complete. In that case C-Raft's callback must not be called.
    write.release()->done = status == 0 ? done : nullptr;
    return guard.check(io, status);
}

int RaftIoGuard::set_term(raft_io *io, raft_term term) { return of(io).check(io, of(io).plain_.set_term(io, term)); }

int RaftIoGuard::set_vote(raft_io *io, raft_id member) { return of(io).check(io, of(io).plain_.set_vote(io, member)); }

int RaftIoGuard::truncate(raft_io *io, raft_index index) { return of(io).check(io, of(io).plain_.truncate(io, index)); }

} // namespace pgbalancer
