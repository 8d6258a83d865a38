"""In a browser: the dashboard's page of sessions, and the banner that says why clients wait."""

import contextlib
import resource
from pathlib import Path

import pytest

from support import browser, frontend
from support.credentials import SECRET, verifier
from support.moving_cluster import await_successor, end, recovery
from support.raw_client import connected
from support.waiting import await_condition

pytestmark = [
    pytest.mark.pooler_only,
    pytest.mark.long,
    pytest.mark.skipif(not browser.available(), reason="chromium, chromedriver or selenium is not installed"),
]

TAB, ENTER = "\ue004", "\ue007"
MARKUP = "<img src=x onerror=alert(1)>&a=\"b\"+'"
LONG = "w" * 63
NOT_IDLE = '[name="state"] [value^="waiting,"]'
CONTRAST = Path(__file__).parent / "node" / "contrast.js"


@pytest.fixture
def start(make_balancer, session_directory):
    """start(**settings) starts a pgbalancer with one worker. Each role has a user, whose name and password are the role."""
    users = session_directory.make("api") / "users"
    users.write_text("".join(f"{role}:{role}:{verifier(role)}\n" for role in ("viewer", "operator", "admin")))
    users.chmod(0o600)
    logins = {"rest_api_auth": "on", "rest_api_secret_key": SECRET, "rest_api_users_file": users}
    return lambda **settings: make_balancer(**logins | {"num_init_children": 1} | settings)


@pytest.fixture
def open_page(stack):
    def open_as(role: str, balancer, fragment: str = "") -> browser.Browser:
        page = stack.enter_context(contextlib.closing(browser.Browser(f"http://127.0.0.1:{balancer.rest_port}/{fragment}")))
        log_in(page, role)
        return page

    return open_as


def log_in(page, role: str) -> None:
    await_condition(lambda: page.find("#login").is_displayed(), 20, "the page asks for a login")
    page.find("#username").clear()
    page.find("#username").send_keys(role, TAB, role, ENTER)
    page.await_text("#user", role)


def column(page, label: str) -> list[str]:
    script = "return [...document.querySelectorAll(arguments[0])].map((cell) => cell.firstChild.textContent)"
    return page.driver.execute_script(script, f'#session-rows [data-label="{label}"]')


def await_applications(page, *names: str) -> None:
    await_condition(lambda: column(page, "Application") == list(names), 20, f"the page lists {names}")


def confirm(page, button: str) -> None:
    page.find(button).click()
    page.find("#confirmation-yes").click()


def requests_for(page, part: str) -> int:
    script = "return performance.getEntriesByType('resource').filter(({ name }) => name.includes(arguments[0])).length"
    return page.driver.execute_script(script, part)


def assert_readable(page) -> None:
    """At every width, in both colour schemes: nothing is cut off, and no name has become an element."""
    for width, dark in (320, False), (800, True), (1130, False), (1920, True):
        page.resize(width, 900, dark)
        assert page.driver.execute_script("return document.documentElement.scrollWidth - document.documentElement.clientWidth") == 0
        assert page.driver.execute_script(CONTRAST.read_text()) == []
    assert page.driver.execute_script("return document.images.length") == 1, "only the logo"
    assert [text for text in page.complaints() if "401" not in text] == []


# --- The statements ---


def test_an_operator_sees_top_statements_and_advice_and_a_viewer_does_not(start, open_page, stack):
    balancer = start()
    slow, frequent = (stack.enter_context(connected(balancer, application_name=name)) for name in (MARKUP, LONG))
    slow.query(f'SELECT \'a secret\' AS "<img src=y>", {"now(), " * 200} pg_sleep(1)')
    for sql in ["SELECT pg_advisory_lock(1)", "SELECT 1 / 0", "SELECT pg_advisory_unlock(1)"] * 10:
        frequent.query(sql)
    page = open_page("operator", balancer, "#statements")
    assert "a secret" not in page.await_text("#statement-rows", "<img src=y>")
    assert MARKUP in page.text("#statement-rows") and "pg_advisory_xact_lock" in page.text("#advice-list")
    assert_readable(page)
    page.find('#statement-table [data-sort="errors"] button').click()
    page.await_text("#statement-rows tr", "22012 (10)")
    page.find('#statement-filters [name="application"]').send_keys(MARKUP, ENTER)
    page.await_text("#statement-summary", "1 of 1 statements")
    page.find("#log-out").click()
    log_in(page, "viewer")
    page.await_text("#statement-summary", "requires the role operator")
    assert "SELECT" not in page.driver.page_source


# --- The sessions ---


def test_an_operator_filters_sorts_cancels_and_ends(start, open_page, stack):
    balancer = start()
    _, holder, sleeper = (stack.enter_context(connected(balancer, application_name=name)) for name in ("idle", MARKUP, LONG))
    holder.query(f'BEGIN; SELECT \'a secret\' AS "<img src=y>", {"now(), " * 200} 1')
    sleeper.send(frontend.query("SELECT pg_sleep(600)"))
    page = open_page("operator", balancer, "#sessions")
    await_applications(page, MARKUP, LONG, "idle")
    page.find(NOT_IDLE).click()
    await_applications(page, MARKUP, LONG)
    await_condition(lambda: column(page, "State") == ["idle in transaction", "active"])
    assert "<img src=y>" in page.text("#session-rows") and "a secret" not in page.text("#session-rows")
    assert_readable(page)

    page.find('[name="state"] [value=""]').click()
    for order in (MARKUP, "idle", LONG), (LONG, "idle", MARKUP):
        page.find('[data-sort="application"] button').click()
        await_applications(page, *order)

    confirm(page, '[data-state="active"] [data-action="cancel"]')
    assert b"57014" in sleeper.receive_ready()[-2].payload
    assert sleeper.value("SELECT 1") == "1"

    page.find('[name="application"]').send_keys(MARKUP, ENTER)
    await_applications(page, MARKUP)
    page.find('#session-rows [data-action="end"]').click()
    assert MARKUP in page.text("#confirmation")
    page.type(ENTER)  # "No" has the focus
    assert holder.value("SELECT 2") == "2"
    confirm(page, '#session-rows [data-action="end"]')
    assert b"57P01" in holder.receive_to_end()[-1].payload
    page.await_text("#session-summary", "No session matches")


def test_a_session_that_has_gone_is_reported_in_the_dialog(start, open_page):
    balancer = start()
    page = open_page("operator", balancer, "#sessions")
    with connected(balancer, application_name="gone") as client:
        client.query("BEGIN; SELECT 1")
        await_applications(page, "gone")
        page.find('#session-rows [data-action="end"]').click()
    await_applications(page)
    page.find("#confirmation-yes").click()
    page.await_text("#confirmation-error", "not found")


def test_a_viewer_sees_no_statements_and_no_buttons(start, open_page, stack):
    balancer = start()
    stack.enter_context(connected(balancer, application_name="report")).query("BEGIN; SELECT 1 AS salary")
    page = open_page("operator", balancer, "#sessions")
    page.await_text("#session-rows", "salary")
    page.find("#log-out").click()
    await_applications(page)
    log_in(page, "viewer")
    await_applications(page, "report")
    assert "salary" not in page.driver.page_source
    assert not page.find('#session-rows [data-action="end"]').is_displayed()


def test_the_sessions_are_asked_for_only_while_they_are_shown(start, open_page):
    page = open_page("viewer", start())

    def await_refreshes() -> None:
        before = requests_for(page, "v1/status/history")
        await_condition(lambda: requests_for(page, "v1/status/history") >= before + 2, 20, "the overview is refreshed")

    await_refreshes()
    assert requests_for(page, "v1/sessions") == 0
    page.find('nav [href="#sessions"]').click()
    page.await_text("#session-summary", "No session matches")
    page.driver.back()
    await_refreshes()
    before = requests_for(page, "v1/sessions")
    await_refreshes()
    assert requests_for(page, "v1/sessions") == before > 0


def test_one_session_is_found_among_ten_thousand(start, open_page, stack):
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    if limit < 11000:
        pytest.skip("too few file descriptors")
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    balancer = start(num_init_children=2, max_client_conn=10100)
    clients = [stack.enter_context(connected(balancer, application_name=f"client {n}")) for n in range(10000)]
    clients[7777].query("BEGIN; SELECT 1")
    page = open_page("operator", balancer, "#sessions")
    page.await_text("#session-rows tr", "client 7777")
    page.find(NOT_IDLE).click()
    await_applications(page, "client 7777")
    page.find('[name="state"] [value=""]').click()
    page.await_text("#session-summary", "The first 100 of 10,000 sessions")
    assert len(column(page, "ID")) == 100
    page.find('[name="application"]').send_keys("client 9999", ENTER)
    await_applications(page, "client 9999")


# --- The banner ---


def test_a_lock_holder_is_ended_with_two_clicks(start, open_page, stack):
    balancer = start(max_pool=3)
    holder = stack.enter_context(connected(balancer, application_name=MARKUP))
    victims = [stack.enter_context(connected(balancer)) for _ in range(5)]
    holder.query("BEGIN; SELECT pg_advisory_xact_lock(41)")
    for victim in victims:
        victim.send(frontend.query("SELECT pg_advisory_xact_lock(41)"))
    page = open_page("viewer", balancer)
    page.await_text("#causes", "lock of session")
    page.await_text("#causes", MARKUP)
    page.await_text("#health", "Clients are waiting")
    page.await_text("#events", "Clients wait")
    page.await_text("#waiting .figure", "3")
    page.await_text("#hub-pool", "100 %")
    page.await_text("#pools [data-full]", "3 (max_pool)")
    assert not page.find("#causes button").is_displayed()

    page.find("#log-out").click()
    log_in(page, "operator")
    page.await_text("#causes", "bctl sessions end")
    assert_readable(page)
    confirm(page, "#causes button")
    for victim in victims:
        assert b"E" not in [message.kind for message in victim.receive_ready()]
    page.await_text("#health", "All is well")
    assert not page.find("#causes").is_displayed()


def test_a_lock_queue_is_not_called_a_wait_for_a_connection(start, open_page, stack):
    balancer = start()
    holder, victim = (stack.enter_context(connected(balancer)) for _ in range(2))
    holder.query("BEGIN; SELECT pg_advisory_xact_lock(41)")
    victim.send(frontend.query("SELECT pg_advisory_xact_lock(41)"))
    page = open_page("viewer", balancer)
    page.await_text("#health", "Sessions wait for a lock")
    page.await_text("#hub", "Waiting for a connection0")


def test_a_standby_is_promoted_with_two_clicks(moving, guard, stack):
    balancer = guard(failover_confirm_time="1h", failover_hold_timeout=120)
    client = stack.enter_context(connected(balancer, timeout=60))
    await_successor(balancer, 1)
    page = stack.enter_context(contextlib.closing(browser.Browser(f"http://127.0.0.1:{balancer.rest_port}/")))
    end(moving.nodes[0])
    page.await_text("#health", "no primary")
    client.send(frontend.query("SELECT txid_current()"))
    page.await_text("#causes button", "Promote")
    confirm(page, "#causes button")
    assert b"E" not in [message.kind for message in client.receive_ready()]
    page.await_text("#outcome", "is the primary")
    page.await_text("#marks", "Failover to")
    assert "Former primary" in page.await_text("#nodes", "bctl nodes recover 0")
    page.await_text("#traffic .legend", "Node 1 (")
    page.await_text("#failover", "is a former primary")
    assert "bctl nodes recover" not in page.text("#causes") and "A failover replaced" not in page.text("#causes")
    page.find('nav [href="#sessions"]').click()
    page.await_text("#causes", "is a former primary")


def test_the_first_screen_leads_from_a_failover_to_the_recovery(moving, guard, stack):
    settings = recovery(moving)
    gate = moving.nodes[0].directory / "gate"
    held = f"echo '1024/4096 kB (25%%)'; until [ -e {gate} ]; do sleep 0.1; done; {settings['recovery_command']}"
    balancer = guard(**settings | {"recovery_command": held})
    await_successor(balancer, 1)
    page = stack.enter_context(contextlib.closing(browser.Browser(f"http://127.0.0.1:{balancer.rest_port}/")))
    page.await_text('[data-node="2"] h3', "Node 2")
    assert not page.find("#failover").is_displayed()
    end(moving.nodes[0])
    assert "replaced node 0 as the primary" in page.await_text("#failover", "bctl nodes recover 0", 60)
    page.resize(390, 700)
    assert page.find("#failover-action").rect["y"] < 650
    confirm(page, "#failover-action")
    page.await_text('[data-node="0"] .recovery', "25 %: copied 1.0 MB of 4.0 MB")
    gate.touch()
    page.await_text("#failover", "Node 0 is in use again", 90)
    page.find("#failover-dismiss").click()
    assert not page.find("#failover").is_displayed()


def test_a_promotion_that_would_lose_data_asks_again(moving, guard, stack):
    moving.primary.query("CREATE UNLOGGED TABLE cache AS SELECT 1")
    balancer = guard(switchover_via_sql="on")
    await_successor(balancer, 1)
    page = stack.enter_context(contextlib.closing(browser.Browser(f"http://127.0.0.1:{balancer.rest_port}/")))
    page.await_text('[data-node="2"] h3', "Node 2")
    page.find('[data-node="1"] button').click()
    page.find('[data-action="promote"] button').click()
    page.find("#confirm-yes").click()
    assert "Promote nevertheless?" in page.await_text("#confirm-question", "empties the unlogged tables", 60)
    assert moving.roles() == ["primary", "standby", "standby"]
    page.find("#confirm-yes").click()
    moving.await_roles("standby", "primary", "standby", deadline=60)


def test_the_banner_and_the_chart_show_problems_while_the_pool_has_room(start, open_page, stack):
    balancer = start()
    page = open_page("operator", balancer)
    for _ in range(3):
        stack.enter_context(connected(balancer, application_name=MARKUP)).query("BEGIN; SELECT txid_current()")
    assert MARKUP in page.await_text("#causes", "Old open transactions hold 3", 40)
    page.await_text("#health", "Needs attention")
    page.await_text("#events", "Problem: Old open transactions")
    client = stack.enter_context(connected(balancer, user="postgres"))
    for sql in ["COPY (SELECT repeat('x', 10000)) TO '/dev/full'", "SELECT 1 / 0"] * 50:
        client.query(sql)
    page.await_text("#causes", "53100 (disk full)")
    page.await_text("#errors", "53 resources")
    page.await_text("#errors", "22 invalid data")
    assert_readable(page)
    confirm(page, "#cause-list button:not([hidden])")
    await_condition(lambda: "Old open" not in page.text("#causes"), 20)
