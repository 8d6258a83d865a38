"""How bctl waits for what takes long: what it shows meanwhile, when it gives up, and what it has sent."""

import json

import pytest

from support.bctl import Bctl
from support.fake_api import FakeApi, json_answer

pytestmark = pytest.mark.pooler_only

DONE, FAILED, USAGE, NO_ANSWER, NOT_FOUND, CONFLICT, NOT_UNDERSTOOD = 0, 1, 2, 3, 5, 6, 7

PHASES = [(10, "holding new transactions"), (10, "holding new transactions"), (60, "promoting")]


@pytest.fixture
def bctl(tmp_path):
    return Bctl(tmp_path)


def answers(*bodies):
    """Each POST begins operation 7, and each question about it gets the next body, the last one again and again."""
    left = list(bodies)

    def answer(request) -> bytes:
        if request.command == "POST":
            return json_answer('{"status": "begun", "operation_id": 7, "message": "begun"}')
        assert request.path == "/api/v1/operations/7"
        return json_answer(json.dumps(left.pop(0) if len(left) > 1 else left[0]))

    return answer


def running(percent: int, phase: str) -> dict:
    return {"status": "running", "percent": percent, "phase": phase, "message": ""}


def test_progress_in_a_pipe_is_a_line_for_each_phase(bctl):
    with FakeApi(answers(*(running(*phase) for phase in PHASES), {"status": "succeeded", "message": "it is"})) as api:
        done = bctl("-p", api.port, "nodes", "promote", 1, "--force")
    assert (done.code, done.out) == (DONE, "it is\n")
    assert done.err == "holding new transactions\npromoting\n"
    assert (api.requests[0].path, json.loads(api.requests[0].body)) == ("/api/v1/nodes/1/promote?keep_commits=false", {"force": True})


def test_progress_on_a_terminal_is_one_line(bctl):
    with FakeApi(answers(*(running(*phase) for phase in PHASES), {"status": "succeeded", "message": "it is"})) as api:
        done = bctl.on_terminal("-p", api.port, "nodes", "recover", 1)
    assert done.code == DONE
    assert done.out == "\r10 % holding new transactions\x1b[K\r60 % promoting\x1b[K\r\x1b[Kit is\r\n"


def test_what_has_failed_is_an_error(bctl):
    with FakeApi(answers(running(5, "x"), {"status": "failed", "message": "the disk is full"})) as api:
        done = bctl("-p", api.port, "nodes", "recover", 1)
    assert (done.code, done.out) == (FAILED, "") and done.err == "x\nbctl: the disk is full\n"


def test_it_waits_no_longer_than_it_is_told(bctl):
    with FakeApi(answers(running(5, "x"))) as api:
        given_up = bctl("-p", api.port, "nodes", "promote", 1, "--wait=1")
        at_once = bctl("-p", api.port, "nodes", "promote", 1, "--wait=0")
    assert given_up.code == NO_ANSWER and "is still running" in given_up.err
    assert (at_once.code, at_once.out, at_once.err) == (DONE, "begun\n", "")


@pytest.mark.parametrize("body", [{}, {"status": 5}, []])
def test_an_operation_that_makes_no_sense(bctl, body):
    with FakeApi(answers(body)) as api:
        assert bctl("-p", api.port, "nodes", "promote", 1).code == NOT_UNDERSTOOD


def test_drain_returns_when_nothing_uses_the_server(bctl):
    left = [3, 2, 2, 0]

    def answer(request) -> bytes:
        if request.command == "POST":
            return json_answer('{"message": "draining"}')
        active = left.pop(0)
        return json_answer(json.dumps({"status": "draining" if active else "detached", "connections": {"active": active}}))

    with FakeApi(answer) as api:
        done = bctl("-p", api.port, "nodes", "drain", 2, "--seconds=5")
    assert (done.code, done.out) == (DONE, "node 2 is detached\n")
    assert done.err == "draining: 3 connections in use\ndraining: 2 connections in use\n"
    assert json.loads(api.requests[0].body) == {"drain_seconds": 5}


def test_drain_that_somebody_undoes(bctl):
    left = ["draining", "draining", "up"]

    def answer(request) -> bytes:
        return json_answer('{"message": "draining"}' if request.command == "POST" else json.dumps({"status": left.pop(0)}))

    with FakeApi(answer) as api:
        done = bctl("-p", api.port, "nodes", "drain", 2)
    assert (done.code, done.out) == (CONFLICT, "") and "node 2 is up" in done.err


def test_values_reach_the_api_as_they_were_written(bctl):
    with FakeApi(json_answer('{"message": "ok"}')) as api:
        sent = [
            (("nodes", "weight", 1, 2.5), "POST", "/api/v1/nodes/1/weight", {"weight": 2.5}),
            (("nodes", "detach", 1, "--seconds=3"), "POST", "/api/v1/nodes/1/detach", {"force": False, "drain_seconds": 3}),
            (("nodes", "attach", "a/../b"), "POST", "/api/v1/nodes/a%2F..%2Fb/attach?keep_commits=true", {"force": False}),
            (("config", "set", "pool_mode", "é\"'"), "PATCH", "/api/v1/config", {"pool_mode": "é\"'"}),
            (("config", "set", "--reset", "pool_mode"), "PATCH", "/api/v1/config", {"pool_mode": None}),
            (("stop", "--mode=fast"), "POST", "/api/v1/control/stop", {"mode": "fast"}),
            (("resume",), "POST", "/api/v1/control/resume", None),
            (("apikey", "revoke", "ci"), "DELETE", "/api/v1/auth/keys/ci", None),
        ]
        for arguments, method, path, body in sent:
            assert bctl("-p", api.port, *arguments).code == DONE, arguments
            request = api.requests[-1]
            assert (request.command, request.path) == (method, path)
            assert (json.loads(request.body) if request.body else None) == body
            assert request.headers["Content-Type"] == ("application/json" if body else None)


@pytest.mark.parametrize(
    "command, option",
    [("promote", "at"), ("restart", "at"), ("restart", "if-role"), ("restart", "if-older-than")],
)
def test_a_condition_that_is_not_utf8_is_not_left_out(bctl, command, option):
    """The API must see the value to refuse it. Without the condition, the operation would run at once."""
    with FakeApi(json_answer('{"error": "invalid value"}', "400 Bad Request")) as api:
        done = bctl("-p", api.port, "nodes", command, 1, f"--{option}=1\udcff")  # the byte 0xff
    (request,) = api.requests
    assert json.loads(request.body or "{}").get(option.replace("-", "_")) == "1\ufffd"
    assert done.code == USAGE
