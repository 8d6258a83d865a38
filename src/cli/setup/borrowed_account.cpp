#include "cli/setup/borrowed_account.h"

#include <cstdlib>
#include <unistd.h>

namespace pgbalancer {

BorrowedAccount::BorrowedAccount(uid_t user, gid_t group)
    : borrowed_(geteuid() == 0 && getuid() == 0 && setegid(group) == 0 && seteuid(user) == 0) {}

BorrowedAccount::~BorrowedAccount() {
    if (borrowed_ && (seteuid(0) != 0 || setegid(getgid()) != 0)) {
        abort();
    }
}

} // namespace pgbalancer
