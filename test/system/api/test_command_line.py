"""What a person at the keyboard gets from `pgbalancer` and `bctl`: a suggestion for a wrong word, and output that fits the terminal."""

import re
import subprocess

import pytest

from support.bctl import Bctl, Ctl, binary
from support.paths import pgbalancer_binary
from support.ports import free_port
from support.raw_client import connected
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

USAGE = 2

SUGGESTIONS = {
    "bctl stauts": 'did you mean "bctl status"?',
    "bctl help stauts": '"bctl status"',
    "bctl pools": '"bctl pool list"',
    "bctl pools stats": '"bctl pool stats"',
    "bctl node recovr 0": '"bctl nodes recover"',
    "bctl recovr 0": '"bctl nodes recover"',
    "bctl members": '"bctl watchdog members"',
    "bctl failover": '"bctl switchover"',
    "bctl sessions murder 1": "use one of: list, cancel, end",
    "bctl check": '"pgbalancer check"',
    "bctl nodes recover 0 --froce": '"--force"',
    "bctl nodes --follow": 'option --follow is not valid for "nodes list"',
    "bctl -h db1 nodes": '"bctl -H db1"',
    "pgbalancer restart": '"pgbalancer upgrade --renew"',
    "pgbalancer restrat": '"pgbalancer upgrade --renew"',
    "pgbalancer start": "without a command",
    "pgbalancer stauts": '"pgbalancer status"',
    "pgbalancer nodes recover 0": '"bctl nodes recover"',
    "pgbalancer top": '"bctl top"',
    "pgbalancer ctl stauts": '"pgbalancer ctl status"',
    "pgbalancer init --no-falover": '"--no-failover"',
    "pgbalancer import --accept x y": '"--accept=..."',
    "pgbalancer check -h db1": '"pgbalancer init -h HOST"',
}


def run(line: str) -> subprocess.CompletedProcess:
    program, *words = line.split()
    return subprocess.run([binary() if program == "bctl" else pgbalancer_binary(), *words], capture_output=True, text=True)


def test_a_wrong_word_gets_a_suggestion():
    results = {line: run(line) for line in SUGGESTIONS}
    assert {line: done.stderr for line, done in results.items() if done.returncode != USAGE or SUGGESTIONS[line] not in done.stderr} == {}
    for line in "bctl dance", "pgbalancer dance", "bctl --dance":
        assert run(line).stderr.splitlines()[0].rstrip('"').endswith("dance")


def test_h_without_a_host_shows_the_help():
    for line in "pgbalancer init -h", "pgbalancer init -h --yes", "pgbalancer init db1 -h", "pgbalancer -h stop", "bctl -h recover":
        done = run(line)
        assert (done.returncode, done.stderr) == (0, "") and "--" in done.stdout, line


def test_a_mistyped_parameter_gets_a_suggestion(make_balancer, tmp_path):
    assert 'did you mean "max_pool"?' in Bctl(tmp_path, "-p", make_balancer().rest_port)("config", "get", "max_pol").err


@pytest.mark.parametrize("tool", [Bctl, Ctl])
def test_the_help_fits_one_screen_and_leads_to_every_command(tool, tmp_path):
    program = tool(tmp_path)
    short, full = program.on_terminal("--help").text, program("--help").out
    assert len(short.splitlines()) < 24 and max(map(len, short.splitlines())) <= 80, short
    assert set(re.findall(r"(?m)^  ([a-z]+)", full)) <= set(re.findall(r"[a-z]+", short))
    assert program.on_terminal("help").text == full


def test_tables_fit_the_terminal_and_lose_nothing(make_balancer, cluster, stack, tmp_path):
    host = cluster.primary.host
    balancer = make_balancer(backends=[(host, cluster.primary.port), (host, free_port())])
    bctl, ctl = (tool(tmp_path, "-f", balancer.conf_path) for tool in (Bctl, Ctl))
    await_condition(lambda: "Connection refused" in bctl("nodes").out)
    stack.enter_context(connected(balancer, application_name="a" * 63)).query(f"SELECT {'now(), ' * 30} 1 AS the_end")
    await_condition(lambda: "the_end" in bctl("top").out)
    expected = [
        (bctl, "nodes", "refused"), (bctl, "nodes info 1", "refused"), (bctl, "health", "refused"), (bctl, "events", "refused"),
        (bctl, "sessions", "the_end"), (bctl, "top", "the_end"), (bctl, "config show", "max_pool"), (bctl, "forecast", "down"),
        (ctl, "nodes", "refused"),
    ]  # fmt: skip
    for columns in 40, 80, 160:
        for tool, command, word in expected:
            shown = tool.on_terminal(*command.split(), columns=columns).text
            assert max(map(len, shown.splitlines())) <= columns and word in shown, shown

    narrow, wide = (bctl.on_terminal("nodes", columns=columns).text for columns in (80, 500))
    assert re.match("ID +HOST +PORT +ROLE +STATUS", narrow) and "TAKES WRITES: yes" in narrow and "\n    REMARK: connection" in narrow
    assert len(wide.splitlines()) == 3 and wide == bctl("-F", "table", "nodes").out
    assert [len(line.split("\t")) for line in bctl.on_terminal("-F", "plain", "nodes", columns=40).text.splitlines()] == [14, 14]
