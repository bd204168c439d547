#!/usr/bin/env python3
"""Upgrades three cores while routes and workflows have work under way, and checks that no effect gets a second idempotency key.

A route copies orders to a second topic. From there one route mails them, and another starts a workflow that charges them. During
each step of the upgrade the service notes keys but answers 503, so the next program has to repeat what the former one has sent.
"""

import argparse
import collections
import http.server
import json
import threading

from harness.command import Command
from harness.core_nodes import CoreNodes, core_nodes
from harness.waiting import until

CORES = (1, 2, 3)
PARTITIONS = 3
EFFECTS = ("/mail", "/charge")


class Service(http.server.ThreadingHTTPServer):
    """Notes the keys of each effect, which is a path and an order."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.lock = threading.Lock()
        self.keys: dict[tuple[str, int], list[str]] = collections.defaultdict(list)
        self.done: set[tuple[str, int]] = set()
        self.is_up = True
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def url(self, path: str) -> str:
        return f"http://127.0.0.1:{self.server_port}{path}"

    def note(self, effect: tuple[str, int], key: str) -> int:
        """Returns the status of the answer."""
        with self.lock:
            self.keys[effect].append(key)
            if not self.is_up:
                return 503
            self.done.add(effect)
            return 200

    def check(self) -> None:
        with self.lock:
            several = {effect: set(keys) for effect, keys in self.keys.items() if len(set(keys)) > 1}
            assert not several, f"effects have several keys: {several}"
            assert len({keys[0] for keys in self.keys.values()}) == len(self.keys), f"effects share keys: {self.keys}"
            repeated = sum(len(keys) > 1 for keys in self.keys.values())
            print(f"{len(self.keys)} effects have one key each; {repeated} of them were sent more than once")


class Handler(http.server.BaseHTTPRequestHandler):
    server: Service

    def do_POST(self) -> None:
        order = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["order"]
        self.send_response(self.server.note((self.path, order), self.headers["Idempotency-Key"]))
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class Shop:
    def __init__(self, nodes: CoreNodes, service: Service) -> None:
        self.nodes = nodes
        self.service = service
        self.orders = 0

        retry = {"ErrorEquals": ["States.ALL"], "MaxAttempts": 1000, "IntervalSeconds": 1, "BackoffRate": 1}
        charge = {"Type": "Task", "Resource": service.url("/charge"), "Retry": [retry], "End": True}
        nodes.require("PUT", "/api/definitions/pay", {"StartAt": "Charge", "States": {"Charge": charge}})
        for topic in ("orders", "checked"):
            nodes.require("PUT", f"/api/topics/{topic}", {"partitions": PARTITIONS})
        nodes.require("POST", "/api/routes", {"name": "check", "from": {"topic": "orders"}, "to": {"topic": "checked"}})
        nodes.require("POST", "/api/routes", {"name": "pay", "from": {"topic": "checked"}, "to": {"workflow": "pay"}})
        nodes.require("POST", "/api/routes", {"name": "mail", "from": {"topic": "checked"}, "to": {"webhook": service.url("/mail")}})

    def begin_work(self) -> None:
        """Publishes orders, and waits until the service has refused a mail and a charge of them."""
        self.service.is_up = False
        orders = range(self.orders, self.orders + 2 * PARTITIONS)
        self.orders = orders.stop
        records = [{"partition": order % PARTITIONS, "value": json.dumps({"order": order})} for order in orders]
        self.nodes.http(self.nodes.serving[0]).call("POST", "/api/topics/orders/records", {"records": records})
        until("the service refuses work", lambda: all(any((path, order) in self.service.keys for order in orders) for path in EFFECTS))

    def finish_work(self) -> None:
        self.service.is_up = True
        until("all orders are mailed and charged", lambda: len(self.service.done) == self.orders * len(EFFECTS))
        self.service.check()

    def send_again(self, route: str, topic: str, start: str) -> None:
        """Makes a route repeat the records from `start` on, and waits until their mails have arrived again."""
        last_mail = self.service.keys["/mail", self.orders - 1]
        attempts = len(last_mail)
        self.nodes.require("POST", f"/api/routes/{route}/pause")
        self.nodes.run("group", "reset", topic, f"tiebeam.route.{route}", "--to", start)
        self.nodes.require("POST", f"/api/routes/{route}/resume")
        if route != "pay":
            until(f"route {route} repeats its records", lambda: len(last_mail) > attempts)
        self.wait_for_routes()
        self.service.check()

    def wait_for_routes(self) -> None:
        for route in ("check", "pay", "mail"):
            path = f"/api/routes/{route}"
            until(f"route {route} has no lag", lambda path=path: self.nodes.require("GET", path)["lag"] == 0)  # type: ignore[misc]


def replace(shop: Shop, cores: tuple[int, ...], program: str) -> None:
    shop.begin_work()
    # Before the upgrade is finalized, a record that the first route copies twice is two items.
    until("the orders are copied", lambda: shop.nodes.require("GET", "/api/routes/check")["lag"] == 0)
    for core in cores:
        shop.nodes.stop(core)
        shop.nodes.start(core, program=program)
    shop.finish_work()


def upgrade(nodes: CoreNodes, old: str, new: str) -> None:
    nodes.start(*CORES, program=old)
    shop = Shop(nodes, Service())

    print("two cores are upgraded")
    replace(shop, (1, 2), new)
    print("one goes back")
    replace(shop, (1,), old)
    print("all are upgraded")
    replace(shop, (1, 3), new)

    shop.begin_work()
    print(Command(new).run("upgrade", "finalize", "--node", nodes.address(2)), end="")
    shop.finish_work()

    print("the later routes repeat all records that either program has copied")
    shop.send_again("pay", "checked", "beginning")
    shop.send_again("mail", "checked", "beginning")

    print("the first route copies new orders twice")
    first_new = shop.orders // PARTITIONS
    shop.begin_work()
    shop.finish_work()
    shop.send_again("check", "orders", str(first_new))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--old", required=True, help="the program of the previous release")
    parser.add_argument("--new", required=True, help="the program to upgrade to")
    arguments = parser.parse_args()
    with core_nodes(arguments.old, dict.fromkeys(CORES, ""), founders=CORES) as nodes:
        upgrade(nodes, arguments.old, arguments.new)


if __name__ == "__main__":
    main()
