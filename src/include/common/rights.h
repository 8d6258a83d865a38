// rights.h: keeps and drops individual privileges of root (capabilities(7)).
//
// The supervisor sets the virtual address and announces it on the network (CAP_NET_ADMIN and CAP_NET_RAW). After it has
// stopped being root, it may still listen on any port and read private keys. Processes that handle untrusted
// connections have none of these rights.
#pragma once

#include "common/result.h"

#include <sys/types.h>

namespace pgbalancer {

bool may_set_addresses();
// Drops both network rights, for this process and the programs that it starts (programs run as root regain them).
void give_up_network_rights();
// Drops the other rights that become_account() kept: reading any file and binding any port. Does nothing for root.
void give_up_file_rights();

// Switches permanently from root to an account and its groups. With `network`, the network rights are kept, also for
// programs that this process starts.
Status become_account(uid_t user, gid_t group, bool network);

// While this object exists, the process can read files that only root may read. Has no effect without that capability.
class ReadingRight {
  public:
    ReadingRight();
    ~ReadingRight();
    ReadingRight(const ReadingRight &) = delete;
    ReadingRight &operator=(const ReadingRight &) = delete;
    explicit operator bool() const { return held_; }

  private:
    bool held_ = false;
};

} // namespace pgbalancer
