"""Many listeners on few server connections get exactly the notifications that they would get directly."""

import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from support import frontend as fe
from support.comparison import LateReports
from support.listeners import notifications, shared_pids
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

CHANNELS = ["a", "b", "c", '"Ü 1"', '"x""\ny"']
RUN = "CREATE FUNCTION run(text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN EXECUTE $1; END $$"
STATEMENTS = {
    "LISTEN {channel}": 8,
    "UNLISTEN {channel}": 3,
    "UNLISTEN *": 0.5,
    "DISCARD ALL": 0.5,
    "NOTIFY {channel}, 'é{step}'": 12,
    "SELECT run('LISTEN {channel}')": 1,
    "SELECT run('UNLISTEN {channel}')": 1,
    "SELECT run('NOTIFY {channel}')": 1,
    "SELECT run('SET work_mem = 1{step:03}')": 1,
    "SET work_mem = 2{step:03}": 1,
    "SELECT pg_listening_channels(), current_setting('work_mem')": 4,
    "SELECT 1/0": 0.5,
}
IN_TRANSACTION = {"COMMIT": 8, "ROLLBACK": 2, "SAVEPOINT s": 2, "ROLLBACK TO s": 2}


class Listener:
    def __init__(self, client):
        self.reports = LateReports(client.parameters)
        self.client, self.status, self.heard = client, "I", []

    def ask(self, request: bytes) -> list:
        messages = self.reports.before_ready(self.client.ask(request))
        heard = [(sender == self.client.key[0], *rest) for sender, *rest in notifications(messages)]
        assert not heard or "I" in (self.status, messages[-1].status), "a notification has arrived inside a transaction"
        self.status = messages[-1].status
        self.heard += heard
        return [message.comparable for message in messages if message.kind != b"A"]


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 40))])
def test_random_statements_get_the_notifications_of_postgresql(make_balancer, cluster, dbname, raw, seed):
    rng = random.Random(seed)
    with cluster.database(f"{dbname}_twin") as twin_dbname:
        for name in dbname, twin_dbname:
            cluster.primary.query(RUN, dbname=name, user="app")
        balancer = make_balancer(num_init_children=1 + seed % 2, max_pool=4)
        twins = [(Listener(raw(balancer)), Listener(raw(cluster.primary, twin_dbname))) for _ in range(16)]

        def compare(pooled, direct, sql):
            request = rng.choice([fe.query(sql), fe.extended(sql) + fe.sync()])
            assert pooled.ask(request) == direct.ask(request), sql
            assert pooled.status != "I" or pooled.heard == direct.heard, sql

        for step in range(400):
            open_twins = [pair for pair in twins if pair[0].status != "I"]
            pair = rng.choice(twins + open_twins * 3)
            choices = STATEMENTS | (IN_TRANSACTION if pair in open_twins else {"BEGIN": 4} if len(open_twins) < 2 else {})
            (sql,) = rng.choices(list(choices), list(choices.values()))
            compare(*pair, sql.format(channel=rng.choice(CHANNELS), step=step))
        for sql in "COMMIT", "LISTEN a":
            for pair in twins:
                compare(*pair, sql)
        assert sum(len(pooled.heard) for pooled, _ in twins) > 100
        await_condition(lambda: shared_pids(balancer))
        for _, direct in twins:
            direct.client.close()


def test_moves_during_a_stream_of_notifications(make_balancer, cluster, raw):
    """Each statement outlasts its listener's turn and so moves it twice, while two senders commit as fast as they can."""
    balancer = make_balancer(num_init_children=1, max_pool=3)
    witness, *listeners = [raw(cluster.primary)] + [raw(balancer, timeout=60, application_name=f"a{n % 2}") for n in range(6)]
    for listener in witness, *listeners:
        listener.rows("LISTEN a; LISTEN b")

    def poll(listener):
        return [one for _ in range(25) for one in notifications(listener.query("SELECT pg_sleep(0.02)"))]

    senders = {channel: raw(cluster.primary) for channel in "ab"}
    expected = []
    with ThreadPoolExecutor(len(listeners)) as threads:
        polls = [threads.submit(poll, listener) for listener in listeners]
        while not expected or not all(each.done() for each in polls):
            for channel, sender in senders.items():
                notify = f"PERFORM pg_notify('{channel}', txid_current()::text)"
                sender.send(fe.query(f"DO $$ BEGIN FOR n IN 1..20 LOOP {notify}; COMMIT; END LOOP; END $$"))
            for sender in senders.values():
                sender.receive_ready()
            expected += notifications(witness.query("SELECT 1"))
    for listener, heard in zip(listeners, polls):
        assert heard.result() + notifications(listener.query("SELECT 1")) == expected
