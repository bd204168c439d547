"""Starts nginx outside the cluster, as the target of tasks and for downloads over plain TCP."""

from host import LOOPBACK
from machines import Machines
from nodes import ORIGIN_PORT, SERVE_FILES

from harness.endpoint import Endpoint, until_success


def start_origin(machines: Machines, host: int) -> None:
    """Serves the machines' folder at `ORIGIN_PORT`."""
    machines.start(f"origin-{host}", host, ["env", f"PORT={ORIGIN_PORT}", SERVE_FILES, machines.folder])
    with machines.hosts[host].entered():
        until_success("nginx answers", lambda: Endpoint(f"{LOOPBACK}:{ORIGIN_PORT}").ask("GET", "/"))
