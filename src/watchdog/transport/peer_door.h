// peer_door.h: accepts connections from other peers, and passes them on once the caller is authenticated.
//
// A caller that is not yet authenticated is a Stranger. When there are too many, the oldest Stranger from the address
// with the most Strangers is dropped.
#pragma once

#include "watchdog/transport/peer_credentials.h"
#include "watchdog/transport/peer_dial.h"
#include "watchdog/transport/peer_frames.h"
#include "watchdog/transport/refusal_log.h"
#include "watchdog/transport/tls_link.h"

#include <list>
#include <vector>

namespace pgbalancer {

class PeerDoor {
  public:
    static constexpr size_t kMostStrangers = 32;

    struct Visitor {
        Hello hello;
        TlsLinkPtr link;   // the owner must send a Welcome on this link
        std::string early; // data that arrived after the Hello
    };
    class Owner {
      public:
        // Returns why the caller with this Hello and link is refused, or an empty string to accept it.
        virtual std::string judge(const Hello &hello, const TlsLink &link) = 0;
        virtual void on_visitor(Visitor visitor) = 0;
        // `is_peer` is true if the caller behaves like a pgbalancer. Other programs also connect to open ports.
        virtual void on_refused(const std::string &address, const std::string &why, bool is_peer) = 0;

      protected:
        ~Owner() = default;
    };

    // The descriptors in `listeners` are not taken over. They, `loop` and `owner` must outlive this object.
    PeerDoor(uv_loop_t *loop, const std::vector<int> &listeners, Owner &owner);
    ~PeerDoor();
    PeerDoor(const PeerDoor &) = delete;
    PeerDoor &operator=(const PeerDoor &) = delete;

    // Uses these credentials from now on. Callers that are still in the handshake are dropped and must reconnect.
    void use(const PeerCredentials &credentials, const PeerPatience &patience);

  private:
    class Stranger;

    void listen();
    void accept_some(int listener);
    void make_room();
    void remove(const Stranger &stranger);

    uv_loop_t *loop_;
    const PeerCredentials *credentials_ = nullptr;
    PeerPatience patience_;
    Owner &owner_;
    std::vector<int> listeners_;
    std::vector<UvHandle<uv_poll_t>> polls_;
    UvTimer pause_;                                  // resumes listening after descriptors or memory ran out
    std::list<std::unique_ptr<Stranger>> strangers_; // the oldest first
};

} // namespace pgbalancer
