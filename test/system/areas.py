"""The areas of the system tests, and the tests that `make check` runs of each.

A file is named without `test_` and `.py`, and a single test as FILE::NAME without `test_`. Names may have shell wildcards.
"""

from fnmatch import fnmatchcase
from pathlib import Path

# Each folder with tests is an area.
AREAS = sorted({path.parent.name for path in Path(__file__).parent.glob("*/test_*.py")})

# What `make check` runs. Together these tests may take about a minute on two cores.
QUICK = """
    pgbouncer_ini::includes* console_protocol::the_columns* console_protocol::drivers*
    peers::all_start* peers::a_node_is_detached* watchdog::another_machine* member_service::strangers*
    failover::a_standby_takes_the_place*crash* failover::with_synchronous* switchover::they_change_places* recovery::the_old_primary*
    server_restarts::*cleanly*alone* nodes::a_detached* nodes::decisions* stored_state::*acknowledged*[[]True]
    routing_table routing_told_to_clients table_freshness_seeded::*[[]0] local_settings::*[[]0]
    migrations::*pgjdbc*same* migrations::*parameter_types* schema_change_wait::readers_pass* busy_application::*[[]7]
    catalog_cost::a_migration* catalog_cost::*one_catalog_query*2*
    settings function_state_seeded::*[[]0] sequences::more_sessions* pinning::*listen* state_cost::*4000_tables
    listeners_seeded::*[[]0] strict_reads::the_primary_serves*all] peers_via_database::*learns_no_key* name_lookups::the_search_goes_on*
    prepared deferred_begin cancel newer_servers::only_the_whole*
    limits::max_client_conn limits::limit_per_user* limits::waiters_are_served* pool_sizes::a_pool_stays*
    interrupted_waits::*free_connection-cancel* interrupted_waits::*settings_replay-cancel* interrupted_waits::*probe-lost_server*
    auth::methods* auth::unknown_users_look* known_vulnerabilities tls::every_mode* ldap::*password*
    rest_read::health* rest_read::statements* rest_strangers rest_openapi::403_by_role
    bctl::all_that_shows* bctl_local::only_the_private*
    init::one_command* checked_files supervisor::daemon_serves* supervisor::a_broken_configuration*
"""


def is_named(names: str, file: str, test: str | None = None) -> bool:
    """Whether `names` has this test. Without a test: whether it has any test of the file."""
    for name in names.split():
        of_file, _, of_test = name.partition("::")
        if fnmatchcase(file, "test_" + of_file) and (test is None or fnmatchcase(test, "test_" + (of_test or "*"))):
            return True
    return False
