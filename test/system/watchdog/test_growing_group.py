"""A group whose members and nodes are only overrides, as in a site: it grows, replaces a member and shrinks while it runs."""

import re
import shutil
import signal

import pytest

from support.balancer import PgBalancer
from support.peers import Peers
from support.ports import free_port
from support.rest_client import RestClient

pytestmark = [pytest.mark.pooler_only, pytest.mark.timeout(300)]

OVERRIDES = "pgbalancer.auto.conf"


def watchdog(member: PgBalancer) -> dict:
    try:
        return RestClient(member.rest_port).get("/api/v1/watchdog").json
    except ConnectionRefusedError as error:
        raise AssertionError("the member has not started yet") from error


class GrowingGroup(Peers):
    """Begins with one member. A new member gets what `pgbalancer join` gives it: a copy of the overrides."""

    def __init__(self, session, cluster):
        self.session, self.servers, self.balancers = session, cluster.servers, []
        first = self.new_member(0)
        (first.directory / OVERRIDES).write_text("".join(f"{name} = '{value}'\n" for name, value in self.lines(0).items()))
        first.start()
        self.await_voters(0)

    def new_member(self, number: int) -> PgBalancer:
        member = PgBalancer(self.session, backends=[], start=False, use_watchdog="on", wd_authkey="a key of the tests that is long enough",
                            rest_api_local_changes="owner", cluster_admin_user="postgres")
        member.conf_path.chmod(0o600)
        (member.directory / "pgbalancer_node_id").write_text(f"{number}\n")
        self.balancers[number : number + 1] = [member]
        return member

    def lines(self, number: int, witness: bool = False) -> dict:
        lines = {"hostname": "127.0.0.1", "wd_port": free_port(), "pgbalancer_port": self.balancers[number].port}
        if witness:
            lines["wd_witness"] = "on"
        elif number < len(self.servers):
            lines |= {"backend_hostname": self.servers[number].host, "backend_port": self.servers[number].port, "backend_member": number}
        return {f"{name}{number}": value for name, value in lines.items()}

    def control(self, number: int, *words: str) -> None:
        done = self.balancers[number].command("ctl", *words)
        assert done.returncode == 0 or "the change was accepted" in done.stderr, done.stdout + done.stderr

    def admit(self, number: int, by: int, witness: bool = False) -> PgBalancer:
        member = self.new_member(number)
        lines, overrides = self.lines(number, witness), self.balancers[by].directory / OVERRIDES
        self.control(by, "set", *(f"{name}={value}" for name, value in lines.items()))
        port = rf"wd_port{number} = '?{lines[f'wd_port{number}']}\b"
        self.wait_for(lambda: re.search(port, overrides.read_text()), 20, "the change has arrived")  # `set` waits for no witness
        shutil.copy(overrides, member.directory)
        (member.directory / "watchdog.joined").touch()
        return member

    def await_voters(self, *numbers: int) -> None:
        def all_agree() -> bool:
            for number in numbers:
                told = watchdog(self.balancers[number])
                assert told["leader_id"] in numbers, told
                assert [peer["node_id"] for peer in told["nodes"] if peer["votes"] and peer["status"] != "LOST"] == list(numbers), told
            return True

        self.wait_for(all_agree, 30, f"{numbers} vote")


@pytest.fixture
def group(session_directory, pair):
    made = GrowingGroup(session_directory, pair)
    yield made
    made.stop()


def test_a_group_grows_replaces_a_member_and_shrinks_without_a_restart(group):
    first = group.balancers[0]
    with first.connect(dbname="postgres") as client:
        group.admit(1, by=0).start()
        group.await_voters(0, 1)
        group.admit(2, by=1, witness=True).launch()
        group.await_voters(0, 1, 2)
        assert [peer["witness"] for peer in watchdog(first)["nodes"]] == [False, False, True]
        for member in group.balancers:
            complaints = [line for line in member.log_text().splitlines() if "WARNING" in line or "ERROR" in line]
            assert [line for line in complaints if "with 2 pgbalancers" not in line] == []

        group.balancers[1].kill()
        group.await_voters(0, 2)
        group.admit(1, by=2).start()  # with an empty work_dir and another address
        group.await_voters(0, 1, 2)
        assert [node["status"] for node in group.balancers[1].show("POOL_NODES")] == ["up", "up"]

        group.balancers[2].kill()
        group.await_voters(0, 1)
        group.control(1, "watchdog", "remove", "2")
        group.control(1, "reset", *group.lines(2, witness=True))
        group.wait_for(lambda: [peer["node_id"] for peer in watchdog(first)["nodes"]] == [0, 1], 20, "member 2 is gone")
        assert client.execute("SELECT 1").fetchall() == [(1,)]
    assert sum(member.log_text().count("creating a new watchdog cluster") for member in group.balancers) == 1


def test_two_new_members_found_no_group_while_the_first_is_away(group):
    group.admit(1, by=0)
    group.admit(2, by=0)
    shutil.copy(group.balancers[0].directory / OVERRIDES, group.balancers[1].directory)
    group.balancers[0].kill()
    for member in group.balancers[1:]:
        member.launch()
    why = "pgbalancer 0 may still run"
    group.wait_for(lambda: all(why in watchdog(member)["reason"] for member in group.balancers[1:]), 20, "both wait")
    group.balancers[0].launch()
    group.await_voters(0, 1, 2)
    assert not any("creating a new watchdog cluster" in member.log_text() for member in group.balancers[1:])


def test_a_member_catches_up_with_a_leader_that_joined_while_it_was_down(group):
    group.admit(1, by=0).start()
    group.await_voters(0, 1)
    group.balancers[1].stop(signal.SIGTERM)
    group.await_voters(0)
    group.admit(2, by=0).start()
    group.await_voters(0, 2)
    group.control(0, "watchdog", "transfer", "2")
    group.wait_for(lambda: group.leader() == 2, 20, "the new member leads")
    group.balancers[1].launch()
    group.await_voters(0, 1, 2)
    group.wait_for(lambda: "hostname2" in (group.balancers[1].directory / OVERRIDES).read_text(), 20, "member 1 has the list")
