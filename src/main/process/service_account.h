// service_account.h: switches a process that root started to the account pgbalancer_user, before it serves anything.
#pragma once

#include "common/result.h"
#include "config/config.h"

namespace pgbalancer {

// Why the process switches to pgbalancer_user. If that is not set, nothing happens, except that `check` switches to the
// owner of work_dir. Only root can switch. A process that is neither root nor pgbalancer_user stays as it is, which is
// an error only with `service`.
enum class AccountFor { service, command, check };
Status become_service_account(const Config &config, AccountFor purpose);
// If run by root, becomes the account that owns the file or directory. Does nothing if that path does not exist.
Status become_owner_of(const std::string &owned, const Config &config);

} // namespace pgbalancer
