// peer_exchange.h: the statements and messages of peers_via_database, for one connection to the primary. Pure.
//
// Every database user can listen to a channel and send to it, and the instances share no secret. So the server's list
// of sessions identifies the instances. A *peer* is a session with this connection's role and database, and with a
// public key in its application_name. Notifications from any other server process are ignored.
//
// The name has no room for the P-256 key. So each statement begins with a comment that holds this key, and the list
// shows each session's last statement. Earlier releases neither send nor read the comment.
//
//     channel             payload
//     pgbalancer          hello            the sender is a new peer
//     pgbalancer          ddl NAME         DDL has run in this database; an empty name stands for all
//     pgbalancer          code NAME        likewise, and its code can leave session state
//     pgbalancer          release NAMES    a statement needs this database idle: NAME, a zero byte, its plain name
//     application_name    cancel MESSAGE   cancel keys, encrypted for that peer (peer_cipher.h), each after its length
//
// NAME, NAMES and MESSAGE are in base64. Other payloads are ignored, so a later version can add some.
#pragma once

#include "health/peers/peer_cipher.h"
#include "pgclient/connection.h"

#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

// What one instance tells the others.
struct PeerNews {
    // So many keys of this size fit into a notification, which has at most 8000 bytes.
    static constexpr size_t kMaxKeys = 64;
    static constexpr size_t kMaxKeyBytes = 80;

    std::vector<std::string> cancel_keys = {};
    // By Database::qualified_name(), or "" for all databases: whether the DDL's code can leave session state.
    std::map<std::string, bool> ddl = {};
    // Connections to these databases are to be closed. Maps the qualified name to the name at the server.
    std::map<std::string, std::string> releases = {};

    void add_ddl(std::string_view database, bool brings_state);
    void add_unknown_ddl() { ddl = {{"", true}}; }
};

class PeerExchange {
  public:
    explicit PeerExchange(PeerCipher cipher) : cipher_(std::move(cipher)) {}

    std::string application_name() const;
    // Put this before every statement.
    std::string key_comment() const;
    // Run these in this order, each in its own transaction, so that the instance listens before a peer sends to it.
    std::string listen_statement() const;
    std::string hello_statement() const;

    // Returns true if a notification suggests that there is a new peer.
    bool wants_peers() const { return wants_peers_; }
    // Returns the query for the list of peers. Send it at once, and pass its rows to take_peers().
    std::string begin_peers_query();
    // Returns the news that new peers have sent before they were known.
    PeerNews take_peers(const Rows &rows);
    size_t peer_count() const { return peers_.size(); }
    // Returns true if a peer has no curve in common with this instance. All news but cancel keys still passes.
    bool has_peer_without_link() const;

    using Notifications = std::vector<std::pair<std::string, std::string>>; // channel and payload
    Notifications encode(const PeerNews &news);
    static std::string notify_statement(const Notifications &notifications);
    // Takes a notification that another server process has sent.
    PeerNews receive(int pid, std::string_view payload);

  private:
    struct Peer {
        std::string application_name;
        std::optional<PeerCipher::Link> link;
    };
    // A notification from an unknown process, which the next list may show to be a peer.
    struct Unverified {
        int pid;
        std::string payload;
        uint64_t queries; // queries_ at its arrival
    };
    static void decode(Peer &peer, std::string_view payload, PeerNews &news);

    PeerCipher cipher_;
    std::map<int, Peer> peers_; // by server process
    std::vector<Unverified> unverified_;
    uint64_t queries_ = 0;       // how often the list has been asked for
    uint64_t dropped_until_ = 0; // a peer that is new in the lists up to this number may have had a message dropped
    bool wants_peers_ = true;
};

} // namespace pgbalancer
