#include "watchdog/consensus/raft_engine.h"

#include "common/clock.h"
#include "common/event_loop.h"
#include "common/log.h"
#include "common/result.h"

#include <algorithm>
#include <fcntl.h>
#include <filesystem>
#include <fmt/core.h>
#include <limits>
#include <memory>
#include <span>
#include <sys/file.h>
#include <utility>

namespace pgbalancer {

namespace {

// C-Raft creates two log files of 8 MB, and a third before the first is full.
constexpr uintmax_t kFreeBytesToStart = 32 << 20;
// After a start, each entry of the log is one call. Heartbeats are sent only between turns.
constexpr size_t kMaxCallsPerTurn = 100;

// Pads a command to a multiple of 8 bytes, because C-Raft loses other entries. The last byte is the padding's length.
raft_buffer padded(std::string_view command) {
    const size_t length = (command.size() / 8 + 1) * 8;
    auto *bytes = static_cast<char *>(raft_malloc(length));
    if (bytes == nullptr) {
        throw std::bad_alloc();
    }
    const auto added = static_cast<char>(length - command.size());
    std::fill(std::ranges::copy(command, bytes).out, bytes + length, added);
    return {.base = bytes, .len = length};
}

std::string_view without_padding(const raft_buffer &entry) {
    const std::string_view bytes(static_cast<const char *>(entry.base), entry.len);
    const size_t added = bytes.empty() ? 0 : static_cast<unsigned char>(bytes.back());
    return bytes.substr(0, bytes.size() - std::min(added, bytes.size()));
}

// Replaces C-Raft's clock, which stands still during a turn of the event loop and would start elections too early.
raft_time milliseconds_now(raft_io *) { return static_cast<raft_time>(monotonic_now_us() / 1000); }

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

struct RaftEngine::Proposal {
    struct raft_apply request;
    RaftEngine *engine;
    uint64_t term;
    Done done; // null once the outcome has been reported
    std::list<Proposal>::iterator self;
};

struct RaftEngine::Barrier {
    struct raft_barrier request;
    RaftEngine *engine;
    Done done;
};

// ---- Start and stop ----

RaftEngine::RaftEngine(const Options &options, Observer &observer)
    : observer_(observer), loop_(options.loop), directory_(options.directory) {}

RaftEngine::~RaftEngine() = default;

Result<std::unique_ptr<RaftEngine>> RaftEngine::create(const Options &options, Observer &observer) {
    std::unique_ptr<RaftEngine> engine(new RaftEngine(options, observer));
    if (const Status opened = engine->open(options); !opened) {
        return opened.error();
    }
    return engine;
}

Error RaftEngine::error(const std::string &what) const { return make_error("directory \"{}\": {}", directory_, what); }

Status RaftEngine::check(int status) const {
    return status == 0 ? Status(Ok{}) : error(*io_.errmsg != '\0' ? io_.errmsg : raft_strerror(status));
}

Status RaftEngine::open(const Options &options) {
    lock_.reset(::open(directory_.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC));
    if (!lock_) {
        return system_error("could not open directory", directory_);
    }
    if (flock(lock_.get(), LOCK_EX | LOCK_NB) != 0) {
        return error("another process is using this directory");
    }
    if (Status made = check(raft_uv_init(&io_, loop_, directory_.c_str(), options.transport)); !made) {
        return made;
    }
    log_.version = 2;
    log_.impl = this;
    log_.emit = [](raft_tracer *log, int type, const void *information) noexcept {
        if (type == RAFT_TRACER_DIAGNOSTIC) {
            const auto &message = static_cast<const raft_tracer_info *>(information)->diagnostic;
            static_cast<RaftEngine *>(log->impl)->on_message(message.level, message.message);
        }
    };
    raft_uv_set_tracer(&io_, &log_);
    // Automatic recovery would truncate an unreadable log, and lose entries that this member has acknowledged.
    raft_uv_set_auto_recovery(&io_, false);
    // Never retry a failed disk write: C-Raft would retry with a wrong pointer.
    raft_uv_set_disk_retry(&io_, std::numeric_limits<unsigned>::max());
    raft_uv_set_connect_retry_delay(&io_, static_cast<unsigned>(options.heartbeat.count() * 2));
    io_.time = milliseconds_now;

    fsm_.version = 1;
    fsm_.data = this;
    fsm_.apply = [](raft_fsm *fsm, const raft_buffer *entry, void **) noexcept {
        static_cast<RaftEngine *>(fsm->data)->apply(*entry);
        return 0;
    };
    if (Status made = check(raft_init(&raft_, &io_, &fsm_, options.id, options.address.c_str())); !made) {
        raft_uv_close(&io_);
        return made;
    }
    guard_.install(raft_);
    raft_.tracer = &log_;
    raft_set_election_timeout(&raft_, static_cast<unsigned>(options.election_timeout.count()));
    raft_set_heartbeat_timeout(&raft_, static_cast<unsigned>(options.heartbeat.count()));
    raft_set_pre_vote(&raft_, true);
    raft_set_snapshot_threshold(&raft_, std::numeric_limits<unsigned>::max());
    // A member notices by itself that its disk is full.
    raft_set_capacity_threshold(&raft_, 0);

    turn_ = open_handle(uv_prepare_init, loop_, this);
    calling_ = open_handle(uv_idle_init, loop_, this);
    return Ok{};
}

Status RaftEngine::bootstrap() {
    raft_configuration members{};
    raft_configuration_init(&members);
    int status = raft_configuration_add(&members, raft_.id, raft_.address, RAFT_VOTER);
    status = status == 0 ? raft_bootstrap(&raft_, &members) : status;
    raft_configuration_close(&members);
    return check(status);
}

Status RaftEngine::continue_alone() {
    if (count_entries() == 0) {
        return error("the Raft log is empty");
    }
    continues_alone_ = true;
    guard_.continue_alone();
    return Ok{};
}

// Returns 0 if the log is empty or unreadable. start() reports an unreadable log.
size_t RaftEngine::count_entries() {
    raft_term term = 0;
    raft_id vote = 0;
    raft_snapshot *snapshot = nullptr;
    raft_index first = 0;
    raft_entry *entries = nullptr;
    size_t count = 0;
    if (io_.load(&io_, &term, &vote, &snapshot, &first, &entries, &count) != 0) {
        return 0;
    }
    const void *batch = nullptr; // several entries share one allocation
    for (size_t i = 0; i < count; i++) {
        if (entries[i].batch != batch) {
            batch = entries[i].batch;
            raft_free(entries[i].batch);
        }
    }
    raft_free(entries);
    return count;
}

Status RaftEngine::start() {
    std::error_code failure;
    const uintmax_t free_bytes = std::filesystem::space(directory_, failure).available;
    if (!failure && free_bytes < kFreeBytesToStart) {
        return error(
            fmt::format("needs {} MB of free disk space, and has {}", kFreeBytesToStart >> 20, free_bytes >> 20));
    }
    const BlockingCall reading_the_log;
    if (Status started = check(raft_start(&raft_)); !started) {
        return started;
    }
    uv_prepare_start(turn_.get(),
                     [](uv_prepare_t *turn) noexcept { static_cast<RaftEngine *>(turn->data)->on_turn(); });
    if (continues_alone_) {
        remove_others();
    }
    return Ok{};
}

void RaftEngine::stop(std::function<void()> done) {
    stopping_ = true;
    stopped_ = std::move(done);
    turn_.reset();
    calls_.clear();
    raft_close(&raft_, [](struct raft *raft) noexcept {
        auto *engine = static_cast<RaftEngine *>(raft->fsm->data);
        engine->later([engine] { engine->on_closed(); });
    });
}

void RaftEngine::on_closed() {
    raft_uv_close(&io_);
    calling_.reset();
    lock_.reset();
    const std::function<void()> done = std::move(stopped_);
    done(); // may delete this
}

// ---- Callbacks, never called from within C-Raft ----

void RaftEngine::later(std::function<void()> call) {
    calls_.push_back(std::move(call));
    uv_idle_start(calling_.get(),
                  [](uv_idle_t *calling) noexcept { static_cast<RaftEngine *>(calling->data)->on_calls(); });
}

void RaftEngine::on_calls() {
    for (size_t left = kMaxCallsPerTurn; left > 0 && !calls_.empty(); left--) {
        const std::function<void()> call = std::move(calls_.front());
        calls_.pop_front();
        const bool last = stopping_;
        call();
        if (last) {
            return;
        }
    }
    if (calls_.empty()) {
        uv_idle_stop(calling_.get());
    }
}

void RaftEngine::answer(Done done, Outcome outcome) {
    if (!stopping_) {
        later([done = std::move(done), outcome] { done(outcome); });
    }
}

void RaftEngine::on_message(int level, std::string_view message) {
    log_at(level <= 2 ? LogLevel::warning : LogLevel::debug, "raft: {}", message.data());
    // This member's log conflicts with the committed log, because the others continued without it (continue_alone()).
    // C-Raft only logs this. After a restart, this member takes over the others' log.
    if (message.ends_with("-> shutdown")) {
        guard_.fail("the local Raft log conflicts with the log of the other pgbalancers");
    }
}

void RaftEngine::on_turn() {
    const Seen now = {.state = raft_.state,
                      .term = term(),
                      .leader = leader(),
                      .committed_members = raft_.configuration_committed_index,
                      .new_members = raft_.configuration_uncommitted_index};
    if (now != seen_) {
        seen_ = now;
        observer_.on_change();
    }
    if (!stopping_ && !failure_reported_ && !guard_.failure().empty()) {
        failure_reported_ = true;
        observer_.on_failure(error(guard_.failure()));
    }
}

// ---- State ----

Consensus::Role RaftEngine::role() const {
    switch (raft_.state) {
    case RAFT_LEADER: return Role::leader;
    case RAFT_CANDIDATE: return Role::candidate;
    default: return Role::follower;
    }
}

uint64_t RaftEngine::leader() const {
    raft_id id = 0;
    const char *address = nullptr;
    raft_leader(const_cast<struct raft *>(&raft_), &id, &address);
    return id;
}

std::vector<Consensus::Member> RaftEngine::members() const {
    std::vector<Member> members;
    for (const raft_server &server : servers()) {
        members.push_back({.id = server.id, .address = server.address, .votes = server.role == RAFT_VOTER});
    }
    return members;
}

void RaftEngine::abstain(int64_t until_us) { guard_.abstain(static_cast<raft_time>((until_us + 999) / 1000)); }

// ---- Commands ----

bool RaftEngine::can_submit() const { return !stopping_ && raft_.state == RAFT_LEADER && raft_transferee(&raft_) == 0; }

void RaftEngine::propose(std::string_view command, Done done) {
    if (!can_submit() || command.size() > kMaxCommandBytes) {
        answer(std::move(done), Outcome::refused);
        return;
    }
    const auto proposal = proposals_.emplace(proposals_.end());
    proposal->engine = this;
    proposal->term = term();
    proposal->done = std::move(done);
    proposal->self = proposal;
    proposal->request.data = &*proposal;
    const raft_buffer entry = padded(command);
    const auto on_end = [](struct raft_apply *request, int, void *) noexcept {
        const auto *ended = static_cast<Proposal *>(request->data);
        ended->engine->forget(ended->self);
    };
    if (raft_apply(&raft_, &proposal->request, &entry, 1, on_end) != 0) {
        forget(proposal); // the entry's memory may be in use
    }
}

// Drops a proposal. If it has no answer yet, it was not applied during this leadership, so its outcome is unknown.
void RaftEngine::forget(std::list<Proposal>::iterator proposal) {
    if (proposal->done) {
        answer(std::move(proposal->done), Outcome::unknown);
    }
    proposals_.erase(proposal);
}

void RaftEngine::apply(const raft_buffer &entry) {
    if (stopping_) {
        return;
    }
    const uint64_t index = raft_last_applied(&raft_) + 1;
    later([this, index, command = std::string(without_padding(entry))] { observer_.on_command(index, command); });
    if (raft_.state != RAFT_LEADER) {
        return;
    }
    // Answer the proposal here, because C-Raft answers only after it has applied the whole committed batch.
    const auto own = std::ranges::find_if(proposals_, [&](const Proposal &proposal) {
        return proposal.term == term() && proposal.request.index == index && proposal.done;
    });
    if (own != proposals_.end()) {
        answer(std::exchange(own->done, nullptr), Outcome::committed);
    }
}

void RaftEngine::confirm(Done done) {
    if (!can_submit()) {
        answer(std::move(done), Outcome::refused);
        return;
    }
    auto *barrier = new Barrier{.request = {}, .engine = this, .done = std::move(done)};
    barrier->request.data = barrier;
    const auto on_end = [](struct raft_barrier *request, int status) noexcept {
        const std::unique_ptr<Barrier> ended(static_cast<Barrier *>(request->data));
        ended->engine->answer(std::move(ended->done), status == 0 ? Outcome::committed : Outcome::unknown);
    };
    if (raft_barrier(&raft_, &barrier->request, on_end) != 0) {
        on_end(&barrier->request, RAFT_IOERR);
    }
}

// ---- Members ----

std::span<const raft_server> RaftEngine::servers() const {
    return {raft_.configuration.servers, raft_.configuration.n};
}

const raft_server *RaftEngine::find(uint64_t id) const {
    const auto servers = this->servers();
    const auto found = std::ranges::find(servers, id, &raft_server::id);
    return found == servers.end() ? nullptr : &*found;
}

void RaftEngine::add(const Member &member, Done done) {
    const raft_server *known = find(member.id);
    std::vector<Step> steps;
    if (known == nullptr) {
        steps.push_back([this, member](raft_change_cb on_end) {
            return raft_add(&raft_, &change_, member.id, member.address.c_str(), on_end);
        });
    }
    if (known == nullptr || known->role != RAFT_VOTER) {
        steps.push_back(assignment(member.id, RAFT_VOTER));
    }
    change(known == nullptr || known->address == member.address, std::move(steps), std::move(done));
}

void RaftEngine::retire(uint64_t id, Done done) {
    const raft_server *known = find(id);
    std::vector<Step> steps;
    if (known != nullptr && known->role != RAFT_SPARE) {
        steps.push_back(assignment(id, RAFT_SPARE));
    }
    change(known != nullptr && id != raft_.id, std::move(steps), std::move(done));
}

void RaftEngine::remove(uint64_t id, Done done) {
    std::vector<Step> steps;
    if (find(id) != nullptr) {
        steps.push_back(removal(id));
    }
    change(id != raft_.id, std::move(steps), std::move(done));
}

void RaftEngine::remove_others() {
    std::vector<Step> steps;
    for (const raft_server &server : servers()) {
        if (server.id != raft_.id) {
            steps.push_back(removal(server.id));
        }
    }
    change(true, std::move(steps), [](Outcome outcome) {
        log_at(LogLevel::notice, "raft: continuing without the other members: {}",
               outcome == Outcome::committed ? "done" : "failed");
    });
}

RaftEngine::Step RaftEngine::removal(uint64_t id) {
    return [this, id](raft_change_cb on_end) { return raft_remove(&raft_, &change_, id, on_end); };
}

RaftEngine::Step RaftEngine::assignment(uint64_t id, int role) {
    return [this, id, role](raft_change_cb on_end) { return raft_assign(&raft_, &change_, id, role, on_end); };
}

void RaftEngine::change(bool possible, std::vector<Step> steps, Done done) {
    if (!possible || !can_submit() || change_done_) {
        answer(std::move(done), Outcome::refused);
        return;
    }
    change_done_ = std::move(done);
    steps_ = std::move(steps);
    // Commit an entry of this term first. Otherwise the change could undo a change that other members have agreed on,
    // and C-Raft does not wait for that itself.
    confirm([this](Outcome outcome) { on_step_done(outcome); });
}

void RaftEngine::on_step_done(Outcome outcome) {
    if (outcome != Outcome::committed || steps_.empty()) {
        steps_.clear();
        std::exchange(change_done_, nullptr)(outcome);
        return;
    }
    const Step step = std::move(steps_.front());
    steps_.erase(steps_.begin());
    change_.data = this;
    const int status = can_submit() ? step([](raft_change *request, int status) noexcept {
        auto *engine = static_cast<RaftEngine *>(request->data);
        // Only one failure is known to change nothing: a member that does not catch up (RAFT_NOCONNECTION).
        const Outcome outcome = status == 0                   ? Outcome::committed
                                : status == RAFT_NOCONNECTION ? Outcome::refused
                                                              : Outcome::unknown;
        engine->answer([engine](Outcome ended) { engine->on_step_done(ended); }, outcome);
    })
                                    : RAFT_NOTLEADER;
    if (status != 0) {
        on_step_done(Outcome::refused);
    }
}

void RaftEngine::transfer(uint64_t id, Done done) {
    const auto on_end = [](struct raft_transfer *request) noexcept {
        auto *engine = static_cast<RaftEngine *>(request->data);
        engine->answer([engine](Outcome) { engine->on_transferred(); }, Outcome::committed);
    };
    transfer_.data = this;
    if (!can_submit() || transfer_done_ || raft_transfer(&raft_, &transfer_, id, on_end) != 0) {
        answer(std::move(done), Outcome::refused);
        return;
    }
    transfer_done_ = std::move(done);
}

void RaftEngine::on_transferred() {
    Done done = std::exchange(transfer_done_, nullptr);
    if (raft_.state != RAFT_LEADER) {
        done(Outcome::committed);
        return;
    }
    // The transfer request may still be in transit. Appending another entry makes that request ineffective.
    confirm([done = std::move(done)](Outcome) { done(Outcome::refused); });
}

// ---- Workarounds for C-Raft's faults ----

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
        guard.loaded_.last_log_index = *first + i;
        guard.loaded_.last_log_term = loaded[i].term;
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
        server.role = !guard.continues_alone_ ? server.role : own ? RAFT_VOTER : RAFT_SPARE;
        alone = alone && own == (server.role == RAFT_VOTER);
    }
    raft_buffer written{};
    if (guard.continues_alone_ && raft_configuration_encode(&members, &written) == 0) {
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
    if (guard.writes_ > 0 && ++guard.ticks_waited_ > kMaxTicksForWrite) {
        guard.fail("the disk is full, or a write does not finish");
    }
    // On a member that is not the leader, a tick can only start an election, so skip it while abstaining.
    if (engine_of(io)->state == RAFT_LEADER || !guard.abstains(io)) {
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

int RaftIoGuard::append(raft_io *io, raft_io_append *request, const raft_entry *entries, unsigned count,
                        raft_io_append_cb done) {
    RaftIoGuard &guard = of(io);
    auto *write = new Write{.request = {}, .guard = &guard, .original = request, .done = done};
    write->request.data = write;
    const int status =
        guard.plain_.append(io, &write->request, entries, count, [](raft_io_append *finished, int outcome) noexcept {
            const std::unique_ptr<Write> own(static_cast<Write *>(finished->data));
            own->guard->writes_--;
            own->guard->ticks_waited_ = 0;
            own->done(own->original, outcome);
        });
    guard.ticks_waited_ = guard.writes_++ == 0 ? 0 : guard.ticks_waited_;
    (void)guard.check(io, status);
    return 0;
}

int RaftIoGuard::set_term(raft_io *io, raft_term term) { return of(io).check(io, of(io).plain_.set_term(io, term)); }

int RaftIoGuard::set_vote(raft_io *io, raft_id member) { return of(io).check(io, of(io).plain_.set_vote(io, member)); }

int RaftIoGuard::truncate(raft_io *io, raft_index index) { return of(io).check(io, of(io).plain_.truncate(io, index)); }

} // namespace pgbalancer
