// server_conditions.h: the queries and functions of those rows of kConditions that concern the commands which stop and
// start a server.
//
// The data directory must be the server's own, and the server must be able to start again. pgbalancer-server checks
// both itself, and more closely. These rows protect the users of other commands, too.
#pragma once

#include "failover/decisions/checked_node.h"

#include <string>
#include <string_view>

namespace pgbalancer {

// SQL for what the server finds at backend_data_directoryN: "own", "other" (another data directory) or "none", then a
// line break and that path. Comparing postmaster.pid also works through symbolic links. The query fails if the server
// may not read the path. So its row is marked costly: the health process's frequent queries omit it and still succeed.
inline constexpr std::string_view kConfiguredDirectoryQuery =
    "CASE WHEN configured.directory = '' THEN 'none' "
    "WHEN pg_stat_file(configured.directory || '/PG_VERSION', true)::text IS NULL THEN 'none' "
    "WHEN pg_read_binary_file(configured.directory || '/postmaster.pid', 0, 4096, true) = "
    "pg_read_binary_file('postmaster.pid') THEN 'own' ELSE 'other' END || chr(10) || configured.directory";

// SQL that returns the first configuration error that would keep the server from starting.
//
// pg_file_settings reports "could not be applied" both for an invalid value and for a value that needs a restart.
// Reading that view sets pending_restart for the second kind in this session, so pg_settings is read afterwards. String
// settings that a session may set are skipped: a session checks them against the catalog, but a start does not.
inline constexpr std::string_view kStartErrorQuery =
    "WITH files AS MATERIALIZED (SELECT * FROM pg_file_settings), "
    "coming AS MATERIALIZED (SELECT name, CASE WHEN source = 'command line' THEN setting ELSE coalesce("
    "(SELECT f.setting FROM files f WHERE lower(f.name) = s.name ORDER BY seqno DESC LIMIT 1), boot_val) END AS value "
    "FROM pg_settings s WHERE name IN ('ssl', 'ssl_cert_file', 'ssl_key_file', 'ssl_ca_file', 'ssl_crl_file', "
    "'shared_preload_libraries', 'dynamic_library_path')) "
    "SELECT coalesce("
    "(SELECT min(concat(sourcefile, ':', sourceline, ': ', replace(error, 'setting could not be applied', "
    "'invalid value for'), ' ', name)) FROM files f WHERE sourcefile IS NOT NULL AND error IS NOT NULL AND "
    "(error <> 'setting could not be applied' OR (SELECT (NOT pending_restart OR vartype = 'integer' AND "
    "f.setting !~ '[0-9]') AND (vartype <> 'string' OR context IN ('postmaster', 'sighup')) AND "
    "s.name !~ '^transaction_' FROM pg_settings s WHERE lower(s.name) = lower(f.name)))), "
    "CASE WHEN pg_stat_file(current_setting('hba_file'), true)::text IS NULL THEN 'hba_file does not exist' ELSE "
    "(SELECT min(concat('pg_hba.conf, line ', line_number, ': ', error)) FROM pg_hba_file_rules "
    "WHERE error NOT LIKE '%cannot match%') END, "
    "(SELECT min(concat(name, ' \"', value, '\" does not exist')) FROM coming WHERE CASE WHEN name LIKE 'ssl%file' AND "
    "value <> '' AND (SELECT value ~* '^(on|t|y|1)' FROM coming WHERE name = 'ssl') "
    "THEN pg_stat_file(value, true)::text IS NULL END), "
    "(SELECT min(concat('the library \"', library, '\" of shared_preload_libraries is not installed')) FROM coming, "
    "regexp_split_to_table(value, ',') item, btrim(item, ' \"') library, pg_config() folder "
    "WHERE CASE WHEN coming.name = 'shared_preload_libraries' AND folder.name = 'PKGLIBDIR' AND "
    "library ~ '^[[:alnum:]_-]+$' AND (SELECT value FROM coming WHERE name = 'dynamic_library_path') = '$libdir' "
    "THEN pg_stat_file(folder.setting || '/' || library || '.so', true)::text IS NULL END))";

// SQL that returns VERSION-NAME of a Debian cluster that systemd starts at boot, if the server runs in a login session
// or in a service of pgbalancer or ssh. A server in a container, or in a unit of Patroni's, gives NULL.
inline constexpr std::string_view kDesertedUnitQuery =
    "SELECT CASE WHEN instance IS NULL THEN NULL WHEN pg_read_file('/proc/self/cgroup', 0, 8192, true) ~ "
    "'/(session-[^/]*[.]scope|(pgbalancer(-command@[^/]*)?|ssh(@[^/]*)?)[.]service)[[:space:]]' THEN "
    "CASE WHEN pg_stat_file('/run/systemd/generator/postgresql.service.wants/postgresql@' || instance || '.service', "
    "true)::text IS NOT NULL THEN instance END END FROM replace(substring(current_setting('config_file'), "
    "'^/etc/postgresql/([0-9]+/[^/-]+)/postgresql[.]conf$'), '/', '-') instance";

std::string wrong_directory_for_recovery(const CheckedNode &subject);
std::string wrong_directory_for_demotion(const CheckedNode &subject);
std::string wrong_directory_for_restart(const CheckedNode &subject);
std::string would_not_start(const CheckedNode &subject);
std::string has_left_its_unit(const CheckedNode &subject);

} // namespace pgbalancer
