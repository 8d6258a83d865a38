// promoter.h: which pgbalancer promotes this cluster's standbys. Two that are no group could promote different ones.
//
// A *promoter* may be stopped when a second `init` runs. So `init` records the promoter in the cluster itself, as a
// comment on pgbalancer's superuser role. A running promoter also shows in pg_stat_activity, even without that record.
// All functions block, and take a connection to the primary.
#pragma once

#include "config/config.h"
#include "pgclient/connection.h"

#include <string>
#include <vector>

namespace pgbalancer {

struct OtherPromoter {
    std::string description; // "the pgbalancer on db1 (/etc/pgbalancer/pgbalancer.conf)"
    bool is_running = false; // false also if that is not known
};

// For a pgbalancer that is about to become a promoter. Returns the others, the running ones first. `own` has no nodes
// if the installation is new. A promoter on this machine is left out if its configuration file is gone.
std::vector<OtherPromoter> find_other_promoters(const BlockingConnection &primary, const Config &own);
// For --take-over: fails if one of those is running.
Status check_no_promoter_runs(const BlockingConnection &primary, const Config &own);

// For `check --online`: returns a warning for each other promoter, if this configuration promotes standbys too.
std::vector<std::string> second_promoter_warnings(const Config &config, const BlockingConnection &primary);

enum class PromoterRecord : uint8_t {
    remove,     // this pgbalancer does not promote
    add,        // it does; the records of others stay
    replace_all // it takes over
};
// Changes nothing if the record is already right. Needs a superuser. `admin` is pgbalancer's own superuser role.
Status record_promoter(const BlockingConnection &primary, const Config &config, const std::string &admin,
                       PromoterRecord change);

// Returns `user` with the lowest number that makes it the name of no role, so that another pgbalancer keeps its roles.
std::string free_role_name(const BlockingConnection &primary, const std::string &user);

} // namespace pgbalancer
