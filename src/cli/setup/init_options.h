// init_options.h: the command line of `pgbalancer init`.
#pragma once

#include "common/result.h"

#include <span>
#include <string>

namespace pgbalancer {

inline constexpr const char *kInitHelp =
    R"(pgbalancer [-f FILE] init [OPTION] [CONNECTION]
pgbalancer init --cluster [--address=IP] [OPTION]

Sets up pgbalancer for an existing cluster. The command finds the servers, creates pgbalancer's roles and writes the
configuration. It then checks the requirements of failover, switchover, recovery and restart, starts pgbalancer, and
lists what you still have to do. You can run the command again: it keeps what is already correct.

The command turns automatic failover on, unless another tool or another pgbalancer manages the cluster. At a terminal,
it asks first.

CONNECTION is a superuser connection string in any form that psql accepts, such as postgresql://postgres@db1. It is not
stored. You can list several servers: postgresql://postgres@db1,db2:5433. The password comes from PGPASSWORD, ~/.pgpass
or a prompt.

At a provider, give the provider's connection string with all host names. Its user need not be a superuser. That user's
password is then stored, unless the user may read pg_authid. See PROVIDERS.md.

At a second site, list its standbys: they become a standby cluster. No role can be created there, so the login is
stored if it works for the service. See SECOND_SITE.md.

  -h HOST, -p PORT, -U USER, -d DATABASE
                    as in psql; these replace CONNECTION, or override its parts
  --no-failover     only pool and balance: create no superuser role, and never promote a standby automatically
  --yes             turn automatic failover on without asking
  --take-over       promote standbys in place of another pgbalancer, which is gone for good
  --synchronous     manage synchronous_standby_names even if the primary has a list (sets synchronous_mode = on)
  --use-slots       keep WAL for standbys that are away, in replication slots (sets use_slots = on)
  --standby-cluster=HOST[:PORT],...
                    the servers are standbys that follow these servers of another site (sets standby_cluster)
  --listen='*'      accept clients from other machines; or give a list of addresses (sets listen_addresses)
  --print-sql       do not connect; write the configuration, and print the SQL that a superuser must run
  --no-start        do not start pgbalancer
  --directory=DIR   keep configuration, state and log in DIR, to run a second pgbalancer or to run without root
  --role=NAME       name the roles NAME and NAME_admin instead of pgbalancer and pgbalancer_admin

With --cluster, the command makes this machine the first of a site, to which "pgbalancer join" adds the others. Run it
as root on the primary's machine; it takes no CONNECTION. It lists its changes first, and asks at a terminal. On a
finished site, it only prints a new token. See CLUSTER.md. It accepts --role, --take-over and these options:

  --address=IP      a free address of this machine's network; it moves between the machines, and clients connect to it
  --host=HOST       the name or address under which the other machines reach this one
  --cluster-name=[VERSION/]NAME
                    the PostgreSQL cluster, if several run on this machine; pg_lsclusters lists them
  --yes             do not ask; without a terminal, this is needed if PostgreSQL must be restarted
)";

struct InitOptions {
    std::string conninfo; // empty = log in as an earlier run's cluster_admin_user, or else with libpq's defaults
    std::string directory;
    std::string role = "pgbalancer";
    std::string listen; // empty = leave listen_addresses as it is
    std::string standby_cluster;
    bool no_failover = false;
    bool synchronous = false;
    bool use_slots = false;
    bool yes = false;
    bool print_sql = false;
    bool start = true;
    bool take_over = false;
    bool help = false;

    bool cluster = false; // the next three are only for --cluster, and may be empty
    std::string address;
    std::string host;
    std::string cluster_name;
};

Result<InitOptions> parse_init(std::span<const std::string> words);

} // namespace pgbalancer
