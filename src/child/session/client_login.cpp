// client_login.cpp: a client's login, from the first packet to the first ReadyForQuery.
#include "child/session/client_login.h"

#include "child/pool/pool.h"
#include "child/protocol/client_encoding.h"
#include "child/server/server_connection.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "child/session/settings.h"
#include "common/clock.h"
#include "common/log.h"
#include "common/random.h"
#include "common/rest_api_client.h"
#include "common/typed_text.h"
#include "common/words.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

ParameterSet::Entries settings_of(const StartupMessage &startup) {
    const bool other_encoding = std::ranges::any_of(startup.settings, [](const auto &setting) {
        const auto &[name, value] = setting;
        return same_word(name, "client_encoding") && !same_word(value, "UTF8");
    });
    ParameterSet::Entries entries;
    for (const auto &[name, value] : startup.settings) {
        std::string lower(name);
        for (char &c : lower) {
            if (c >= 'A' && c <= 'Z') {
                c = static_cast<char>(c - 'A' + 'a');
            }
        }
        // PostgreSQL does not convert the values in a startup packet, whatever client_encoding is. It would refuse a
        // literal with bytes that are not valid in the server's encoding, so those are left to be converted.
        const bool unconverted = other_encoding && !std::ranges::all_of(value, is_ascii) && is_utf8(value);
        entries.push_back({std::move(lower),
                           unconverted ? unconverted_setting_statement(name, value) : setting_statement(name, value)});
    }
    return entries;
}

} // namespace

size_t Session::process_login(std::string_view data) {
    if (phase_ == Phase::login || phase_ == Phase::refused) {
        return 0; // further input stays in the buffer for now
    }
    size_t taken = 0;
    std::string out;
    const Login::Outcome outcome = login_->take(data, login_rules(), taken, out);
    go_on_with_login(outcome, out);
    return taken;
}

Login::Rules Session::login_rules() {
    return {.config = worker_.config(),
            .hba = worker_.hba(),
            .passwords = worker_.passwords(),
            .keys = worker_.keys(),
            .asks_servers = worker_.auth_query().is_on(),
            .members = worker_.members(),
            .socket = fd_.get(),
            .offers_tls = worker_.tls() != nullptr};
}

void Session::go_on_with_login(Login::Outcome outcome, std::string_view answer) {
    if (!answer.empty()) {
        reply(answer);
    }
    switch (outcome) {
    case Login::Outcome::more: break;
    case Login::Outcome::started: begin_authentication(); break;
    case Login::Outcome::encrypts: want_tls(); break;
    case Login::Outcome::cancels: {
        const CancelRequest request = login_->cancel_request();
        intake_.await(Wait::exchange); // until on_cancel_done()
        update_interest();
        worker_.route_cancel(*this, uint64_t{request.pid} << 32 | request.secret);
        break;
    }
    case Login::Outcome::fetches: fetch_secret(); break;
    case Login::Outcome::asks_host_name: ask_host_name(); break;
    case Login::Outcome::awaits_members: await_members(); break;
    case Login::Outcome::checks: check_password(); break;
    case Login::Outcome::proven: authenticated(); break;
    case Login::Outcome::refused: refuse_login(login_->refusal()); break;
    }
}

void Session::refuse_login(const Login::Refusal &why) {
    if (why.of_account) {
        const StartupMessage &startup = login_->startup();
        log_at(LogLevel::warning, "client {}, database \"{}\", user \"{}\": {}{}{}", client_address(), startup.database,
               startup.user, why.message, why.log_detail.empty() ? "" : ": ", why.log_detail);
    } else if (why.sqlstate.empty()) {
        log_at(why.log_detail.empty() ? LogLevel::debug : LogLevel::warning, "session {}: client {}: {}{}", index_,
               client_address(), why.message, why.log_detail);
        end_with({});
        return;
    }
    // A refusal by an external check (LDAP or PAM) also counts as a wrong password.
    const bool is_guess = why.sqlstate == "28P01" || login_->password_for_others() != nullptr;
    if (!is_guess || !postpone_refusal()) {
        tell_refusal();
    }
}

// Delays the error for a wrong password, or returns false if no delay is due. The socket is not read meanwhile, so the
// client still counts against the limits if it disconnects.
bool Session::postpone_refusal() {
    bump(worker_.counters().login_failures);
    const int64_t delay_ms = note_failed_login(worker_.shared(), login_->address(), worker_.now_ms(),
                                               worker_.config().login_failure_delay.count());
    if (delay_ms == 0) {
        return false;
    }
    login_->postpone_refusal(worker_.now_ms() + delay_ms);
    phase_ = Phase::refused;
    intake_.await(Wait::exchange);
    return true;
}

void Session::tell_refusal() {
    const Login::Refusal &why = login_->refusal();
    std::string out;
    append_error(out, "FATAL", why.sqlstate, why.message, why.detail);
    end_with(out);
}

void Session::begin_authentication() {
    if (worker_.draining()) {
        end("57P03", "the database system is shutting down");
        return;
    }
    const Pools &pools = worker_.pools();
    if ((pools.isolated() && login_->startup().replication) || (pools.cut_off() && !worker_.topology().any_standby())) {
        end(worker_.pools().why_away()); // a driver with several hosts then tries the next host
        return;
    }
    if (!take_place()) {
        return;
    }
    std::string out;
    const Login::Outcome outcome = login_->authenticate(login_rules(), out);
    if (outcome == Login::Outcome::more) {
        phase_ = Phase::authenticating;
    }
    go_on_with_login(outcome, out);
}

void Session::fetch_secret() {
    phase_ = Phase::authenticating;
    intake_.await(Wait::exchange);
    const StartupMessage &startup = login_->startup();
    if (const auto *known = worker_.auth_query().ask(startup.database, startup.user, index_, identity())) {
        on_fetched(*known);
    }
}

void Session::on_fetched(const FetchedSecret &answer) {
    if (phase_ != Phase::authenticating || !intake_.waits_for(Wait::exchange)) {
        return;
    }
    if (answer.no_server) {
        end(worker_.pools().why_away()); // a driver with several hosts then tries the next host
        return;
    }
    std::string out;
    const Login::Outcome outcome = login_->go_on(answer, login_rules(), out);
    go_on_after_lookup(outcome, out);
}

void Session::ask_host_name() {
    phase_ = Phase::authenticating;
    intake_.await(Wait::exchange);
    if (const std::string *known = worker_.lookups().host_name(login_->address(), index_, identity())) {
        on_looked_up(known);
    }
}

void Session::await_members() {
    phase_ = Phase::authenticating;
    intake_.await(Wait::exchange);
    worker_.lookups().await_members(index_, identity());
}

void Session::on_looked_up(const std::string *host_name) {
    if (phase_ != Phase::authenticating || !intake_.waits_for(Wait::exchange)) {
        return;
    }
    std::string out;
    const Login::Outcome outcome = login_->go_on(host_name, login_rules(), out);
    go_on_after_lookup(outcome, out);
}

void Session::check_password() {
    intake_.await(Wait::exchange);
    if (!worker_.checks().ask(login_->question(), index_, identity())) {
        end({"53300", "too many logins are waiting for a password check",
             "The LDAP server or PAM service is slow or does not respond.", "Try again later."});
    }
}

void Session::on_checked(const LoginAnswer &answer) {
    if (phase_ == Phase::authenticating && intake_.waits_for(Wait::exchange)) {
        go_on_after_lookup(login_->go_on(answer), {});
    }
}

void Session::go_on_after_lookup(Login::Outcome outcome, std::string_view answer) {
    go_on_with_login(outcome, answer);
    const bool waits_again = phase_ == Phase::refused || outcome == Login::Outcome::fetches ||
                             outcome == Login::Outcome::asks_host_name || outcome == Login::Outcome::awaits_members;
    if (!waits_again) {
        resume(Wait::exchange);
    }
}

// Counts the client against max_client_conn. This follows the startup packet, so cancel requests pass at the limit.
bool Session::take_place() {
    registration_.show();
    const auto most = static_cast<uint32_t>(worker_.config().max_client_conn);
    // At the limit, end a slow login to make room, so that unauthenticated clients cannot lock others out.
    if (!registration_.take_place(kAllClients, most) &&
        !(worker_.relieve_door(true) && registration_.take_place(kAllClients, most))) {
        end(too_many_clients());
        return false;
    }
    return true;
}

// Counts the client against the limits of its user and database. Ends the session and returns false at a limit.
bool Session::take_own_places() {
    const Config &config = worker_.config();
    const StartupMessage &startup = login_->startup();
    struct Limit {
        LimitKind kind;
        const std::string &name;
        int limit;
        const char *message;
        const char *detail;
    };
    const Limit limits[] = {
        {LimitKind::user, startup.user, config.max_user_client_connections, "too many connections for role ",
         "The user has reached pgbalancer's max_user_client_connections."},
        {LimitKind::database, startup.database, config.max_db_client_connections, "too many connections for database ",
         "The database has reached pgbalancer's max_db_client_connections."},
    };
    for (const Limit &limit : limits) {
        if (limit.limit == 0) {
            continue;
        }
        const int slot = registration_.take_named_place(limit.kind, limit.name, static_cast<uint32_t>(limit.limit));
        if (slot < 0) {
            registration_.give_places_back(); // at once, not only after the client has read the error
            if (slot == SharedState::kLimitReached) {
                end({"53300", limit.message + ("\"" + limit.name + "\""), limit.detail});
            } else {
                end({"53300", "too many different users and databases are connected",
                     "With max_user_client_connections or max_db_client_connections, at most " +
                         std::to_string(kMostLimitedNames) + " users and databases can be connected at a time."});
            }
            return false;
        }
    }
    return true;
}

// Remembers an externally checked password, which the pool needs to open server connections.
void Session::note_password() {
    const StartupMessage &startup = login_->startup();
    if (const SecretText *password = login_->password_for_others()) {
        worker_.proven().learn(startup.database, startup.user, PlainSecret{*password});
    } else if (login_->is_known_to_server()) {
        worker_.proven().forget(startup.database, startup.user); // auth_query applies to this user now
    }
}

// Opens a dedicated server connection for a replication client, with the client's own startup parameters.
void Session::start_replication(const std::string &server_user) {
    const StartupMessage &startup = login_->startup();
    pins_ = kPinnedByReplication;
    std::string packet;
    MessageWriter w(packet);
    w.begin_untyped().u32(3 << 16).string("user").string(server_user).string("database").string(startup.database);
    w.string("replication").string(startup.replication_value);
    if (!startup.raw_options.empty()) {
        w.string("options").string(startup.raw_options);
    }
    for (const auto &[name, value] : startup.settings) {
        w.string(name).string(value);
    }
    w.u8(0).end();
    if (worker_.pools().open_replication(*this, std::move(packet)) == nullptr) {
        pins_ = kNotPinned;
        end({"53300", "no server connection is free for replication",
             "All server connections of this worker are in use, or there is no primary.",
             "Try again, or raise max_pool."});
        return;
    }
    intake_.await(Wait::lease);
    waiting_since_ms_ = worker_.now_ms();
}

// Called when the client has authenticated. Only now may its user and database names be counted and shown.
void Session::authenticated() {
    login_->leave_door();
    const Config &config = worker_.config();
    const StartupMessage &startup = login_->startup();
    if (!take_own_places()) {
        return;
    }
    const bool has_database = !startup.replication || startup.replication_value == "database";
    const std::string &server_user =
        config.server_user_for(has_database ? startup.database : std::string(), startup.user);
    if (server_user != startup.user) {
        client_user_ = std::make_unique<const std::string>(startup.user);
    } else {
        note_password();
    }
    pool_ = &worker_.pools().find_or_make(startup.database, server_user);
    pool_->session_added();
    worker_.share_secret(*pool_);
    phase_ = Phase::login;
    if (startup.replication) {
        start_replication(server_user);
        return;
    }
    const auto app_name =
        std::ranges::find(startup.settings, "application_name", &std::pair<std::string, std::string>::first);
    destination_.memory().redirect = worker_.preferences().target_for(
        startup.user, startup.database, app_name != startup.settings.end() ? app_name->second : std::string());
    if (startup.wishes != ClientWishes()) {
        const uint64_t cluster = worker_.shared().system_identifier();
        if (const auto ticket = read_ticket(ticket_text(startup.wishes.ticket), cluster); !ticket) {
            end(ticket.error().sqlstate, ticket.error().message);
            return;
        }
        own().settings = PoolerSettings(startup.wishes);
        take_wishes(startup.wishes);
    }
    settings_.start_with(startup_settings());
    if (config.pool_mode_for(startup.database, startup.user) == PoolMode::session) {
        pins_ = kPinnedByMode;
        need_birth();
    }
    login_with_server();
}

ParameterSetRef Session::startup_settings() {
    ParameterSet::Entries settings = settings_of(login_->startup());
    clean_application_name(settings, worker_.shared());
    if (const auto known = worker_.config().application_name_add_host ? client() : std::nullopt) {
        add_host(settings, *known);
    }
    return worker_.parameters().intern(std::move(settings));
}

// Gets the server's parameters to report to the client. They are cached for a pool and startup settings seen before.
// Otherwise the session applies its settings on a server connection, which also validates them. In both cases, a server
// must recently have accepted a login for this pool (login_check.h).
void Session::login_with_server() {
    const ParameterSetRef told = pins_ == kNotPinned ? told_to_others() : ParameterSetRef();
    if (!asks_again_) {
        waiting_since_ms_ = worker_.now_ms();
    }
    const Pools::Entry entry = worker_.pools().admit(*this, !told);
    if (entry == Pools::Entry::waits) {
        intake_.await(Wait::lease);
        return;
    }
    if (entry == Pools::Entry::refused) {
        on_lease_failed(worker_.pools().refusal_of(*pool_));
        return;
    }
    if (told && entry == Pools::Entry::admitted) {
        settings_.note_told(told);
        complete_login();
        return;
    }
    ensure_server();
    if (server_ != nullptr && intake_.may_go_on()) {
        complete_login();
    }
}

// Returns the parameters cached from an earlier login with the same startup settings, or null. With
// application_name_add_host, each client has a different application_name, so the lookup ignores that setting.
ParameterSetRef Session::told_to_others() const {
    const ParameterSetRef &start = settings_.at_start();
    return worker_.config().application_name_add_host
               ? with_name_of(pool_->told_for(without_application_name(start)), start)
               : pool_->told_for(start);
}

void Session::tell_others() {
    const ParameterSetRef &start = settings_.at_start();
    pool_->remember_told(worker_.config().application_name_add_host ? without_application_name(start) : start,
                         settings_.told());
}

// Publishes the client in shared memory. Other workers can find the entry once the session has a cancel key.
void Session::publish_client(int64_t active_us) {
    ClientInfo info;
    // The REST API pools its sessions. They are not counted for a database, so that they do not block DROP DATABASE.
    const std::string *application = settings_.application_name();
    const bool of_api = application != nullptr && application->starts_with(kRestApiApplicationName);
    info.database = is_replication() || of_api ? 0 : SharedState::name_key(pool_->database());
    info.server_user.set(pool_->user());
    ClientShm &entry = worker_.shared().client(worker_.index(), index_);
    entry.info.write(info);
    entry.active_us.store(active_us, std::memory_order_relaxed);
}

void Session::complete_login() {
    if (server_ != nullptr) {
        settings_.note_told(server_->reported());
        if (!is_replication() && !server_->stale()) { // a stale connection's defaults may be outdated: do not cache
            tell_others();
        }
    }
    std::string out;
    append_authentication(out, 0);
    for (const auto &entry : settings_.told()->entries()) {
        append_parameter_status(out, entry.name, entry.value);
    }
    // In session mode the process id is the server's, as applications may compare it with pg_backend_pid(). Otherwise
    // it is random and positive, and higher than that of any server process.
    const uint64_t random = random_u64();
    const uint32_t pid = server_ != nullptr && pins_ != kNotPinned
                             ? server_->server_pid()
                             : static_cast<uint32_t>(random >> 34) + kLowestOwnPid;
    const uint32_t secret = std::max(static_cast<uint32_t>(random), uint32_t{1}); // a key of 0 means no key
    publish_client(monotonic_now_us());
    registration_.set_cancel_key(uint64_t{pid} << 32 | secret);
    MessageWriter w(out);
    w.begin('K').u32(pid).u32(secret).end();
    append_ready(out, 'I');
    reply(out);
    phase_ = Phase::ready;
    gather(worker_.turn_sends());
    activity_ms_ = worker_.now_ms();
    if (worker_.config().log_connections) {
        log_at(LogLevel::log, "session {}: client {}, database \"{}\", user \"{}\"{}{}", index_, client_address(),
               pool_->database(), (client_user_ ? *client_user_ : pool_->user()).c_str(),
               client_user_ ? (", server user \"" + pool_->user() + "\"").c_str() : "",
               tls_ == nullptr ? "" : (" SSL enabled (" + tls_->description() + ")").c_str());
    }
    login_.reset();
    if (server_ != nullptr) {
        server_->publish_info(pin_reason_text(pins_));
        server_->publish_lease();
        if (pins_ == kNotPinned) {
            worker_.to_clients().flush();
            finish_lease();
        }
    }
}

void Registration::show() {
    bump(shared_.worker(worker_).counters.clients);
    shown_ = true;
    shared_.set_cancel_key(worker_, session_, cancel_key_);
}

void Registration::hide() {
    if (std::exchange(shown_, false)) {
        drop(shared_.worker(worker_).counters.clients);
        shared_.set_cancel_key(worker_, session_, 0);
    }
}

void Registration::set_cancel_key(uint64_t key) {
    cancel_key_ = key;
    shared_.set_cancel_key(worker_, session_, key);
}

bool Registration::take_place(int slot, uint32_t limit) {
    if (!shared_.take_place(worker_, slot, limit)) {
        return false;
    }
    *std::ranges::find(slots_, kNone) = static_cast<int16_t>(slot);
    return true;
}

int Registration::take_named_place(LimitKind kind, std::string_view name, uint32_t limit) {
    const int slot = shared_.take_named_place(worker_, kind, name, limit);
    if (slot >= 0) {
        *std::ranges::find(slots_, kNone) = static_cast<int16_t>(slot);
    }
    return slot;
}

void Registration::give_places_back() {
    for (int16_t &slot : slots_) {
        if (slot != kNone) {
            shared_.give_place_back(worker_, std::exchange(slot, kNone));
        }
    }
}

Registration::Luggage Registration::luggage() const {
    return {.cancel_key = cancel_key_,
            .slots = slots_,
            .worker = worker_,
            .generation = shared_.worker(worker_).generation.load(std::memory_order_relaxed)};
}

void Registration::arrive(const Luggage &luggage) {
    cancel_key_ = luggage.cancel_key;
    slots_ = luggage.slots;
    for (const int16_t slot : slots_) {
        if (slot != kNone) {
            shared_.move_place(slot, luggage.worker, luggage.generation, worker_);
        }
    }
}

} // namespace pgbalancer
