"""The programs and the tarball name their version and commit, and the tarball needs no git."""

import subprocess

import pytest

from support import bctl
from support.paths import ROOT, pgbalancer_binary, version

pytestmark = pytest.mark.pooler_only


def test_the_programs_name_their_version_and_commit():
    lines = subprocess.check_output([pgbalancer_binary(), "--version"], text=True).splitlines()
    assert lines[0] == f"pgbalancer {version()}"
    assert lines[2].removesuffix("-dirty") == "Commit: " + version("commit").removesuffix("-dirty")
    assert subprocess.check_output([bctl.binary(), "--version"], text=True).splitlines() == [f"bctl {version()}", lines[2]]


def test_the_tarball_has_every_file_and_knows_its_commit_inside_another_repository(tmp_path):
    tarball = subprocess.check_output([ROOT / "scripts" / "make-tarball", tmp_path], text=True).strip()
    subprocess.run(["tar", "-xf", tarball, "-C", tmp_path], check=True)
    source = tmp_path / f"pgbalancer-{version()}"
    if (ROOT / ".git").exists():
        names = subprocess.check_output(["git", "ls-files", "-z"], cwd=ROOT, text=True).split("\0")
        assert [name for name in names if (ROOT / name).exists() and not (source / name).exists()] == []
        subprocess.run(["git", "init", "--quiet", tmp_path], check=True)
    assert subprocess.check_output([source / "scripts" / "version", "commit"], text=True).strip() == version("commit")


def test_a_new_version_is_set_in_one_place(tmp_path):
    subprocess.run(["cp", "-r", "--parents", "scripts/version", "configure.ac", "conf/container", "debian", tmp_path], cwd=ROOT, check=True)
    script, configure = tmp_path / "scripts" / "version", tmp_path / "configure.ac"
    configure.write_text(configure.read_text().replace(f"[{version()}]", "[77.8.9]"))
    assert subprocess.run([script, "check"], capture_output=True).returncode != 0
    subprocess.run([script, "copy"], check=True)
    subprocess.run([script, "check"], check=True)
    assert subprocess.run(["grep", "-rlF", version(), tmp_path], capture_output=True, text=True).stdout == ""
