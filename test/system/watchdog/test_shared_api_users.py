"""The members of a watchdog share their API users and keys, and say where a change is not in effect."""

import hashlib
import json
import re
import shutil
import signal
import stat

import pytest

from support import processes
from support.bctl import Bctl, Done
from support.credentials import SECRET, bearer, token, verifier
from support.openapi import CheckedClient
from support.peers import Peers
from support.rest_client import RestClient

pytestmark = [pytest.mark.pooler_only, pytest.mark.timeout(300)]

ADMIN = bearer(token(exp=2**32))
USERS = f"# our people\nadmin:admin:{verifier('first')}\n"


def key_line(name: str) -> str:
    """For the key pgb_NAME."""
    return f"{name}:viewer:{hashlib.sha256(f'pgb_{name}'.encode()).hexdigest()}\n"


def log_since_start(balancer) -> str:
    return balancer.log_text()[balancer._log_began :]


class Group(Peers):
    """Three members, each with its own files in the directory `api`."""

    def write(self, number: int, **files: str) -> None:
        for name, text in files.items():
            self.path(number, name).write_text(text)
            self.path(number, name).chmod(0o600)

    def path(self, number: int, name: str):
        return self.balancers[number].directory / "api" / name

    def rest(self, number: int, headers: dict = ADMIN) -> RestClient:
        return RestClient(self.balancers[number].rest_port, headers=headers)

    def _all_vote(self) -> bool:
        running = [number for number, balancer in enumerate(self.balancers) if balancer.running]
        told = [self.rest(number).get("/api/v1/watchdog").json for number in running]
        return all(one["writes"] and all(one["nodes"][number]["votes"] for number in running) for one in told)

    def leader(self) -> int | None:
        said = {self.rest(self.balancers.index(one)).get("/api/v1/watchdog").json["leader_id"] for one in self.running()}
        return said.pop() if len(said) == 1 else None

    def restart(self, number: int) -> None:
        self.balancers[number].launch()
        self.wait_for(lambda: " is serving on " in log_since_start(self.balancers[number]), 20, "it starts")
        self.await_votes()

    def bctl(self, number: int, *arguments: str, stdin: str = "") -> Done:
        balancer = self.balancers[number]
        done = Bctl(balancer.directory, "-f", str(balancer.conf_path))(*arguments, stdin=stdin)
        assert done.code == 0, done
        return done

    def logins(self, password: str, *numbers: int, user: str = "admin") -> list[int]:
        body = {"username": user, "password": password}
        return [self.rest(number, {}).post("/api/v1/auth/login", body).status for number in numbers or range(3)]

    def uses(self, key: str, *numbers: int) -> list[int]:
        return [self.rest(number, bearer(key)).get("/api/v1/nodes").status for number in numbers or range(3)]

    def await_difference(self, names: str, degrades: bool = False) -> None:
        """Every member's log reports these names, or no difference."""

        def reported() -> bool:
            for number, balancer in enumerate(self.balancers):
                logged = re.findall(r"differ between the pgbalancers: (.*?);|have the same API users", log_since_start(balancer))
                assert (logged or [""])[-1] == names
                assert ("API users or keys differ" in self.rest(number).get("/api/v1/health").json["reason"]) == degrades
            return True

        self.wait_for(reported, 15, f"the difference is {names!r}")


@pytest.fixture
def group(session_directory, cluster):
    files = {"rest_api_users_file": "api/users", "rest_api_keys_file": "api/keys"}
    made = Group(session_directory, cluster, num_init_children=1, rest_api_auth="on", rest_api_secret_key=SECRET, **files)
    for number, balancer in enumerate(made.balancers):
        (balancer.directory / "api").mkdir()
        made.write(number, users=USERS)
    yield made
    made.stop()


def test_a_change_at_any_member_holds_on_all_when_it_returns(group):
    group.start()
    leader = group.await_leader()
    follower, third = (leader + 1) % 3, (leader + 2) % 3
    old_token = group.rest(third, {}).post("/api/v1/auth/login", {"username": "admin", "password": "first"}).json["token"]
    created = group.bctl(follower, "apikey", "create", "script")
    key = created.out.strip()
    assert created.err == "" and group.uses(key) == [200] * 3
    assert group.bctl(leader, "user", "passwd", "admin", stdin="second\n").err == ""
    assert group.logins("first") == group.uses(old_token) == [401] * 3 and group.logins("second") == [200] * 3
    group.bctl(third, "user", "add", "anna", "--role=operator", stdin="hers\n")
    assert group.logins("hers", user="anna") == [200] * 3

    # The next leader knows the changes, and the stopped member catches up.
    group.balancers[leader].stop()
    group.await_leader()
    rest = CheckedClient(group.balancers[follower].rest_port, headers=ADMIN)
    revoked = rest.request("DELETE", "/api/v1/auth/keys/script")
    assert revoked.status == 200 and f"still valid on pgbalancer {leader}; " in revoked.json["warning"]
    assert group.uses(key, follower, third) == [401] * 2
    assert "it is shut down" in group.bctl(third, "user", "remove", "anna").err
    group.restart(leader)
    group.wait_for(lambda: group.uses(key) == [401] * 3, 10, "the key is revoked")
    assert group.logins("hers", user="anna") == [401] * 3
    # Until the leader has heard that the returned member has the change, a repeated removal succeeds.
    group.wait_for(lambda: rest.request("DELETE", "/api/v1/auth/keys/script").json.get("code") == "unknown_key", 10, "the key is unknown")
    assert rest.request("DELETE", "/api/v1/auth/users/admin").json["code"] == "last_administrator"

    stored = group.path(leader, "users").read_text()
    assert stored.startswith("# our people\nadmin:admin:SCRAM-SHA-256$")
    secrets = [key, hashlib.sha256(key.encode()).hexdigest(), stored.split("$")[2][:40]]
    for number, balancer in enumerate(group.balancers):
        told = json.dumps([group.rest(number).get(f"/api/v1/{path}").json for path in ("watchdog", "history", "health", "auth/users")])
        assert not [secret for secret in secrets if secret in told + balancer.log_text()]
        private = [balancer.directory / "watchdog", group.path(number, "users"), group.path(number, "keys")]
        assert [stat.S_IMODE(path.stat().st_mode) for path in private] == [0o700, 0o600, 0o600]


def test_existing_differences_are_reported_and_not_merged(group):
    group.write(0, users=f"admin:admin:{verifier('changed')}\n", keys=key_line("common"))
    group.write(1, keys=key_line("common") + key_line("revoked"))
    group.write(2, keys=key_line("common"))
    group.start()
    group.await_difference('user "admin", key "revoked"')
    assert group.logins("first") == [401, 200, 200] and group.logins("changed") == [200, 401, 401]
    assert group.uses("pgb_revoked") == [401, 200, 401]

    # A member that has lost its disk gets only what is certain.
    group.balancers[2].stop()
    for name in "api", "watchdog":
        shutil.rmtree(group.balancers[2].directory / name)
        (group.balancers[2].directory / name).mkdir()
    group.restart(2)
    group.wait_for(lambda: group.uses("pgb_common") == [200] * 3, 10, "it has the common key")
    assert group.uses("pgb_revoked", 2) == group.logins("first", 2) == group.logins("changed", 2) == [401]

    group.bctl(0, "apikey", "revoke", "revoked")  # which this member does not have
    group.bctl(1, "user", "passwd", "admin", stdin="second\n")
    assert group.uses("pgb_revoked") == [401] * 3 and group.logins("second") == [200] * 3
    group.await_difference("")


def test_a_restored_member_catches_up_and_an_edit_by_hand_stays(group):
    group.write(0, keys=key_line("old"))
    group.start()
    group.wait_for(lambda: group.uses("pgb_old") == [200] * 3, 10, "the members without a file have the key")
    restored = (group.await_leader() + 1) % 3
    directory = group.balancers[restored].directory
    group.balancers[restored].stop()
    for name in "api", "watchdog":
        shutil.copytree(directory / name, directory / "copy" / name)
    group.restart(restored)
    group.bctl(0, "user", "passwd", "admin", stdin="second\n")
    group.bctl(0, "apikey", "revoke", "old")
    key = group.bctl(0, "apikey", "create", "new").out.strip()
    group.balancers[restored].stop()
    for name in "api", "watchdog":
        shutil.rmtree(directory / name)
        (directory / "copy" / name).rename(directory / name)
    group.restart(restored)
    group.wait_for(lambda: group.uses(key) == [200] * 3, 10, "it has caught up")
    assert group.uses("pgb_old") == group.logins("first") == [401] * 3

    # An editor keeps the comments. A tool that writes the files anew does not, and neither does an earlier release.
    group.write(0, keys=re.sub(r"(?m)^new:.*\n", "", group.path(0, "keys").read_text()))
    group.write(1, keys=key_line("old"), users=USERS)
    group.write(2, users=f"admin:admin:{verifier('by hand')}\n")
    for number in range(3):
        group.bctl(number, "reload")
    group.await_difference('user "admin", key "new"', degrades=True)
    assert group.uses(key) == [401, 401, 200] and group.uses("pgb_old") == [401] * 3
    assert group.logins("second") == [200, 200, 401] and group.logins("by hand", 2) == [200]


def test_the_answer_names_the_members_that_lack_the_change(group):
    for number in range(3):
        group.write(number, keys=key_line("leaked") + key_line("other"))
    group.start()
    leader = group.await_leader()
    faulty, hung = (leader + 1) % 3, (leader + 2) % 3
    obstacle = group.path(faulty, "keys.new")  # the file cannot be replaced, not even by root
    obstacle.mkdir()
    with processes.stopped(group.balancers[hung].pid):
        warning = group.bctl(leader, "apikey", "revoke", "leaked").err
    assert f"pgbalancer {faulty}: could not write" in warning and f"pgbalancer {hung}: it has not confirmed" in warning
    assert group.uses("pgb_leaked", leader, faulty) == [401, 200]
    group.await_difference('key "leaked"', degrades=True)
    obstacle.rmdir()
    group.await_difference("")
    assert group.uses("pgb_leaked") == [401] * 3

    # Without a quorum, a lost password can still be reset, and a key revoked.
    for number in leader, hung:
        group.balancers[number].stop(signal.SIGQUIT)
    assert "only this pgbalancer has applied" in group.bctl(faulty, "user", "passwd", "admin", stdin="second\n").err
    assert "only this pgbalancer has applied" in group.bctl(faulty, "apikey", "revoke", "other").err
    assert group.logins("second", faulty) == [200] and group.logins("first", faulty) == group.uses("pgb_other", faulty) == [401]
    group.restart(leader)
    group.restart(hung)
    group.await_difference('user "admin", key "other"')
    group.bctl(faulty, "user", "passwd", "admin", stdin="second\n")
    group.bctl(faulty, "apikey", "revoke", "other")
    assert group.logins("second") == [200] * 3 and group.uses("pgb_other") == [401] * 3
