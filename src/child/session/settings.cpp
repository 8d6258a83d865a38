#include "child/session/settings.h"

#include "child/pool/pool.h"
#include "child/protocol/client_encoding.h"
#include "child/protocol/wire.h"
#include "child/server/server_connection.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "child/state/statement_text.h"
#include "common/host_port.h"
#include "common/log.h"
#include "common/typed_text.h"
#include "shm/shared_state.h"

#include <algorithm>
#include <cstring>
#include <strings.h>
#include <utility>

namespace pgbalancer {

namespace {

bool is_custom(const ParameterSet::SharedEntry &entry) { return entry.name.find('.') != std::string::npos; }

} // namespace

void ClientSettings::arrive(ParameterSetRef at_start, ParameterSetRef now, const ParameterSetRef &told) {
    at_start_ = std::move(at_start);
    now_ = std::move(now);
    note_told(told);
}

std::string_view ClientSettings::client_encoding() const {
    const std::string *encoding = told_->find("client_encoding");
    return encoding != nullptr ? std::string_view(*encoding) : "UTF8";
}

bool ClientSettings::started_with(std::string_view name) const {
    return std::ranges::any_of(at_start_->entries(), [name](const auto &entry) {
        return entry.name.size() == name.size() && strncasecmp(entry.name.data(), name.data(), name.size()) == 0;
    });
}

bool ClientSettings::started_with_one_of(const std::vector<std::string> &names) const {
    return std::ranges::any_of(
        names, [this](const std::string &name) { return name == "all" || at_start_->find(name) != nullptr; });
}

bool ClientSettings::has_custom() const {
    return std::ranges::any_of(at_start_->entries(), is_custom) || std::ranges::any_of(now_->entries(), is_custom);
}

bool ClientSettings::searches_temp_schema() const {
    const std::string *path = now_->find("search_path");
    return path != nullptr && strcasestr(path->c_str(), "pg_temp") != nullptr;
}

// -- Recording what statements have done.

// A custom setting that has been reset still exists for the session that had set it, with its default or empty.
ParameterSetRef ClientSettings::keeping_custom(ParameterSet::Entries entries) const {
    for (const auto &before : now_->entries()) {
        if (is_custom(before) &&
            std::none_of(entries.begin(), entries.end(), [&](const auto &now) { return now.name == before.name; })) {
            entries.push_back({before.name, reset_statement(before.name)});
        }
    }
    return now_->table().intern(std::move(entries));
}

void ClientSettings::set(std::string_view name, std::string_view statement) {
    now_ = now_->table().with(*now_, name, statement);
}

void ClientSettings::follow_login_trigger(const ParameterSet::Entries &set_by_it) {
    if (set_by_it.empty() || std::exchange(followed_login_trigger_, true)) {
        return;
    }
    for (const ParameterSet::Entry &entry : set_by_it) {
        const std::string *at_start = at_start_->find(entry.name);
        const std::string *now = now_->find(entry.name);
        if (at_start != nullptr && now != nullptr && *now == *at_start) {
            set(entry.name, entry.value);
        }
    }
}

ParameterSetRef ClientSettings::reset(std::string_view name, bool restores) {
    ParameterSetTable &table = now_->table();
    const ParameterSetRef defaults = name == "all" ? table.empty() : table.without(*now_, name);
    const std::string *at_start = at_start_->find(name);
    const ParameterSetRef restored = name == "all"         ? at_start_
                                     : at_start != nullptr ? table.with(*now_, name, *at_start)
                                                           : defaults;
    ParameterSetRef there = keeping_custom((restores ? restored : defaults)->copy());
    now_ = keeping_custom(restored->copy());
    return there;
}

ParameterSetRef ClientSettings::take_over(ParameterSet::Entries found, const std::vector<std::string> &asked,
                                          bool restores) {
    ParameterSet::Entries entries = at_start_->copy();
    if (restores) {
        // If the probe asked for a custom setting and did not find it, the setting's value is empty.
        for (const std::string &name : asked) {
            if (at_start_->find(name) != nullptr) {
                entries.push_back({name, setting_statement(name, "")});
            }
        }
    }
    entries.insert(entries.end(), found.begin(), found.end());
    ParameterSetRef now = keeping_custom(std::move(entries));
    ParameterSetRef there = restores ? now : keeping_custom(std::move(found));
    now_ = std::move(now);
    return there;
}

std::string ClientSettings::to_restore(const std::vector<std::string> &names) const {
    std::string sql;
    for (const auto &entry : at_start_->entries()) {
        if (std::ranges::any_of(names, [&](const std::string &name) { return name == "all" || name == entry.name; })) {
            // Use SET, not a query: like RESET it takes no snapshot, so SET TRANSACTION may still follow.
            sql += (sql.empty() ? "" : ";\n") + without_query(entry.value);
        }
    }
    return sql;
}

bool ClientSettings::need_birth() { return !at_start_->empty() && !std::exchange(needs_birth_, true); }

// -- What was reported to the client.

bool ClientSettings::was_told(std::string_view name, std::string_view value) const {
    const std::string *before = told_->find(name);
    return before != nullptr && *before == value;
}

void ClientSettings::note_told(std::string_view name, std::string_view value) {
    note_told(told_->table().with(*told_, name, value));
}

void ClientSettings::note_told(const ParameterSetRef &reported) {
    told_ = reported;
    const std::string *scs = told_->find("standard_conforming_strings");
    const std::string *encoding = told_->find("client_encoding");
    lex_rules_.standard_conforming_strings = scs == nullptr || *scs != "off";
    lex_rules_.ascii_is_ascii = encoding == nullptr || !encoding_embeds_ascii(*encoding);
}

std::string ClientSettings::tell(const ParameterSetRef &reported) {
    std::vector<const ParameterSet::SharedEntry *> changed;
    for (const auto &entry : reported->entries()) {
        if (!was_told(entry.name, entry.value)) {
            changed.push_back(&entry);
        }
    }
    // Report in PostgreSQL's order, which ignores case. The order of a ParameterSet does not.
    std::ranges::sort(changed,
                      [](const auto *a, const auto *b) { return strcasecmp(a->name.c_str(), b->name.c_str()) < 0; });
    std::string messages;
    for (const auto *entry : changed) {
        append_parameter_status(messages, entry->name, entry->value);
    }
    note_told(reported);
    return messages;
}

namespace {

constexpr std::string_view kSetting = "application_name";
constexpr std::string_view kUnnamed = "app";
constexpr size_t kMaxShownBytes = 63; // NAMEDATALEN - 1

bool is_plain(char c) { return c >= ' ' && c <= '~'; }

// Returns the highest server version of all nodes, or 0 if no health check has logged in yet.
int server_version(const SharedState &shared) {
    int version = 0;
    for (int node = 0; node < shared.node_count(); node++) {
        NodeObservation seen;
        if (shared.read_observation(node, seen)) {
            version = std::max(version, seen.server_version);
        }
    }
    return version;
}

std::string in_ascii(std::string_view name, int version) {
    constexpr int kFirstWithEscapes = 160000;
    constexpr std::string_view kDigits = "0123456789abcdef";
    std::string out;
    for (const char c : name) {
        const auto byte = static_cast<unsigned char>(c);
        if (is_ascii(c)) {
            out += c;
        } else if (version < kFirstWithEscapes) {
            out += '?';
        } else {
            out += {'\\', 'x', kDigits[byte >> 4U], kDigits[byte & 0xfU]};
        }
    }
    return out;
}

} // namespace

void clean_application_name(ParameterSet::Entries &settings, const SharedState &shared) {
    for (ParameterSet::Entry &entry : settings) {
        if (entry.name != kSetting || std::ranges::all_of(entry.value, is_ascii)) {
            continue;
        }
        const std::string name = setting_in_statement(entry.value).value;
        const int version = server_version(shared);
        const std::string clean = in_ascii(name, version);
        // Leave a long UTF-8 name to the server, which shortens the name before it replaces bytes.
        if (!is_utf8(name) || (version != 0 && (clean.size() <= kMaxShownBytes || clean.size() == name.size()))) {
            entry.value = setting_statement(kSetting, clean);
        }
    }
}

std::string name_with_host(std::string_view name, const PeerSocket &client) {
    const PeerAddress &address = client.address;
    const std::string host =
        " - " + (address.is_local_socket() ? address.text() : host_and_port(address.text(), client.port));
    std::string out(name.substr(0, kMaxShownBytes - host.size()));
    std::ranges::replace_if(
        out, [](char c) { return !is_plain(c); }, '?');
    return out + host;
}

void add_host(ParameterSet::Entries &settings, const PeerSocket &client) {
    std::string name(kUnnamed);
    for (const ParameterSet::Entry &entry : settings) {
        if (entry.name == kSetting) {
            name = setting_in_statement(entry.value).value; // the last one counts
        }
    }
    settings.push_back({std::string(kSetting), setting_statement(kSetting, name_with_host(name, client))});
}

ParameterSetRef without_application_name(const ParameterSetRef &settings) {
    return settings->table().with(*settings, kSetting, {});
}

ParameterSetRef with_name_of(const ParameterSetRef &told, const ParameterSetRef &settings) {
    const std::string *statement = settings->find(kSetting);
    if (!told || statement == nullptr) {
        return {};
    }
    const std::string name = setting_in_statement(*statement).value;
    const bool is_told_so = name.size() <= kMaxShownBytes && std::ranges::all_of(name, is_plain);
    return is_told_so ? told->table().with(*told, kSetting, name) : ParameterSetRef();
}

// PART
// requesting a server connection, waiting for it, applying the settings, and returning it.

bool Session::lease() {
    if (!std::exchange(asks_again_, false)) {
        waiting_since_ms_ = worker_.now_ms();
    }
    ServerConnection *server = worker_.pools().lease(*this, wanted_node());
    if (server == nullptr) {
        intake_.await(Wait::lease);
        return false;
    }
    attach(*server);
    return intake_.may_go_on();
}

int Session::wanted_node() const {
    if (destination_.is_chosen()) {
        return destination_.route().node;
    }
    const int standby = phase_ == Phase::login && pins_ == kNotPinned ? worker_.pools().node_for_logins() : -1;
    return standby >= 0 ? standby : worker_.pools().primary();
}

void Session::give_up_waiting(ClientError error) {
    if (phase_ != Phase::ready && phase_ != Phase::login) {
        return;
    }
    if (waiting()) {
        worker_.pools().withdraw(*this);
    }
    intake_.over(Wait::lease);
    intake_.over(Wait::hold);
    // The detail may name a database or a host. Before the login is complete, PostgreSQL converts nothing either.
    if (phase_ == Phase::ready) {
        error.detail = in_client_encoding(error.detail, settings_.client_encoding());
    }
    fail_locally(error);
}

bool Session::leaves_unknown_state() const {
    return (pins_ & (kPinnedByLoad | kPinnedByUnknown)) != 0 ||
           lease_.footprint.ever_may(kPinLoad | kPinSession | kPinTempObject);
}

void Session::attach(ServerConnection &server) {
    server_ = &server;
    server.lease_to(*this);
    bump(worker_.counters().active_connections);
    worker_.topology().lease_begins(server.node());
    if (is_replication()) {
        return;
    }
    if (server.inspection().login_probed) {
        take_login_state();
    }
    const bool deallocate = (client_user_ || !server.mapped_user().empty()) && inherits_statements();
    if (deallocate || server.settings() == settings_.now() || !send_settings_ahead()) {
        bring_in_line(deallocate);
    }
}

// Sends the session's settings without waiting for the answer (sent_ahead.h). Returns false, and sends nothing, if the
// answer is needed first: a login reports the values, a read must leave a standby that refuses a setting, and some
// settings decide how the server reads the next text.
bool Session::send_settings_ahead() {
    const ParameterSet &from = *server_->settings();
    if (phase_ != Phase::ready || destination_.is_chosen() ||
        !settings_statements(from, *settings_.now(), SettingsPart::reading).empty()) {
        return false;
    }
    server_->send_settings_ahead(settings_statements(from, *settings_.now(), SettingsPart::others));
    server_->set_settings(settings_.now());
    // Send nothing after this batch yet: if a setting fails, the server skips messages only up to the first Sync.
    lease_.barrier = lease_.settings_ahead = true;
    return true;
}

// Takes over what a login trigger has done on the server connection.
void Session::take_login_state() {
    settings_.follow_login_trigger(server_->established().login_settings());
    if (server_->inspection().login_left_state) {
        server_->mark_stale();
        set_pins(pins_ | (destination_.is_read() ? kNotPinned : kPinnedByUnknown));
    }
}

// Whether the server connection has prepared statements of another client user. A view or a function could show their
// texts, so they are closed.
bool Session::inherits_statements() {
    const std::string_view user = client_user_ ? std::string_view(*client_user_) : std::string_view();
    if (server_->mapped_user() == user) {
        return false;
    }
    server_->mapped_user() = user;
    return server_->statements().size() > 0;
}

void Session::on_lease(ServerConnection &server) {
    attach(server);
    if (phase_ == Phase::login) {
        intake_.over(Wait::lease);
        if (intake_.may_go_on()) {
            complete_login();
            worker_.to_clients().flush();
        }
        go_on();
        return;
    }
    resume(Wait::lease);
}

void Session::look_again() {
    if (!waiting()) {
        return;
    }
    asks_again_ = true;
    if (phase_ == Phase::login) {
        intake_.over(Wait::lease);
        login_with_server();
        go_on();
    } else {
        resume(Wait::lease);
    }
    asks_again_ = false;
}

void Session::on_lease_failed(std::string_view report_body) {
    intake_.over(Wait::lease);
    server_ = nullptr;
    std::string out;
    append_error_as(out, "FATAL", report_body);
    end_with(out);
}

// Applies the session's settings to the server connection. The session waits for the answer, because its statements
// must not run with a wrong value if the server refuses a setting.
void Session::bring_in_line(bool deallocate) {
    // A login may need a query just to get the server's current parameters. In session mode, the query also restarts
    // idle_session_timeout: the connection's time in the pool must not count against the client.
    const bool asks = phase_ == Phase::login &&
                      (worker_.pools().may_be_behind(*server_) || (pins_ != kNotPinned && server_->may_time_out()));
    if (server_->settings() == settings_.now() && !asks && !deallocate) {
        report_changes();
        return;
    }
    // Encoding and quoting rules decide how the server reads the other settings, so they go first, in their own Query.
    const std::string reading = settings_difference(*server_->settings(), *settings_.now(), SettingsPart::reading);
    std::string sql = settings_difference(*server_->settings(), *settings_.now(), SettingsPart::others);
    if (deallocate) {
        server_->forget_statements();
        sql.insert(0, "DEALLOCATE ALL;\n"); // first, so that it takes effect even if a setting is refused
    }
    if (asks && sql.empty()) {
        sql = "SELECT";
    }
    if (!reading.empty()) {
        server_->send_internal_query(reading, sql.empty() ? Purpose::settings : Purpose::reading);
    }
    if (sql.empty() && reading.empty()) {
        server_->set_settings(settings_.now());
        report_changes();
        return;
    }
    if (!sql.empty()) {
        server_->send_internal_query(sql, Purpose::settings);
    }
    worker_.to_servers().flush();
    intake_.await(Wait::exchange);
}

void Session::finish_lease() {
    ServerConnection *server = detach();
    if (server == nullptr) {
        return;
    }
    if (destination_.is_refused()) {
        run_on_primary(*server);
    } else {
        destination_.end();
        lease_.reset();
    }
    worker_.pools().take_back(*server);
    if (worker_.draining() && phase_ == Phase::ready && at_boundary()) {
        end("57P01", "terminating connection due to administrator command");
        return;
    }
    if (worker_.wants_offers()) {
        worker_.offer(*this);
    }
    go_on();
}

} // namespace pgbalancer
