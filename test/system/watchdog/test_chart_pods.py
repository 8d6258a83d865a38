"""One pod of the Helm chart, without a superuser: its probes, its metrics and its Secret."""

import hashlib
import os
import re
import signal
import time

import psycopg
import pytest

from support.alerts import assert_no_alerts
from support.chart import MONITORING, Pod, guide, prepare_server, render, unverified_tls
from support.credentials import bearer
from support.ports import free_port
from support.postgres import HOST
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

OPTIONS, SECRET = guide()
LOOKUP = ["--set=login.user=pgbalancer"]
MOUNT = "/etc/pgbalancer/login"


@pytest.fixture(scope="module")
def primary(pair):
    prepare_server(pair.primary)
    pair.primary.query("CREATE VIEW passwords AS SELECT rolname, rolpassword FROM pg_authid; GRANT SELECT ON passwords TO pgbalancer")
    return pair.primary


@pytest.fixture
def start(session_directory, pair, primary, stack):
    def start(options=OPTIONS, secret=None, port=primary.port, nodes=2, **parameters) -> Pod:
        servers = [{"host": HOST, "port": port, "weight": 0}, {"host": HOST, "port": pair.standbys[0].port, "manyServers": True}]
        objects = render(*options, servers=servers[:nodes], parameters=parameters)
        pod = Pod(objects, session_directory.make("pod"), **SECRET | (secret or {}))
        stack.callback(pod.stop)
        await_condition(lambda: pod.passes("livenessProbe"), 20, "the pod lives")
        return pod

    return start


def ready(pod: Pod) -> Pod:
    await_condition(lambda: pod.passes("readinessProbe"), 20, "the pod is ready")
    return pod


def admits(pod: Pod, **login) -> bool:
    try:
        with pod.connect(**login) as client:
            return bool(client.execute("SELECT txid_current()"))
    except psycopg.OperationalError:
        return False


def reports_bad_file(pod: Pod) -> bool:
    return "cannot be used" in RestClient(pod.rest_port).get("/api/v1/health").json["reason"]


def assert_rejected(pod: Pod, message: str, **secret: str) -> None:
    known = len(pod.log_text())
    pod.mount(**secret)
    await_condition(lambda: message in pod.log_text()[known:] and reports_bad_file(pod), 10, message)
    assert admits(pod) and pod.passes("readinessProbe")


def test_only_a_pod_that_can_serve_becomes_ready(start):
    useless = [start(secret={"password": "wrong"}), start(secret={"users": "app:TEXTwrong"}), start(port=free_port()), start(LOOKUP)]
    good = ready(start())
    assert admits(good)
    assert_no_alerts(good.rest_port)
    assert [pod.passes("readinessProbe") for pod in useless] == [False] * 4
    for pod in useless[:2]:
        pod.mount(**SECRET)
    assert all(admits(ready(pod)) for pod in useless[:2])


@pytest.mark.parametrize("second_user", ["", "\nother:TEXTother-secret"], ids=["alone", "beside_a_working_user"])
def test_a_new_pod_reports_a_wrong_password_until_it_is_corrected(start, second_user):
    pod = start(secret={"users": "app:TEXTwrong" + second_user}, nodes=1)
    api = RestClient(pod.rest_port)
    await_condition(lambda: "refuses a password" in api.get("/api/v1/health").json["reason"], 10, "the health names the fault")
    assert 'refuses the password of "app"\n' in pod.log_text()
    await_condition(lambda: pod.passes("readinessProbe") == bool(second_user))
    pod.mount(users=SECRET["users"] + second_user)
    await_condition(lambda: api.get("/api/v1/health").json["status"] == "ok" and admits(ready(pod)), 15, "the fault is over")


def test_a_pod_is_ready_as_long_as_its_clients_can_wait(start, primary, stack):
    patient, hasty = map(ready, [start(nodes=1), start(nodes=1, failover_hold_timeout=2)])
    primary.stop()
    stack.callback(primary.start)
    await_condition(lambda: not hasty.passes("readinessProbe"), what="the wait is over")
    assert patient.passes("readinessProbe") and RestClient(patient.rest_port).get("/api/v1/health/ready").status == 503


def test_a_changed_password_applies_once_the_server_accepts_it(start, primary, stack):
    pod = ready(start(LOOKUP, nodes=1, auth_query="SELECT * FROM public.passwords WHERE rolname = $1"))
    assert_rejected(pod, "the file is empty", password="")
    assert_rejected(pod, 'refuses the new password of user "pgbalancer"', password="second")
    stack.callback(primary.query, "ALTER ROLE pgbalancer PASSWORD 'PASSWORD'")
    primary.query("ALTER ROLE pgbalancer PASSWORD 'second'")
    primary.query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'pgbalancer'")
    await_condition(lambda: not reports_bad_file(pod) and admits(pod, user="other", password="other-secret"), 10, "another user's login")


def test_whole_certificates_and_user_lists_apply_and_half_ones_do_not(start, authority):
    def files(name: str, address: str) -> dict[str, str]:
        return dict(zip(("crt", "key"), (path.read_text() for path in authority.sign(name, address=address))))

    old, new = files("old", "192.0.2.1"), files("new", HOST)
    verified = {"sslmode": "verify-full", "sslrootcert": authority.certificate}
    pod = ready(start(secret=old, ssl="require", ssl_cert=f"{MOUNT}/crt", ssl_key=f"{MOUNT}/key"))
    assert_rejected(pod, "/crt", crt=new["crt"][:200])
    assert_rejected(pod, 'refuses the new password of user "app"', users=SECRET["users"][:-3])
    assert not admits(pod, **verified)
    pod.mount(**new, users="other:TEXTother-secret")
    await_condition(lambda: admits(pod, user="other", password="other-secret", **verified), 10, "the new files apply")
    await_condition(lambda: not admits(pod) and not reports_bad_file(pod))


def test_a_refused_user_delays_neither_a_certificate_nor_the_monitoring_password(start, primary, authority, stack):
    old, new = (dict(zip(("crt", "key"), (path.read_text() for path in authority.sign(at, address=at)))) for at in ("192.0.2.1", HOST))
    pod = ready(start(secret=old, nodes=1, ssl="require", ssl_cert=f"{MOUNT}/crt", ssl_key=f"{MOUNT}/key"))
    stack.callback(primary.query, "ALTER ROLE pgbalancer PASSWORD 'PASSWORD'")
    primary.query("ALTER ROLE pgbalancer PASSWORD 'second'")
    await_condition(lambda: "is refused" in pod.log_text(), 20)
    pod.mount(**new, password="second", users="app:TEXTwrong")
    await_condition(lambda: admits(pod, sslmode="verify-full", sslrootcert=authority.certificate), 10, "the certificate applies")
    await_condition(lambda: "works again" in pod.log_text() and reports_bad_file(pod), 10, "the password applies")


@pytest.mark.parametrize("users", ["app:TEXTwrong", "app"], ids=["refused", "malformed"])
def test_a_new_worker_gets_the_user_list_in_force(start, users):
    pod = ready(start(nodes=1, num_init_children=1, log_connections=True))
    assert_rejected(pod, "", users=users)
    os.kill(int(re.search(r"\[(\d+)\] worker 0 ", pod.log_text())[1]), signal.SIGKILL)
    await_condition(lambda: "was killed" in pod.log_text() and admits(pod), 10, "the old password works")


@pytest.mark.long
def test_a_refused_password_is_tried_less_often_and_is_not_applied_in_an_outage(start, primary):
    def seconds_to_next_try() -> float:
        known, began = len(primary.log_text()), time.monotonic()
        await_condition(lambda: 'authentication failed for user "app"' in primary.log_text()[known:], 10, "another try")
        return time.monotonic() - began

    pod = ready(start(nodes=1, failover_hold_timeout=4))
    assert_rejected(pod, "refuses the new password", users="app:TEXTwrong")
    primary.stop()
    try:
        await_condition(lambda: not pod.passes("readinessProbe"), 30, "the outage is long")
    finally:
        primary.start()
    assert admits(ready(pod)) and reports_bad_file(pod)
    await_condition(lambda: seconds_to_next_try() > 3.5, 30, "the tries are seconds apart")


def test_probes_and_prometheus_follow_https_and_authentication(start, authority):
    certificate, key = authority.sign("api")
    parameters = {"rest_api_auth": True, "rest_api_ssl_cert": str(certificate), "rest_api_ssl_key": str(key)}
    pod = ready(start(**parameters))
    pod.mount(**{"api-key": "pgb_0123", "api-keys": "prometheus:viewer:" + hashlib.sha256(b"pgb_0123").hexdigest()})
    (endpoint,) = render(MONITORING, parameters=parameters)["ServiceMonitor/shop"]["spec"]["endpoints"]
    assert (endpoint["scheme"], endpoint["tlsConfig"]) == ("https", {"insecureSkipVerify": True})
    api, headers = RestClient(pod.rest_port, tls=unverified_tls()), bearer(pod.secret[endpoint["authorization"]["credentials"]["key"]])
    assert api.get(endpoint["path"]).status == 401
    await_condition(lambda: api.get(endpoint["path"], headers=headers).status == 200, 10, "the key works")
