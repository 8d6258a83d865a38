// server_closing.h: what a worker does when a server process must stop, or has stopped. It sends cancel requests, waits
// for the processes of closed connections to exit, and finds out whether a terminated process means a shutdown.
// Pools owns one object of each class. Nothing blocks.
#pragma once

#include "child/protocol/tls_opening.h"
#include "child/server/server_login.h"
#include "common/event_loop.h"
#include "common/unique_fd.h"
#include "ipc/control_message.h"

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

// CancelCourier sends cancel requests to servers (manual: Message Flow, Cancelling Requests in
// Progress).
//
// Each request uses its own socket, which the server closes after it has sent the signal. Until then the target server
// connection is not lent to another session, so a late signal cannot cancel that session's query. The target's replies
// are held back too, so the signal cannot cancel the same session's next statement. Runs asynchronously in the worker;
// each request may take connect_timeout, or one second if that setting is lower.
class CancelCourier {
  public:
    explicit CancelCourier(Worker &worker) : worker_(worker) {}
    CancelCourier(const CancelCourier &) = delete;
    CancelCourier &operator=(const CancelCourier &) = delete;

    // Returns true if the request was started. Worker::on_cancel_done() is then called when the request has ended.
    bool send(ServerConnection &server, const CancelSender &sender = {});
    // Cancels a server process that no longer has a session. The request goes to the remote address of socket `peer`.
    // `connector` encrypts the request; it is null if the process's own connection is not encrypted.
    void send(int peer, uint32_t pid, uint32_t secret, TlsConnectorRef connector) {
        (void)start(peer, pid, secret, std::move(connector), nullptr);
    }
    // Detaches pending requests from a server connection that is being closed.
    void forget(const ServerConnection &server);
    // Returns true if no request is waiting to be sent.
    bool all_sent() const;
    void tick(int64_t now_ms);
    void reap();

  private:
    struct Errand {
        CancelCourier *courier;
        ServerConnection *server;
        uint32_t pid;
        uint32_t secret;
        UniqueFd fd;
        int64_t deadline_ms = 0;
        TlsConnectorRef connector;
        CancelSender sender;
        IoEvent io;
        std::unique_ptr<TlsOpening> encryption; // set during the TLS negotiation
        std::unique_ptr<TlsStream> tls;         // null if the request is not encrypted
        bool sent = false;
        bool done = false;
        void wait_for(short what);
        void on_io(short what);
        void encrypt();
        void write();
    };
    bool start(int peer, uint32_t pid, uint32_t secret, TlsConnectorRef connector, ServerConnection *server);
    void finish(Errand &errand);

    Worker &worker_;
    std::list<Errand> errands_;
};

// Departures tracks server connections that were closed while their server process was still busy.
//
// A server process notices a closed connection only after it has finished its work. Until the process exits, it counts
// as one of the worker's connections and keeps its slot. The worker shuts down the sending side, discards all input and
// waits for end of file: PostgreSQL leaves the socket open until the process exits. Work that would not be committed is
// cancelled.
class Departures {
  public:
    Departures(Pools &pools, int slots) : pools_(pools), places_(static_cast<size_t>(slots)) {}
    Departures(const Departures &) = delete;
    Departures &operator=(const Departures &) = delete;

    struct Process {
        int node;
        uint32_t pid;
        uint32_t secret;
        bool cancelled; // the process's work must be cancelled
        bool encrypted = false;
    };
    void add(int slot, const Process &process, UniqueFd fd);
    bool holds(int slot) const { return places_[static_cast<size_t>(slot)] != nullptr; }
    int count() const { return count_; }
    // Frees the slots of a lost node, whose processes may never be seen to exit.
    void forget_node(int node);
    void tick(int64_t now_ms);

  private:
    struct Departure {
        Departures *all;
        int slot;
        Process process;
        int64_t cancelled_ms;
        UniqueFd fd;
        IoEvent io;
        void on_io(short what);
    };
    void cancel(Departure &departure);
    void finish(int slot);

    Pools &pools_;
    std::vector<std::unique_ptr<Departure>> places_; // indexed by slot
    std::vector<std::unique_ptr<Departure>> over_;   // finished entries, kept until the next tick()
    int count_ = 0;
};

// SurvivalCheck finds out whether a server is still running after one of its processes was terminated.
//
// pg_terminate_backend() and a shutdown send the same error (57P01). But a server that shuts down refuses new logins
// before it signals its processes (postmaster.c). So a test connection opened after the error shows the difference.
// At most one test runs per node, asynchronously in the worker. No answer within kPatienceMs counts as a shutdown.
class SurvivalCheck {
  public:
    explicit SurvivalCheck(Worker &worker) : worker_(worker) {}
    SurvivalCheck(const SurvivalCheck &) = delete;
    SurvivalCheck &operator=(const SurvivalCheck &) = delete;

    // Calls server.on_survival() later. If the connection closes before that, forget() must be called.
    void ask(ServerConnection &server);
    void forget(const ServerConnection &server);
    void tick(int64_t now_ms);
    void reap();

  private:
    static constexpr int64_t kPatienceMs = 1000;

    struct Visit {
        SurvivalCheck *check;
        int node;
        std::vector<ServerConnection *> asking;
        std::vector<ServerConnection *> late; // asked during this test, so they need another if this one succeeds
        UniqueFd fd;
        IoEvent io;
        int64_t deadline_ms = 0;
        std::string heard;
        bool sent = false;
        bool done = false;
        void on_io(short what);
        void close();
    };
    void begin(std::vector<ServerConnection *> asking);
    void finish(Visit &visit, bool goes_on);
    void on_unreachable();

    Worker &worker_;
    std::list<Visit> visits_;
    TimerEvent unreachable_;
};

} // namespace pgbalancer
