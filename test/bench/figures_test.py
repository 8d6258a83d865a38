#!/usr/bin/python3
"""Checks of figures.py, pgbench's report and the protocol reader: run with `python3 test/bench/figures_test.py`."""

import socket
import sys
import unittest
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

import chart  # noqa: E402
import shop_logs  # noqa: E402
from crowd import Client, error_text, first_value, message  # noqa: E402
from figures import Samples, cpu_verdict, freshness_verdicts, memory_verdicts, peer_verdicts, routing_verdict, verdicts  # noqa: E402
from figures import Spread, application_verdicts, shop_verdicts  # noqa: E402
from throughput import PgbenchFailed, parse_pgbench  # noqa: E402

CELLS = [f"{protocol}-{clients}" for protocol in ("simple", "extended", "prepared") for clients in (16, 48)]


def sample(cell, proxy, number, cpu_us=None, tps=1000.0, error=""):
    return {"cell": cell, "proxy": proxy, "round": number, "cpu_us": cpu_us, "tps": tps, "foreign": 0.0, "error": error}


def rounds_at(ratios, rounds=7):
    """Samples in which pgbalancer costs the cell's ratio times floor, while floor itself drifts from round to round."""
    taken = []
    for cell, ratio in ratios.items():
        for number in range(rounds):
            floor = 10.0 + 5 * number
            taken += [sample(cell, "floor", number, floor), sample(cell, "pgbalancer", number, floor * ratio)]
    return taken


class ConfidenceIntervals(unittest.TestCase):
    def test_the_ranks_are_those_of_the_sign_test(self):
        for count, ranks in {1: (1, 1), 7: (1, 7), 8: (1, 8), 9: (2, 8), 20: (6, 15), 40: (14, 27), 100: (40, 61)}.items():
            found = Spread.of_median(list(range(count, 0, -1)))
            self.assertEqual((found.low, found.high), ranks)


class Applications(unittest.TestCase):
    def passed(self, **ours):
        """The verdicts on throughput, server CPU and all CPU of app-trigger, where pgbouncer takes 10 µs and its server 90 µs."""
        theirs = sample("app-trigger", "pgbouncer", 1, 10.0) | {"server_cpu_us": 90.0}
        found = application_verdicts(Samples([theirs, theirs | {"proxy": "pgbalancer"} | ours]))
        return [verdict.passed for verdict in found if verdict.target.startswith("app-trigger:")]

    def test_only_cpu_time_has_a_margin(self):
        self.assertEqual(self.passed(tps=1000.0, server_cpu_us=94.0), [True, True, True])
        self.assertEqual(self.passed(tps=990.0, server_cpu_us=96.0), [False, True, False])
        self.assertEqual(self.passed(cpu_us=1.0, server_cpu_us=100.0), [True, False, True])

    def test_pooler_and_server_count_together(self):
        self.assertEqual(self.passed(cpu_us=20.0, server_cpu_us=80.0), [True, True, True])
        self.assertEqual(self.passed(cpu_us=20.0), [True, True, False])

    def test_a_failure_misses_the_targets(self):
        self.assertEqual(self.passed(error="refused"), [False, False, False])


class Ratios(unittest.TestCase):
    def test_within_the_round(self):
        # The machine slows down threefold; the ratio of the medians would be 0.55.
        taken = [sample("c", "floor", n, cpu) for n, cpu in ((1, 10.0), (2, 20.0), (3, 30.0))]
        taken += [sample("c", "pgbalancer", n, cpu) for n, cpu in ((1, 11.0), (2, 24.0), (3, 33.0))]
        ratio = Samples(taken).ratio("c", "pgbalancer", "floor", "cpu_us")
        self.assertEqual(ratio.count, 3)
        for found, expected in ((ratio.median, 1.1), (ratio.low, 1.1), (ratio.high, 1.2)):
            self.assertAlmostEqual(found, expected)

    def test_failed_samples_do_not_count(self):
        taken = [sample("c", "floor", number, 10.0) for number in (1, 2)]
        taken += [sample("c", "pgbalancer", number, cpu) for number, cpu in ((2, 20.0), (3, 5.0))]
        taken += [sample("c", "pgbalancer", 1, 1.0, error="ended")]
        samples = Samples(taken)
        self.assertEqual(samples.ratio("c", "pgbalancer", "floor", "cpu_us").count, 1)
        self.assertEqual(samples.ratio("c", "pgbalancer", "floor", "cpu_us").median, 2.0)
        self.assertEqual(len(samples.errors()), 1)

    def test_without_common_rounds(self):
        self.assertIsNone(Samples([sample("c", "floor", 1, 1.0)]).ratio("c", "pgbalancer", "floor", "cpu_us"))

    def test_differences_within_the_round(self):
        # The difference of the medians would be 10.
        taken = [sample("c", "one", n, cpu) for n, cpu in ((1, 10.0), (2, 20.0), (3, 30.0))]
        taken += [sample("d", "routing", n, cpu) for n, cpu in ((1, 30.0), (2, 21.0), (3, 32.0), (4, 99.0))]
        difference = Samples(taken).difference(("d", "routing"), ("c", "one"), "cpu_us")
        self.assertEqual((difference.median, difference.low, difference.high, difference.count), (2.0, 1.0, 20.0, 3))


class CpuTarget(unittest.TestCase):
    def verdict(self, ratios, rounds=7):
        return cpu_verdict(Samples(rounds_at(ratios, rounds)), CELLS, "floor", "")

    def test_one_cell_may_be_over_the_target(self):
        ratios = dict.fromkeys(CELLS, 1.09)
        self.assertTrue(self.verdict(ratios).passed)
        self.assertTrue(self.verdict(ratios | {"simple-16": 1.19}).passed)
        self.assertFalse(self.verdict(ratios | {"simple-16": 1.19, "prepared-48": 1.11}).passed)

    def test_no_cell_may_be_over_the_limit(self):
        self.assertFalse(self.verdict(dict.fromkeys(CELLS, 1.0) | {"simple-16": 1.21}).passed)

    def test_a_cell_without_figures_misses(self):
        self.assertFalse(self.verdict({cell: 1.0 for cell in CELLS[1:]}).passed)
        self.assertIsNone(self.verdict({}).passed)

    def test_too_few_rounds_are_said(self):
        self.assertIn("only 3 rounds", self.verdict(dict.fromkeys(CELLS, 1.0), rounds=3).found)
        self.assertNotIn("rounds", self.verdict(dict.fromkeys(CELLS, 1.0)).found)

    def test_with_few_cells_all_must_be_within(self):
        taken = rounds_at({"a": 1.0, "b": 1.15})
        self.assertFalse(cpu_verdict(Samples(taken), ["a", "b"], "floor", "").passed)


class OtherTargets(unittest.TestCase):
    def test_throughput(self):
        def passed(cells, tps):
            taken = [sample(cell, "pgbouncer", n, tps=1000.0) for cell in cells for n in range(7)]
            taken += [sample(cell, "pgbalancer", n, tps=tps) for cell in cells for n in range(7)]
            return [verdict.passed for verdict in peer_verdicts(Samples(taken))]

        self.assertEqual(passed(CELLS, 1150.0), [None, True, None, None])
        self.assertEqual(passed(CELLS, 1140.0), [None, False, None, None])
        self.assertEqual(passed(CELLS[1:], 1150.0), [None, False, None, None])
        self.assertEqual(passed(["simple-1", "extended-1", "prepared-1"], 1000.0), [None, None, None, True])

    def test_routing(self):
        def passed(simple, *protocols):
            taken = [sample(f"routing-hit-{p}", "one", n, 10.0 + n) for p in protocols for n in range(7)]
            taken += [sample(f"routing-hit-{p}", "routing", n, 11.0 + n) for p in protocols for n in range(7)]
            taken += [sample("routing-hit-simple", "one", n, 10.0 + n) for n in range(7)]
            taken += [sample("routing-hit-simple", "routing", n, 10.0 + simple + n) for n in range(7)]
            return routing_verdict(Samples(taken)).passed

        self.assertTrue(passed(1.0, "extended", "prepared"))
        self.assertFalse(passed(1.1, "extended", "prepared"))
        self.assertFalse(passed(0.0, "extended"))
        self.assertIsNone(routing_verdict(Samples([])).passed)

    def test_freshness_and_the_catalog(self):
        def passed(stale, share, cost, own, **unavailable):
            sizes = [("functions", 500, 1), ("tables", 500, 100), ("tables", 5000, cost)]
            run = {
                "fresh-stale": [{"mode": "session", "stale": 200, "reads": 200}, {"mode": "table", "stale": stale, "reads": 200}],
                "fresh-share": [{"mode": "table", "at_rest": at_rest, "on_standby": share * at_rest} for at_rest in (True, False)],
                "catalog-query": [{"kind": kind, "count": count, "samples": [{"query_ms": ms}]} for kind, count, ms in sizes],
                "catalog-load": [{"own_at_primary": own, "own_at_standby": 0.01}],
                "unavailable": unavailable,
            }
            return [verdict.passed for verdict in freshness_verdicts(run)][:4]

        self.assertEqual(passed(0, 0.95, 1200, 0.05), [True] * 4)
        self.assertEqual(passed(1, 0.94, 1210, 0.051), [False] * 4)
        self.assertEqual(passed(0, 1, 100, 0, **{"fresh-share": "error"}), [True, False, True, True])

    def test_the_shop(self):
        def passed(share, stale, **unavailable):
            own = {"cell": "shop", "proxy": "pgbalancer", "primary_weight": 0, "quiet_on_standby": share, "stale": 0, "checked": 9}
            rows = [own, own | {"primary_weight": 1, "quiet_on_standby": 0.5, "stale": stale}, own | {"proxy": "pgpool", "stale": 9}]
            return [verdict.passed for verdict in shop_verdicts({"rows": rows, "unavailable": unavailable})]

        self.assertEqual(passed(0.9, 0), [True, True])
        self.assertEqual(passed(0.89, 1), [False, False])
        self.assertEqual(passed(1, 0, shop="error"), [False, False])

    def test_a_table_is_just_written_until_its_commit_can_have_been_replayed(self):
        primary = [
            '0.500 8 4/1 LOG:  statement: SELECT * FROM "before_the_sample"',
            '0.900 7 3/1 LOG:  execute <unnamed>: UPDATE "a" SET n = $1',
            '1.100 7 3/1 LOG:  statement: SELECT * FROM "b" FOR UPDATE',
            "2.000 7 3/1 LOG:  statement: COMMIT",
            '2.240 7 3/2 LOG:  statement: SELECT * FROM "b" JOIN "a" USING (n)',
            '2.260 7 3/3 LOG:  statement: SELECT * FROM "a"',
            "2.300 8 4/2 LOG:  statement: SELECT * FROM pg_class",
        ]
        standby = [f'2.100 9 2/1 LOG:  statement: SELECT * FROM "{table}"' for table in "abbb"]
        route = '1970-01-01T00:00:0{}Z [1] worker LOG: DB node id: 0 backend pid: 7 reason: {} statement: SELECT * FROM "a"\n'
        routes = route.format("0.100", "pinned") + route.format("2.259", "delayed")
        found = shop_logs.shares("\n".join(primary), "\n".join(standby), 1, 0.2, routes)
        self.assertEqual(found.pop("stayed"), [["SELECT … FROM a", "delayed", 1]])
        self.assertEqual(found, {"reads": 6, "on_standby": 4 / 6, "quiet_reads": 4, "quiet_on_standby": 3 / 4})

    def test_reads_beside_ddl(self):
        def passed(tps, share, queries):
            good = {"proxy": "pgbalancer", "workers": 2, "changes": 10, "tps": [100, 100], "on_standby": 1, "catalog_queries": 0}
            rows = [
                good,
                good | {"workers": 16, "tps": [100, tps], "on_standby": share, "catalog_queries": queries},
                good | {"proxy": "pgbouncer", "workers": None, "tps": [100, 1], "on_standby": 0},
            ]
            others = dict.fromkeys(["fresh-stale", "fresh-share", "catalog-query", "catalog-load"], [])
            return [verdict.passed for verdict in freshness_verdicts(others | {"catalog-ddl": rows, "unavailable": {}})][4:7]

        self.assertEqual(passed(80, 0.9, 10), [True] * 3)
        self.assertEqual(passed(79, 0.89, 11), [False] * 3)

    def test_other_clients_beside_a_migration(self):
        def passed(*rates):
            rows = [{"proxy": "direct", "tps": [100, 1]}, *({"proxy": "pgbalancer", "tps": [100, rate]} for rate in rates)]
            others = dict.fromkeys(["fresh-stale", "fresh-share", "catalog-query", "catalog-load"], [])
            return [verdict.passed for verdict in freshness_verdicts(others | {"migration-open": rows, "unavailable": {}})][-4:]

        self.assertEqual(passed(10, 80, 90), [True, None, None, None])
        self.assertEqual(passed(10, 79, 200), [False, None, None, None])

    @staticmethod
    def idle(proxy, state, total, many=10000, answered=None, errors=0):
        answered = many if answered is None else answered
        check = {"asked": many, "answered": answered, "error_count": errors, "errors": [], "slowest_seconds": 0.5}
        return {
            "proxy": proxy,
            "state": state,
            "bytes_per_client": {"total": total},
            "few": 2000,
            "many": many,
            "answers": check,
            "state_kept": check if state else None,
        }

    def run_with(self, *idle):
        return {"idle": list(idle), "samples": [], "pool_cells": [], "options": {"workers": 2}}

    def test_memory_limit_is_the_larger_of_ours_and_pgbouncers(self):
        def passed(ours, theirs=None, state=False):
            idle = [self.idle("pgbalancer", state, ours)] + ([self.idle("pgbouncer", state, theirs)] if theirs else [])
            return [verdict.passed for verdict in memory_verdicts(self.run_with(*idle))]

        self.assertEqual(passed(1280.0), [True, None])
        self.assertEqual(passed(1281.0), [False, None])
        self.assertEqual(passed(1300.0, theirs=1350.0), [True, None])
        self.assertEqual(passed(1000.0, theirs=500.0), [True, None])
        self.assertEqual(passed(2048.0, state=True), [None, True])
        self.assertEqual(passed(2049.0, theirs=9000.0, state=True), [None, False])

    def test_answers(self):
        def answers(*idle):
            return verdicts(self.run_with(*idle))[-1].passed

        self.assertTrue(answers(self.idle("pgbalancer", False, 1.0)))
        self.assertFalse(answers(self.idle("pgbalancer", False, 1.0, answered=9999)))
        self.assertFalse(answers(self.idle("pgbalancer", True, 1.0, errors=1)))
        self.assertIsNone(answers(self.idle("pgbalancer", False, 1.0, many=1000)))


class PgbenchReport(unittest.TestCase):
    REPORT = (
        "number of transactions actually processed: 105325\nnumber of failed transactions: 0 (0.000%)\n"
        "latency average = 0.759 ms\ntps = 21073.478401 (without initial connection time)\n"
    )

    def test_figures(self):
        self.assertEqual(parse_pgbench(self.REPORT), (105325, 21073.478401))

    def test_no_figures(self):
        for bad in ("", self.REPORT.replace("105325", "0"), self.REPORT.replace("transactions: 0", "transactions: 3")):
            with self.assertRaises(PgbenchFailed):
                parse_pgbench(bad)


class Protocol(unittest.TestCase):
    ROW = message(b"D", b"\0\1\0\0\0\2" + b"42")
    ANSWER = ROW + message(b"C", b"SELECT 1\0") + message(b"Z", b"I")

    def client(self):
        ours, theirs = socket.socketpair()
        client = Client.__new__(Client)
        client.socket, client.answer, client._partial = ours, [], b""
        self.addCleanup(ours.close)
        self.addCleanup(theirs.close)
        return client, theirs

    def test_an_answer_split_at_every_byte(self):
        for split in range(1, len(self.ANSWER)):
            client, theirs = self.client()
            theirs.send(self.ANSWER[:split])
            self.assertFalse(client.receive(), split)
            theirs.send(self.ANSWER[split:])
            self.assertTrue(client.receive(), split)
            self.assertEqual(first_value(client.answer), "42")

    def test_a_closed_connection_tells_the_error(self):
        client, theirs = self.client()
        theirs.send(message(b"E", b"SFATAL\0C53300\0Mtoo many clients\0\0"))
        theirs.close()
        self.assertFalse(client.receive())
        with self.assertRaisesRegex(ConnectionError, "53300 too many clients"):
            client.receive()

    def test_errors_and_missing_rows_are_no_values(self):
        with self.assertRaisesRegex(ValueError, "22012 division by zero"):
            first_value([(b"E", b"C22012\0Mdivision by zero\0\0")])
        with self.assertRaises(ValueError):
            first_value([(b"Z", b"I")])
        self.assertEqual(error_text(b""), "????? ?")


class Chart(unittest.TestCase):
    def test_the_published_chart_shows_the_published_tables(self):
        doc = Path(__file__).resolve().parents[2] / "doc"
        self.assertEqual((doc / "benchmarks.svg").read_text(), chart.draw((doc / "BENCHMARKS.md").read_text()))

    def test_a_run_without_a_comparison_has_no_chart(self):
        self.assertEqual(chart.draw("| Reads | Throughput |\n|---|---|\n\n"), "")


if __name__ == "__main__":
    unittest.main()
