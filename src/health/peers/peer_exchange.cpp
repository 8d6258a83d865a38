#include "health/peers/peer_exchange.h"

#include "common/text.h"

#include <algorithm>
#include <fmt/format.h>

namespace pgbalancer {

namespace {

constexpr std::string_view kCommonChannel = "pgbalancer";
constexpr std::string_view kPeerPrefix = "pgbalancer peer "; // with the key, 60 of the 63 bytes that a name may have
constexpr size_t kMaxUnverified = 256;
// With the key, the comment has 95 bytes. The lowest track_activity_query_size keeps 99.
constexpr std::string_view kCommentStart = "/* ";

// Returns an empty string if the statement does not begin with a key.
std::string p256_key_in(std::string_view statement) {
    if (!statement.starts_with(kCommentStart)) {
        return {};
    }
    statement.remove_prefix(kCommentStart.size());
    return base64_decode(take_until(statement, ' ')).value_or("");
}

} // namespace

void PeerNews::add_ddl(std::string_view database, bool brings_state) {
    constexpr size_t kMaxDatabases = 256;
    constexpr size_t kMaxNameBytes = 4096;
    ddl[std::string(database)] |= brings_state;
    if (ddl.size() > kMaxDatabases || database.size() > kMaxNameBytes) {
        add_unknown_ddl();
    }
}

std::string PeerExchange::application_name() const {
    return std::string(kPeerPrefix) + base64_encode(cipher_.public_key().view());
}

std::string PeerExchange::key_comment() const {
    return fmt::format("{}{} */ ", kCommentStart, base64_encode(cipher_.p256_key()));
}

std::string PeerExchange::listen_statement() const {
    return fmt::format("LISTEN {}; LISTEN \"{}\"", kCommonChannel, application_name());
}

std::string PeerExchange::hello_statement() const {
    return fmt::format("SELECT pg_catalog.set_config('application_name', '{}', false), "
                       "pg_catalog.pg_notify('{}', 'hello')",
                       application_name(), kCommonChannel);
}

std::string PeerExchange::begin_peers_query() {
    queries_++;
    wants_peers_ = false;
    return fmt::format("SELECT pid, application_name, query FROM pg_catalog.pg_stat_activity "
                       "WHERE usename OPERATOR(pg_catalog.=) SESSION_USER "
                       "AND datname OPERATOR(pg_catalog.=) pg_catalog.current_database() "
                       "AND pg_catalog.starts_with(application_name, '{}')",
                       kPeerPrefix);
}

PeerNews PeerExchange::take_peers(const Rows &rows) {
    PeerNews news;
    const std::string own_name = application_name();
    std::map<int, Peer> before = std::exchange(peers_, {});
    for (const std::vector<std::string> &row : rows) {
        if (row.size() != 3 || row[1] == own_name || !row[1].starts_with(kPeerPrefix)) {
            continue;
        }
        const int pid = number_or_zero<int>(row[0]);
        const auto known = before.find(pid);
        if (known != before.end() && known->second.application_name == row[1] && known->second.link) {
            peers_.insert(before.extract(known));
            continue;
        }
        const auto key = base64_decode_key(std::string_view(row[1]).substr(kPeerPrefix.size()));
        const auto link = key ? cipher_.link_to(*key, p256_key_in(row[2])) : std::nullopt;
        if (link || (key && !cipher_.has_x25519())) {
            peers_.emplace(pid, Peer{.application_name = row[1], .link = link});
            if (queries_ <= dropped_until_) {
                news.add_unknown_ddl();
            }
        }
    }
    for (Unverified &message : std::exchange(unverified_, {})) {
        if (const auto peer = peers_.find(message.pid); peer != peers_.end()) {
            decode(peer->second, message.payload, news);
        } else if (message.queries == queries_) { // this list may be older than the sender
            unverified_.push_back(std::move(message));
        }
    }
    return news;
}

bool PeerExchange::has_peer_without_link() const {
    return std::ranges::any_of(peers_, [](const auto &entry) { return !entry.second.link; });
}

PeerExchange::Notifications PeerExchange::encode(const PeerNews &news) {
    Notifications notifications;
    for (const auto &[database, brings_state] : news.ddl) {
        notifications.emplace_back(kCommonChannel, (brings_state ? "code " : "ddl ") + base64_encode(database));
    }
    for (const auto &[database, name] : news.releases) {
        notifications.emplace_back(kCommonChannel, "release " + base64_encode(database + '\0' + name));
    }
    std::string keys;
    for (const std::string &key : news.cancel_keys) {
        keys.append(1, static_cast<char>(key.size())).append(key);
    }
    if (!keys.empty()) {
        for (const auto &[pid, peer] : peers_) {
            if (peer.link) {
                notifications.emplace_back(peer.application_name,
                                           "cancel " + base64_encode(cipher_.encrypt(*peer.link, keys)));
            }
        }
    }
    return notifications;
}

// Channels and payloads consist of words and base64, so they need no escapes.
std::string PeerExchange::notify_statement(const Notifications &notifications) {
    std::string list;
    for (const auto &[channel, payload] : notifications) {
        list += fmt::format("{}\"{}:{}\"", list.empty() ? "" : ",", channel, payload);
    }
    return fmt::format(
        "SELECT pg_catalog.pg_notify(pg_catalog.split_part(n, ':', 1), pg_catalog.split_part(n, ':', 2)) "
        "FROM pg_catalog.unnest('{{{}}}'::pg_catalog.text[]) n",
        list);
}

PeerNews PeerExchange::receive(int pid, std::string_view payload) {
    PeerNews news;
    const auto peer = peers_.find(pid);
    wants_peers_ |= peer == peers_.end() || payload == "hello"; // a new peer may have the process id of an old one
    if (peer != peers_.end()) {
        decode(peer->second, payload, news);
    } else if (unverified_.size() < kMaxUnverified) {
        unverified_.push_back({.pid = pid, .payload = std::string(payload), .queries = queries_});
    } else {
        dropped_until_ = queries_ + 1;
    }
    return news;
}

void PeerExchange::decode(Peer &peer, std::string_view payload, PeerNews &news) {
    const std::string_view kind = take_until(payload, ' ');
    const std::optional<std::string> bytes = base64_decode(payload);
    if (kind == "ddl" || kind == "code") {
        news.add_ddl(bytes.value_or(""), kind == "code");
    } else if (kind == "release" && bytes) {
        std::string_view name = *bytes;
        const std::string_view database = take_until(name, '\0');
        news.releases.emplace(database, name);
    } else if (kind == "cancel" && bytes && peer.link) {
        const std::string keys = PeerCipher::decrypt(*peer.link, *bytes).value_or("");
        for (size_t at = 0; at < keys.size(); at += 1 + news.cancel_keys.back().size()) {
            news.cancel_keys.push_back(keys.substr(at + 1, static_cast<unsigned char>(keys[at])));
        }
    }
}

} // namespace pgbalancer
