// service_account.h: pgbalancer_user: who was started as root becomes that account before he does anything for others.
#pragma once

#include "common/result.h"
#include "config/config.h"

namespace pgbalancer {

// Without effect where nobody is named, and where root did not start it (`command`: then that is no error). `check`:
// where nobody is named, it is the account to whom work_dir belongs.
enum class AccountFor { service, command, check };
Status become_service_account(const Config &config, AccountFor purpose);
// If run by root, becomes the account that owns the file or directory. Does nothing if that path does not exist.
Status become_owner_of(const std::string &owned, const Config &config);

} // namespace pgbalancer
