"""What is no proper request: refused with a status of the client's own, and life goes on."""

import os
import socket
import time

import pytest

from support import processes
from support.paths import is_sanitized
from support.rest_client import RestClient, read_answer
from support.speed_limits import speed_limit
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

HOST = b"Host: a\r\n"
POST = b"POST /api/v1/auth/login HTTP/1.1\r\n" + HOST


def heads() -> list[bytes]:
    """Request lines and headers that no server should take."""
    lines = [
        b"\x00", b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", b"PRI * HTTP/2.0", b"SSH-2.0-x", b"GET", b"GET /", b"GET  / HTTP/1.1",
        b"GET /  HTTP/1.1", b" GET / HTTP/1.1", b"GET\t/ HTTP/1.1", b"G\x00T / HTTP/1.1", b"G(T / HTTP/1.1", b"GET / HTTP/1.1x",
        b"GET / HTTP/11", b"GET / HTTP/1.", b"GET / HTTP/x.1", b"GET / http/1.1", b"GET / HTTP/3.0", b"GET api HTTP/1.1", b"GET ../ HTTP/1.1",
        b"GET /%00 HTTP/1.1", b"GET /%0d%0aX:y HTTP/1.1", b"GET /%g0 HTTP/1.1", b"GET /% HTTP/1.1", b"GET /?%1 HTTP/1.1", b"GET /\xff HTTP/1.1",
        b"GET /\x7f HTTP/1.1", b"GET /#a HTTP/1.1", b"GET * HTTP/1.1", b"CONNECT a:1 HTTP/1.1", b"GET ftp://a/ HTTP/1.1",
        b"GET /" + b"a" * 9000 + b" HTTP/1.1", b"A" * 20000,
    ]  # fmt: skip
    fields = [
        b"", HOST + HOST, b"Host : a\r\n", b"Host\r\n", b" Host: a\r\n", HOST + b" folded\r\n", HOST + b"\tfolded: x\r\n", HOST + b": x\r\n",
        HOST + b"X\x00Y: z\r\n", HOST + b"X: y\x00z\r\n", HOST + b"X: y\rz\r\n", HOST + b"X: \x01\r\n", HOST + b"X Y: z\r\n", HOST + b"X[]: z\r\n",
        HOST + b"\xc3\xa4: z\r\n", HOST + b"X: " + b"y" * 17000 + b"\r\n", HOST + b"X: y\r\n" * 101, HOST + b"X: y\n", HOST + b"Expect: x\r\n",
    ]  # fmt: skip
    return [line + b"\r\n" + HOST + b"\r\n" for line in lines] + [b"GET / HTTP/1.1\r\n" + f + b"\r\n" for f in fields]


def bodies() -> list[bytes]:
    """Lengths that two servers could read differently, and chunks that are none."""
    chunked = b"Transfer-Encoding: chunked\r\n"
    fields = [
        b"Content-Length: 5\r\nContent-Length: 5\r\n\r\nabcde", b"Content-Length: 5\r\nContent-Length: 6\r\n\r\nabcdef",
        b"Content-Length: 5, 5\r\n\r\nabcde", b"Content-Length: -1\r\n\r\n", b"Content-Length: +5\r\n\r\nabcde", b"Content-Length: 0x5\r\n\r\nabcde",
        b"Content-Length: 5 5\r\n\r\nabcde", b"Content-Length: \r\n\r\n", b"Content-Length: five\r\n\r\n", b"Content-Length: 5.0\r\n\r\nabcde",
        b"Content-Length: 99999999999999999999999\r\n\r\n", b"Content-Length: 1048577\r\n\r\n", b"Content-Length: 5\r\n" + chunked + b"\r\n0\r\n\r\n",
        chunked + b"Content-Length: 5\r\n\r\n0\r\n\r\n", chunked + chunked + b"\r\n0\r\n\r\n", b"Transfer-Encoding: chunked, chunked\r\n\r\n0\r\n\r\n",
        b"Transfer-Encoding: xchunked\r\n\r\n0\r\n\r\n", b"Transfer-Encoding: identity\r\n\r\n", b"Transfer-Encoding: gzip, chunked\r\n\r\n",
        b"Transfer-Encoding : chunked\r\n\r\n0\r\n\r\n", b"Transfer-Encoding:\x0bchunked\r\n\r\n0\r\n\r\n", b"Transfer-Encoding: chunked\n\r\n0\r\n\r\n",
        chunked + b"\r\nx\r\n", chunked + b"\r\n-1\r\n", chunked + b"\r\n0x5\r\nabcde\r\n", chunked + b"\r\n 5\r\nabcde\r\n",
        chunked + b"\r\n5 \r\nabcde\r\n", chunked + b"\r\n5\nabcde\r\n", chunked + b"\r\n5\r\nabcdef\r\n", chunked + b"\r\n5\r\nabcd\r\n0\r\n\r\n",
        chunked + b"\r\nffffffffffffffff\r\n", chunked + b"\r\n100000000000000000\r\n", chunked + b"\r\n100001\r\n", chunked + b"\r\n\r\n",
        chunked + b"\r\n5;" + b"x" * 300 + b"\r\nabcde\r\n", chunked + b"\r\n0\r\nbad trailer\r\n\r\n", chunked + b"\r\n0\r\nX: " + b"y" * 17000 + b"\r\n\r\n",
    ]  # fmt: skip
    return [POST + f for f in fields]


def documents() -> list[bytes]:
    """Well-formed requests whose bodies are not the JSON that was asked for."""
    texts = [
        b"", b"{", b"}", b"[]", b"1", b"null", b'"x"', b"{'username': 1}", b'{"username"}', b'{"username": "a",}', b"{}", b"[" * 100000,
        b'{"a":' * 50000, b'{"username": "\xff", "password": "x"}', b'{"username": "\xed\xa0\x80", "password": "x"}', b"\xef\xbb\xbf{}",
        b'{"username": "a\x00", "password": "x"}', b'{"username": "a\\u0000", "password": 1}', b'{"username": "a", "username": "b", "password": "x"}',
        b'{"username": "a", "password": "x", "more": 1}', b'{"username": ["a"], "password": "x"}', b'{"username": "a", "password": null}',
        b'{"username": 1e999, "password": "x"}', b'{"username": NaN, "password": "x"}', b'{"username": "a", "password": "x"} x', b"\x00" * 100,
    ]  # fmt: skip
    return [POST + b"Content-Type: application/json\r\nContent-Length: %d\r\n\r\n" % len(t) + t for t in texts]


def test_each_is_refused_and_life_goes_on(balancer):
    rest = RestClient(balancer.rest_port)
    [restapi] = [pid for pid in processes.children(balancer.pid) if "restapi" in processes.command_line(pid)]
    requests = heads() + bodies() + documents()
    assert len(requests) >= 100
    for request in requests:
        # Whatever is hidden behind the first request must never be answered as a second one.
        answers = rest.raw(request + b"GET /api/v1/health/live HTTP/1.1\r\nHost: smuggled\r\n\r\n")
        assert answers, request[:200]
        assert 400 <= answers[0].status < 500 or answers[0].status in (501, 505), (request[:200], answers[0])
        assert answers[0].json.keys() == {"error", "code", "status"}, request[:200]
        if request not in documents():
            assert len(answers) == 1 and answers[0].headers["connection"] == "close", request[:200]
    assert rest.get("/api/v1/health/live").status == 200
    assert restapi in processes.children(balancer.pid), "the process has survived them all"


def test_random_bytes_do_no_harm(balancer):
    rest = RestClient(balancer.rest_port)
    for size in (1, 10, 1000, 30000):
        for answer in rest.raw(os.urandom(size) + b"\r\n\r\n"):
            assert answer.status >= 400
    assert rest.get("/api/v1/health/live").status == 200


@speed_limit(5)
def test_a_request_that_never_ends_is_given_up(make_balancer, limit):
    balancer = make_balancer(rest_api_timeout="1s")
    rest = RestClient(balancer.rest_port)
    with rest.connect() as slow, slow.makefile("rb") as stream:
        slow.sendall(b"GET / HTTP/1.1\r\nX: ")
        began = time.monotonic()
        slow.settimeout(0.1)
        # A byte now and then does not help.
        for _ in range(100):
            try:
                slow.sendall(b"x")
                if slow.recv(1, socket.MSG_PEEK) is not None:
                    break
            except TimeoutError:
                pass
        else:
            pytest.fail("no answer while bytes kept coming")
        slow.settimeout(10)
        answer = read_answer(stream)
        assert answer.status == 408 and answer.json["code"] == "timeout"
        assert time.monotonic() - began < limit


def test_slow_clients_keep_nobody_out(make_balancer):
    """More connections than there may be, none of which ever completes a request."""
    balancer = make_balancer(rest_api_max_connections=50)
    rest = RestClient(balancer.rest_port)
    slow = []
    try:
        for _ in range(200):
            slow.append(rest.connect())
            slow[-1].sendall(b"GET /api/v1/health HTTP/1.1\r\n")
        for _ in range(20):
            assert rest.get("/api/v1/health", timeout=5).status == 200
    finally:
        for connection in slow:
            connection.close()


def test_a_client_that_does_not_read_costs_little(balancer):
    rest = RestClient(balancer.rest_port)
    [restapi] = [pid for pid in processes.children(balancer.pid) if "restapi" in processes.command_line(pid)]
    before = processes.user_memory_bytes(restapi)
    with rest.connect() as greedy:
        greedy.settimeout(0.5)
        try:
            while True:
                greedy.sendall(rest.format("GET", "/metrics") * 100)
        except TimeoutError:
            pass  # it is not read from any more
        assert rest.get("/api/v1/health", timeout=5).status == 200
        assert is_sanitized() or processes.user_memory_bytes(restapi) - before < 8 << 20
    await_condition(lambda: rest.get("/api/v1/health").status == 200, 5, "and it goes on")
