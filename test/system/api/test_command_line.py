"""What a person at the keyboard gets from `pgbalancer` and `bctl`: a suggestion for a wrong word, and output that fits the terminal."""

import subprocess

import pytest

from support.bctl import Bctl, binary
from support.paths import pgbalancer_binary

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
