"""`pgbalancer init` offers synchronous replication and replication slots."""

import pytest

pytestmark = pytest.mark.pooler_only


def test_both_features_can_be_added_later(installation, servers):
    first = installation.init("--no-start", "--role=offered", servers.uri())
    assert "every acknowledged commit" in first.stdout and "--use-slots" in first.stdout, first.stdout + first.stderr
    assert "synchronous_mode" not in installation.conf.read_text()
    refused = installation.init("--no-start", "--no-failover", "--synchronous")
    assert refused.returncode == 1 and "failover is off" in refused.stderr
    again = installation.init("--no-start", "--synchronous", "--use-slots")
    assert again.returncode == 0 and "every acknowledged commit" in again.stdout, again.stdout + again.stderr
    assert "max_slot_wal_keep_size" in again.stdout and "--use-slots" not in again.stdout
    written = installation.conf.read_text().replace("'", "")
    assert "synchronous_mode = on" in written and "use_slots = on" in written
