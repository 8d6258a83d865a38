#include "watchdog/consensus/raft_engine.h"

#include "common/clock.h"
#include "common/event_loop.h"
#include "common/log.h"
#include "common/passwords.h"
#include "common/result.h"
#include "common/text.h"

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

constexpr std::string_view kSnapshotLine = "pgbalancer snapshot 1\n";

// C-Raft has no checksum for a snapshot's data.
std::string snapshot_head(std::string_view text) { return std::string(kSnapshotLine).append(sha256(text).view()); }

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
    fsm_.snapshot = [](raft_fsm *fsm, raft_buffer **data, unsigned *count) noexcept {
        return static_cast<RaftEngine *>(fsm->data)->take_snapshot(data, count);
    };
    fsm_.restore = [](raft_fsm *fsm, raft_buffer *data) noexcept {
        return static_cast<RaftEngine *>(fsm->data)->restore_snapshot(*data);
    };
    if (Status made = check(raft_init(&raft_, &io_, &fsm_, options.id, options.address.c_str())); !made) {
        raft_uv_close(&io_);
        return made;
    }
    raft_.tracer = &log_;
    // C-Raft's own seed comes from two clocks, and is often the same on two members. Their votes then split for ever.
    raft_seed(&raft_, static_cast<unsigned>(random_u64()));
    raft_set_election_timeout(&raft_, static_cast<unsigned>(options.election_timeout.count()));
    raft_set_heartbeat_timeout(&raft_, static_cast<unsigned>(options.heartbeat.count()));
    raft_set_pre_vote(&raft_, true);
    guard_.install(raft_, can_hold_snapshots() ? options.kept_entries : std::numeric_limits<unsigned>::max());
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
    if (!has_log()) {
        return error("the Raft log is empty");
    }
    continues_alone_ = true;
    guard_.continue_alone();
    return Ok{};
}

// Returns false if the log is empty or unreadable. start() reports an unreadable log.
bool RaftEngine::has_log() {
    raft_term term = 0;
    raft_id vote = 0;
    raft_snapshot *snapshot = nullptr;
    raft_index first = 0;
    raft_entry *entries = nullptr;
    size_t count = 0;
    if (io_.load(&io_, &term, &vote, &snapshot, &first, &entries, &count) != 0) {
        return false;
    }
    const void *batch = nullptr; // several entries share one allocation
    for (size_t i = 0; i < count; i++) {
        if (entries[i].batch != batch) {
            batch = entries[i].batch;
            raft_free(entries[i].batch);
        }
    }
    raft_free(entries);
    if (snapshot == nullptr) {
        return count != 0;
    }
    raft_configuration_close(&snapshot->configuration);
    raft_free(snapshot->bufs->base);
    raft_free(snapshot->bufs);
    raft_free(snapshot);
    return true;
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
        return guard_.failure().empty() ? started : error(guard_.failure());
    }
    last_command_at_start_ = std::max<uint64_t>(last_command_, guard_.last_loaded_command());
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
    deliver(index, without_padding(entry));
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

void RaftEngine::deliver(uint64_t index, std::string_view command) {
    last_command_ = index;
    later([this, index, command = std::string(command)] { observer_.on_command(index, command); });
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

// ---- Snapshots ----

bool RaftEngine::can_hold_snapshots() const {
    if (UniqueFd(::open(directory_.c_str(), O_TMPFILE | O_WRONLY | O_CLOEXEC, 0600)) || errno != EOPNOTSUPP) {
        return true;
    }
    log_at(LogLevel::warning,
           "the file system of \"{}\" lacks O_TMPFILE, so the log of decisions is never shortened. This pgbalancer "
           "cannot join members that have shortened theirs",
           directory_);
    return false;
}

// C-Raft asks again after each event. While calls wait, the observer lacks some commands.
int RaftEngine::take_snapshot(raft_buffer **data, unsigned *count) {
    if (!calls_.empty() || !guard_.may_take_snapshot(raft_)) {
        return RAFT_BUSY;
    }
    *data = static_cast<raft_buffer *>(raft_malloc(sizeof(raft_buffer)));
    if (*data == nullptr) {
        return RAFT_NOMEM;
    }
    const std::string text = fmt::format("{}\n{}", last_command_, observer_.summary());
    **data = padded(snapshot_head(text) + text);
    *count = 1;
    return 0;
}

// C-Raft frees the data only after an error, and aborts if the leader's snapshot gives one.
int RaftEngine::restore_snapshot(raft_buffer &data) {
    const std::string_view whole = without_padding(data);
    const std::string_view text = whole.substr(std::min(whole.size(), kSnapshotLine.size() + Key::kSize));
    const size_t end = text.find('\n');
    const auto index =
        whole.starts_with(snapshot_head(text)) ? parse_number<uint64_t>(text.substr(0, end)) : std::nullopt;
    if (!index) {
        guard_.fail("the snapshot of the Raft log is damaged, or from a newer version");
        return RAFT_MALFORMED;
    }
    if (!stopping_) {
        deliver(*index, text.substr(end + 1));
    }
    raft_free(data.base);
    return 0;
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

} // namespace pgbalancer
