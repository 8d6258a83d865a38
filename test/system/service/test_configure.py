"""configure names each library that is missing or too old."""

import os
import subprocess

import pytest

from support.paths import ROOT

pytestmark = pytest.mark.pooler_only


def test_old_and_missing_libraries_are_named_at_once(tmp_path):
    for module, version in {"liburing": "2.1", "libcap-ng": "0.7.9", "libmnl": "1.0.4", "raft": "0.18.0"}.items():
        (tmp_path / f"{module}.pc").write_text(f"Name: {module}\nDescription: imitation\nVersion: {version}\n")
    (tmp_path / "pg_query.h").write_text("#define PG_VERSION_NUM 130008\n")
    script = ["autom4te", "--language=autoconf", "--no-cache", "-o", tmp_path / "configure", ROOT / "configure.ac"]
    subprocess.run(script, cwd=tmp_path, check=True, timeout=60)
    done = subprocess.run(
        ["./configure", "--quiet", f"--srcdir={ROOT}", "--with-watchdog", f"CPPFLAGS=-I{tmp_path}"],
        cwd=tmp_path, env=os.environ | {"PKG_CONFIG_PATH": "", "PKG_CONFIG_LIBDIR": str(tmp_path)},
        capture_output=True, text=True, timeout=100,
    )  # fmt: skip
    lines = [line.strip() for line in done.stderr.splitlines()]
    assert done.returncode == 1
    assert [line for line in lines if line.startswith("too old")] == [
        "too old: liburing-dev is 2.1, but 2.2 or newer is needed",
        "too old: libcap-ng-dev is 0.7.9, but 0.8 or newer is needed",
        "too old: libpg-query-dev; 15-4.0.0 or newer is needed",
        "too old: libraft-dev is 0.18.0, but 0.22.1 or newer is needed",
    ]
    assert lines.count("missing: libevent-dev") == 1 and "missing: libuv1-dev" in lines
    assert "missing: liburing-dev" not in lines and "libmnl" not in done.stderr
