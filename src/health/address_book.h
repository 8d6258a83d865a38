// address_book.h: what the nodes' host names stand for, looked up again and again without blocking.
//
// libpq would look a name up by itself, but blocks while it does, and a connection that is kept stays with the server
// that the name stood for once. What cannot be looked up keeps the addresses it had. Health process only.
#pragma once

#include "common/event_loop.h"
#include "common/name_lookup.h"
#include "config/config.h"
#include "server/logins.h"
#include "server/node_connection.h"

#include <memory>
#include <string>
#include <vector>

namespace pgbalancer {

class AddressBook {
  public:
    class Owner {
      public:
        // addresses() of this node are others now, or known for the first time, or known not to be known.
        virtual void on_addresses_changed(int node) = 0;

      protected:
        ~Owner() = default;
    };

    AddressBook(EventLoop &loop, Owner &owner) : loop_(loop), owner_(owner), names_(loop) {}

    // By place in `config.backends`. Looks names up that are new.
    void configure(const Config &config);
    // The node does not answer: its name may stand for another server by now. At most once per second.
    void look_again(int node);
    // The server answers at this one of its addresses, which is tried first from now on.
    void prefer(int node, const std::string &address);

    // Numeric, joined by commas, as libpq takes them for hostaddr. Empty: the host needs no looking up, or that failed.
    const std::string &addresses(int node) const { return entry(node).addresses; }
    NodeTarget::Lookup lookup(int node) const {
        const Entry &asked = entry(node);
        return !asked.is_name    ? NodeTarget::Lookup::not_needed
               : !asked.answered ? NodeTarget::Lookup::pending
                                 : NodeTarget::Lookup::done;
    }

    // That node, for whoever logs in there so.
    NodeTarget target(int node, const BackendConfig &backend, const ServerLogin &login) const;

  private:
    struct Entry {
        AddressBook *book = nullptr;
        int node = 0;
        std::string host;
        std::string asked; // the host that is being looked up
        std::string addresses;
        std::string preferred;
        bool is_name = false;
        bool answered = false;
        bool asking = false;
        std::chrono::nanoseconds asked_at{0};
    };
    const Entry &entry(int node) const { return *entries_[static_cast<size_t>(node)]; }
    void on_period();
    void ask(Entry &entry);
    void take(Entry &entry, std::vector<std::string> found);
    static void on_answer(int result, struct evutil_addrinfo *list, void *entry) noexcept;

    EventLoop &loop_;
    Owner &owner_;
    std::vector<std::unique_ptr<Entry>> entries_; // stay where they are: questions under way point to them
    NameLookup names_;                            // after them: forgets what it was asked
    TimerEvent period_;
};

} // namespace pgbalancer
