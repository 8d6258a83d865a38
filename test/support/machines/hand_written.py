"""Sets up a watchdog group on the machines by hand, as QUICK_START.md, RECIPES.md and WATCHDOG.md describe it."""

import secrets

from ..waiting import await_condition
from .group import VIRTUAL_ADDRESS, Machines, on_each
from .machine import Machine
from .state import is_complete

CONFIGURATION = "/etc/pgbalancer/pgbalancer.conf"
# The password of the roles postgres and replicator.
PASSWORD = "secret"

_SERVER_SETTINGS = "listen_addresses = '*'\nwal_keep_size = 1GB\nwal_log_hints = on\nhot_standby_feedback = on\n"
_ADMITTED = "host all all 192.0.2.0/24 scram-sha-256\nhost replication all 192.0.2.0/24 scram-sha-256\n"


def set_up_replication(machines: Machines) -> None:
    """Makes db1 the primary, and the other machines its standbys."""
    primary, *standbys = machines
    for machine in machines:
        machine.write(f"{machine.config_directory}/postgresql.conf", _SERVER_SETTINGS, append=True)
        machine.write(f"{machine.config_directory}/pg_hba.conf", _ADMITTED, append=True)
    primary.run(f"systemctl restart {primary.postgres_unit}")
    primary.query(f"ALTER ROLE postgres PASSWORD '{PASSWORD}'; CREATE ROLE replicator LOGIN REPLICATION PASSWORD '{PASSWORD}'")

    def copy(standby: Machine) -> None:
        source = f"host={primary.full_name} user=replicator password={PASSWORD} application_name={standby.name}"
        standby.run(f"""set -e
            systemctl stop {standby.postgres_unit}
            rm -r {standby.data_directory}
            runuser -u postgres -- pg_basebackup -d '{source}' -D {standby.data_directory} --write-recovery-conf --checkpoint=fast
            systemctl start {standby.postgres_unit}""")

    on_each(standbys, copy)


def set_up_group(machines: Machines, *, ssh: bool = True, init_options: str = "", **settings: object) -> None:
    """Starts a member beside each server; see the fixture hand_written_site."""
    first = machines[0]
    hosts = ",".join(machine.full_name for machine in machines)
    first.run(f"PGPASSWORD={PASSWORD} pgbalancer init --no-start --listen='*' {init_options} postgresql://postgres@{hosts}")
    lines: dict[str, object] = {"use_watchdog": "on", "wd_authkey": secrets.token_hex(32), "delegate_ip": VIRTUAL_ADDRESS}
    lines |= {f"hostname{machine.number}": machine.full_name for machine in machines}
    if not ssh:
        lines |= {f"backend_member{machine.number}": machine.number for machine in machines}
    # This is what a second `init` adds when it finds that recovery works.
    lines |= {"auto_recovery": "on", "auto_recovery_lossless": "on"} | settings
    first.write(CONFIGURATION, "".join(f"{name} = '{value}'\n" for name, value in lines.items()), append=True)
    archive = first.run("tar -cP /etc/pgbalancer /var/lib/pgbalancer | base64").stdout

    def configure(machine: Machine) -> None:
        machine.run("base64 -d | tar -xP", input=archive)
        machine.write(CONFIGURATION, f"pgbalancer_node_id = {machine.number}\n", append=True)
        machine.run(f"pgbalancer -f {CONFIGURATION} check")
        if not ssh:
            machine.run("systemctl enable --now pgbalancer-member.socket")

    on_each(machines, configure)
    if ssh:
        _set_up_ssh(machines)
    on_each(machines, lambda machine: machine.run("systemctl start pgbalancer"))
    await_condition(lambda: is_complete(machines), 60, "the site is complete", interval=0.25)


def _set_up_ssh(machines: Machines) -> None:
    key = "/var/lib/pgbalancer/.ssh/id_ed25519"
    make_key = f"ssh-keygen -q -t ed25519 -N '' -f {key} && cat {key}.pub"
    keys = "".join(on_each(machines, lambda machine: machine.run(make_key, user="pgbalancer").stdout))

    def admit(machine: Machine) -> None:
        machine.run("umask 077 && mkdir ~/.ssh && cat >~/.ssh/authorized_keys", input=keys, user="postgres")
        machine.install("sudo")
        machine.write("/etc/sudoers.d/pgbalancer", "pgbalancer ALL=(postgres) NOPASSWD: /bin/sh, /usr/bin/sh\n")

    on_each(machines, admit)
    log_in = " && ".join(f"ssh -o StrictHostKeyChecking=accept-new postgres@{machine.full_name} true" for machine in machines)
    on_each(machines, lambda machine: machine.run(log_in, user="pgbalancer"))
