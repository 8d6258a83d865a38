#include "child/admission/client_login.h"

#include "child/admission/login_parameters.h"
#include "child/server/connection_log.h"
#include "child/session/serving_worker.h"
#include "common/clock.h"
#include "common/passwords.h"
#include "common/text.h"
#include "shm/layout.h"
#include "shm/shared_state.h"

#include <algorithm>
#include <fmt/core.h>
#include <map>
#include <utility>

namespace pgbalancer {

namespace {

constexpr uint32_t kNoClientLimit = UINT32_MAX;
// After this time without a server connection, an administrator logs in without one. A healthy pool is quicker.
constexpr int64_t kAdministratorWaitMs = 300;

// What the console reports at a login, in place of a server.
constexpr std::pair<std::string_view, std::string_view> kConsoleParameters[] = {{"server_version", "1.25.2/bouncer"},
                                                                                {"client_encoding", "UTF8"},
                                                                                {"server_encoding", "UTF8"},
                                                                                {"DateStyle", "ISO"},
                                                                                {"TimeZone", "GMT"},
                                                                                {"standard_conforming_strings", "on"},
                                                                                {"is_superuser", "on"}};

bool ignores_user_name(const Config &config) {
    return !config.enable_pool_hba && config.client_auth_method == ClientAuthMethod::any;
}

bool is_listed(const std::vector<std::string> &names, std::string_view name) {
    return std::ranges::contains(names, name);
}

ParameterSet::Entries startup_entries(const StartupMessage &startup) {
    const bool other_encoding = std::ranges::any_of(startup.settings, [](const auto &setting) {
        const auto &[name, value] = setting;
        return equals_ignoring_case(name, "client_encoding") && !equals_ignoring_case(value, "UTF8");
    });
    ParameterSet::Entries entries;
    for (const auto &[name, value] : startup.settings) {
        // PostgreSQL does not convert the values in a startup packet, whatever client_encoding is. It would refuse a
        // literal with bytes that are not valid in the server's encoding, so those are left to be converted.
        const bool unconverted = other_encoding && !std::ranges::all_of(value, is_ascii) && is_utf8(value);
        entries.push_back({lower_case(name),
                           unconverted ? unconverted_setting_statement(name, value) : setting_statement(name, value)});
    }
    return entries;
}

Login::Rules login_rules(Session &session) {
    return {.config = session.worker.config(),
            .hba = session.worker.hba(),
            .passwords = session.worker.passwords(),
            .keys = session.worker.keys(),
            .uses_auth_query = uses_auth_query(session.worker.config(), session.login.database_name()),
            .members = session.worker.members(),
            .socket = session.descriptor(),
            .offers_tls = session.worker.tls() != nullptr};
}

bool awaits_lookup(const Session &session) { return session.buffer.is_waiting_for(Wait::lookup); }

// Names the application that has most of this worker's clients, for `why`. Returns "" if there is none. Refusals can
// come in a flood, so only a sample of the clients is counted.
std::string commonest_application(ServingWorker &worker) {
    constexpr size_t kSample = 200;
    const size_t step = worker.session_count() / kSample + 1;
    std::map<std::string_view, size_t> counts;
    size_t seen = 0;
    size_t sampled = 0;
    worker.for_each_session([&](const Session &other) {
        if (seen++ % step == 0 && other.phase() == Phase::ready) {
            const std::string *name = other.settings.application_name();
            counts[name != nullptr ? *name : std::string_view()]++;
            sampled++;
        }
    });
    const auto most = std::ranges::find_if(counts, [sampled](const auto &one) { return 2 * one.second > sampled; });
    return most == counts.end() || most->first.empty() ? "" : fmt::format(", mostly of application {}", most->first);
}

// Refuses a client that has made no mistake, and counts the refusal for `why`.
void turn_away(Session &session, const ClientError &error, std::string_view pgbouncer_reason = {},
               std::string_view remark = {}) {
    LoginRefusals last{.last_ms = session.worker.now_ms()};
    last.sqlstate.set(error.sqlstate);
    last.message.set(fmt::format("{}{}.{}{}", error.message, remark, error.detail.empty() ? "" : " ", error.detail));
    session.worker.shared().note_refused_client(last);
    session.end(error, pgbouncer_reason);
}

// Counts the client against max_client_conn. This follows the startup packet, so cancel requests pass at the limit.
bool count_client(Session &session, bool for_console) {
    session.registration.show();
    const auto max_clients =
        for_console ? kNoClientLimit : static_cast<uint32_t>(session.worker.config().max_client_conn);
    // At the limit, end a slow login to make room, so that unauthenticated clients cannot lock others out.
    if (!session.registration.admit_to_slot(kAllClients, max_clients) &&
        !(session.worker.evict_slow_login(true) && session.registration.admit_to_slot(kAllClients, max_clients))) {
        turn_away(session, too_many_clients(), kNoMoreConnections, commonest_application(session.worker));
        return false;
    }
    return true;
}

// Returns nullopt if the entries of the server user and the database decide.
std::optional<SessionTarget> own_target_of(const Config &config, const StartupMessage &startup) {
    if (startup.replication) {
        return SessionTarget::primary;
    }
    const UserConfig *entry = config.find_user(startup.user);
    return entry != nullptr ? entry->target : std::nullopt;
}

// pgbouncer looks at the server user here.
bool is_in_session_mode(const Session &session) {
    const Config &config = session.worker.config();
    const std::string user(config.pgbouncer_pools ? session.pool()->user() : session.user_name());
    return config.pool_mode_for(session.pool()->name(), user) == PoolMode::session;
}

// Whether a client in session mode gets its server connection with its first statement, as in pgbouncer. More clients
// can then log in than the pool has connections.
bool pins_after_login(const Session &session) {
    const Config &config = session.worker.config();
    const PoolSettings limits = config.pool_settings(session.pool()->name(), session.pool()->user());
    return config.pgbouncer_pools || limits.pool_size != 0 || limits.max_db_connections != 0 ||
           limits.max_user_connections != 0;
}

// True if only the entry for all other names knows this database, and no worker has a pool for it.
bool is_new_auto_database(Worker &worker, std::string_view database) {
    const uint64_t key = SharedState::name_key(database);
    for (int row = 0; row < worker.shared().pool_rows(); row++) {
        if (worker.shared().pool_row(row).database_key == key && worker.shared().pool_row(row).listed) {
            return false;
        }
    }
    return worker.config().find_database(database)->name == kOtherDatabases;
}

// With peers, keys are short in every protocol version. A cancel request may arrive at a pgbouncer or at an earlier
// release of pgbalancer, and those drop a long key.
CancelKey make_cancel_key(const Session &session, uint32_t protocol) {
    if (session.worker.config().peer_id != 0) {
        return CancelKey::short_key(session.worker.make_peer_key());
    }
    // In session mode the process id is the server's, as applications may compare it with pg_backend_pid(). Otherwise
    // it is random and positive, and higher than that of any server process.
    const uint64_t random = random_u64();
    const uint32_t pid = session.server() != nullptr && session.pins() != kNotPinned
                             ? session.server()->server_pid()
                             : static_cast<uint32_t>(random >> 34) + kLowestOwnPid;
    if (protocol < kProtocol32 || session.worker.config().use_watchdog) {
        const uint32_t secret = std::max(static_cast<uint32_t>(random), uint32_t{1}); // a key of 0 means no key
        return CancelKey::short_key({.pid = pid, .secret = secret});
    }
    std::array<unsigned char, CancelKey::kLongBytes> secret{};
    random_bytes(secret);
    return {.pid = pid, .secret = std::string(secret.begin(), secret.end())};
}

// Returns the warnings of the pool's last login at the server, such as that the password will expire.
std::string_view login_warnings(const Session &session) {
    const ParameterSetRef &startup = session.settings.at_start();
    const std::string *level = startup->find("client_min_messages");
    if (level != nullptr && equals_ignoring_case(setting_in_statement(*level).value, "error")) {
        return {};
    }
    const int node = session.server() != nullptr ? session.server()->node() : session.worker.pools().primary();
    return session.pool()->subpool(node).logins.warnings_for(startup);
}

void log_attempt(const Session &session, const Login &login) {
    const StartupMessage &startup = login.startup();
    log_client(LogLevel::log, session,
               fmt::format("login attempt: db={} user={} tls={} replication={}", startup.database, startup.user,
                           login.encryption() != nullptr ? login.encryption()->protocol_and_cipher : "no",
                           !startup.replication                      ? "no"
                           : startup.replication_value == "database" ? "database"
                                                                     : "yes"));
}

} // namespace

size_t ClientLogin::process(Session &session, std::string_view data) {
    if (session.phase() == Phase::login || session.phase() == Phase::refused) {
        return 0; // further input stays in the buffer for now
    }
    size_t taken = 0;
    std::string out;
    const Login::Outcome outcome = login_->take(data, login_rules(session), taken, out);
    act_on(session, outcome, out);
    return taken;
}

void ClientLogin::act_on(Session &session, Login::Outcome outcome, std::string_view answer) {
    if (!answer.empty()) {
        session.reply(answer);
    }
    switch (outcome) {
    case Login::Outcome::more: break;
    case Login::Outcome::started: begin_authentication(session); break;
    case Login::Outcome::starts_tls: want_tls(session); break;
    case Login::Outcome::cancels: {
        const CancelRequest request = login_->cancel_request();
        session.await(Wait::cancel); // until on_cancel_done()
        session.worker.take_cancel_request(session, request);
        break;
    }
    case Login::Outcome::needs_secret:
        await_lookup(session);
        if (const auto known = session.worker.pools().auth_query().fetch(login_->startup().database,
                                                                         login_->startup().user, session.id())) {
            on_secret_fetched(session, *known);
        }
        break;
    case Login::Outcome::needs_host_name:
        await_lookup(session);
        if (const std::string *known =
                session.worker.lookups().host_name(login_->address(), session.index(), session.identity())) {
            on_lookup_done(session, known);
        }
        break;
    case Login::Outcome::needs_members:
        await_lookup(session);
        session.worker.lookups().await_members(session.index(), session.identity());
        break;
    case Login::Outcome::needs_external_check: check_password(session); break;
    case Login::Outcome::authenticated: on_authenticated(session); break;
    case Login::Outcome::refused: refuse(session, login_->refusal()); break;
    }
}

void ClientLogin::begin_authentication(Session &session) {
    const Config &config = session.worker.config();
    const bool for_console = config.is_console(login_->startup().database);
    if (session.worker.refuses_logins() && !for_console) {
        session.end({"57P03", "the database system is shutting down"}, "pooler is shutting down");
        return;
    }
    const Pools &pools = session.worker.pools();
    const DatabaseConfig *entry = config.find_database(login_->startup().database);
    const bool needs_nodes = !for_console && (entry == nullptr || entry->hostnames.empty());
    if (needs_nodes && ((pools.isolated() && login_->startup().replication) ||
                        (pools.cut_off() && !session.worker.topology().any_standby()))) {
        session.end(session.worker.pools().unavailable_error()); // a driver with several hosts then tries the next host
        return;
    }
    if (!count_client(session, for_console)) {
        return;
    }
    if (config.pgbouncer_messages && config.log_connections) {
        log_attempt(session, *login_);
    }
    std::string out;
    const Login::Outcome outcome = login_->authenticate(login_rules(session), out);
    if (outcome == Login::Outcome::more) {
        session.phase_ = Phase::authenticating;
    }
    act_on(session, outcome, out);
}

void ClientLogin::refuse(Session &session, const Login::Refusal &why) {
    if (why.auth_failed && session.worker.config().pgbouncer_messages) {
        if (!why.log_detail.empty()) {
            log_client(LogLevel::warning, session, why.log_detail);
        }
    } else if (why.auth_failed) {
        const StartupMessage &startup = login_->startup();
        log_at(LogLevel::warning, "client {}, database \"{}\", user \"{}\": {}{}{}", session.client_address(),
               startup.database, startup.user, why.message, why.log_detail.empty() ? "" : ": ", why.log_detail);
    } else if (why.sqlstate.empty()) {
        log_at(why.log_detail.empty() ? LogLevel::debug : LogLevel::warning, "session {}: client {}: {}{}",
               session.index(), session.client_address(), why.message, why.log_detail);
        session.end_with({});
        return;
    }
    if (why.auth_failed) {
        session.worker.trend_feed().count_login(session, login_->startup().user, why.sqlstate);
    }
    if (!why.is_guess || !postpone_refusal(session)) {
        send_refusal(session);
    }
}

// Delays the error for a wrong password, or returns false if no delay is due. The socket is not read meanwhile, so the
// client still counts against the limits if it disconnects.
bool ClientLogin::postpone_refusal(Session &session) {
    bump(session.worker.counters().login_failures);
    const int64_t delay_ms = note_failed_login(session.worker.shared(), login_->address(), session.worker.now_ms(),
                                               session.worker.config().login_failure_delay.count());
    if (delay_ms == 0) {
        return false;
    }
    login_->postpone_refusal(session.worker.now_ms() + delay_ms);
    session.phase_ = Phase::refused;
    session.await(Wait::refusal);
    return true;
}

void ClientLogin::send_refusal(Session &session) {
    const Login::Refusal &why = login_->refusal();
    session.end({why.sqlstate, why.message, why.detail}, why.pgbouncer_reason);
}

// -- Waiting for auth_query, lookups and external password checks.

// Makes the login wait for auth_query, a host name or the role memberships.
void ClientLogin::await_lookup(Session &session) {
    session.phase_ = Phase::authenticating;
    session.await(Wait::lookup);
}

void ClientLogin::on_secret_fetched(Session &session, const FetchedSecret &answer) {
    if (!awaits_lookup(session)) {
        return;
    }
    if (answer.no_server) {
        session.end(session.worker.pools().unavailable_error()); // a driver with several hosts then tries the next host
        return;
    }
    std::string out;
    const Login::Outcome outcome = login_->resume(answer, login_rules(session), out);
    resume_after_lookup(session, outcome, out);
}

void ClientLogin::on_lookup_done(Session &session, const std::string *host_name) {
    if (!awaits_lookup(session)) {
        return;
    }
    std::string out;
    const Login::Outcome outcome = login_->resume(host_name, login_rules(session), out);
    resume_after_lookup(session, outcome, out);
}

void ClientLogin::check_password(Session &session) {
    session.await(Wait::lookup);
    if (!session.worker.checks().enqueue(login_->check_request(), session.index(), session.identity())) {
        session.end({"53300", "too many logins are waiting for a password check",
                     "The LDAP server or PAM service is slow or does not respond.", "Try again later."});
    }
}

void ClientLogin::on_password_checked(Session &session, const PasswordCheckResult &answer) {
    if (awaits_lookup(session)) {
        resume_after_lookup(session, login_->resume(answer), {});
    }
}

void ClientLogin::resume_after_lookup(Session &session, Login::Outcome outcome, std::string_view answer) {
    session.end_wait(Wait::lookup); // first, because a login is completed only if it waits for nothing
    act_on(session, outcome, answer);
    session.resume_input();
}

// -- After authentication.

// Called when the client has authenticated. Only now may its user and database names be counted and shown.
void ClientLogin::on_authenticated(Session &session) {
    login_->release_permit();
    const Config &config = session.worker.config();
    const StartupMessage &startup = login_->startup();
    if (config.is_console(startup.database)) {
        enter_console(session);
        return;
    }
    if (!config.has_database(startup.database)) {
        session.worker.trend_feed().count_login(session, startup.user, "3D000");
        session.end({"3D000", fmt::format("database \"{}\" does not exist", startup.database)},
                    fmt::format("no such database: {}", startup.database));
        return;
    }
    session.worker.trend_feed().count_login(session, startup.user);
    if ((session.worker.shared().hold(startup.database) & kHoldDisable) != 0) {
        const std::string message = fmt::format("database \"{}\" is disabled", startup.database);
        turn_away(session, {"55000", message}, message);
        return;
    }
    if (!count_for_user_and_database(session)) {
        return;
    }
    if (config.pgbouncer_messages && is_new_auto_database(session.worker, startup.database)) {
        log_client(LogLevel::log, session, "registered new auto-database: " + startup.database);
    }
    const std::string &server_user = server_user_of(config, startup);
    if (server_user != startup.user) {
        set_client_user(startup.user);
    } else {
        note_password(session);
    }
    session.pool_ = &session.worker.pools().find_or_make(startup.database, server_user, own_target_of(config, startup));
    session.pool()->session_added();
    session.worker.share_secret(*session.pool());
    session.phase_ = Phase::login;
    if (startup.replication) {
        is_physical_replication_ = startup.replication_value != "database";
        session.pins_ = kPinnedByReplication;
        fetch_server_parameters(session);
        return;
    }
    const auto app_name =
        std::ranges::find(startup.settings, "application_name", &std::pair<std::string, std::string>::first);
    session.node_choice.memory().redirect = session.worker.preferences().target_for(
        startup.user, startup.database, app_name != startup.settings.end() ? app_name->second : std::string());
    if (startup.client_options != ClientOptions()) {
        const uint64_t cluster = session.worker.shared().system_identifier();
        if (const auto ticket = read_ticket(ticket_text(startup.client_options.ticket), cluster); !ticket) {
            session.end({ticket.error().sqlstate, ticket.error().message});
            return;
        }
        session.options.adopt(session, PoolerSettings(startup.client_options));
    }
    session.settings.start_with(startup_settings(session));
    if (is_in_session_mode(session)) {
        session.pins_ = pins_after_login(session) ? kNotPinned : kPinnedByMode;
        if (session.worker.config().pgbouncer_pools) { // clients that differ only in their names share connections
            session.settings.forget_startup_name();
        }
        require_startup_settings(session);
    }
    fetch_server_parameters(session);
}

void ClientLogin::enter_console(Session &session) {
    const Config &config = session.worker.config();
    const std::string &user = login_->startup().user;
    is_admin_ = login_->is_own_account() || is_listed(config.admin_users, user);
    if (!is_admin_ && !is_listed(config.stats_users, user) && !ignores_user_name(config)) {
        session.end({"28000", fmt::format("user \"{}\" may not use the console", user),
                     "The user is in neither admin_users nor stats_users."},
                    "not allowed");
        return;
    }
    if (!count_for_user_and_database(session)) {
        return;
    }
    const std::string name(kConsoleName);
    if (user != name) {
        set_client_user(user);
    }
    session.pool_ = &session.worker.pools().find_or_make(name, name);
    session.pool()->session_added();
    session.settings.start_with(startup_settings(session));
    std::string parameters;
    for (const auto &[parameter, value] : kConsoleParameters) {
        append_parameter_status(parameters, parameter, value);
    }
    greet(session, parameters, Phase::console);
}

// Counts the client against the limits of its user and database. Ends the session and returns false at a limit.
bool ClientLogin::count_for_user_and_database(Session &session) {
    const Config &config = session.worker.config();
    const StartupMessage &startup = login_->startup();
    struct Limit {
        LimitKind kind;
        std::string_view name;
        int limit;
        const char *noun;
        const char *parameter;
    };
    const std::string &user = ignores_user_name(config) ? server_user_of(config, startup) : startup.user;
    const PoolSettings settings = config.pool_settings(startup.database, user);
    Limit limits[] = {
        {LimitKind::user, user, settings.max_user_client_connections, "role", "max_user_client_connections"},
        {LimitKind::database, startup.database, settings.max_db_client_connections, "database",
         "max_db_client_connections"},
    };
    if (config.pgbouncer_messages) {
        std::ranges::reverse(limits); // if both are reached, pgbouncer names the database's limit
    }
    for (const Limit &limit : limits) {
        if (limit.limit == 0 && !config.is_console(kConsoleName)) {
            continue; // without a limit, only the console reads the count
        }
        const uint32_t most = limit.limit == 0 || is_admin_ ? kNoClientLimit : static_cast<uint32_t>(limit.limit);
        const int slot = session.registration.admit_by_name(limit.kind, limit.name, most);
        if (slot < 0 && most != kNoClientLimit) {
            session.registration.release_limit_slots(); // at once, not only after the client has read the error
            if (slot == SharedState::kLimitReached) {
                turn_away(session,
                          {"53300", fmt::format("too many connections for {} \"{}\"", limit.noun, limit.name),
                           fmt::format("The {} has reached pgbalancer's {}.",
                                       limit.kind == LimitKind::user ? "user" : "database", limit.parameter)},
                          fmt::format("client connections exceeded ({})", limit.parameter));
            } else {
                turn_away(
                    session,
                    {"53300", "too many different users and databases are connected",
                     fmt::format("With max_user_client_connections or max_db_client_connections, at most {} users and "
                                 "databases can be connected at a time.",
                                 kMaxLimitedNames)});
            }
            return false;
        }
    }
    return true;
}

// Remembers an externally checked password, which the pool needs to open server connections.
void ClientLogin::note_password(Session &session) {
    const StartupMessage &startup = login_->startup();
    if (const SecretText *password = login_->external_password()) {
        session.worker.proven().learn(startup.database, startup.user, PlainSecret{*password});
    } else if (login_->used_auth_query()) {
        session.worker.proven().forget(startup.database, startup.user); // auth_query applies to this user now
    }
}

// Opens a dedicated server connection for a replication client, with the client's own startup parameters.
void ClientLogin::start_replication(Session &session) {
    const StartupMessage &startup = login_->startup();
    std::string packet;
    MessageWriter w(packet);
    w.begin_untyped().u32(kProtocol30).string("user").string(session.pool()->user());
    w.string("database").string(session.pool()->database());
    w.string("replication").string(startup.replication_value);
    for (const auto &[name, value] : session.pool()->target().settings) { // the client's own come later, and so win
        w.string(name).string(value);
    }
    if (!startup.raw_options.empty()) { // as in pgbouncer, ignore_startup_parameters does not apply to these
        w.string("options").string(startup.raw_options);
    }
    for (const auto &[name, value] : startup.settings) {
        w.string(name).string(value);
    }
    w.u8(0).end();
    if (!session.worker.pools().open_replication(session, std::move(packet))) {
        session.pins_ = kNotPinned;
        session.end({"53300", "no server connection is free for replication",
                     "All server connections of this worker are in use, or there is no primary.",
                     "Try again, or raise max_pool."});
        return;
    }
    session.await(Wait::lease);
}

ParameterSetRef ClientLogin::startup_settings(Session &session) {
    ParameterSet::Entries settings = startup_entries(login_->startup());
    clean_application_name(settings, session.worker.shared());
    if (const auto known = session.worker.config().application_name_add_host ? session.client_socket() : std::nullopt) {
        add_host(settings, *known);
    }
    return session.worker.parameters().intern(std::move(settings));
}

// Gets the server's parameters to report to the client. They are cached for a pool and startup settings seen before.
// Otherwise the session applies its settings on a server connection, which also validates them. In both cases, a server
// must recently have accepted a login for this pool (Pools::admit()).
void ClientLogin::fetch_server_parameters(Session &session) {
    if (login_) {
        session.registration.set_protocol(login_->startup().agreed_version());
    }
    // A standby session learns from its own server whether that is a standby.
    const ParameterSetRef cached = session.pins() == kNotPinned && !session.pool()->is_for_standbys()
                                       ? cached_parameters(session)
                                       : ParameterSetRef();
    if (!session.repeats_request_) {
        session.waiting_since_ms_ = session.worker.turn_ms();
    }
    if (session.is_replication()) {
        start_replication(session);
        return;
    }
    const LoginChecks::Admission entry = session.worker.pools().login_checks().admit(session, !cached);
    if (entry == LoginChecks::Admission::waits) {
        session.await(Wait::lease);
        return;
    }
    if (entry == LoginChecks::Admission::refused) {
        session.on_lease_failed(session.worker.pools().login_checks().refusal_of(*session.pool()));
        return;
    }
    if (cached && entry == LoginChecks::Admission::admitted) {
        session.settings.note_reported(cached);
        complete(session);
        return;
    }
    ensure_server(session);
    if (session.server() != nullptr && session.buffer.can_proceed()) {
        complete(session);
    }
}

// SHOW POOL_… needs no server connection, so an administrator can find out why the pools are full. A server validates
// the startup settings only with the first statement, and the client then learns any parameter that differs.
void ClientLogin::admit_administrator(Session &session) {
    if (!session.buffer.waits_only_for(Wait::lease) || session.is_replication() ||
        session.worker.config().pgbouncer_pools ||
        session.worker.now_ms() - session.waiting_since_ms() < kAdministratorWaitMs) {
        return;
    }
    const ParameterSetRef defaults =
        session.worker.pools().login_checks().admit_administrator(session, session.user_name());
    if (!defaults) {
        return;
    }
    session.stop_waiting();
    session.node_choice.end();
    session.settings.note_reported(with_startup_values(session, defaults->copy()));
    complete(session);
    session.worker.to_clients().flush();
    session.handle_input();
}

void ClientLogin::complete(Session &session) {
    if (session.server() != nullptr) {
        session.settings.note_reported(session.server()->reported());
        if (!session.is_replication() && !session.pool()->is_for_standbys() &&
            !session.server()->may_have_old_defaults()) {
            cache_parameters(session);
        }
    }
    // A warning about the server user's password does not concern a client that has logged in as another user.
    std::string parameters(client_user_ ? std::string_view() : login_warnings(session));
    for (const auto &entry : session.settings.reported()->entries()) {
        append_parameter_status(parameters, entry.name, entry.value);
    }
    greet(session, parameters, Phase::ready);
    session.node_choice.end();
    if (session.server() != nullptr) {
        session.server()->publish_info(pin_reason_text(session.pins()));
        session.server()->publish_lease();
    }
    const bool gives_back = session.server() != nullptr && session.pins() == kNotPinned;
    if (!session.is_replication() && is_in_session_mode(session)) {
        session.pins_ |= kPinnedByMode; // before finish_lease(), which handles the input that has already arrived
    }
    if (gives_back) {
        session.worker.to_clients().flush();
        session.finish_lease();
    }
}

// Sends everything from AuthenticationOk to the first ReadyForQuery, and ends the login.
void ClientLogin::greet(Session &session, std::string_view parameters, Phase phase) {
    std::string out;
    MessageWriter(out).begin('R').u32(0).end();
    out += parameters;
    const CancelKey key =
        make_cancel_key(session, login_ ? login_->startup().agreed_version() : session.registration.protocol());
    const CancelRequest request = key.request();
    session.registration.set_pid(key.pid);
    publish_client(session, monotonic_now_us());
    session.registration.set_cancel_key(uint64_t{request.pid} << 32 | request.secret);
    MessageWriter(out).begin('K').bytes(key.bytes()).end();
    if (const std::string &message = session.worker.config().login_notify_message; !message.empty()) {
        append_notice(out, "NOTICE", "00000", message);
    }
    append_ready(out, 'I');
    session.reply(out);
    session.phase_ = phase;
    session.gather(session.worker.batched_sends());
    session.activity_ms_ = session.worker.now_ms();
    if (session.worker.config().log_connections && !session.worker.config().pgbouncer_messages) {
        log_at(LogLevel::log, "session {}: client {}, database \"{}\", user \"{}\"{}{}", session.index(),
               session.client_address(), session.pool()->name(), client_user_ ? *client_user_ : session.pool()->user(),
               client_user_ ? fmt::format(", server user \"{}\"", session.pool()->user()) : "",
               session.tls_ == nullptr ? "" : fmt::format(" SSL enabled ({})", session.tls_->description()));
    }
    login_.reset();
}

// Publishes the client in shared memory. Other workers can find the entry once the session has a cancel key.
void publish_client(Session &session, int64_t active_us) {
    ClientInfo info;
    // The REST API pools its sessions. They are not counted for a database, so that they do not block DROP DATABASE.
    const std::string *application = session.settings.application_name();
    const bool of_api = application != nullptr && application->starts_with(kRestApiApplicationName);
    const bool for_console = session.worker.config().is_console(session.pool()->name());
    const PoolTarget &target = session.pool()->target();
    info.database = session.is_replication() || of_api || for_console
                        ? 0
                        : SharedState::name_key(target.qualified(target.database));
    info.server = SharedState::name_key(target.qualified({}));
    info.pid = session.registration.pid();
    info.server_user.set(session.pool()->user());
    ClientShm &entry = session.worker.shared().client(session.worker.index(), session.index());
    entry.info.write(info);
    entry.active_us.store(active_us, std::memory_order_relaxed);
}

// -- Clients from another worker, or from the former program.

void ClientLogin::carry(StateArchive &archive) {
    const std::string_view name = archive.text(1, client_user_ ? *client_user_ : std::string_view());
    archive.field(2, is_admin_);
    if (archive.is_restoring() && !name.empty()) {
        set_client_user(name);
    }
}

void count_restored_client(Session &session) {
    const Config &config = session.worker.config();
    const std::string user(ignores_user_name(config) ? session.pool()->user() : session.user_name());
    const PoolSettings settings = config.pool_settings(session.pool()->name(), user);
    const bool has_console = config.is_console(kConsoleName);
    (void)session.registration.admit_to_slot(kAllClients, kNoClientLimit);
    if (settings.max_user_client_connections != 0 || has_console) {
        (void)session.registration.admit_by_name(LimitKind::user, user, kNoClientLimit);
    }
    if (settings.max_db_client_connections != 0 || has_console) {
        (void)session.registration.admit_by_name(LimitKind::database, session.pool()->name(), kNoClientLimit);
    }
}

// -- Registration.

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

bool Registration::admit_to_slot(int slot, uint32_t limit) {
    if (!shared_.admit_to_slot(worker_, slot, limit)) {
        return false;
    }
    *std::ranges::find(slots_, kNone) = static_cast<int16_t>(slot);
    return true;
}

int Registration::admit_by_name(LimitKind kind, std::string_view name, uint32_t limit) {
    const int slot = shared_.admit_by_name(worker_, kind, name, limit);
    if (slot >= 0) {
        *std::ranges::find(slots_, kNone) = static_cast<int16_t>(slot);
    }
    return slot;
}

void Registration::release_limit_slots() {
    for (int16_t &slot : slots_) {
        if (slot != kNone) {
            shared_.release_from_slot(worker_, std::exchange(slot, kNone));
        }
    }
}

void Registration::carry(StateArchive &archive) {
    archive.field(1, cancel_key_);
    archive.field(2, pid_);
    archive.field(3, protocol_);
    if (archive.is_upgrade()) {
        return; // see count_restored_client()
    }
    const int16_t from = archive.value(4, worker_);
    const uint32_t generation = archive.value(5, shared_.worker(worker_).generation.load(std::memory_order_relaxed));
    archive.bytes(6, slots_);
    for (const int16_t slot : slots_) {
        if (slot != kNone && archive.is_restoring()) {
            shared_.move_slot_count(slot, from, generation, worker_);
        }
    }
}

} // namespace pgbalancer
