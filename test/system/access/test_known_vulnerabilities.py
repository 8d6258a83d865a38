"""Vulnerabilities of other poolers, tried here. Each test names its CVE; `grep -r CVE- test` finds those in other files."""

import re

import psycopg
import pytest

from support import frontend as fe
from support.credentials import bearer, token
from support.openapi import Description
from support.postgres import USERS
from support.raw_client import connected
from support.rest_client import RestClient

pytestmark = pytest.mark.pooler_only


def test_a_password_is_not_compared_with_itself(make_balancer, session_directory, cluster):
    """CVE-2025-46801: if pgpool-II knew no password of a user, it compared the client's password with itself."""
    rules = session_directory.make("hba") / "pool_hba.conf"
    methods = ("password", "md5", "scram-sha-256")
    rules.write_text("".join(f"host by_{method} all all {method}\n" for method in methods))
    balancer = make_balancer(enable_pool_hba="on", pool_hba_file=rules, secrets=[f"app:TEXT{USERS['app']}"], num_init_children=1)
    for method in methods:
        # Known to the servers, which let in everybody; to nobody; and the right one, to see that the method works.
        for user, sent in (("other", USERS["other"]), ("other", "any"), ("other", "md5"), ("nobody", "any"), ("app", "any"), ("app", None)):
            with pytest.raises(psycopg.OperationalError, match="password"):
                balancer.connect(dbname=f"by_{method}", user=user, password=sent)
        with pytest.raises(psycopg.OperationalError, match="does not exist"):
            balancer.connect(dbname=f"by_{method}", user="app", password=USERS["app"])


def test_cached_statements_and_settings_leak_nothing_between_users(make_balancer, cluster, dbname):
    """CVE-2024-45624: pgpool-II's query cache gave one user the results of another.

    pgbalancer caches classifications and login parameters, and reuses server connections. The same text under the same name must
    still give each user that user's own result.
    """
    cluster.primary.query(
        "CREATE TABLE letters (reader name, letter text); INSERT INTO letters VALUES ('app', 'to app'), ('other', 'to other');"
        "ALTER TABLE letters ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON letters USING (reader = current_user);"
        "CREATE TABLE diary AS SELECT 'of app' AS page; GRANT SELECT ON letters TO app, other; GRANT SELECT ON diary TO app;"
        f"ALTER ROLE other IN DATABASE {dbname} SET intervalstyle = 'iso_8601'",
        dbname=dbname,
    )
    balancer = make_balancer(num_init_children=1, max_pool=2)

    def sees(user: str) -> tuple:
        with balancer.connect(dbname=dbname, user=user, prepare_threshold=0) as connection:
            letters = connection.execute("SELECT letter FROM letters").fetchall()
            try:
                diary = connection.execute("SELECT page FROM diary").fetchall()
            except psycopg.errors.InsufficientPrivilege:
                diary = "refused"
            status = connection.info.parameter_status
            return letters, diary, status("session_authorization"), status("is_superuser"), status("IntervalStyle")

    for _ in range(3):
        assert sees("app") == ([("to app",)], [("of app",)], "app", "off", "postgres")
        assert sees("other") == ([("to other",)], "refused", "other", "off", "iso_8601")
        assert sees("postgres") == ([("to app",), ("to other",)], [("of app",)], "postgres", "on", "postgres")


@pytest.mark.parametrize("size", [10, 300_000, 4_300_000])
def test_the_rest_of_a_message_goes_to_the_same_server_connection(module_balancer, dbname, size):
    """CVE-2026-145683: pgbouncer released a server connection in the middle of a message, so the rest could reach another user."""
    balancer = module_balancer(num_init_children=1, max_pool=2)
    text = f"SELECT current_user, '{'x' * size}'"
    for rest in (fe.query(text), fe.extended("SELECT current_user, $1::text", [b"x" * size]) + fe.sync()):
        with connected(balancer, dbname) as half, connected(balancer, dbname, "other") as other, connected(balancer, dbname) as third:
            for cut in (3, len(rest) // 2, len(rest) - 1):
                half.send(fe.query("SELECT 1") + rest[:cut])
                assert [m.values for m in half.receive_ready() if m.kind == b"D"] == [[b"1"]]
                for _ in range(2):
                    assert other.value("SELECT current_user") == "other"
                    assert size > 10 or third.value("SELECT current_user") == "app"
                half.send(rest[cut:])
                assert [m.values for m in half.receive_ready() if m.kind == b"D"] == [[b"app", b"x" * size]]


def test_no_secret_is_shown(make_balancer):
    """CVE-2023-22332: pgpool-II's SHOW POOL_STATUS showed the password of its checks to every user.

    Each parameter that is named like a secret, and is no file, gets a value that the test looks for.
    """
    sample = make_balancer(start=False).command("--print-sample-config").stdout
    names = re.findall(r"^#?(\w+(?:password|secret_key|authkey)0?) = ", sample, re.MULTILINE)
    assert len(names) >= 10
    secrets = {name: f"never-to-be-seen-{name}-0123456789abcdef" for name in names}
    balancer = make_balancer(
        rest_api_auth="on", log_min_messages="debug", log_connections="on", rest_api_log_requests="on", rest_api_log_level="debug",
        auth_user="nobody", client_auth_method="password", secrets=["app:TEXTnever-to-be-seen"], **secrets,
        database_name0="*",
    )  # fmt: skip
    with balancer.connect(dbname="postgres", password="never-to-be-seen") as connection:
        shown = [connection.execute(f"SHOW POOL_{what}").fetchall() for what in ("STATUS", "NODES", "PROCESSES", "POOLS")]
    with pytest.raises(psycopg.OperationalError):
        balancer.connect(dbname="postgres", password="never-to-be-seen, and wrong")
    admin = bearer(token(secrets["rest_api_secret_key"]))
    rest = RestClient(balancer.rest_port, headers=admin)
    for method, path, _ in Description(rest).operations():
        if method == "GET" and not path.endswith("/events"):
            shown.append(rest.get(path.format(id=0, file="main.mjs", name="nobody")).text)
    commands = [["reload"], ["status"], ["ctl", "nodes"], ["--print-sample-config"], ["--print-config-manual"]]
    shown += [done.stdout + done.stderr for done in (balancer.command(*command) for command in commands)]
    # Mistakes in the very lines, too.
    with open(balancer.conf_path, "a") as conf:
        conf.write("".join(f"{name} '{value}\n" for name, value in secrets.items()))
    for command in ("check", "reload"):
        done = balancer.command(command)
        assert done.returncode != 0
        shown.append(done.stderr)
    for worker in [balancer.pid, *balancer.worker_pids()]:
        shown.append(open(f"/proc/{worker}/cmdline").read())
    for what in [*shown, balancer.log_text()]:
        assert "never-to-be-seen" not in str(what)
