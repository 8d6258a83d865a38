// dns.h: libevent's resolver, kept up to date with /etc/hosts and /etc/resolv.conf.
//
// libevent reads these files only once. But a machine may get its name servers long after this process has started, and
// they may change later.
#pragma once

#include "common/auth_address.h"
#include "common/event_loop.h"

#include <array>
#include <chrono>
#include <cstddef>
#include <ctime>
#include <map>
#include <string>
#include <string_view>
#include <sys/types.h>
#include <utility>

struct evdns_base;

namespace pgbalancer {

class NameLookup {
  public:
    explicit NameLookup(EventLoop &loop) : loop_(loop) {}
    ~NameLookup(); // drops pending queries without calling their callbacks
    NameLookup(const NameLookup &) = delete;
    NameLookup &operator=(const NameLookup &) = delete;

    // Call before each query. Reloads the files if they have changed, which costs two stat() calls to check. Pending
    // queries are then sent again to the new servers. Returns null if out of memory.
    evdns_base *current();

  private:
    struct File {
        const char *path;
        dev_t device = 0;
        ino_t inode = 0;
        off_t size = -1; // -1 if the file does not exist
        timespec modified{};
        timespec changed{};
        bool has_changed();
    };

    EventLoop &loop_;
    evdns_base *dns_ = nullptr; // created for the first query
    File hosts_{.path = "/etc/hosts"};
    File servers_{.path = "/etc/resolv.conf"};
};

} // namespace pgbalancer

// PART
// finds the verified host name of an address.
//
// This works like PostgreSQL's lookup for pg_hba.conf: the address is looked up in /etc/hosts, then in the DNS. The
// name must resolve back to the address, because the owner of an address can give it any name. Never blocks, except to
// read /etc/hosts. Answers are cached for kKeep.

struct addrinfo;

namespace pgbalancer {

class HostNames {
  public:
    class Asker {
      public:
        // `name` is empty if the address has no name that resolves back to it.
        virtual void on_host_name(const PeerAddress &address, const std::string &name) = 0;

      protected:
        ~Asker() = default;
    };

    HostNames(EventLoop &loop, Asker &asker) : asker_(asker), lookup_(loop) {}

    // Returns the name (empty if there is none), valid until the next call. Returns null if a lookup is pending; the
    // Asker gets its result.
    const std::string *find(const PeerAddress &address);

  private:
    static constexpr std::chrono::seconds kKeep{10};
    static constexpr size_t kMost = 10'000; // addresses that are remembered
    using Key = std::pair<PeerAddress::Family, std::array<unsigned char, 16>>;
    struct Entry {
        HostNames *owner = nullptr;
        PeerAddress address;
        std::string name = {}; // unverified while `asked` is true
        bool asked = true;
        std::chrono::nanoseconds until{0};
    };

    void look_up(Entry &entry);
    void confirm(Entry &entry, std::string name);
    void answer(Entry &entry, bool confirmed);
    static void on_pointer(int result, char type, int count, int ttl, void *names, void *entry) noexcept;
    static void on_addresses(int result, addrinfo *list, void *entry) noexcept;

    Asker &asker_;
    std::map<Key, Entry> entries_; // entries must not move while their lookup is pending
    NameLookup lookup_;            // declared last, so that it drops its queries before the entries are destroyed
};

// Returns the first name for `address` in a text in the format of /etc/hosts, or an empty string if there is none.
std::string name_in_hosts(std::string_view text, const PeerAddress &address);

} // namespace pgbalancer
