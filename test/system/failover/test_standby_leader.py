"""The supervisor in a standby cluster: the leader's replacement, restarts of pgbalancer, and interrupted changes of the site's role."""

import signal

import pytest

from support.bctl import Bctl, Done
from support.failover_steps import await_log, await_states, restart
from support.moving_cluster import await_obstacle, end, installed, outcomes
from support.paths import postgres_program
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

LEADER, STANDBY, PRIMARY = "up, standby_leader", "up, standby", "up, primary"
# A failover that is possible at all begins at once.
HASTY = {"startup_grace": "1s", "failover_confirm_time": 0}
alone_and_in_a_group = pytest.mark.parametrize("members", [1, 3])


def run_site(site, *arguments: str) -> Done:
    """Runs `bctl site` at the last pgbalancer, once no operation runs."""
    balancer = site.balancers[-1]
    rest = RestClient(balancer.rest_port)
    await_condition(lambda: all(one["status"] != "running" for one in rest.get("/api/v1/operations").json["operations"]), 20)
    return Bctl(balancer.directory, "-f", str(balancer.conf_path))("site", *arguments, "--yes")


def all_outcomes(site, kind: str) -> list[str]:
    return [outcome for balancer in site.balancers for outcome in outcomes(balancer, kind)]


def await_end(site, kind: str, result: str) -> None:
    await_condition(lambda: any(one.startswith(result) for one in all_outcomes(site, kind)), 30, f"a {kind} has {result}")


def leader_seen_by(balancer) -> int | None:
    return RestClient(balancer.rest_port).get("/api/v1/watchdog").json["leader_id"]


def crash_pgbalancer_of(site, kind: str) -> None:
    deciding = next(balancer for balancer in site.balancers if outcomes(balancer, kind))
    deciding.kill()
    restart([deciding])
    if len(site.balancers) > 1:
        await_condition(lambda: len(leaders := set(map(leader_seen_by, site.balancers))) == 1 and None not in leaders, 20, "a new leader")


def source_port(server) -> int | None:
    return server.scalar("SELECT (SELECT sender_port FROM pg_stat_wal_receiver WHERE status = 'streaming')")


def await_replication(sites, rows: int) -> None:
    sites.a.nodes[0].query("INSERT INTO written VALUES (1)")
    assert sites.cluster.await_same_rows("written", 30) == rows


@alone_and_in_a_group
def test_a_lost_leader_is_replaced_and_nothing_is_promoted(sites, members):
    site = sites.b
    site.start(members, standby_cluster=sites.a.address, **HASTY)
    await_states(site.balancers, LEADER, STANDBY)
    await_end(site, "failover", "succeeded")
    failovers = all_outcomes(site, "failover")

    sites.link.cut()
    site.await_roles("lost", "standby")
    restart(site.balancers)
    await_states(site.balancers, LEADER, STANDBY)
    sites.link.mend()
    await_replication(sites, 1)
    assert all_outcomes(site, "failover") == failovers

    end(site.nodes[0], signal.SIGKILL)
    await_states(site.balancers, "down", LEADER)
    await_replication(sites, 2)
    await_condition(lambda: source_port(site.nodes[1]) == sites.a.link_ports[0], 30, "the new leader streams from the other site")
    site.await_shown("down", "standby_leader")
    assert len(all_outcomes(site, "failover")) == len(failovers) + 1


def test_a_single_node_is_the_leader(sites):
    server = sites.b.nodes[0]
    balancer = sites.b.start(standby_cluster=sites.a.address, backends=[(server.host, server.port)], backend_data_directory1=None)
    await_end(sites.b, "follow", "succeeded")
    assert "target_session_attrs" in server.scalar("SHOW primary_conninfo")
    assert balancer.query("SELECT count(*) FROM written", dbname="postgres") == [(0,)]


@pytest.mark.long
def test_a_former_leader_streams_from_the_new_one(sites):
    site = sites.b
    balancer = site.start(standby_cluster=sites.a.address, **HASTY)
    await_states([balancer], LEADER, STANDBY)
    restart([balancer], lambda: end(site.nodes[0]))
    await_states([balancer], "down", LEADER)
    site.nodes[0].start()
    await_condition(lambda: source_port(site.nodes[0]) == site.nodes[1].port, 30, "the former leader follows")
    await_states([balancer], STANDBY, LEADER)


def test_the_leader_follows_a_changed_parameter_and_its_removal_promotes_nothing(sites):
    site = sites.b
    balancer = site.start(standby_cluster=sites.a.address, **HASTY)
    await_states([balancer], LEADER, STANDBY)
    primary = sites.a.nodes[0]
    balancer.write_conf(standby_cluster=f"{primary.host}:{primary.port}")
    balancer.reload()
    await_condition(lambda: source_port(site.nodes[0]) == primary.port, 30, "the leader uses the new address")
    await_end(site, "follow", "succeeded")

    end(primary)
    restart([balancer], lambda: balancer.write_conf(standby_cluster=None))
    await_log([balancer], "no failover: pgbalancer has never known")
    await_obstacle(balancer, "never known")
    refused = site.rest.post("/api/v1/site/take-over", {})
    assert refused.status == 409 and "--force" in refused.text
    assert site.roles() == ["lost", "standby"] and len(outcomes(balancer, "failover")) == 1


@alone_and_in_a_group
def test_an_interrupted_follow_takes_no_writes_and_can_be_repeated(sites, members, tmp_path):
    site, mended, events = sites.a, tmp_path / "mended", tmp_path / "events"
    demote = f"{{ [ %a != stop ] || [ -e {mended} ]; }} && {installed('demote_command')}"
    site.start(members, demote_command=demote, event_command=f"echo $PGBALANCER_EVENT >> {events}", **HASTY)
    await_states(site.balancers, PRIMARY, STANDBY)
    assert "repeat the command" in run_site(site, "follow", sites.b.address).err
    await_condition(lambda: "follow_failed" in events.read_text().split(), 30, "the failure is reported")

    crash_pgbalancer_of(site, "follow")
    await_states(site.balancers, "quarantined, primary", STANDBY)
    obstacle = await_obstacle(site.balancer, "bctl site follow")
    assert "bctl site take-over" in obstacle

    mended.touch()
    done = run_site(site, "follow", sites.b.address)
    assert done.code == 0, done
    await_states(site.balancers, LEADER, STANDBY)
    await_condition(lambda: "follow" in events.read_text().split(), 30, "the success is reported")
    assert "primary" not in sites.cluster.roles() and not all_outcomes(site, "failover")


@alone_and_in_a_group
def test_an_interrupted_takeover_is_completed(sites, members, tmp_path):
    """One pgbalancer waits for the command to be repeated. Several have agreed on the promotion, so the next leader completes it."""
    site, mended = sites.b, tmp_path / "mended"
    promote = f"[ -e {mended} ] && {postgres_program('psql')} -h %H -p %r -U postgres -c 'SELECT pg_promote()'"
    site.start(members, standby_cluster=sites.a.address, failover_command=promote, **HASTY)
    await_states(site.balancers, LEADER, STANDBY)
    for server in sites.a.nodes:
        end(server)
    await_end(site, "failover", "succeeded")
    obstacle = site.nodes[0].data / "postgresql.auto.conf.tmp"  # makes the ALTER SYSTEM before the promotion fail
    obstacle.mkdir()
    assert run_site(site, "take-over").code != 0
    await_end(site, "takeover", "failed")

    crash_pgbalancer_of(site, "takeover")
    obstacle.rmdir()
    mended.touch()
    if members == 1:
        await_log(site.balancers, "no failover: pgbalancer has never known")
        assert site.roles() == ["lost", "standby"]
        done = run_site(site, "take-over")
        assert done.code == 0, done
    await_states(site.balancers, PRIMARY, STANDBY)
    assert "already has the primary" in str(run_site(site, "take-over"))
    site.balancer.query("INSERT INTO written VALUES (1)", dbname="postgres")
    assert sites.cluster.await_same_rows("written", 30) == 1

    end(site.nodes[0], signal.SIGKILL)
    await_states(site.balancers, "down", PRIMARY)


@pytest.mark.long
def test_auto_recovery_rewinds_nodes_that_are_past_a_fork_of_the_other_site(sites):
    site = sites.b
    balancer = site.start(standby_cluster=sites.a.address)
    await_states([balancer], LEADER, STANDBY)
    old, new = sites.a.nodes
    end(new, signal.SIGINT)
    await_replication(sites, 1)
    end(old)
    new.start()
    new.query("SELECT pg_promote()")
    new.query("INSERT INTO written VALUES (2), (3)")
    await_condition(lambda: site.shown() == ["quarantined"] * 2, 40, "both nodes are found past the fork")
    assert "bctl nodes recover 0" in balancer.command("status").stdout

    balancer.write_conf(auto_recovery="on", auto_recovery_lossless="off")
    balancer.reload()
    await_condition(lambda: sorted(site.shown()) == ["standby", "standby_leader"], 90, "both nodes are recovered")
    assert sites.cluster.await_same_rows("written", 30) == 2
