// borrowed_account.h: lets root act as another account for a moment, for file access and for peer authentication.
#pragma once

#include <sys/types.h>

namespace pgbalancer {

class BorrowedAccount {
  public:
    BorrowedAccount(uid_t user, gid_t group);
    ~BorrowedAccount();
    BorrowedAccount(const BorrowedAccount &) = delete;
    BorrowedAccount &operator=(const BorrowedAccount &) = delete;

    // Whether the process now acts as that account. Only root can switch accounts.
    explicit operator bool() const { return borrowed_; }

  private:
    bool borrowed_ = false;
};

} // namespace pgbalancer
