// server_closing.h: what a worker does when a server process must stop, or has stopped. It sends cancel requests, waits
// for the processes of closed connections to exit, and finds out whether a terminated process means a shutdown.
// Pools owns one object of each class. Nothing blocks.
#pragma once

#include "child/protocol/tls_stream.h"
#include "child/server/commit_waits.h"
#include "child/server/server_login.h"
#include "common/event_loop.h"
#include "common/tcp_timeouts.h"
#include "common/unique_fd.h"
#include "ipc/control_channel.h"

#include <cstdint>
#include <list>
#include <memory>
#include <string>
#include <utility>
#include <vector>

namespace pgbalancer {

class Pools;
class ServerConnection;
class Worker;

// CancelRequests sends cancel requests to servers (manual: Message Flow, Cancelling Requests in Progress).
//
// Each request uses its own socket, which the server closes after it has sent the signal. Until then the target server
// connection is not lent to another session, so a late signal cannot cancel that session's query. The target's replies
// are held back too, so the signal cannot cancel the same session's next statement. Runs asynchronously in the worker;
// each request may take connect_timeout, or one second if that setting is lower.
//
// A request goes to the address of the target connection. If that address accepts no connection, the other addresses
// of the node's host name are tried. Another server that gets the request ignores it, because the key is not its own.
// No request goes to a process whose commit waits for a standby; see commit_waits.h.
class CancelRequests {
  public:
    CancelRequests(Worker &worker, CommitWaits &commit_waits) : worker_(worker), commit_waits_(commit_waits) {}
    CancelRequests(const CancelRequests &) = delete;
    CancelRequests &operator=(const CancelRequests &) = delete;

    // Returns true if the request was started. Worker::on_cancel_done() is then called when the request has ended.
    bool send(ServerConnection &server, const CancelSender &sender = {});
    // Like send(), for a statement that has waited in pgbalancer and has just been sent. A server process ignores a
    // request that arrives before it has read the statement. So if the statement keeps running, one more request
    // follows.
    bool send_for_delayed(ServerConnection &server, const CancelSender &sender = {});
    // Called at each tick. With `stays_due`, a further request follows.
    void repeat_if_due(ServerConnection &server, bool stays_due);
    // Cancels a server process that no longer has a session. `fd` is its connection.
    // `connector` encrypts the request; it is null if the process's own connection is not encrypted.
    void send(int node, int fd, const ResolvedAddress &address, const CancelKey &key, TlsConnectorRef connector) {
        (void)start(node, fd, address, key, std::move(connector), nullptr);
    }
    // Passes a client's request on to another pooler. Returns false if too many requests are under way.
    bool send_to_host(const std::string &host, uint16_t port, uint32_t pid, uint32_t secret,
                      const CancelSender &sender);
    // Detaches pending requests from a server connection that is being closed.
    void forget(const ServerConnection &server);
    // Returns true if no request is waiting to be sent.
    bool all_sent() const;
    void tick(int64_t now_ms);
    void reap();

  private:
    struct Request {
        CancelRequests *owner;
        ServerConnection *server;
        CancelKey key;
        int node;
        ResolvedAddress address;
        std::vector<ResolvedAddress> other_addresses;
        ResolverTicket resolving;
        UniqueFd fd;
        int64_t next_address_ms = 0;
        int64_t deadline_ms = 0;
        TlsConnectorRef connector;
        CancelSender sender;
        IoEvent io;
        int64_t asks_since_us = 0; // not 0 while it is open whether the request may be sent
        TimerEvent asking;
        std::unique_ptr<TlsNegotiation> encryption; // set during the TLS negotiation
        std::unique_ptr<TlsStream> tls;             // null if the request is not encrypted
        enum class Lookup : uint8_t { none, pending, done } lookup = Lookup::none; // of other_addresses
        bool accepted = false;
        bool sent = false;
        bool done = false;
        void connect_unless_waiting();
        bool connect_to(const ResolvedAddress &to);
        void try_other_address();
        void on_addresses(const DnsClient::Addresses &found);
        void wait_for(short what);
        void on_io(short what);
        void encrypt();
        void write();
    };
    Request &add(int node, const CancelKey &key);
    bool start(int node, int fd, const ResolvedAddress &address, const CancelKey &key, TlsConnectorRef connector,
               ServerConnection *server);
    void finish(Request &request);

    Worker &worker_;
    CommitWaits &commit_waits_;
    std::list<Request> requests_;
};

// ClosingConnections tracks server connections that were closed while their server process was still busy.
//
// A server process notices a closed connection only after it has finished its work. Until the process exits, it counts
// as one of the worker's connections and keeps its slot. The worker shuts down the sending side, discards all input and
// waits for end of file: PostgreSQL leaves the socket open until the process exits. Work that would not be committed is
// cancelled.
class ClosingConnections {
  public:
    ClosingConnections(Pools &pools, int slots) : pools_(pools), slots_(static_cast<size_t>(slots)) {}
    ClosingConnections(const ClosingConnections &) = delete;
    ClosingConnections &operator=(const ClosingConnections &) = delete;

    // What the server process is doing. With `none`, it only has to exit, and is awaited for a short time.
    enum class Work : uint8_t { none, finishes, cancelled };
    // Takes over the socket of a connection that is being closed.
    void add(const ServerConnection &server, UniqueFd fd, Work work);
    bool holds(int slot) const { return slots_[static_cast<size_t>(slot)] != nullptr; }
    int count() const { return count_; }
    // Frees the slots of a lost node, whose processes may never be seen to exit.
    void forget_node(int node);
    // Frees the slot of each closing connection if the server's machine has stopped acknowledging its packets.
    void drop_silent(SilenceWatch &silence);
    void tick(int64_t now_ms);

  private:
    struct ClosingConnection {
        ClosingConnections *all;
        int slot;
        int node;
        const Pool *pool; // lives while it has a place
        std::string host;
        ResolvedAddress address;
        CancelKey key;
        TlsConnectorRef connector; // null if the connection is not encrypted
        Work work;
        int64_t since_ms; // when the connection was closed, or its work was last cancelled
        UniqueFd fd;
        IoEvent io;
        void on_io(short what);
    };
    void cancel(ClosingConnection &connection);
    bool is_of_former_server(const ClosingConnection &connection) const;
    void finish(int slot);

    Pools &pools_;
    std::vector<std::unique_ptr<ClosingConnection>> slots_;    // indexed by slot
    std::vector<std::unique_ptr<ClosingConnection>> finished_; // finished entries, kept until the next tick()
    int count_ = 0;
};

// ShutdownCheck finds out whether a server is still running after one of its processes was terminated.
//
// pg_terminate_backend() and a shutdown send the same error (57P01). But a server that shuts down refuses new logins
// before it signals its processes (postmaster.c). So a test connection opened after the error shows the difference.
// At most one test runs per node, asynchronously in the worker. No answer within kTimeoutMs counts as a shutdown.
class ShutdownCheck {
  public:
    explicit ShutdownCheck(Worker &worker) : worker_(worker) {}
    ShutdownCheck(const ShutdownCheck &) = delete;
    ShutdownCheck &operator=(const ShutdownCheck &) = delete;

    // Calls server.on_shutdown_checked() later. If the connection closes before that, forget() must be called.
    void ask(ServerConnection &server);
    void forget(const ServerConnection &server);
    void tick(int64_t now_ms);
    void reap();

  private:
    // Below the second after which a proxy repeats a refused connection, perhaps to another server.
    static constexpr int64_t kTimeoutMs = 900;

    struct Attempt {
        ShutdownCheck *check;
        std::string server; // ServerConnection::server_name()
        std::vector<ServerConnection *> waiting;
        std::vector<ServerConnection *> late; // asked during this test, so they need another if this one succeeds
        UniqueFd fd;
        IoEvent io;
        int64_t deadline_ms = 0;
        std::string received;
        bool sent = false;
        bool done = false;
        void on_io(short what);
        void close();
    };
    void begin(std::vector<ServerConnection *> waiting);
    void finish(Attempt &attempt, bool is_running);
    void on_unreachable();

    Worker &worker_;
    std::list<Attempt> attempts_;
    TimerEvent unreachable_;
};

} // namespace pgbalancer
