// cancel.h: cancel requests on their way to a server (manual: Message Flow, Cancelling Requests in Progress).
//
// Each travels on a connection of its own, which the server closes when it has passed the signal on. Until then the
// server connection it is meant for is not given to another session, so that a late signal can hit nobody else's
// query. Its answers wait, too, so that the signal cannot hit the session's own next statement. Worker process;
// asynchronous; bounded by connect_timeout.
#pragma once

#include "child/protocol/tls_opening.h"
#include "common/event_loop.h"
#include "common/unique_fd.h"
#include "main/control_message.h"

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

    // True: the request is on its way, and Worker::on_cancel_done() follows when the server has acted on it.
    bool send(ServerConnection &server, const CancelSender &sender = {});
    // To the server at the other end of `peer`, for a process that serves nobody any more. `connector`: the request is
    // to be encrypted, as that connection is; null: it is not.
    void send(int peer, uint32_t pid, uint32_t secret, TlsConnectorRef connector) {
        (void)start(peer, pid, secret, std::move(connector), nullptr);
    }
    // The server connection is gone: its couriers have nobody to tell.
    void forget(const ServerConnection &server);
    // Nothing waits to be sent.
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
        std::unique_ptr<TlsOpening> encryption; // under way
        std::unique_ptr<TlsStream> tls;         // null: plain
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
