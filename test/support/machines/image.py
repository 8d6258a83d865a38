"""What the machines are made from: the package under test, and the system that they boot. Both are made once and then reused."""

import fcntl
import os
import platform
import re
import shutil
import subprocess
from pathlib import Path

from ..paths import ROOT, pgbalancer_binary

CACHE = Path(os.environ.get("VERSIONS_DIRECTORY", "/var/cache/pgbalancer-tests"))
# Raise this number when scripts/make-machine-image makes a different system, or the package needs a new library.
IMAGE_VERSION = 1


def output_of(*command: str | Path) -> str:
    """Runs a program on the host."""
    done = subprocess.run(command, capture_output=True, text=True, stdin=subprocess.DEVNULL)
    if done.returncode != 0:
        raise RuntimeError(f"{command[0]} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def package_under_test() -> Path:
    """Returns PGBALANCER_DEB, or else packs the programs under test, in the folder `deb` beside their folder."""
    if "PGBALANCER_DEB" in os.environ:
        return Path(os.environ["PGBALANCER_DEB"]).resolve()
    programs = pgbalancer_binary().parent
    folder = programs.parent / "deb"
    folder.mkdir(exist_ok=True)
    sources = [*programs.iterdir(), *ROOT.glob("conf/**/*"), *ROOT.glob("debian/**/*"), ROOT / "build-aux/install.mk"]
    with open(folder / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        made = max((package.stat().st_mtime for package in folder.glob("pgbalancer_*.deb")), default=0)
        if any(source.stat().st_mtime > made for source in sources):
            output_of(ROOT / "scripts/make-deb", folder, programs)
    return next(folder.glob("pgbalancer_*.deb"))


def image_for(package: Path) -> Path:
    """Returns the root of a system that has the libraries which the package needs."""
    image = CACHE / f"machine-{platform.freedesktop_os_release()['VERSION_CODENAME']}-{IMAGE_VERSION}"
    CACHE.mkdir(parents=True, exist_ok=True)
    with open(CACHE / "machine.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not image.exists():
            # The released package has C-Raft built in, and a quick one does not. One image serves both.
            libraries = re.findall(r"(?:^|, )(lib[^ ,\n]+)", output_of("dpkg-deb", "--field", package, "Depends"))
            output_of(ROOT / "scripts/make-machine-image", image, *libraries, "libraft0")
    return image


def why_impossible() -> str | None:
    """Returns what this host lacks for machines, if anything."""
    if os.geteuid() != 0:
        return "machines need root"
    if missing := [program for program in ("mmdebstrap", "dh", "ip", "ssh-keygen") if not shutil.which(program)]:
        return f"machines need {', '.join(missing)}; make check-long STAGES=long-machines installs them"
    if " cgroup2 " not in Path("/proc/mounts").read_text():
        return "machines need cgroup2"
    return None
