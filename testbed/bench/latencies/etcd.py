"""Starts etcd on the three cores' hosts, and calls its HTTP gateway."""

import base64
import functools
import json

from connection import Connection
from delays import CORES
from host import LOOPBACK, address
from load import Caller
from trial import VALUE, Trial

from harness.endpoint import Endpoint
from harness.waiting import until

CLIENT_PORT = 2379
PEER_PORT = 2380
KEY = base64.b64encode(b"key").decode()


class EtcdKeys:
    """Callers at the leader of a new etcd cluster."""

    def __init__(self, trial: Trial) -> None:
        self.machines = trial.machines
        client_url = f"http://{LOOPBACK}:{CLIENT_PORT}"
        peer_urls = {core: f"http://{address(core)}:{PEER_PORT}" for core in CORES}
        members = ",".join(f"etcd-{core}={url}" for core, url in peer_urls.items())
        for core, url in peer_urls.items():
            options = [f"--name=etcd-{core}", f"--data-dir={self.machines.folder}/etcd-{core}", f"--initial-cluster={members}"]
            options += [f"--listen-client-urls={client_url}", f"--advertise-client-urls={client_url}"]
            options += [f"--listen-peer-urls={url}", f"--initial-advertise-peer-urls={url}"]
            self.machines.start(f"etcd-{core}", core, ["etcd", *options])

        self.leader = until("etcd has a leader", lambda: next(filter(self._leads, CORES), None))

    def writer(self) -> Caller:
        return self._caller("/v3/kv/put", {"key": KEY, "value": base64.b64encode(VALUE.encode()).decode()})

    def reader(self) -> Caller:
        return self._caller("/v3/kv/range", {"key": KEY})

    def _caller(self, path: str, body: object) -> Caller:
        connection = Connection(self.machines.hosts[self.leader], CLIENT_PORT)
        return functools.partial(connection.fetch, "POST", path, json.dumps(body).encode())

    def _leads(self, core: int) -> bool:
        with self.machines.hosts[core].entered():
            status, answer = Endpoint(f"{LOOPBACK}:{CLIENT_PORT}").ask("POST", "/v3/maintenance/status", {})
        return status == 200 and answer.get("leader") == answer["header"]["member_id"]
