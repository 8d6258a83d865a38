"""A standby cluster as bctl and the three APIs show and change it."""

import pytest

from support.bctl import Bctl
from support.credentials import SECRET, bearer, token
from support.moving_cluster import RECEIVER_RESTART_SECONDS
from support.openapi import CheckedClient, Description
from support.ports import free_port
from support.postgres import HOST
from support.rest_client import RestClient, Scrape
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

CHECKS = "/primary", "/read-write", "/leader", "/standby-leader", "/replica", "/read-only", "/health"
FAILED, CONFLICT = 1, 6


def passing(member: RestClient) -> list[str]:
    return [check for check in CHECKS if member.get(check).status == 200]


def require_logins(site) -> None:
    site.balancer.write_conf(rest_api_auth="on", rest_api_secret_key=SECRET)
    assert site.balancer.command("reload").returncode == 0


def test_patronis_key_swaps_the_sites(sites):
    port_a, port_b, helios = free_port(2), free_port(2), free_port()
    sites.a.start(rest_api_patroni_port=port_a)
    sites.b.start(rest_api_patroni_port=port_b, rest_api_helios_port=helios, standby_cluster=sites.a.address)
    sites.b.await_shown("standby_leader", "standby")
    a, leader, replica = RestClient(port_a), RestClient(port_b), RestClient(port_b + 1)

    await_condition(lambda: passing(leader) == ["/leader", "/standby-leader", "/read-only", "/health"])
    await_condition(lambda: passing(replica) == ["/replica", "/read-only", "/health"])
    status = await_condition(lambda: "xlog" in (answer := leader.get("/patroni").json) and answer)
    assert status["role"] == "standby_leader" and "replayed_location" in status["xlog"] and not status["cluster_unlocked"]
    assert [member["role"] for member in leader.get("/cluster").json["members"]] == ["standby_leader", "replica"]
    assert [Scrape(leader).sum(f"patroni_{name}") for name in ("standby_leader", "primary", "master", "replica")] == [1, 0, 0, 0]
    assert [node["role"] for node in RestClient(helios).get("/nodes").json] == ["standby_leader", "standby"]
    assert [node["role"] for node in RestClient(helios).get("/config").json["nodes"]] == ["standby", "standby"]

    def key_for(site) -> dict:
        return {"standby_cluster": {"host": f"{HOST},{HOST}", "port": ",".join(map(str, site.link_ports))}}

    # Nothing is promoted beside a running primary, or by a PUT. An anonymous caller cannot demote a site.
    assert leader.request("PATCH", "/config", {"standby_cluster": None}, timeout=60).status == 503
    replaced = leader.request("PUT", "/config", {"pause": False})
    assert replaced.json["standby_cluster"] == key_for(sites.a)["standby_cluster"] and "PATCH" in replaced.headers["warning"]
    anonymous = a.request("PATCH", "/config", key_for(sites.b))
    assert "standby_cluster" not in anonymous.json and "logged-in" in anonymous.headers["warning"]
    assert (sites.a.roles(), sites.b.roles()) == (["primary", "standby"], ["standby", "standby"])

    require_logins(sites.a)
    followed = a.request("PATCH", "/config", key_for(sites.b), bearer(token()), timeout=120)
    assert followed.json["standby_cluster"] == key_for(sites.b)["standby_cluster"] and "warning" not in followed.headers
    taken = leader.request("PATCH", "/config", {"standby_cluster": None}, timeout=120)
    assert taken.status == 200 and "standby_cluster" not in taken.json, taken.text
    await_condition(lambda: passing(leader) == ["/primary", "/read-write", "/leader", "/read-only", "/health"])
    await_condition(lambda: "/standby-leader" in passing(a))
    sites.a.await_roles("standby", "standby")


def test_bctl_shows_the_site_and_asks_before_a_takeover(sites, tmp_path):
    sites.a.start()
    helios = RestClient(free_port())
    sites.b.start(standby_cluster=sites.a.address, standby_cluster_max_lag="2s", rest_api_helios_port=helios.port)
    sites.b.await_shown("standby_leader", "standby")
    bctl = Bctl(tmp_path, "-f", sites.b.balancer.conf_path)
    rest = CheckedClient(sites.b.balancer.rest_port, Description(sites.b.rest))
    await_condition(lambda: bctl("site").record["other_site.state"] == "answers")

    def streaming_site():
        """A node's WAL receiver restarts when pgbalancer gives it a slot."""
        site = rest.get("/api/v1/site").json
        return all(node["streams_from"] for node in site["nodes"]) and site["nodes"][1]["lag_bytes"] == 0 and site

    shown = await_condition(streaming_site, RECEIVER_RESTART_SECONDS)
    assert (shown["role"], shown["leader"]) == ("standby_cluster", 0)
    assert [node["streams_from"] for node in shown["nodes"]] == [shown["other_site"]["primary"], f"{HOST}:{sites.b.nodes[0].port}"]
    assert rest.post("/api/v1/site/follow", {"servers": sites.a.address}).status == 403
    refused = bctl("site", "take-over")
    assert refused.code in (FAILED, CONFLICT) and "--force" in refused.err, refused

    sites.link.cut()
    await_condition(lambda: bctl("site").record["other_site.state"] == "silent")
    await_condition(lambda: helios.get("/health/ready").status == 503, 20, "both nodes lag too far")
    assert all("standby_cluster_max_lag" in node["last_error"] and not node["healthy"] for node in helios.get("/nodes").json)
    assert not any(node["serves_reads"] for node in rest.get("/api/v1/site").json["nodes"])
    assert rest.post("/api/v1/site/take-over").json["code"] == "loses_commits"
    declined = bctl.on_terminal("site", "take-over", answers=(("[y/N]", "n\n"),))
    assert declined.code == CONFLICT and "WAL" in declined.text and "primary" not in sites.b.roles(), declined
    assert bctl.on_terminal("site", "take-over", answers=(("[y/N]", "y\n"),)).code == 0
    sites.b.await_roles("primary", "standby")
    assert rest.get("/api/v1/site").json["role"] == "primary_site"
    assert "takeover" in [operation["type"] for operation in rest.get("/api/v1/operations").json["operations"]]
    assert "takeover" in bctl("failovers").out
    assert rest.post("/api/v1/site/take-over").status == 200

    sites.link.mend()
    require_logins(sites.a)
    old = CheckedClient(sites.a.balancer.rest_port, Description(sites.b.rest), headers=bearer(token()))
    assert old.post("/api/v1/site/follow", {"servers": sites.b.address}).status == 409
    followed = old.post("/api/v1/site/follow?wait=120&keep_commits=false", {"servers": sites.b.address}, timeout=120)
    assert followed.status == 200 and followed.json["operation"]["type"] == "follow", followed.text
    sites.a.await_roles("standby", "standby")
