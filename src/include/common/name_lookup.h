// name_lookup.h: libevent's resolver, kept up to date with /etc/hosts and /etc/resolv.conf.
//
// libevent reads these files only once. But a machine may get its name servers long after this process has started, and
// they may change later.
#pragma once

#include "common/event_loop.h"

#include <ctime>
#include <sys/types.h>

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
