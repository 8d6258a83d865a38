"""One machine: its power, its cable, its commands and its logs.

A machine is a cgroup and a set of namespaces whose first process is systemd. Its disk is an overlay on the image. A power failure
loses no file contents, because the host's kernel keeps them.
"""

import contextlib
import shlex
import shutil
import subprocess
import uuid
from dataclasses import dataclass
from pathlib import Path

from .. import crashes, processes
from ..lab.namespaces import Namespace
from ..waiting import PATIENCE, await_condition
from .image import output_of

NAMES = ("db1", "db2", "db3", "db4")
# Usage: sh -c _IN_CGROUP CGROUP COMMAND...
_IN_CGROUP = 'mkdir -p "$0" && echo $$ >"$0/cgroup.procs" && exec "$@"'
_ENVIRONMENT = ("HOME=/root", "LANG=C.UTF-8", "PATH=/usr/local/bin:/usr/sbin:/usr/bin", "DEBIAN_FRONTEND=noninteractive")
# These timers would start work at any moment of a test.
_MASKED = ("apt-daily.timer", "apt-daily-upgrade.timer", "dpkg-db-backup.timer", "e2scrub_all.timer", "e2scrub_reap.service")


def address_of(name: str) -> str:
    return f"192.0.2.{11 + NAMES.index(name)}"


def plug_in(switch: Namespace, port: str, address: str) -> Namespace:
    """Returns a new network namespace, whose eth0 is connected to the switch. An address always has the same MAC address."""
    network = Namespace()
    switch.ip(f"link add {port} type veth peer eth0 netns {network.path}", f"link set {port} master lan up")
    mac = f"02:00:00:00:00:{int(address.rpartition('.')[2]):02x}"
    network.ip("link set lo up", f"link set eth0 address {mac} up", f"address add {address}/24 dev eth0")
    return network


@dataclass
class Result:
    status: int
    stdout: str
    stderr: str

    @property
    def output(self) -> str:
        return self.stdout + self.stderr


class Machine:
    """`number` counts from 0, as nodes and members do. `network` is new after each boot, and None while the machine is off."""

    def __init__(self, name: str, image: Path, package: Path | None, folder: Path, cgroup: Path, switch: Namespace):
        self.name = name
        self.number = NAMES.index(name)
        self.address = address_of(name)
        self.full_name = f"{name}.example.com"
        self.use_version(next((image / "usr/lib/postgresql").iterdir()).name)
        self.network: Namespace | None = None
        self._image = image
        self._package = package
        self._folder = folder
        self._disk = folder / "disk"
        self._cgroup = cgroup
        self._switch = switch
        self._process: subprocess.Popen | None = None
        self._systemd = 0
        self._crashes_before_wipe: list[str] = []

    def __repr__(self) -> str:
        return self.name

    def use_version(self, version: str) -> None:
        """From now on, the machine's server is the cluster `main` of this major version."""
        self.version = version
        self.postgres_unit = f"postgresql@{version}-main.service"
        self.data_directory = f"/var/lib/postgresql/{version}/main"
        self.config_directory = f"/etc/postgresql/{version}/main"

    # Commands and files

    def start(self, command: str, *, user: str = "root", terminal: bool = False) -> subprocess.Popen:
        """Starts a bash command, with pipes for its input and output."""
        assert self.is_on, f"{self.name} is off"
        shell = ["bash", "-o", "pipefail", "-c", command]
        if terminal:
            shell = ["env", "TERM=xterm", "script", "--quiet", "--return", "--command", shlex.join(shell), "/dev/null"]
        if user != "root":
            shell = ["runuser", "-u", user, "--", *shell]
        enter = ["nsenter", f"--target={self._systemd}", "--all", "--root", "--wd", "env", "-i", "--default-signal", *_ENVIRONMENT]
        pipe = subprocess.PIPE
        return subprocess.Popen(["sh", "-c", _IN_CGROUP, str(self._cgroup / "commands"), *enter, *shell],
                                stdin=pipe, stdout=pipe, stderr=pipe, text=True, errors="replace", start_new_session=True)

    def run(self, command: str, *, input: str = "", user: str = "root", terminal: bool = False, check: bool = True,
            deadline: float = 120) -> Result:
        """Runs a bash command, which must succeed unless `check` is false. At a terminal, all output is in `stdout`."""
        process = self.start(command, user=user, terminal=terminal)
        try:
            stdout, stderr = process.communicate(input, timeout=deadline * PATIENCE)
        except subprocess.TimeoutExpired as late:
            raise TimeoutError(f"{self.name}: {command}: still runs; output: {late.stdout!r} {late.stderr!r}") from None
        result = Result(process.returncode, stdout, stderr)
        assert result.status == 0 or not check, f"{self.name}: {command}: exit status {result.status}\n{result.output}"
        return result

    def query(self, sql: str, dbname: str = "postgres") -> str:
        """Runs SQL on this machine's server as postgres, and returns psql's unaligned output."""
        return self.run(f"psql -XAtq -v ON_ERROR_STOP=1 -d {shlex.quote(dbname)}", input=sql, user="postgres").stdout.strip()

    def read(self, path: str) -> str:
        return self.run(f"cat {shlex.quote(path)}").stdout

    def write(self, path: str, text: str, *, append: bool = False, user: str = "root") -> None:
        folder = shlex.quote(str(Path(path).parent))
        self.run(f"mkdir -p {folder} && cat {'>>' if append else '>'} {shlex.quote(path)}", input=text, user=user)

    def upload(self, file: Path) -> str:
        """Copies a file of the host to the machine, and returns its path there."""
        shutil.copy(file, f"/proc/{self._systemd}/root/var/tmp")
        return f"/var/tmp/{file.name}"

    def install(self, *packages: Path | str) -> Result:
        """Installs with apt, even if that version is installed: files of the host, or sudo, polkitd, needrestart, postgresql-N."""
        names = [self.upload(package) if isinstance(package, Path) else package for package in packages]
        return self.run(f"apt-get install -y --no-install-recommends --reinstall --allow-downgrades {shlex.join(names)}")

    def unit_state(self, unit: str) -> str:
        return self.run(f"systemctl is-active {shlex.quote(unit)}", check=False).stdout.strip()

    # Power and cable

    @property
    def is_on(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def boot(self, *, wait: bool = True) -> None:
        """Switches the machine on. With `wait`, returns when systemd has no more jobs for the boot."""
        assert self.network is None, f"{self.name} was not switched off"
        self.network = plug_in(self._switch, self.name, self.address)
        unshare = ["unshare", "--mount", "--pid", "--uts", "--ipc", "--cgroup", "--fork"]
        script = [str(Path(__file__).with_name("boot")), str(self._image), str(self._folder), self.name]
        with self.network.entered(), open(self._folder / "console", "a") as console:
            process = subprocess.Popen(["sh", "-c", _IN_CGROUP, str(self._cgroup), *unshare, *script],
                                       stdin=subprocess.DEVNULL, stdout=console, stderr=console, start_new_session=True)

        def systemd_listens() -> int:
            if process.poll() is not None:
                raise RuntimeError(f"{self.name} does not boot: {(self._folder / 'console').read_text()}")
            first = next(iter(processes.children(process.pid)), 0)
            try:
                is_systemd = first and Path(f"/proc/{first}/comm").read_text() == "systemd\n"
            except (FileNotFoundError, ProcessLookupError):  # a command that the shell runs before unshare
                return 0
            return first if is_systemd and Path(f"/proc/{first}/root/run/systemd/private").exists() else 0

        self._systemd = await_condition(systemd_listens, 60)
        self._process = process
        if wait:
            self.run("systemctl is-system-running --wait", check=False)

    def power_off(self) -> None:
        """Pulls the plug. No process runs another instruction, and no FIN or RST leaves the machine."""
        network, self.network = self.network, None
        if network is None:
            return
        (self._cgroup / "cgroup.freeze").write_text("1")
        self._switch.ip(f"link delete {self.name}")
        (self._cgroup / "cgroup.kill").write_text("1")
        await_condition(lambda: "populated 0" in (self._cgroup / "cgroup.events").read_text(), 60, f"{self.name} is off")
        output_of("find", self._cgroup, "-depth", "-type", "d", "-delete")
        if self._process:
            self._process.wait()
        network.close()

    def shut_down(self, command: str = "systemctl poweroff") -> None:
        """Returns when systemd has stopped every unit, and the machine is off."""
        self.run(command, check=False)  # the shutdown may kill the command
        await_condition(lambda: not self.is_on, 180, f"{self.name} shuts down")
        self.power_off()

    def reboot(self, *, wait: bool = True) -> None:
        self.shut_down("systemctl reboot")
        self.boot(wait=wait)

    def cut(self) -> None:
        """The switch drops the machine's packets. Its interface stays up."""
        self._switch.ip(f"link set {self.name} nomaster")

    def reconnect(self) -> None:
        self._switch.ip(f"link set {self.name} master lan")

    def wipe(self) -> None:
        """Replaces the machine with a new one of the same name and address, with an empty cluster and the package."""
        self.power_off()
        self._crashes_before_wipe = self.crashes()
        shutil.rmtree(self._folder, ignore_errors=True)
        self._prepare_disk()
        self.boot()
        self.run(f"pg_createcluster {self.version} main -- --no-sync && systemctl daemon-reload && systemctl start {self.postgres_unit}")
        if self._package:
            self.run(f"dpkg --install {self.upload(self._package)}")

    def _prepare_disk(self) -> None:
        etc = self._disk / "etc"
        for folder in (etc / "ssh", etc / "systemd/system", self._folder / "work", self._folder / "root"):
            folder.mkdir(parents=True)
        # Debian's installer gives the machine's own name a loopback address.
        hosts = [f"{'127.0.1.1' if name == self.name else address_of(name)} {name}.example.com {name}\n" for name in NAMES]
        (etc / "hosts").write_text("127.0.0.1 localhost\n::1 localhost ip6-localhost\n" + "".join(hosts))
        (etc / "hostname").write_text(self.name + "\n")
        (etc / "machine-id").write_text(uuid.uuid4().hex + "\n")
        output_of("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", etc / "ssh/ssh_host_ed25519_key")
        for unit in _MASKED:
            (etc / "systemd/system" / unit).symlink_to("/dev/null")

    # Logs. They can be read while the machine is off.

    def journal(self, *arguments: str) -> str:
        """Returns the journal of all boots. The arguments are journalctl's, such as "-u", "pgbalancer"."""
        files = self._disk / "var/log/journal"
        if not files.exists():
            return ""
        # The host need not have journalctl.
        script = 'mount --bind "$1" "$0/mnt" && shift && exec chroot "$0" journalctl -D /mnt -q --no-hostname -o short-precise "$@"'
        return output_of("unshare", "--mount", "sh", "-c", script, self._image, files, *arguments)

    def postgres_log(self) -> str:
        with contextlib.suppress(FileNotFoundError):
            return (self._disk / f"var/log/postgresql/postgresql-{self.version}-main.log").read_text(errors="replace")
        return ""

    def crashes(self) -> list[str]:
        """Returns the journal's lines about crashes of pgbalancer's processes."""
        lines = [line for line in self.journal().splitlines() if "pgbalancer" in line or "pgbouncer" in line]
        signals = ("/ABRT", "/BUS", "/FPE", "/ILL", "/SEGV", "/SYS", "/TRAP")  # systemd writes status=11/SEGV
        found = crashes.in_text("\n".join(lines)) + [line for line in lines if line.endswith(signals)]
        return self._crashes_before_wipe + [f"{self.name}: {line}" for line in found]
