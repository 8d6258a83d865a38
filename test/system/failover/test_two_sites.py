"""Two sites of two servers each: the standby cluster follows, takes over on request, and the sites swap roles."""

import itertools
import re
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from support.moving_cluster import await_outcome, end, installed, slots
from support.paths import postgres_program
from support.synchronous_mode import await_holder, listed
from support.waiting import await_condition
from support.writers import SCHEMA, Writers

pytestmark = pytest.mark.pooler_only

READ_ONLY = "25006"
# What `init --cluster` writes.
ORDINARY = {
    "synchronous_mode": "on",
    "auto_recovery": "on",
    "auto_recovery_lossless": "on",
    "failover_require_writable": "on",
    "failover_require_lag_below": "16MB",
}


def writers_at(sites, *targets) -> Writers:
    """Two writers for each of these sites. Each commit has a tag of its own in the table `ledger`."""
    sites.cluster.primary.query(f"{SCHEMA} GRANT ALL ON accounts, ledger TO app")
    sites.cluster.await_replay()
    turns = itertools.cycle(targets)
    return Writers(SimpleNamespace(connect=lambda **how: next(turns).balancer.connect(**how)), "postgres", 2 * len(targets), pause=0.02)


def await_commits(writers: Writers) -> None:
    wanted = writers.outcomes["done"] + 10
    await_condition(lambda: writers.outcomes["done"] >= wanted, 30, "the writers commit")


def await_rows(server, source) -> None:
    """Waits until `server` has as many tags as `source` has now."""
    count = "SELECT count(*) FROM ledger"
    wanted = source.scalar(count)
    await_condition(lambda: server.scalar(count) >= wanted, 30, "the rows have arrived")


def run(site, *arguments) -> str:
    done = site.bctl(*arguments, "--yes")
    assert done.code == 0, done
    print("bctl", *arguments, "\n" + done.out + done.err)
    return done.out + done.err


def refused(site, *arguments) -> str:
    done = site.bctl(*arguments, "--yes")
    assert done.code != 0, done
    return done.out + done.err


def await_senders(server, expected: dict[str, str]) -> None:
    """Waits until exactly these standbys stream from the server, through these slots."""
    query = """SELECT application_name, slot_name::text FROM pg_stat_replication LEFT JOIN pg_replication_slots ON pid = active_pid
               WHERE state = 'streaming'"""

    def reached():
        assert (now := dict(server.query(query))) == expected, now
        return True

    await_condition(reached, 30, f"the standbys are {expected}")


def test_a_cut_link_promotes_nothing_and_a_lost_leader_is_replaced(sites):
    a, b = sites.a, sites.b
    sites.start(**ORDINARY)
    with writers_at(sites, a) as writers:
        await_commits(writers)
        sites.link.cut()
        await_commits(writers)
        end(b.nodes[0])
        b.await_shown("down", "standby_leader")
        assert b.roles() == ["down", "lost"]

        sites.link.mend()
        await_rows(b.nodes[1], a.nodes[0])
        await_senders(a.nodes[0], {"server1": "pgbalancer_node_1", "standby_cluster": "pgbalancer_site"})
        b.nodes[0].start()
        await_senders(b.nodes[1], {"server0": "pgbalancer_node_0"})

        b.await_shown("standby", "standby_leader")
        assert "is the standby leader" in run(b, "switchover")
        await_senders(b.nodes[0], {"server1": "pgbalancer_node_1"})
        await_commits(writers)
    sites.cluster.await_same_rows("ledger")
    writers.check_books(b.nodes[1])
    a.await_roles("primary", "standby")
    b.await_roles("standby", "standby")  # a WAL receiver restarts when it gets its slot


def test_a_failover_at_the_other_site_is_followed(sites):
    a, b = sites.a, sites.b
    sites.start(**ORDINARY)
    await_holder(a.balancer)
    await_condition(lambda: "pgbalancer_site" in slots(a.nodes[1]), 30, "the standby keeps WAL for the other site")
    with writers_at(sites, a) as writers:
        await_commits(writers)
        sites.link.cut()  # or else site B may get a commit that the synchronous standby lacks, and diverge
        await_commits(writers)
        end(a.nodes[0])
        sites.link.mend()
        assert await_outcome(a.balancer, "failover").startswith("succeeded")
        await_commits(writers)
    await_senders(a.nodes[1], {"standby_cluster": "pgbalancer_site"})
    b.await_roles("standby", "standby")
    await_rows(b.nodes[1], a.nodes[1])
    writers.check_books(b.nodes[1])


def test_wal_that_the_other_site_has_given_up_is_rewound(sites):
    a, b = sites.a, sites.b
    sites.start(auto_recovery="on", auto_recovery_lossless="off", failover_confirm_time="1h")
    end(a.nodes[1])
    a.nodes[0].query("INSERT INTO written VALUES (1)")
    await_condition(lambda: b.nodes[1].query("SELECT n FROM written"))
    end(a.nodes[0])
    a.nodes[1].start()
    a.await_shown("down", "standby")
    run(a, "nodes", "promote", 1, "--force")
    a.nodes[1].query("INSERT INTO written VALUES (2)")

    assert "only this server has" in await_outcome(b.balancer, "recovery")
    b.await_shown("standby_leader", "standby")
    for server in b.nodes:
        await_condition(lambda: server.query("SELECT n FROM written") == [(2,)])


def test_a_follower_is_recovered_from_the_leader_and_the_leader_from_the_other_site(sites):
    a, b = sites.a, sites.b
    sites.start()
    for node, source in (1, "is a standby of node 0"), (0, "streams from the other site"):
        assert source in run(b, "nodes", "recover", node, "--force")
        b.await_shown("standby_leader", "standby")
    await_senders(a.nodes[0], {"server1": "pgbalancer_node_1", "standby_cluster": "pgbalancer_site"})
    await_senders(b.nodes[0], {"server1": "pgbalancer_node_1"})
    assert all(str(port) in b.nodes[0].scalar("SHOW primary_conninfo") for port in a.link_ports)
    a.nodes[0].query("INSERT INTO written VALUES (1)")
    assert sites.cluster.await_same_rows("written") == 1


def test_a_switchover_without_use_slots_drops_the_other_sites_slot_on_the_old_primary(sites):
    a = sites.a
    sites.start(use_slots="off")
    await_senders(a.nodes[0], {"server1": None, "standby_cluster": "pgbalancer_site"})
    run(a, "switchover", 1)
    assert "pgbalancer_site" not in slots(a.nodes[0])


def test_a_leader_whose_wal_is_gone_is_copied_anew(sites):
    primary, b = sites.a.nodes[0], sites.b
    b.start(standby_cluster=sites.a.address)
    b.await_shown("standby_leader", "standby")
    await_senders(primary, {"server1": None, "standby_cluster": "pgbalancer_site"})
    sites.link.cut()
    primary.query("ALTER SYSTEM SET wal_keep_size = 0")
    primary.query("ALTER SYSTEM SET max_slot_wal_keep_size = 0")
    primary.query("SELECT pg_reload_conf()")
    for _ in range(3):
        primary.query("INSERT INTO written VALUES (1)")
        primary.query("SELECT pg_switch_wal()")
        switched = primary.scalar("SELECT pg_current_wal_flush_lsn()")
        # The standby has no slot, so it needs the whole segment before the checkpoint removes it.
        await_condition(lambda: sites.a.nodes[1].scalar("SELECT pg_last_wal_receive_lsn() >= %s::pg_lsn", [switched]))
        primary.query("CHECKPOINT")
    primary.query("ALTER SYSTEM RESET wal_keep_size")  # the base backup also ends a segment and makes a checkpoint
    primary.query("ALTER SYSTEM SET max_slot_wal_keep_size = '1GB'")
    primary.query("SELECT pg_reload_conf()")
    sites.link.slow_text = b"has already been removed"  # until this error arrives, the WAL receiver shows as streaming
    sites.link.mend()
    await_condition(lambda: "has already been removed" in b.nodes[0].log_text(), 30, "the WAL is gone")

    run(b, "nodes", "recover", 0, "--force")
    await_condition(lambda: b.nodes[0].scalar("SELECT count(*) FROM written") == 3)
    await_senders(primary, {"server1": None, "standby_cluster": "pgbalancer_site"})


def test_the_leader_keeps_wal_for_a_follower_that_is_down(sites):
    leader, follower = sites.b.nodes
    sites.b.start(standby_cluster=sites.a.address)
    kept = "SELECT restart_lsn FROM pg_replication_slots WHERE slot_name = 'pgbalancer_node_1' AND xmin IS NOT NULL"
    await_condition(lambda: leader.query(kept), 30, "the follower uses its slot")
    assert "no longer kept" not in sites.b.balancer.log_text()
    end(follower)
    sites.b.await_shown("standby_leader", "down")
    before = leader.query(kept)
    for _ in range(2):  # so one whole round has run
        leader.query("SELECT pg_drop_replication_slot('pgbalancer_node_0')")
        await_condition(lambda: "pgbalancer_node_0" in slots(leader), 30, "a round has created the slot again")
    assert leader.query(kept) == before != []


def test_a_primary_that_refuses_pgbalancers_login_prevents_a_takeover(sites):
    sites.b.start(standby_cluster=sites.a.address, replication_user="app")
    sites.b.await_shown("standby_leader", "standby")
    assert re.search(r"may be the other site's primary: .*\(SQLSTATE 42501\)", refused(sites.b, "site", "take-over"))
    assert sites.b.roles()[0] != "primary"


def test_a_primary_that_is_not_listed_prevents_a_takeover(sites):
    a, b = sites.a, sites.b
    b.start(standby_cluster=a.address.split(",")[1])
    b.await_shown("standby_leader", "standby")
    await_condition(lambda: not b.nodes[0].query("SELECT 1 FROM pg_stat_wal_receiver WHERE status = 'streaming'"), 30)
    assert "lists only standbys" in refused(b, "site", "take-over")
    assert "later commits may be" in run(b, "site", "take-over", "--force")


def test_sites_with_different_settings_swap(sites):
    a, b = sites.a, sites.b
    for server in b.nodes:  # as in a copy of the other site's primary
        server.query("ALTER SYSTEM SET synchronous_standby_names = 'FIRST 1 (db2)'")
        server.query("SELECT pg_reload_conf()")
    a.start(**ORDINARY)
    b.start(standby_cluster=a.address, use_slots="off")
    b.await_shown("standby_leader", "standby")
    for active, passive in (a, b), (b, a):
        run(active, "site", "follow", passive.address)
        assert ("was cleared" in run(passive, "site", "take-over")) == (passive is b)
        assert [listed(server) for server in b.nodes] == ["", ""]
        passive.balancer.query("INSERT INTO written VALUES (1)", dbname="postgres")
        used = "SELECT 1 FROM pg_replication_slots WHERE slot_name = 'pgbalancer_site' AND active"
        await_condition(lambda: passive.nodes[0].query(used), 30, "the standby leader uses its slot")
        await_condition(lambda: "pgbalancer_site" not in slots(active.nodes[0]), 30, "the former primary has dropped the slot")
        active.await_shown("standby_leader", "standby")


def test_a_swap_serves_reads_although_a_server_of_the_other_site_is_down(sites):
    a, b = sites.a, sites.b
    a.nodes[0].query("SELECT pg_create_logical_replication_slot('orders', 'pgoutput')")
    sites.start()
    a.nodes[0].query("CREATE UNLOGGED TABLE cache (n int)")

    def names_the_losses() -> bool:
        unasked = a.bctl("site", "follow", b.address)
        assert unasked.code != 0 and all(words in unasked.err for words in ("slots: orders", "unlogged tables", "--yes")), unasked
        return True

    await_condition(names_the_losses, 30)
    end(b.nodes[1])
    run(a, "site", "follow", b.address)
    await_condition(lambda: a.rest.get("/api/v1/site").json["other_site"]["state"] == "no_primary", 30)
    assert a.balancer.query("SELECT count(*) FROM written", dbname="postgres") == [(0,)]
    run(b, "site", "take-over")


def test_an_interrupted_swap_can_be_repeated_after_a_restart(sites, tmp_path):
    a, b = sites.a, sites.b
    (obstacle := tmp_path / "obstacle").touch()
    a.start(demote_command=f"test ! -e {obstacle} && {installed('demote_command')}")
    b.start(standby_cluster=a.address)
    a.await_shown("primary", "standby")
    a.balancer.query("INSERT INTO written VALUES (1)", dbname="postgres")
    assert "repeat the command" in refused(a, "site", "follow", b.address)
    obstacle.unlink()
    a.balancer.kill()
    a.balancer.launch()
    await_condition(lambda: a.shown()[:1] == ["quarantined"], 30, "the primary is not used")
    a.await_shown("quarantined", "standby")

    run(a, "site", "follow", b.address)
    assert "no WAL is missing;" in run(b, "site", "take-over")
    b.balancer.query("INSERT INTO written VALUES (2)", dbname="postgres")
    assert sites.cluster.await_same_rows("written") == 2


@pytest.mark.parametrize(
    "swaps, settings",
    [
        (2, {}),
        pytest.param(2, {"demote_command": None, "switchover_via_sql": "on"}, marks=pytest.mark.long),
        pytest.param(10, {"members": 3}, marks=[pytest.mark.long, pytest.mark.timeout(600)]),
    ],
)
def test_planned_swaps_lose_no_commit(sites, swaps, settings):
    active, passive = sites.a, sites.b
    sites.start(**ORDINARY | settings)
    with writers_at(sites, active, passive) as writers:
        for _ in range(swaps):
            await_commits(writers)
            run(active, "site", "follow", passive.address)
            with passive.balancer.connect(dbname="postgres") as reader, reader.transaction():
                port = reader.execute("SELECT inet_server_port()").fetchone()
                assert port == (passive.nodes[0].port,)
                assert "no WAL is missing;" in run(passive, "site", "take-over")
                assert reader.execute("SELECT inet_server_port()").fetchone() == port
            active, passive = passive, active
            active.await_roles("primary", "standby")
            passive.await_roles("standby", "standby")
            passive.await_shown("standby_leader", "standby")
        await_commits(writers)
        assert set(writers.outcomes) == {"done", READ_ONLY}, [one for one in writers.failures if one.sqlstate != READ_ONLY]

        # The site that has taken over is an ordinary cluster, and the other site follows its switchover.
        assert await_holder(active.balancer) == 1
        run(active, "switchover")
        await_senders(active.nodes[1], {"server0": "pgbalancer_node_0", "standby_cluster": "pgbalancer_site"})
        await_commits(writers)
    sites.cluster.await_same_rows("ledger")
    writers.check_books(passive.nodes[1])
    assert "pgbalancer_site" not in slots(passive.nodes[0])


def test_a_takeover_fetches_the_wal_that_the_other_sites_standby_has(sites):
    a, b = sites.a, sites.b
    b.start(standby_cluster=a.address)
    b.await_shown("standby_leader", "standby")
    sites.link.cut()
    a.nodes[0].query("INSERT INTO written VALUES (1)")
    await_condition(lambda: a.nodes[1].query("SELECT n FROM written"))
    end(a.nodes[0])
    sites.link.mend()

    assert "later commits may be" in run(b, "site", "take-over")
    assert b.balancer.query("INSERT INTO written SELECT n + 1 FROM written RETURNING n", dbname="postgres") == [(2,)]
    b.await_roles("primary", "standby")


def commits_in(directory: str) -> set[int]:
    """The transactions whose commit records are in these WAL files."""
    files = sorted(file.name for file in Path(directory).iterdir() if len(file.name) == 24)
    argv = [postgres_program("pg_waldump"), "-p", directory, "-r", "Transaction", files[0], files[-1]]
    dump = subprocess.run(argv, capture_output=True, text=True)  # fails at the end of the WAL
    return {int(xid) for xid in re.findall(r"tx: +(\d+),.* desc: COMMIT", dump.stdout)}


def test_after_a_forced_takeover_the_old_site_returns_and_its_commits_are_saved(sites):
    a, b = sites.a, sites.b
    sites.start(**ORDINARY)
    with writers_at(sites, a) as writers:
        await_commits(writers)
        assert "still answers" in refused(b, "site", "take-over")
        assert "is node 1 of this site" in refused(a, "site", "follow", f"{a.nodes[1].host}:{a.nodes[1].port}")
        sites.link.cut()
        assert "no server of the other site accepts" in refused(a, "site", "follow", b.address)
        await_commits(writers)
        sites.link.mend()
        await_rows(b.nodes[0], a.nodes[0])
        run(b, "site", "take-over", "--force")
        await_commits(writers)
    assert set(writers.outcomes) == {"done"}, writers.failures
    tags = "SELECT writer, number, xmin::text::int FROM ledger"
    unshipped = {xid for _, _, xid in set(a.nodes[0].query(tags)) - set(b.nodes[0].query(tags))}
    assert unshipped
    b.balancer.query("INSERT INTO written VALUES (1)", dbname="postgres")
    assert "may have the newer data" in refused(b, "site", "follow", a.address)

    said = run(a, "site", "follow", b.address)
    assert unshipped <= commits_in(re.search(r'this WAL is saved in "([^"]+)"', said)[1])
    a.await_shown("standby_leader", "standby")
    await_senders(b.nodes[0], {"server1": "pgbalancer_node_1", "standby_cluster": "pgbalancer_site"})
    await_senders(a.nodes[0], {"server1": "pgbalancer_node_1"})
    assert sites.cluster.await_same_rows("written") == 1
    sites.cluster.await_same_rows("ledger")
