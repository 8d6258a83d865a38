// session_transfer.cpp: moving a session to another worker: when it may move, and which state it takes along.
//
// The state is everything that a session has between two transactions. It has no references into the worker: interned
// texts are sent in full and interned again. Both workers run the same binary, so plain structs are copied bytewise.
#include "child/pool/pool.h"
#include "child/protocol/kernel_tls.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"

#include <algorithm>
#include <cstring>
#include <type_traits>
#include <utility>

namespace pgbalancer {

namespace {

constexpr size_t kMostStatements = 1000; // a session with more does not move, since each attempt examines them all

// The fixed-size part of a session's state.
struct PlainState {
    PeerSocket client; // the addresses from the proxy's header, if `proxied`
    bool proxied;
    int64_t activity_ms;
    int64_t waiting_since_ms; // since when the session waits for a server connection; 0 if it does not wait
    RouteSession route;
    Registration::Luggage registration;
    uint64_t nodes;      // the Topology::nodes_generation() for which route.chosen is valid; 0 if it is outdated
    bool asks_sequences; // the session's application is known to call currval() or lastval()
    bool has_own;        // `settings` and `ticket` are in use
    PoolerSettings settings;
    CommitTicket ticket;
    EncryptionTerms encryption; // describes the kernel's TLS connection; empty without TLS
    bool logging_in;            // the login waits for a server connection, which supplies the parameters to report
};

// Serializes a session's state. Stops copying text beyond `most` bytes; take() then returns an empty string.
class StateWriter {
  public:
    explicit StateWriter(size_t most) : most_(most) {}
    template <class T> void plain(const T &value) {
        static_assert(std::is_trivially_copyable_v<T>);
        out_.append(reinterpret_cast<const char *>(&value), sizeof value);
    }
    void text(std::string_view value) {
        full_ = full_ || out_.size() + value.size() > most_;
        if (!full_) {
            plain(static_cast<uint32_t>(value.size()));
            out_.append(value);
        }
    }
    void set(const ParameterSet &set) {
        plain(static_cast<uint32_t>(set.entries().size()));
        for (const auto &entry : set.entries()) {
            text(entry.name);
            text(entry.value);
        }
    }
    void statement(std::string_view name, const ClientStatement &named) {
        text(name);
        plain(named.shape);
        plain(static_cast<bool>(named.statement));
        if (named.statement) {
            text(named.statement->text());
            text(named.statement->types());
            text(named.statement->settings());
            plain(named.statement->rules());
        }
    }
    std::string take() { return full_ || out_.size() > most_ ? std::string() : std::move(out_); }

  private:
    std::string out_;
    size_t most_;
    bool full_ = false;
};

class StateReader {
  public:
    explicit StateReader(std::string_view bytes) : rest_(bytes) {}
    template <class T> T plain() {
        static_assert(std::is_trivially_copyable_v<T>);
        T value{};
        const std::string_view bytes = take(sizeof value);
        if (ok_) {
            memcpy(&value, bytes.data(), sizeof value);
        }
        return value;
    }
    std::string_view text() { return take(plain<uint32_t>()); }
    ParameterSetRef set(ParameterSetTable &table) {
        ParameterSet::Entries entries;
        for (uint32_t n = plain<uint32_t>(); n > 0 && ok_; n--) {
            std::string name(text());
            entries.push_back({std::move(name), std::string(text())});
        }
        return table.intern(std::move(entries));
    }
    NamedStatement statement(Worker &worker) {
        NamedStatement named(text(), ClientStatement());
        const auto shape = plain<uint64_t>();
        if (plain<bool>()) {
            const std::string_view sql = text();
            const std::string_view types = text();
            PreparedStatementTable::Context context{};
            context.settings = text();
            context.rules = plain<LexRules>();
            context.catalog_generation = worker.shared().ddl_generation().load(std::memory_order_acquire);
            context.now_ms = worker.now_ms();
            if (ok_) {
                named = {named.name, worker.prepared().intern(sql, types, context, worker.statements())};
            }
        }
        named.shape = shape;
        return named;
    }
    bool complete() const { return ok_ && rest_.empty(); }
    bool ok() const { return ok_; }

  private:
    std::string_view take(size_t size) {
        if (!ok_ || size > rest_.size()) {
            ok_ = false;
            return {};
        }
        const std::string_view taken = rest_.substr(0, size);
        rest_.remove_prefix(size);
        return taken;
    }
    std::string_view rest_;
    bool ok_ = true;
};

} // namespace

// Whether the session can move. It must be between two transactions, with nothing in progress. It must have no state
// that only this worker knows: state on a server connection, OpenSSL's state, or custom settings. A session that waits
// for a server connection can move, because its message is simply handled again, as in look_again().
bool Session::may_leave() {
    const bool waits_only = intake_.waits_only_for(Wait::lease) && worker_.pools().away_since_ms(wanted_node()) == 0;
    const bool idle = (phase_ == Phase::ready || (phase_ == Phase::login && waits_only)) && server_ == nullptr &&
                      virtual_.none() && !blocked() && !waits_to_send() &&
                      (waits_only || (intake_.may_go_on() && intake_.empty())) && !intake_.ended() && !broken() &&
                      !discarding_ && intake_.rest() == 0 && !destination_.is_retried();
    return idle && (tls_ == nullptr || tls_->terms() != nullptr) && pins_ == kNotPinned && !owns_sequences_ &&
           !statements_.real_names() && !settings_.needs_birth() && !settings_.chose_role() &&
           statements_.named().size() <= kMostStatements && statements_.settled() && !settings_.has_custom();
}

std::string Session::state_to_take(size_t most) {
    StateWriter out(most);
    const PeerSocket *proxied = worker_.proxied().find(index_);
    const bool chosen = destination_.memory().chosen_version == worker_.topology().version();
    out.plain(PlainState{.client = proxied != nullptr ? *proxied : PeerSocket(),
                         .proxied = proxied != nullptr,
                         .activity_ms = activity_ms_,
                         .waiting_since_ms = waiting() ? waiting_since_ms_ : 0,
                         .route = destination_.memory(),
                         .registration = registration_.luggage(),
                         .nodes = chosen ? worker_.topology().nodes_generation() : 0,
                         .asks_sequences = pool_->known().sequence_askers.has_asked(settings_.at_start()),
                         .has_own = own_ != nullptr,
                         .settings = own_ ? own_->settings : PoolerSettings(),
                         .ticket = own_ ? own_->ticket : CommitTicket(),
                         .encryption = tls_ != nullptr ? *tls_->terms() : EncryptionTerms(),
                         .logging_in = phase_ == Phase::login});
    out.text(pool_->database());
    out.text(pool_->user());
    out.text(client_user_ ? *client_user_ : std::string());
    out.text(intake_.kept());
    out.set(*settings_.at_start());
    out.set(*settings_.now());
    out.set(*settings_.told());
    const std::vector<std::string> &custom = pool_->known().custom_settings;
    out.plain(static_cast<uint32_t>(custom.size()));
    for (const std::string &name : custom) {
        out.text(name);
    }
    out.statement({}, statements_.unnamed());
    for (const NamedStatement &named : statements_.named()) {
        out.statement(named.name, named);
    }
    return out.take();
}

// Closes the session here, since another worker has the client now. Keep the returned socket open until the event loop
// has removed it.
UniqueFd Session::leave() {
    if (waiting()) {
        worker_.pools().withdraw(*this);
        intake_.over(Wait::lease);
    }
    phase_ = Phase::closed;
    pool_->session_removed();
    io_.disarm();
    if (tls_ != nullptr) {
        tls_.reset();
        drop(worker_.counters().tls_clients);
    }
    worker_.session_closed(*this);
    return std::move(fd_);
}

void Session::lose(ServingWorker &worker, std::string_view state) {
    StateReader in(state);
    const auto plain = in.plain<PlainState>();
    if (in.ok()) {
        Registration nobodys(worker.shared(), worker.index(), 0); // temporary, and never shown: slot 0 is arbitrary
        nobodys.arrive(plain.registration);
        nobodys.give_places_back();
    }
}

bool Session::arrive(std::string_view state) {
    StateReader in(state);
    const auto plain = in.plain<PlainState>();
    if (!in.ok()) {
        return false;
    }
    registration_.arrive(plain.registration);
    if (!plain.encryption.view().empty()) {
        tls_ = std::make_unique<KernelTls>(fd_.get(), plain.encryption);
        bump(worker_.counters().tls_clients);
    }
    const std::string database(in.text());
    const std::string user(in.text());
    if (const std::string_view client_user = in.text(); !client_user.empty()) {
        client_user_ = std::make_unique<const std::string>(client_user);
    }
    const std::string_view unread = in.text();
    const ParameterSetRef at_start = in.set(worker_.parameters());
    const ParameterSetRef now = in.set(worker_.parameters());
    settings_.arrive(at_start, now, in.set(worker_.parameters()));
    std::vector<std::string_view> custom;
    for (auto n = in.plain<uint32_t>(); n > 0 && in.ok(); n--) {
        custom.push_back(in.text());
    }
    statements_.define(in.statement(worker_)); // the unnamed statement comes first
    while (in.ok() && !in.complete()) {
        statements_.define(in.statement(worker_));
    }
    if (!in.complete()) {
        return false;
    }
    activity_ms_ = plain.activity_ms;
    if (plain.proxied) {
        worker_.proxied().add(index_, plain.client);
    }
    destination_.memory() = plain.route;
    if (plain.has_own) {
        own().settings = plain.settings;
        own().ticket = plain.ticket;
        take_wishes(plain.settings.now());
    }
    worker_.catch_up();
    if (plain.nodes != 0 && plain.nodes == worker_.topology().nodes_generation()) {
        destination_.memory().chosen_version = worker_.topology().version();
    } else {
        destination_.memory().chosen = -1;
    }
    pool_ = &worker_.pools().find_or_make(database, user);
    publish_client(worker_.now_ms() * 1000);
    registration_.show();
    pool_->session_added();
    worker_.pools().check_standbys(*pool_);
    if (plain.asks_sequences) {
        pool_->known().sequence_askers.note_question(settings_.at_start());
    }
    for (const std::string_view name : custom) {
        (void)pool_->known().add_custom_setting(std::string(name)); // if the list is full, setting this name pins
    }
    phase_ = plain.logging_in ? Phase::login : Phase::ready;
    if (phase_ == Phase::ready) {
        gather(worker_.turn_sends());
    }
    waiting_since_ms_ = plain.waiting_since_ms;
    intake_.keep(unread);
    go_on_here();
    return true;
}

void Session::go_on_here() {
    start();
    asks_again_ = waiting_since_ms_ != 0;
    if (phase_ == Phase::login) {
        login_with_server();
    }
    go_on();
    asks_again_ = false;
}

} // namespace pgbalancer
