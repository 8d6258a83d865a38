// dns.h: name lookups that do not block the event loop. DnsClient wraps libevent's resolver, and HostNames uses it to
// find a client's verified host name. Any process.
#pragma once

#include "common/event_loop.h"
#include "common/network.h"
#include "common/result.h"

#include <array>
#include <chrono>
#include <cstddef>
#include <ctime>
#include <functional>
#include <list>
#include <map>
#include <string>
#include <string_view>
#include <sys/socket.h>
#include <sys/types.h>
#include <utility>
#include <vector>

struct addrinfo;
struct evdns_base;
struct evdns_getaddrinfo_request;

namespace pgbalancer {

struct ResolvedAddress {
    sockaddr_storage storage{};
    socklen_t size = 0;
    int family() const { return storage.ss_family; }
    const sockaddr *get() const { return reinterpret_cast<const sockaddr *>(&storage); }
    // Returns the address without its port.
    PeerAddress host() const { return PeerAddress::from_sockaddr(get(), size).value_or(PeerAddress{}); }
};

class ResolverTicket;

// libevent reads /etc/hosts and /etc/resolv.conf only once. But a machine may get its name servers long after this
// process has started, and they may change later. So each lookup first checks these files.
class DnsClient {
  public:
    // At least one address, or the resolver's error message.
    using Addresses = Result<std::vector<ResolvedAddress>>;

    explicit DnsClient(EventLoop &loop) : loop_(loop) {}
    ~DnsClient(); // drops pending lookups without calling their callbacks
    DnsClient(const DnsClient &) = delete;
    DnsClient &operator=(const DnsClient &) = delete;

    // Reloads the files if they have changed, which costs two stat() calls to check. Pending lookups are then sent
    // again to the new servers. Returns false if out of memory.
    bool refresh();
    // Looks up a name's addresses of one `family`, or AF_UNSPEC. `port` may be 0. Calls `done`, perhaps before it
    // returns. Returns false, without the call, if out of memory.
    [[nodiscard]] bool resolve(const std::string &host, uint16_t port, int family,
                               std::function<void(const Addresses &)> done, ResolverTicket *ticket = nullptr);
    // Returns true if this error of resolve() says that the name does not exist, and not that the lookup has failed.
    static bool means_no_such_name(const Error &error);
    // Asks the name servers for an address's name. Calls `done` once, with an empty string if there is no name.
    void resolve_reverse(const PeerAddress &address, std::function<void(std::string)> done);

  private:
    friend class ResolverTicket;
    // A lookup lives until libevent calls back, even after a cancellation.
    struct Lookup {
        DnsClient *client = nullptr;
        std::list<Lookup>::iterator position = {};                // in lookups_
        std::function<void(const Addresses &)> on_addresses = {}; // empty after a cancellation
        std::function<void(std::string)> on_name = {};
        ResolverTicket *ticket = nullptr;
        evdns_getaddrinfo_request *request = nullptr;
    };
    struct File {
        const char *path;
        dev_t device = 0;
        ino_t inode = 0;
        off_t size = -1; // -1 if the file does not exist
        timespec modified{};
        timespec changed{};
        bool has_changed();
    };

    Lookup &add_lookup();
    static Lookup remove_lookup(void *lookup);
    static void on_addresses(int result, addrinfo *list, void *lookup) noexcept;
    static void on_name(int result, char type, int count, int ttl, void *names, void *lookup) noexcept;

    EventLoop &loop_;
    std::list<Lookup> lookups_;
    evdns_base *dns_ = nullptr; // created for the first query
    File hosts_{.path = "/etc/hosts"};
    File servers_{.path = "/etc/resolv.conf"};
};

// Handle of a pending DnsClient::resolve(), owned by the caller that waits. Destroying the ticket cancels the lookup.
class ResolverTicket {
  public:
    ResolverTicket() = default;
    ~ResolverTicket() { cancel(); }
    ResolverTicket(const ResolverTicket &) = delete;
    ResolverTicket &operator=(const ResolverTicket &) = delete;
    void cancel();

  private:
    friend class DnsClient;
    DnsClient::Lookup *lookup_ = nullptr;
};

// One lookup of a name's addresses, for a caller without an event loop. It begins at construction, and never blocks.
class PolledLookup {
  public:
    explicit PolledLookup(const std::string &host);
    ~PolledLookup();
    PolledLookup(const PolledLookup &) = delete;
    PolledLookup &operator=(const PolledLookup &) = delete;
    // Continues the lookup. Returns null until it has ended, and an empty list if it has failed.
    const std::vector<PeerAddress> *addresses();

  private:
    EventLoop loop_;
    DnsClient dns_{loop_};
    ResolverTicket ticket_;
    std::vector<PeerAddress> found_;
    bool ended_ = false;
};

// Finds the verified host name of an address, like PostgreSQL's lookup for pg_hba.conf: the address is looked up in
// /etc/hosts, then in the DNS. The name must resolve back to the address, because the owner of an address can give it
// any name. Never blocks, except to read /etc/hosts. Answers are cached for kCacheTime.
class HostNames {
  public:
    class Listener {
      public:
        // `name` is empty if the address has no name that resolves back to it.
        virtual void on_host_name(const PeerAddress &address, const std::string &name) = 0;

      protected:
        ~Listener() = default;
    };

    HostNames(EventLoop &loop, Listener &listener) : listener_(listener), dns_(loop) {}

    // Returns the name (empty if there is none), valid until the next call. Returns null if a lookup is pending; the
    // listener gets its result.
    const std::string *find(const PeerAddress &address);

  private:
    static constexpr std::chrono::seconds kCacheTime{10};
    static constexpr size_t kMaxEntries = 10'000; // addresses that are remembered
    using Key = std::pair<PeerAddress::Family, std::array<unsigned char, 16>>;
    struct Entry {
        PeerAddress address;
        std::string name = {}; // unverified while `pending` is true
        bool pending = true;
        std::chrono::nanoseconds until{0};
    };

    void look_up(Entry &entry);
    void confirm(Entry &entry, std::string name);
    void answer(Entry &entry, bool confirmed);

    Listener &listener_;
    std::map<Key, Entry> entries_; // entries must not move while their lookup is pending
    DnsClient dns_;                // declared last, so that it drops its queries before the entries are destroyed
};

// Returns the first name for `address` in a text in the format of /etc/hosts, or an empty string if there is none.
std::string name_in_hosts(std::string_view text, const PeerAddress &address);

} // namespace pgbalancer
