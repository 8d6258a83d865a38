"""Fixtures of the tests that run on machines with systemd and the installed package. See test/support/machines."""

import os
from pathlib import Path

import pytest

from support.machines import hand_written, image
from support.machines.group import Machines

# Includes the time to make the package and the image.
TIMEOUT = 900


def pytest_itemcollected(item):
    item.add_marker(pytest.mark.long)
    if not item.get_closest_marker("timeout"):
        item.add_marker(pytest.mark.timeout(TIMEOUT))


@pytest.fixture(scope="session")
def package() -> Path:
    """The package under test. pgbalancer-pgbouncer lies beside it."""
    if obstacle := image.why_impossible():
        pytest.skip(obstacle)
    return image.package_under_test()


@pytest.fixture
def no_machines(request, session_directory, package):
    """The network and the client. `add(count)` boots machines."""
    made = Machines(session_directory.make("machines"), package)
    yield made
    try:
        print(made.logs(int(os.environ.get("PGBALANCER_TEST_LOG_LINES", "80"))))  # shown if the test has failed
        crashes = [line for machine in made for line in machine.crashes()]
    finally:
        made.close()
    assert not crashes or request.node.get_closest_marker("crashes"), "a process of pgbalancer has crashed:\n" + "\n".join(crashes)


@pytest.fixture
def machines(no_machines):
    """db1, db2 and db3. Each has an empty cluster and the package, and no configuration of pgbalancer."""
    no_machines.add(3)
    return no_machines


@pytest.fixture
def machine(no_machines):
    """db1 alone."""
    return no_machines.add()[0]


@pytest.fixture
def hand_written_site(machines):
    """hand_written_site(ssh=True, init_options="", **settings) returns the machines as a watchdog group with a virtual address.

    db1 is the primary, and db2 and db3 are standbys. With `ssh`, commands reach the servers by ssh and sudo. Otherwise they use
    backend_memberN and the member service. `init_options` are those of `pgbalancer init`, such as "--synchronous --use-slots".
    """

    def make(**how):
        hand_written.set_up_replication(machines)
        hand_written.set_up_group(machines, **how)
        return machines

    return make
