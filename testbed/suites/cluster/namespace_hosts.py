"""Makes hosts from network namespaces. Each has an address, a /var/lib of its own, and a stand-in for systemd. Needs root.

The hosts are on a bridge in one more namespace, so that nothing changes in the machine's own network.
"""

import contextlib
import ipaddress
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from harness.paths import ROOT
from harness.waiting import until

NETWORK = ipaddress.IPv4Network("10.0.0.0/16")
# The user nobody. Programs such as initdb need one that has a name.
SERVICE_USER = 65534
COMMAND_TIMEOUT_S = 300

# Runs the command of the real unit as another user than root, as systemd does.
SYSTEMCTL = """#!/bin/sh
case "$*" in
"cat tiebeam.service") ;;
"enable --now tiebeam.service")
    setsid setpriv --reuid {user} --regid {user} --clear-groups {start} </dev/null >>/var/lib/journal 2>&1 &
    echo $! >/var/lib/pid
    ;;
*) echo "unexpected: systemctl $*" >&2 && exit 1 ;;
esac
"""


def ip(*arguments: str) -> None:
    subprocess.run(["ip", *arguments], check=True)


class Host:
    """A machine on which the package is installed."""

    def __init__(self, namespace: str, address: str, folder: Path, programs: Path) -> None:
        self.namespace = namespace
        self.address = address
        self.folder = folder
        self.programs = programs

    def attempt(self, command: str) -> subprocess.CompletedProcess[str]:
        """Runs a shell command as root. The result's `stdout` has its errors too."""
        script = f'mount --bind "$0" /var/lib && {command}'
        line = ["ip", "netns", "exec", self.namespace, "unshare", "--mount", "sh", "-c", script, str(self.folder)]
        environment = {"PATH": f"{self.programs}:{os.environ['PATH']}"}
        return subprocess.run(line, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=COMMAND_TIMEOUT_S)

    def run(self, command: str) -> str:
        """Returns the output of a shell command, and ends the suite if it fails."""
        result = self.attempt(command)
        if result.returncode != 0:
            sys.exit(f"wrong: status {result.returncode} on {self.address}: {command}\n{result.stdout}{self.journal()[-4000:]}")
        return result.stdout

    def journal(self) -> str:
        path = self.folder / "journal"
        return path.read_text() if path.exists() else ""

    def pid(self) -> int | None:
        """Returns the process of the service, if that runs."""
        path = self.folder / "pid"
        try:
            pid = int(path.read_text())
            state = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[0]
        except (FileNotFoundError, ProcessLookupError):
            return None
        return None if state == "Z" else pid

    def end_service(self, how: signal.Signals) -> None:
        if pid := self.pid():
            os.kill(pid, how)
            until(f"the node on {self.address} has ended", lambda: self.pid() is None)
        (self.folder / "pid").unlink(missing_ok=True)

    def sent_bytes(self) -> int:
        devices = Path(f"/proc/{self.pid()}/net/dev").read_text().splitlines()
        return next(int(line.split()[9]) for line in devices if line.split()[0] == "eth0:")

    def own_memory_bytes(self) -> int:
        """Returns the resident memory of the node, without the pages of its program."""
        status = Path(f"/proc/{self.pid()}/status").read_text().splitlines()
        return next(int(line.split()[1]) * 1024 for line in status if line.startswith("RssAnon:"))


class Hosts:
    """Creates hosts with the addresses 10.0.0.1, 10.0.0.2 and so on."""

    def __init__(self, folder: Path, switch: str) -> None:
        self.folder = folder
        self.switch = switch
        self.addresses = NETWORK.hosts()
        self.existing: list[Host] = []

    def create(self) -> Host:
        address = next(self.addresses)
        port = f"host{int(address) - int(NETWORK.network_address)}"
        host = Host(f"{self.switch}-{port}", str(address), self.folder / port, self.folder / "bin")

        ip("netns", "add", host.namespace)
        self.existing.append(host)
        ip("-n", self.switch, "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", host.namespace)
        ip("-n", self.switch, "link", "set", port, "master", "bridge0", "up")
        ip("-n", host.namespace, "address", "add", f"{address}/{NETWORK.prefixlen}", "dev", "eth0")
        for device in ("lo", "eth0"):
            ip("-n", host.namespace, "link", "set", device, "up")

        # As the package's postinst does.
        state = host.folder / "tiebeam"
        state.mkdir(mode=0o700, parents=True)
        os.chown(state, SERVICE_USER, SERVICE_USER)
        return host

    def destroy(self, host: Host) -> None:
        host.end_service(signal.SIGKILL)
        ip("netns", "delete", host.namespace)
        self.existing.remove(host)


def install_programs(folder: Path, program: Path) -> None:
    """Puts `tiebeam`, `sudo` and `systemctl` into a folder that the user of the service can read."""
    unit = (ROOT / "cluster/systemd/tiebeam.service").read_text()
    start = re.findall(r"^ExecStart=\S*/(tiebeam .*)$", unit, re.MULTILINE)[0]

    folder.mkdir()
    (folder / "tiebeam").write_bytes(program.read_bytes())
    (folder / "sudo").write_text('#!/bin/sh\nexec "$@"\n')
    (folder / "systemctl").write_text(SYSTEMCTL.format(user=SERVICE_USER, start=start))
    for path in folder.iterdir():
        path.chmod(0o755)


@contextlib.contextmanager
def namespace_hosts(folder: Path, program: Path) -> Iterator[Hosts]:
    """Yields an empty network. At the end it kills all nodes, and deletes the namespaces."""
    folder.chmod(0o755)
    install_programs(folder / "bin", program)

    hosts = Hosts(folder, f"tiebeam-{os.getpid()}")
    ip("netns", "add", hosts.switch)
    try:
        ip("-n", hosts.switch, "link", "add", "bridge0", "up", "type", "bridge")
        yield hosts
    finally:
        for host in list(hosts.existing):
            hosts.destroy(host)
        ip("netns", "delete", hosts.switch)
