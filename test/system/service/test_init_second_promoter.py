"""Only one pgbalancer promotes standbys, however often and wherever `pgbalancer init` runs."""

import pytest

from support.installation import Installation
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

INSTANCES = "SELECT count(*) FROM pg_stat_activity WHERE application_name ~ '^pgbalancer defaults'"
TWO_PROMOTERS = "promotes standbys too"


@pytest.fixture
def second(session_directory):
    made = Installation(session_directory.make("second"))
    yield made
    made.run("stop", "-m", "fast")
    made.conf.unlink()


def init(installation, *arguments: str) -> str:
    done = installation.init(*arguments)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def await_forecast(installation, text: str) -> None:
    await_condition(lambda: text in installation.run("ctl", "forecast").stdout, 30, text)


def await_instances(servers, count: int) -> None:
    await_condition(lambda: servers.primary.scalar(INSTANCES) == count, 30, f"{count} instances")


def test_a_second_init_leaves_failover_to_a_stopped_first_until_it_takes_over(installation, second, servers):
    init(installation, "--no-start", servers.uri())
    said = init(second, servers.uri())
    assert "off here" in said and str(installation.conf) in said and "one group" in said and "--take-over" in said, said
    await_forecast(second, "automatic failover is off")
    assert second.query("SELECT current_user") == [("app",)]
    assert "Failover   on" not in init(second, servers.uri())

    # The first has kept its roles and its failover.
    said = init(installation)
    assert "Failover   on" in said and TWO_PROMOTERS not in said, said
    await_forecast(installation, "node 1 would be promoted")
    await_instances(servers, 2)
    refused = second.init("--take-over", servers.uri())
    assert refused.returncode == 1 and "is running" in refused.stderr

    installation.run("stop", "-m", "fast")
    await_instances(servers, 1)
    said = init(second, "--take-over", servers.uri())
    assert "Failover   on" in said and TWO_PROMOTERS not in said, said
    await_forecast(second, "node 1 would be promoted")

    # The first is not gone after all.
    assert installation.run("check", "--online").stderr.count(TWO_PROMOTERS) == 1
    second.run("stop", "-m", "fast")
    await_instances(servers, 0)
    assert f"({second.conf}) {TWO_PROMOTERS}" in installation.run("check", "--online").stderr
    init(second, "--no-start", "--no-failover")
    assert TWO_PROMOTERS not in installation.run("check", "--online").stderr


def test_a_running_promoter_needs_no_record(installation, second, servers):
    """As after a setup by hand, or by an older release."""
    init(installation, "--role=unrecorded", servers.uri())
    servers.primary.query("COMMENT ON ROLE unrecorded_admin IS NULL")
    await_instances(servers, 1)
    said = init(second, "--no-start", "--role=unrecorded", servers.uri())
    assert "off here" in said and f":{installation.port}" in said and "Roles      unrecorded2\n" in said, said
    assert "cluster_admin" not in second.conf.read_text()
    assert installation.run("check", "--online").returncode == 0


@pytest.mark.parametrize(
    "arguments, message",
    [
        ("--address=192.0.2.100", "need --cluster"),
        ("--cluster --address=192.0.2.100/24", "without a prefix length"),
        ("--cluster --address=", "needs a value"),
        ("--cluster postgresql://db1", "cannot be used with a connection string"),
        ("--cluster --no-failover", "cannot be used with --no-failover"),
        ("--take-over --no-failover", "cannot be used with --no-failover"),
    ],
)
def test_options_that_do_not_fit_together_are_refused(installation, arguments, message):
    refused = installation.run("init", *arguments.split())
    assert refused.returncode == 2 and message in refused.stderr, refused.stderr
