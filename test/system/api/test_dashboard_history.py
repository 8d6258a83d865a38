"""pgbalancer keeps the load of the last hour, and the dashboard draws it as soon as it is opened."""

import re

import pytest

from support import browser, frontend
from support.openapi import CheckedClient
from support.raw_client import connected
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

PATH = "/api/v1/status/history"
ONE_CONNECTION = {"num_init_children": 1, "max_pool": 1, "load_balance_mode": "off"}


def await_sample(rest: CheckedClient, what: str, test) -> dict:
    """Returns the newest sample once it passes the test."""
    return await_condition(lambda: test(sample := rest.get(PATH).json["samples"][-1]) and sample, 30, what, interval=0.1)


def queue_two_clients(balancer) -> None:
    """Returns when two clients have waited for over a second, and have been served."""
    with connected(balancer) as holder, connected(balancer) as first, connected(balancer) as second:
        holder.query("BEGIN; SELECT 1")
        for client in first, second:
            client.send(frontend.query("SELECT 1"))
        rest = CheckedClient(balancer.rest_port)
        await_sample(rest, "two clients wait", lambda sample: sample["waiting_clients"] == 2 and sample["max_wait_ms"] > 1000)
        holder.query("COMMIT")
        for client in first, second:
            client.receive_ready()


def test_a_queue_stays_in_the_history_after_it_has_ended(make_balancer):
    balancer = make_balancer(**ONE_CONNECTION)
    rest = CheckedClient(balancer.rest_port)
    assert rest.get(PATH).json["samples"][0]["avg_response_time_ms"] is None, "no query has ended"
    queue_two_clients(balancer)
    balancer.reload()
    await_sample(rest, "no client waits", lambda sample: sample["waiting_clients"] == 0)
    samples = rest.get(PATH).json["samples"]
    times = [sample["timestamp"] for sample in samples]
    assert times == sorted(set(times))
    assert max(sample["waiting_clients"] for sample in samples) == 2
    assert any(sample["queries_per_second"]["0"] > 0 and sample["avg_response_time_ms"] is not None for sample in samples)
    await_condition(lambda: len(rest.get(PATH + "?seconds=1").json["samples"]) == 1, 20, "older samples are left out")


@pytest.mark.long
@pytest.mark.skipif(not browser.available(), reason="chromium, chromedriver or selenium is not installed")
def test_the_page_shows_what_happened_before_it_was_opened(moving, guard):
    balancer = guard(**ONE_CONNECTION, switchover_via_sql="on")
    rest = CheckedClient(balancer.rest_port)
    queue_two_clients(balancer)
    assert rest.post("/api/v1/nodes/1/promote?wait=60", timeout=90).status == 200
    await_sample(rest, "no client waits", lambda sample: sample["waiting_clients"] == 0)
    page = browser.Browser(f"http://127.0.0.1:{balancer.rest_port}/")
    try:
        page.await_text("#marks", f"Switchover to {moving.nodes[1].host}:{moving.nodes[1].port}")
        assert "0 now, at most 2 in" in page.find("#waiting svg").get_attribute("aria-label")
        assert " s in the last" in page.find("#longest-wait svg").get_attribute("aria-label")
        assert page.driver.execute_script("return document.querySelectorAll('.chart .mark').length") == 5, "one in each chart"
        assert len(re.findall(r"\d\d:\d\d", page.text("#waiting .axis"))) >= 2, "the times of the ticks"
        assert page.complaints() == []
    finally:
        page.close()
