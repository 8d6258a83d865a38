"""The member service, its client and join tokens, on loopback.

Threads take the place of systemd's socket and of the server service. `openssl s_client` is a caller that can send anything; it also
shows that the keys and the messages are what other releases expect.
"""

import contextlib
import hashlib
import hmac
import os
import pwd
import queue
import re
import socket
import subprocess
import threading
import time

import pytest

from support.paths import pgbalancer_binary
from support.ports import free_port
from support.waiting import PATIENCE, await_condition

pytestmark = pytest.mark.pooler_only

KEY = "the key of the tests' own site, long enough"
DEADLINE = 20 * PATIENCE


def member_key(key: str = KEY, caller: int = 0, called: int = 1, scheme: str = "pgbalancer-member/1") -> tuple[str, bytes]:
    root = hashlib.pbkdf2_hmac("sha256", key.encode(), b"pgbalancer/1 wd_authkey", 10000)
    name = f"{scheme} {hmac.digest(root, b'name' + bytes([1]), 'sha256')[:4].hex()} {caller} {called}"
    return name, hmac.digest(root, name.encode() + b"\1", "sha256")


def token_key(token: str) -> tuple[str, bytes]:
    identifier, secret = token.split(".")
    name = f"pgbalancer-join/1 {identifier}"
    return name, hmac.digest(secret.encode(), name.encode() + b"\1", "sha256")


def frame(message: bytes) -> bytes:
    return len(message).to_bytes(4, "big") + message


def server_request(action: str = "restart", *values: str) -> bytes:
    return frame("\0".join(["server\n\npgbalancer-server 1", action, "PGBALANCER_NODE_NUMBER=1", *values, ""]).encode())


class Member:
    """Member 1 of a site of three, whose pgbalancer does not run. `calls` has the connections to its server service."""

    def __init__(self, folder):
        self.folder = folder
        self.port = free_port()
        self.file = self.configure("member", 1)
        self.calls = queue.Queue()
        self.services: list[subprocess.Popen] = []
        self.log = folder / "log"
        self.log.touch()
        self._listener = socket.create_server(("127.0.0.1", self.port))
        self.server_service = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.server_service.bind(str(folder / "server"))
        self.server_service.listen()
        self._accept(self._listener, self._start_service)
        self._accept(self.server_service, self.calls.put)

    def configure(self, name: str, number: int, **settings):
        (self.folder / name).mkdir(exist_ok=True)
        lines = {"use_watchdog": "on", "wd_authkey": KEY.replace("'", "''"), "pgbalancer_node_id": number, "wd_service_port": self.port,
                 "work_dir": self.folder / name}
        for n in range(3):
            lines |= {f"hostname{n}": "127.0.0.1", f"wd_port{n}": 1 + n, f"backend_hostname{n}": "127.0.0.1", f"backend_port{n}": 4 + n,
                      f"backend_member{n}": n, f"backend_data_directory{n}": f"/{name}/{n}"}
        file = self.folder / f"{name}.conf"
        file.write_text("".join(f"{key} = '{value}'\n" for key, value in (lines | settings).items()))
        file.chmod(0o600)
        return file

    @staticmethod
    def _accept(listener, handle):
        def run():
            with contextlib.suppress(OSError):
                while True:
                    handle(listener.accept()[0])

        threading.Thread(target=run, daemon=True).start()

    def _start_service(self, connection):
        with connection, open(self.log, "a") as log:
            self.services.append(subprocess.Popen([pgbalancer_binary(), "-f", self.file, "member-service"], stdin=connection, stdout=log,
                                                  stderr=log, env={"PGBALANCER_SERVER_SOCKET": str(self.folder / "server")}))

    def request(self, action: str, settings: dict | None = None, **variables: str) -> subprocess.Popen:
        """Starts `member-request` as member 0."""
        environment = {"PGBALANCER_CONFIG_FILE": str(self.configure("caller", 0, **settings or {})), "PGBALANCER_NODE_MEMBER": "1",
                       "PGBALANCER_NODE_NUMBER": "1"}
        return subprocess.Popen([pgbalancer_binary(), "member-request", action], env=environment | variables, text=True,
                                stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def next_call(self) -> tuple[socket.socket, list[str]]:
        call = self.calls.get(timeout=DEADLINE)
        call.settimeout(DEADLINE)
        return call, call.recv(65536).decode().split("\0")

    def send(self, key: tuple[str, bytes], data: bytes) -> subprocess.CompletedProcess:
        """Returns when the service has closed the connection. `stdout` is empty unless the service has accepted the key."""
        return subprocess.run(["openssl", "s_client", "-quiet", "-tls1_3", "-connect", f"127.0.0.1:{self.port}",
                               "-psk_identity", key[0], "-psk", key[1].hex()], input=data, capture_output=True, timeout=DEADLINE)

    def token(self, *words: str) -> subprocess.CompletedProcess:
        return subprocess.run([pgbalancer_binary(), "-f", self.file, "token", *words], capture_output=True, text=True, timeout=DEADLINE)

    def close(self) -> list[int]:
        for listener in (self._listener, self.server_service):
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()
        return [service.wait(DEADLINE) for service in self.services]


@pytest.fixture
def member(session_directory):
    member = Member(session_directory.make("member"))
    yield member
    exit_codes = member.close()
    assert member.calls.empty(), "an unexpected request has reached the server service"
    assert not any(exit_codes), "systemd would log a failed unit"


def outcome(client: subprocess.Popen) -> tuple[int, str]:
    output = client.communicate(timeout=DEADLINE)[0]
    return client.returncode, output


def test_output_and_exit_code_come_back_as_they_arise(member):
    password = "a'b\"c $(touch x) `y`; \\n"
    client = member.request("recover", PGPASSWORD=password, PGBALANCER_NODE_DIRECTORY="/elsewhere", PGBALANCER_SERVER_BINDIR="/evil")
    call, request = member.next_call()
    with call:
        call.send(b"line copying")
        assert client.stdout.readline() == "copying\n"
        call.send(b"exit 7")
    assert outcome(client) == (7, "")
    assert request == ["pgbalancer-server 1", "recover", "PGBALANCER_NODE_DIRECTORY=/member/1", "PGBALANCER_NODE_NUMBER=1",
                       f"PGPASSWORD={password}", ""]
    assert member.log.read_text() == "request of member 0 at 127.0.0.1: recover node 1\n"


def test_the_action_ends_when_the_caller_dies(member):
    client = member.request("recover")
    call, _ = member.next_call()
    client.kill()
    client.communicate()
    with call:
        assert call.recv(1) == b""


def test_an_action_without_a_result_fails(member):
    client = member.request("stop")
    member.next_call()[0].close()
    status, output = outcome(client)
    assert status == 1 and "ended without a result" in output


@pytest.mark.parametrize("changed", ["caller", "service"])
def test_requests_work_while_the_key_is_changed(member, changed):
    keys = {"wd_authkey": "the new key of the site, which is long enough", "wd_former_authkey": KEY.replace("'", "''")}
    member.configure("member", 1, **keys if changed == "service" else {})
    client = member.request("restart", keys if changed == "caller" else None)
    with member.next_call()[0] as call:
        call.send(b"exit 0")
    assert outcome(client) == (0, "")


def test_requests_work_despite_a_mistake_in_the_file_unless_it_concerns_the_key(member):
    mistakes = {"max_pool": "many", "max_pol": 8}
    member.configure("member", 1, **mistakes)
    client = member.request("restart", mistakes)
    with member.next_call()[0] as call:
        call.send(b"exit 0")
    assert outcome(client) == (0, "")

    for key in "", "short":
        member.configure("member", 1, wd_authkey=key, **mistakes)
        assert member.send(member_key(key), server_request()).stdout == b""


def test_a_removed_machine_does_not_start(member):
    (member.folder / "member/removed").touch()
    start = subprocess.run([pgbalancer_binary(), "-n", "-f", member.file], capture_output=True, text=True, timeout=DEADLINE)
    assert start.returncode == 2 and "was removed from its site" in start.stderr  # the unit does not restart after this code


def test_check_reports_what_keeps_a_request_from_the_server(member):
    cases = [({"wd_service_port": free_port()}, {}, "Connection refused"),
             ({"wd_authkey": "another key, which is long enough too"}, {}, "127.0.0.1 has a different wd_authkey"),
             ({}, {"PGBALANCER_NODE_MEMBER": "5"}, "hostname5 is not set"),
             ({}, {"PGBALANCER_NODE_MEMBER": "2"}, "the request for member 2 has reached member 1"),
             ({}, {"PGBALANCER_NODE_NUMBER": "0"}, "the node does not run on its machine"),
             ({}, {"PGBALANCER_NODE_NUMBER": ""}, "the node does not run on its machine"),
             ({"pgbalancer_node_id": 3, "hostname3": "127.0.0.1"}, {}, "member 3 is not part of the site")]
    for settings, variables, expected in cases:
        status, output = outcome(member.request("check", settings, **variables))
        name, problem, remedy = output.removesuffix("\n").split("\t")
        assert (status, name) == (0, "access") and expected in problem and remedy
        assert outcome(member.request("fence", settings, **variables)) == (1, f"{problem}; to fix this: {remedy}\n")


def test_a_machine_that_does_not_answer_is_given_up_quickly(member):
    with socket.create_server(("127.0.0.1", 0), backlog=0) as full, socket.create_connection(full.getsockname()):
        began = time.monotonic()
        status, output = outcome(member.request("fence", {"wd_service_port": full.getsockname()[1]}))
    assert status == 1 and "could not connect" in output and "timed out" in output
    assert time.monotonic() - began < 2 + 2 * PATIENCE


def test_strangers_learn_nothing_and_are_not_logged(member):
    token = member.token().stdout.split()[-1]
    name, key = member_key()
    wrong = [member_key("another key"), (name, bytes(32)), member_key(scheme="pgbalancer/1"), (name, member_key(scheme="pgbalancer/1")[1]),
             token_key(token[:7] + "0" * 32), token_key("000000" + token[6:]), (token_key(token)[0], key), (name, token_key(token)[1])]
    answers = [member.send(key, server_request()) for key in wrong]
    assert [answer.stdout for answer in answers] == [b""] * len(wrong)
    assert len({re.search(rb"alert number \d+", answer.stderr)[0] for answer in answers}) == 1

    for data in (b"", b"\x16\x03\x01\x40\x00", b"GET / HTTP/1.0\r\n\r\n", server_request()):
        with socket.create_connection(("127.0.0.1", member.port), timeout=DEADLINE) as stranger, stranger.makefile("rb") as answer:
            stranger.sendall(data)
            assert answer.read()[:1] in (b"", b"\x15")  # at most an alert
    assert member.log.read_text() == ""


def test_bad_requests_of_a_member_are_refused(member):
    for data, expected in [((1 << 20).to_bytes(4, "big"), b"a message of more than 65536 bytes"),
                           (frame(b""), b"does not know the request"),
                           (frame(b'{"join":1,"request":{"admits":false,"name":"db2","host":"192.0.2.12"}}'), b"does not know the request"),
                           (frame(b"server\n"), b"incomplete"),
                           (server_request("sh -c id"), b"the action must be"),
                           (server_request("recover", "PGBALANCER_PRIMARY_HOST=db1;id"), b"PGBALANCER_PRIMARY_HOST must be"),
                           (server_request("admit", "PGBALANCER_MEMBER_HOSTS=all trust"), b"PGBALANCER_MEMBER_HOSTS must be"),
                           (server_request("admit", "PGBALANCER_MEMBER_HOSTS=db1\r"), b"PGBALANCER_MEMBER_HOSTS must be"),
                           (server_request("stop", "PGBALANCER_NODE_NUMBER=0"), b"twice")]:
        answer = member.send(member_key(), data).stdout
        assert expected in answer and answer.endswith(frame(b"exit 1"))


def test_a_token_is_answered_until_it_ends_but_requests_no_action(member):
    def is_accepted(token: str) -> bool:
        return member.send(token_key(token), server_request()).stdout != b""

    lasting, revoked, brief = (member.token(*words).stdout for words in ([], [], ["--lifetime=1s"]))
    assert re.fullmatch(r"pgbalancer join 127\.0\.0\.1 [0-9a-f]{6}\.[0-9a-f]{32}\n", lasting)
    lasting, revoked, brief = (command.split()[-1] for command in (lasting, revoked, brief))
    assert is_accepted(revoked)
    assert member.token("revoke", revoked[:6]).returncode == 0
    await_condition(lambda: brief[:6] not in member.token("list").stdout)
    assert [is_accepted(token) for token in (lasting, lasting, revoked, brief)] == [True, True, False, False]

    for kind in (b"leave\n", b"remove\nonly_plan 0\n"):
        member.send(token_key(lasting), frame(kind))
    assert not (member.folder / "member/removed").exists()

    listed = member.token("list").stdout
    assert [line.split()[0] for line in listed.splitlines()] == ["ID", lasting[:6]]
    assert lasting[7:] not in listed + member.log.read_text()
    assert member.token("revoke", brief).returncode == 1
    for words in (["--lifetime=0"], ["--lifetime=8d"], ["--lifetime=soon"], ["revoke"], ["list", "--lifetime=1h"], ["--all"]):
        assert member.token(*words).returncode == 2


def test_the_file_of_tokens_is_private_and_keeps_its_format(member):
    file = member.folder / "member/join_tokens"
    owner = pwd.getpwnam("nobody").pw_uid if os.geteuid() == 0 else os.geteuid()
    member.folder.chmod(0o755)
    os.chown(file.parent, owner, -1)
    assert member.token().returncode == 0
    assert (file.stat().st_uid, file.stat().st_mode & 0o777) == (owner, 0o600)

    file.write_text(f"pgbalancer join tokens 1\n0000aa.{'a' * 32} 1000000\n0000bb.{'b' * 32} 4102444800000000\n")
    assert "0000bb  2100-01-01T00:00:00Z" in member.token("list").stdout
    member.token()
    assert "0000aa" not in file.read_text() and "0000bb" in file.read_text()

    file.write_text("pgbalancer join tokens 2\n")
    assert "from a later release" in member.token().stderr
