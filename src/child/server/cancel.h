// cancel.h: CancelCourier sends cancel requests to servers (manual: Message Flow, Cancelling Requests in Progress).
//
// Each request uses its own socket, which the server closes after it has sent the signal. Until then the target server
// connection is not lent to another session, so a late signal cannot cancel that session's query. The target's replies
// are held back too, so the signal cannot cancel the same session's next statement. Runs asynchronously in the worker;
// each request may take connect_timeout, or one second if that setting is lower.
#pragma once

#include "child/protocol/tls_opening.h"
#include "common/event_loop.h"
#include "common/unique_fd.h"
#include "ipc/control_message.h"

#include <cstdint>
#include <list>
#include <memory>
#include <utility>

namespace pgbalancer {

class ServerConnection;
class Worker;
struct ResolvedAddress;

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
        CancelSender sender;
        UniqueFd fd;
        IoEvent io;
        int64_t deadline_ms = 0;
        TlsConnectorRef connector;
        std::unique_ptr<TlsOpening> encryption; // set during the TLS negotiation
        std::unique_ptr<TlsStream> tls;         // null if the request is not encrypted
        bool sent = false;
        bool done = false;
        void on_io(short what);
        void encrypt();
        void write();
    };
    bool start(int peer, uint32_t pid, uint32_t secret, TlsConnectorRef connector, ServerConnection *server);
    void finish(Errand &errand);

    Worker &worker_;
    std::list<Errand> errands_;
};

} // namespace pgbalancer
