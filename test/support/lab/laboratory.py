"""The hosts of a cluster, their network, and those who watch it.

    with Laboratory(session, hosts=3) as lab:
        with lab.writing() as writers:
            lab.switch.isolate(0)
            ...
            lab.switch.mend()
        lab.judge(writers)
"""

import shutil
import signal
from collections.abc import Mapping
from pathlib import Path

from .. import processes
from ..moving_cluster import ADMIN, installed, states
from ..postgres import USERS
from ..tempdirs import SessionDirectory
from ..waiting import await_condition
from . import story, verdict
from .addresses import AddressLog
from .host import BALANCER_PORT, POSTGRES_PORT, REST_PORT, Host, HostBalancer, HostServer
from .namespaces import keep
from .switch import VIRTUAL_ADDRESS, Switch, address_of
from .verdict import check_acknowledged, check_addresses, check_one_server_at_a_time
from .writing import SCHEMA, HostWriters

_COMMON = {
    "listen_addresses": "*",
    "port": BALANCER_PORT,
    "unix_socket_directories": ".",
    "num_init_children": 1,
    "client_auth_method": "trust",
    "allow_trust_remote": "on",
    "pid_file_name": "pgbalancer.pid",
    "work_dir": ".",
    "log_min_messages": "info",
    "health_check_user": "health",
    "health_check_password": USERS["health"],
    "health_check_period": "500ms",
    "health_check_timeout": "2s",
    "failover_confirm_time": "1s",
    "rest_api_port": REST_PORT,
    "switchover_via_sql": "on",
    "auto_failback_interval": "1s",  # the same servers are cut off again and again
}


def watchdog_settings(hosts: int) -> dict[str, object]:
    settings: dict[str, object] = {"use_watchdog": "on", "wd_authkey": "0123456789abcdef" * 2, "delegate_ip": VIRTUAL_ADDRESS}
    for station in range(hosts):
        settings |= {f"hostname{station}": address_of(station), f"pgbalancer_port{station}": BALANCER_PORT}
    return settings


class Laboratory:
    """`hosts` with a pgbalancer each, the first `servers` of them with a PostgreSQL, where server 0 is the primary; and one more,
    `outside`, with neither, for clients that come by the network. `settings` are added to the configuration that all pgbalancers have in
    common; `server_settings` to all servers'.
    """

    def __init__(
        self,
        session: SessionDirectory,
        hosts: int = 3,
        servers: int = 3,
        *,
        synchronous: bool = True,
        watchdog: bool = True,
        server_settings: Mapping[str, object] | None = None,
        **settings: object,
    ):
        self.session = session
        self.directory = session.make("lab")
        self.switch = Switch()
        self.hosts = [Host(self.switch, station) for station in range(hosts)]
        self.outside = Host(self.switch, hosts)
        everybody = [*self.hosts, self.outside]
        self._keeper = keep([host.namespace for host in everybody])
        self.addresses = AddressLog(
            self.directory / "addresses", VIRTUAL_ADDRESS, {host.station: host.namespace.descriptor for host in everybody}
        )
        (self.directory / "hosts").write_text("".join(f"{host.address} {host.namespace.path}\n" for host in self.hosts))
        shutil.copy(Path(__file__).with_name("ssh"), self.directory)
        names = ", ".join(f"server{station}" for station in range(servers))
        replication = {"synchronous_standby_names": f"ANY 1 ({names})"} if synchronous else {}
        self.settings = _COMMON | ADMIN | {
            f"backend_{what}{station}": value
            for station in range(servers)
            for what, value in (("hostname", address_of(station)), ("port", POSTGRES_PORT))
        }  # fmt: skip
        self.settings |= (watchdog_settings(hosts) if watchdog else {}) | settings
        self._commits: set[verdict.Commit] = set()
        self._writers: list[HostWriters] = []
        try:
            self._start_servers(servers, replication | dict(server_settings or {}))
            self.settings.setdefault("recovery_command", installed("recovery_command"))
            self.settings |= {f"backend_data_directory{station}": server.data for station, server in self.servers.items()}
            for host in self.hosts:
                host.balancer = HostBalancer(session, host.namespace, host.station, self.settings, self.directory)
            await_condition(lambda: self.addresses.ready, what="addresses are watched")
            for balancer in self.balancers.values():
                balancer.launch()
            for station, balancer in self.balancers.items():
                await_condition(balancer.serves, 30, f"pgbalancer {station} serves")
            if watchdog:  # a leader exists earlier, but the loss of a member could then leave no majority
                self.await_all_votes()
        except BaseException:
            self.close()
            raise

    def __enter__(self) -> "Laboratory":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def await_all_votes(self) -> None:
        def all_vote() -> bool:
            told = (host.rest.get("/api/v1/watchdog").json["nodes"] for host in self.hosts)
            return all(sum(peer["votes"] for peer in peers) == len(self.hosts) for peers in told)

        await_condition(all_vote, 30, "all pgbalancers have joined")

    def _start_servers(self, count: int, settings: dict[str, object]) -> None:
        for host in self.hosts[:count]:
            host.server = HostServer(self.session, host.namespace, host.station, settings)
            if host.station > 0:
                host.server.follow(self.hosts[0].address, f"server{host.station}")
            host.server.launch()
        for server in self.servers.values():
            server.await_start()
        primary = self.servers[0]
        receives = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'"
        await_condition(lambda: primary.scalar(receives) == count - 1, 30, "the standbys receive")
        with primary.connect() as connection:
            connection.execute(SCHEMA)

    @property
    def servers(self) -> dict[int, HostServer]:
        return {host.station: host.server for host in self.hosts if host.server is not None}

    @property
    def balancers(self) -> dict[int, HostBalancer]:
        return {host.station: host.balancer for host in self.hosts if host.balancer is not None}

    def configure(self, **changes: object) -> None:
        """All have the same file."""
        for balancer in self.balancers.values():
            balancer.write_conf(**changes)

    def writing(self, pause: float = 0.02) -> HostWriters:
        self._writers.append(HostWriters(self.balancers, pause))
        return self._writers[-1]

    # What becomes of them

    def await_leader(self, *candidates: int, deadline: float = 20) -> int:
        """The host that has the virtual address, once it is one of these, or any."""

        def leader() -> list[int]:
            holders = self.addresses.holders()
            assert len(holders) == 1 and (not candidates or holders[0] in candidates), f"the address is on {holders}"
            return holders

        return await_condition(leader, deadline, "one has the address")[0]

    def lead(self, station: int) -> None:
        """An administrator wants that one to lead, and it has the address."""
        if self.await_leader() != station:
            done = self.hosts[station].bctl("watchdog", "transfer", str(station))
            assert done.code == 0, done
            self.await_leader(station)

    def await_unity(self, deadline: float = 30) -> int:
        """Returns when one host has the address and all pgbalancers say the same of every server: which one is the primary."""

        def agreed() -> list[int]:
            told = {station: states(balancer) for station, balancer in self.balancers.items()}
            opinions = {tuple(state) for state in told.values()}
            assert len(opinions) == 1, told
            primaries = [station for station, state in enumerate(opinions.pop()) if state == "up, primary"]
            assert len(primaries) == 1, told
            return primaries

        self.await_leader(deadline=deadline)
        return await_condition(agreed, deadline, "all pgbalancers say the same")[0]

    def recover_servers(self) -> None:
        """Whoever does not follow the primary is made to, as an administrator would: asked of any pgbalancer."""
        self._commits |= verdict.commits(self.servers)
        asked = self.balancers[max(self.balancers)]
        recovering = set()

        def all_serve() -> bool:
            # A former primary that was cut off counts as down for a while, and only then as quarantined.
            for number, state in enumerate(states(asked)):
                if "quarantined" in state and number not in recovering:
                    done = asked.command("ctl", "recover", str(number))
                    # Only these refusals are retried. A standby that has just reconnected leaves quarantine by itself.
                    assert "in progress" not in done.stderr and "is receiving WAL" not in done.stderr, done
                    if done.returncode != 0:
                        raise RuntimeError(f"server {number} cannot be recovered: {done}")
                    recovering.add(number)
            told = {station: states(balancer) for station, balancer in self.balancers.items()}
            assert all(state in ("up, primary", "up, standby") for said in told.values() for state in said), (told, recovering)
            return True

        await_condition(all_serve, 120, "every server is used")
        self.await_unity()

    def promotions(self) -> list[verdict.Promotion]:
        return verdict.promotions(self.servers)

    def judge(self, writers: HostWriters, promoted: int | None = None, lossless: bool = True) -> None:
        """Nothing has happened that must not, and as many promotions as said."""
        check_addresses(self.addresses.reigns())
        promotions = self.promotions()
        assert promoted is None or len(promotions) == promoted, promotions
        self._commits |= verdict.commits(self.servers)
        check_one_server_at_a_time(self._commits, promotions)
        if lossless:
            check_acknowledged(writers, self.servers[promotions[-1].server if promotions else 0])

    def story(self) -> str:
        """What has happened, for whoever has to find out why a test has failed."""
        return story.tell(self.balancers, self.addresses.reigns(), self.promotions(), self._writers)

    def close(self) -> None:
        self.addresses.close()
        for host in [*self.hosts, self.outside]:
            host.close()
        self.switch.namespace.close()
        processes.stop(self._keeper, signal.SIGKILL)
        for server in self.servers.values():
            shutil.rmtree(server.directory, ignore_errors=True)
