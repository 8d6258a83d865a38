// pgpool.h: converts the parameters of pgpool-II that need more than renaming. Each function handles a group of related
// parameters; pgpool.cpp has the table.
#pragma once

#include "cli/migration/translation.h"

namespace pgbalancer {

// Parses pgpool.conf and its includes. Errors become refusals in the draft.
void read_pgpool(Translation &translation, std::string_view text);
void translate_pgpool(Translation &translation);

namespace pgpool_parameters {

// pgpool_servers.cpp
void servers(Translation &);
void clients(Translation &);
void load_balance_mode(Translation &);
void balance_after_write(Translation &);
void delay_by_time(Translation &);
void delay_in_bytes(Translation &);
void writing_functions(Translation &);
void connect_timeout(Translation &);
void idle_limit(Translation &);
void database_redirects(Translation &);
void application_redirects(Translation &);
void user_redirects(Translation &);

// pgpool_failover.cpp
void health_checks(Translation &);
void replication_checks(Translation &);
void failover(Translation &);
void follow_primary(Translation &);
void auto_failback(Translation &);

// pgpool_access.cpp
void passwords(Translation &);
void client_rules(Translation &);
void encryption(Translation &);
void remote_control(Translation &);
void inet_sockets(Translation &);
void sockets(Translation &);

// pgpool_watchdog.cpp
void watchdog(Translation &);

// pgpool_log.cpp
void log_destination(Translation &);
void debug_level(Translation &);
void statements(Translation &);
void reset_queries(Translation &);

} // namespace pgpool_parameters

} // namespace pgbalancer
