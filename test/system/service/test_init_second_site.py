"""`pgbalancer init` at a site whose servers are all standbys."""

import re

from support.bctl import Bctl
from support.postgres import HOST
from support.waiting import await_condition


def uri(*servers, user="postgres"):
    return f"postgresql://{user}@" + ",".join(f"{HOST}:{server.port}" for server in servers)


def settings_of(installation):
    return dict(re.findall(r"^(\w+) = '?([^'\n]*)", installation.conf.read_text(), re.MULTILINE))


def test_init_recognizes_a_standby_cluster(installation, sites):
    roles = sites.a.nodes[0].query("SELECT rolname FROM pg_roles")
    for server, setting in (sites.b.nodes[0], "synchronous_standby_names = db2"), (sites.a.nodes[0], "max_slot_wal_keep_size = -1"):
        for statement in f"ALTER SYSTEM SET {setting}", "ALTER SYSTEM SET wal_keep_size = 0", "SELECT pg_reload_conf()":
            server.query(statement)
    done = installation.init(uri(*reversed(sites.b.nodes)), password=None)
    assert done.returncode == 0, done.stderr
    assert re.findall("(Leader|Standby) +.*:([0-9]+)", done.stdout) == [
        ("Leader", str(sites.b.nodes[0].port)), ("Standby", str(sites.b.nodes[1].port)),
    ]  # fmt: skip
    settings = settings_of(installation)
    assert settings["standby_cluster"] == f"{HOST}:{sites.a.link_ports[0]}" and "backend_hostname2" not in settings
    assert settings["synchronous_mode"] == "on" and "the other site keeps no WAL" in done.stdout
    sites.a.nodes[0].query("ALTER SYSTEM SET max_slot_wal_keep_size = '1GB'")
    sites.a.nodes[0].query("SELECT pg_reload_conf()")
    assert sites.a.nodes[0].query("SELECT rolname FROM pg_roles") == roles
    await_condition(lambda: "standby_leader" in installation.run("ctl", "nodes").stdout, 20)
    assert installation.query("SELECT count(*) FROM written", dbname="postgres") == [(0,)]

    # The first site's `init` leaves out a server that streams under this name.
    await_condition(lambda: ("standby_cluster",) in sites.a.nodes[0].query("SELECT application_name FROM pg_stat_replication"), 20)

    written = installation.conf.read_text()
    assert installation.init(password=None).returncode == 0 and installation.conf.read_text() == written
    checked = installation.run("check", "--online", password=None)
    assert checked.returncode == 0 and "other site" not in checked.stderr, checked.stderr
    sites.link.cut()
    assert "no primary of the other site" in installation.run("check", "--online", password=None).stderr

    # After a takeover, the file still names the other site, and the database names that site's pgbalancer.
    taken = Bctl(installation.conf.parent, "-f", str(installation.conf))("site", "take-over", "--force", "--yes")
    assert taken.code == 0, taken
    await_condition(lambda: sites.b.nodes[0].query("SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'"), 20)
    sites.b.nodes[0].query("COMMENT ON ROLE app IS 'pgbalancer promotes standbys: 1 0 db1 /etc/pgbalancer/pgbalancer.conf'")
    sites.b.nodes[0].query("SELECT pg_create_physical_replication_slot('pgbalancer_site')")
    done = installation.init(password=None)
    assert done.returncode == 0 and "Primary" in done.stdout, done.stderr
    assert not re.search("promotes standbys too|standby cluster", done.stdout), done.stdout


def test_without_a_superuser_the_roles_are_created_at_the_other_site(installation, sites):
    refused = installation.init("--standby-cluster", sites.b.address, uri(sites.a.nodes[0]), password=None)
    assert refused.returncode == 1 and "is a primary" in refused.stderr
    done = installation.init("--standby-cluster", sites.a.address, uri(sites.b.nodes[1], user="health"), password=None)
    assert done.returncode == 0 and "at the other site" in done.stderr, done.stderr
    assert settings_of(installation)["standby_cluster"] == sites.a.address
    sites.a.nodes[0].query(done.stdout)
    sites.cluster.await_replay()
    done = installation.init("--no-start", uri(sites.b.nodes[1]), password=None)
    assert done.returncode == 0 and "Leader" in done.stdout, done.stderr
    assert settings_of(installation)["health_check_user"] == "pgbalancer"
