#include "watchdog/consensus/raft_guard.h"

#include <cstdlib>
#include <memory>
#include <span>
#include <utility>

namespace pgbalancer {

namespace {

// The disk counts as failed if no write finishes for this many heartbeat intervals. The limit is high because a
// checkpoint of a server on the same machine may keep the disk busy for seconds.
constexpr unsigned kMaxTicksForWrite = 300;

const struct raft *engine_of(const raft_io *io) { return static_cast<const struct raft *>(io->data); }

unsigned count_before_change(const raft_append_entries &message) {
    unsigned count = std::min(message.n_entries, 1U);
    while (count < message.n_entries && message.entries[count].type != RAFT_CHANGE) {
        count++;
    }
    return count;
}

std::string bytes_of(const raft_buffer &buffer) { return {static_cast<const char *>(buffer.base), buffer.len}; }

// C-Raft frees what it is given, and has no way to go on without memory.
void *allocated(size_t bytes) {
    void *memory = raft_calloc(1, bytes);
    if (memory == nullptr) {
        abort();
    }
    return memory;
}

std::string encoded(const raft_configuration &members) {
    raft_buffer buffer{};
    if (raft_configuration_encode(&members, &buffer) != 0) {
        abort();
    }
    std::string bytes = bytes_of(buffer);
    raft_free(buffer.base);
    return bytes;
}

// Frees what a message owns, in place of C-Raft.
void discard(raft_message &message) {
    if (message.type == RAFT_APPEND_ENTRIES && message.append_entries.n_entries > 0) {
        raft_free(message.append_entries.entries->batch);
        raft_free(message.append_entries.entries);
    } else if (message.type == RAFT_INSTALL_SNAPSHOT) {
        raft_configuration_close(&message.install_snapshot.conf);
        raft_free(message.install_snapshot.data.base);
    }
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

struct RaftIoGuard::SnapshotWrite {
    raft_io_snapshot_put request;
    raft_io *io;
    raft_io_snapshot_put *original;
    raft_io_snapshot_put_cb done;
    Snapshot snapshot;
};

// ---- The start ----

RaftIoGuard &RaftIoGuard::of(const raft_io *io) { return *static_cast<RaftIoGuard *>(engine_of(io)->data); }

void RaftIoGuard::install(struct raft &raft, unsigned kept_entries) {
    kept_entries_ = kept_entries;
    raft_set_snapshot_threshold(&raft, kept_entries);
    raft_set_snapshot_trailing(&raft, kept_entries);
    raft_set_install_snapshot_timeout(&raft, raft.election_timeout); // a lost snapshot is sent again after this time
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
    io.snapshot_put = put_snapshot;
    io.snapshot_get = get_snapshot;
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
    if (status != 0) {
        return status;
    }
    guard.snapshot_ = *snapshot == nullptr ? Snapshot{} : Snapshot::copy_of(**snapshot);
    guard.loaded_.last_log_index = guard.snapshot_.index;
    guard.loaded_.last_log_term = guard.snapshot_.term;
    raft_entry *latest_change = nullptr;
    for (size_t i = 0; i < *count; i++) {
        raft_entry &entry = (*entries)[i];
        guard.last_command_ = entry.type == RAFT_COMMAND ? *first + i : guard.last_command_;
        latest_change = entry.type == RAFT_CHANGE && *first + i > guard.snapshot_.index ? &entry : latest_change;
        guard.loaded_.last_log_index = *first + i;
        guard.loaded_.last_log_term = entry.term;
    }
    bool alone = false;
    if (latest_change != nullptr) {
        raft_configuration members{};
        if (const int decoded = raft_configuration_decode(&latest_change->buf, &members); decoded != 0) {
            return decoded;
        }
        alone = guard.assign_roles(engine_of(io)->id, members);
        encoded(members).copy(static_cast<char *>(latest_change->buf.base), latest_change->buf.len);
        raft_configuration_close(&members);
    } else if (*snapshot != nullptr) {
        alone = guard.assign_roles(engine_of(io)->id, (*snapshot)->configuration);
    }
    if (!alone) {
        return 0;
    }
    *vote = 0;
    return set_term(io, ++*term);
}

// Takes the others' votes away after continue_alone(). Returns true if this member is the only voter.
bool RaftIoGuard::assign_roles(raft_id self, raft_configuration &members) const {
    bool alone = true;
    for (raft_server &server : std::span(members.servers, members.n)) {
        const bool own = server.id == self;
        server.role = !continues_alone_ ? server.role : own ? RAFT_VOTER : RAFT_SPARE;
        alone = alone && own == (server.role == RAFT_VOTER);
    }
    return alone;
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
    if (guard.writes_ > 0 && ++guard.ticks_waited_ > kMaxTicksForWrite) {
        guard.fail("the disk is full, or a write does not finish");
    }
    // On a member that is not the leader, a tick can only start an election, so skip it while abstaining.
    if (engine_of(io)->state == RAFT_LEADER || (!guard.abstains(io) && !engine_of(io)->snapshot.installing)) {
        guard.tick_(io);
    }
    guard.ask_for_votes_again(io);
}

void RaftIoGuard::ask_for_votes_again(raft_io *io) {
    const struct raft *engine = engine_of(io);
    if (engine->state != RAFT_CANDIDATE || !is_transfer_term(engine->current_term) || request_.term != transfer_term_) {
        return;
    }
    for (const raft_server &server : std::span(engine->configuration.servers, engine->configuration.n)) {
        if (server.id == engine->id || server.role != RAFT_VOTER) {
            continue;
        }
        const raft_message message{.type = RAFT_REQUEST_VOTE,
                                   .server_id = server.id,
                                   .server_address = server.address,
                                   .request_vote = request_};
        auto *request = new raft_io_send{};
        if (send(io, request, &message, [](raft_io_send *sent, int) noexcept { delete sent; }) != 0) {
            delete request;
        }
    }
}

// C-Raft takes the order only from the member that it believes to be the leader.
void RaftIoGuard::succeed_itself(struct raft &raft, raft_term term) {
    if (raft.state != RAFT_FOLLOWER || raft.follower_state.current_leader.id != 0 || raft.current_term != term) {
        return;
    }
    raft_message order{
        .type = RAFT_TIMEOUT_NOW, .server_id = raft.id, .server_address = raft.address, .timeout_now = loaded_};
    order.timeout_now.term = term;
    raft.follower_state.current_leader.id = raft.id;
    on_message(raft.io, &order);
    if (raft.state == RAFT_FOLLOWER) {
        raft.follower_state.current_leader.id = 0;
    }
}

void RaftIoGuard::on_message(raft_io *io, raft_message *message) {
    RaftIoGuard &guard = of(io);
    const struct raft *engine = engine_of(io);
    if (!guard.admits(*engine, *message)) {
        discard(*message);
        return;
    }
    if (message->type == RAFT_TIMEOUT_NOW) {
        guard.transfer_term_ = message->timeout_now.term + 1;
        guard.receive_(io, message);
        const bool stands = engine->state == RAFT_CANDIDATE && engine->candidate_state.disrupt_leader;
        guard.transfer_term_ = stands ? engine->current_term : 0;
        return;
    }
    if (message->type == RAFT_APPEND_ENTRIES && message->append_entries.term >= engine->current_term) {
        const raft_index committed_at_leader = message->append_entries.leader_commit;
        guard.receive_(io, message);
        guard.note_append(engine->commit_index, committed_at_leader);
        return;
    }
    const bool asks = message->type == RAFT_REQUEST_VOTE && !message->request_vote.disrupt_leader;
    const bool helps = message->type == RAFT_REQUEST_VOTE_RESULT && !guard.is_transfer_term(engine->current_term);
    if ((!asks && !helps) || !guard.abstains(io)) {
        const MayVote vote(*static_cast<struct raft *>(io->data), message->type == RAFT_REQUEST_VOTE);
        guard.receive_(io, message);
    }
}

// Counts appends without progress. A leader that is wrong about this member's log sends entries that are refused, or
// the same entries again and again.
void RaftIoGuard::note_append(raft_index committed_here, raft_index committed_at_leader) {
    const bool useless = committed_here <= max_commit_index_ && max_commit_index_ < committed_at_leader;
    useless_appends_ = useless ? useless_appends_ + 1 : 0;
    max_commit_index_ = std::max(max_commit_index_, committed_here);
}

// ---- Outgoing messages and disk writes ----

int RaftIoGuard::send(raft_io *io, raft_io_send *request, const raft_message *message, raft_io_send_cb done) {
    RaftIoGuard &guard = of(io);
    if (!guard.failure_.empty()) {
        done(request, RAFT_IOERR);
        return 0;
    }
    raft_message right = *message;
    if (message->type == RAFT_APPEND_ENTRIES) {
        // The follower notices that the omitted entries are missing, and the leader sends them then.
        right.append_entries.n_entries = count_before_change(message->append_entries);
    } else if (message->type == RAFT_REQUEST_VOTE) {
        right.request_vote.disrupt_leader &= guard.is_transfer_term(message->request_vote.term);
        guard.request_ = right.request_vote;
    } else if (message->type == RAFT_REQUEST_VOTE_RESULT && !message->request_vote_result.vote_granted) {
        right.request_vote_result.term = std::max(message->request_vote_result.term, engine_of(io)->current_term);
    }
    return guard.plain_.send(io, request, &right, done);
}

void RaftIoGuard::begin_write() { ticks_waited_ = writes_++ == 0 ? 0 : ticks_waited_; }

void RaftIoGuard::end_write() {
    writes_--;
    ticks_waited_ = 0;
}

int RaftIoGuard::append(raft_io *io, raft_io_append *request, const raft_entry *entries, unsigned count,
                        raft_io_append_cb done) {
    RaftIoGuard &guard = of(io);
    auto *write = new Write{.request = {}, .guard = &guard, .original = request, .done = done};
    write->request.data = write;
    const int status =
        guard.plain_.append(io, &write->request, entries, count, [](raft_io_append *finished, int outcome) noexcept {
            const std::unique_ptr<Write> own(static_cast<Write *>(finished->data));
            own->guard->end_write();
            own->done(own->original, outcome);
        });
    guard.begin_write();
    (void)guard.check(io, status);
    return 0;
}

int RaftIoGuard::set_term(raft_io *io, raft_term term) { return of(io).check(io, of(io).plain_.set_term(io, term)); }

int RaftIoGuard::set_vote(raft_io *io, raft_id member) { return of(io).check(io, of(io).plain_.set_vote(io, member)); }

int RaftIoGuard::truncate(raft_io *io, raft_index index) { return of(io).check(io, of(io).plain_.truncate(io, index)); }

// ---- Snapshots ----

RaftIoGuard::Snapshot RaftIoGuard::Snapshot::copy_of(const raft_snapshot &snapshot) {
    return {.index = snapshot.index,
            .term = snapshot.term,
            .members_index = snapshot.configuration_index,
            .members = encoded(snapshot.configuration),
            .data = bytes_of(*snapshot.bufs)};
}

// A process that has just started leaves the log as it is, because its upgrade may still be taken back.
bool RaftIoGuard::may_take_snapshot(const struct raft &raft) const {
    return raft.configuration_uncommitted_index == 0 && raft.last_stored >= raft.commit_index && failure_.empty() &&
           raft.commit_index / kept_entries_ > loaded_.last_log_index / kept_entries_;
}

bool RaftIoGuard::admits(const struct raft &raft, const raft_message &message) {
    const raft_append_entries &entries = message.append_entries;
    const raft_install_snapshot &offer = message.install_snapshot;
    const bool is_offer = message.type == RAFT_INSTALL_SNAPSHOT;
    if (raft.snapshot.installing || (is_offer && writes_ > 0)) {
        return false;
    }
    const bool contradicts =
        is_offer ? offer.term >= raft.current_term && contradicts_snapshot(offer.last_index, offer.last_term)
                 : message.type == RAFT_APPEND_ENTRIES && entries.term >= raft.current_term &&
                       contradicts_snapshot(entries.prev_log_index, entries.prev_log_term);
    useless_appends_ += contradicts ? 1 : 0;
    return !contradicts;
}

// Returns true if a log with this entry cannot continue the snapshot. Index 0 is the start of a log.
bool RaftIoGuard::contradicts_snapshot(raft_index index, raft_term term) const {
    return index < snapshot_.index ? index == 0 || term > snapshot_.term
                                   : index == snapshot_.index && term != snapshot_.term;
}

int RaftIoGuard::put_snapshot(raft_io *io, unsigned trailing, raft_io_snapshot_put *request,
                              const raft_snapshot *snapshot, raft_io_snapshot_put_cb done) {
    RaftIoGuard &guard = of(io);
    auto *write = new SnapshotWrite{
        .request = {}, .io = io, .original = request, .done = done, .snapshot = Snapshot::copy_of(*snapshot)};
    write->request.data = write;
    const auto on_end = [](raft_io_snapshot_put *finished, int outcome) noexcept {
        const std::unique_ptr<SnapshotWrite> own(static_cast<SnapshotWrite *>(finished->data));
        RaftIoGuard &guard = of(own->io);
        if (outcome != RAFT_CANCELED && guard.check(own->io, outcome) != 0) {
            return;
        }
        guard.end_write();
        guard.snapshot_ = std::move(own->snapshot);
        own->done(own->original, outcome);
    };
    guard.begin_write();
    (void)guard.check(io, guard.plain_.snapshot_put(io, trailing, &write->request, snapshot, on_end));
    return 0;
}

int RaftIoGuard::get_snapshot(raft_io *io, raft_io_snapshot_get *request, raft_io_snapshot_get_cb done) {
    Snapshot &kept = of(io).snapshot_;
    auto *snapshot = static_cast<raft_snapshot *>(allocated(sizeof(raft_snapshot)));
    snapshot->index = kept.index;
    snapshot->term = kept.term;
    snapshot->configuration_index = kept.members_index;
    const raft_buffer members{.base = kept.members.data(), .len = kept.members.size()};
    if (raft_configuration_decode(&members, &snapshot->configuration) != 0) {
        abort();
    }
    snapshot->n_bufs = 1;
    snapshot->bufs = static_cast<raft_buffer *>(allocated(sizeof(raft_buffer)));
    *snapshot->bufs = {.base = allocated(kept.data.size()), .len = kept.data.size()};
    std::ranges::copy(kept.data, static_cast<char *>(snapshot->bufs->base));
    done(request, snapshot, 0);
    return 0;
}

} // namespace pgbalancer
