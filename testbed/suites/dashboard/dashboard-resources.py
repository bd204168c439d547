#!/usr/bin/python3
"""Opens the page of each kind of resource in headless Chromium, presses each button, and checks its effect through the API.

Names have markup where their kind allows it, and so do errors, logs and specs. No table may be cut off at 1,280 pixels.
"""

import argparse
import dataclasses
import itertools
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import quote

from browser import Browser
from selenium.webdriver import ActionChains
from selenium.webdriver.common.by import By
from selenium.webdriver.support.expected_conditions import staleness_of
from selenium.webdriver.support.ui import Select

from harness.core_nodes import CoreNodes, core_nodes
from harness.endpoint import Endpoint
from harness.waiting import until

MARKUP = "<img/src=x>\"'&"
QUOTED = quote(MARKUP, safe="")
LONG = "orders_of_the_european_warehouses_" * 3
SECRET = "made-up-secret"
QUEUE = "/api/topics/orders/queues/packing"
SUBJECT = f"/schema-registry/subjects/{QUOTED}"
SERVER = ["python3", "-m", "http.server", "--bind", "127.0.0.1", "${PORT}"]
RECORD_UPDATES = """
    window.updates = '';
    window.EventSource = class extends EventSource {
        constructor(url) { super(url); this.addEventListener('parts', ({ data }) => { window.updates += data; }); }
    };"""


class Webhook(BaseHTTPRequestHandler):
    """Refuses all records until it is mended."""

    is_mended = False

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200 if Webhook.is_mended else 422)
        self.end_headers()
        self.wfile.write(f"{MARKUP} {LONG}".encode())

    def log_message(self, *_: Any) -> None:
        pass


@dataclasses.dataclass
class User:
    browser: Browser
    http: Endpoint

    def sees(self, page: str, *texts: str) -> None:
        """Opens a page, and waits for texts."""
        self.browser.open(page)
        for text in texts:
            self.browser.until(text)
        self.check_page()

    def check_page(self) -> None:
        driver = self.browser.driver
        self.browser.check_width()
        assert not driver.find_elements(By.TAG_NAME, "img"), f"{driver.current_url} has the markup of a name"
        assert SECRET not in driver.page_source, f"{driver.current_url} shows a secret"

    def submit(self, title: str, fields: dict[str, str]) -> None:
        driver = self.browser.driver
        action = until(f"the page offers {title}", lambda: driver.find_elements(By.XPATH, f"//details[summary='{title}…']"))[0]
        action.find_element(By.TAG_NAME, "summary").click()
        for name, value in fields.items():
            field = action.find_element(By.NAME, name)
            if field.tag_name == "select":
                Select(field).select_by_visible_text(value)
            elif field.get_attribute("type") == "checkbox":
                field.click()
            else:
                field.clear()
                field.send_keys(value)
        self.browser.check_width()
        page = self.browser.find("main")
        action.find_element(By.TAG_NAME, "button").click()
        until(f"{title} is answered", lambda: staleness_of(page)(driver))
        self.check_page()

    def does(self, title: str, **fields: str) -> None:
        """Fills in the first action with this title, and confirms it."""
        self.submit(title, fields)
        assert self.browser.driver.find_elements(By.CLASS_NAME, "notice"), f"{title}: {self.browser.text()}"

    def is_refused(self, title: str, reason: str, **fields: str) -> None:
        page = self.browser.driver.current_url
        self.submit(title, fields)
        assert reason in self.browser.text(), f"{title}: {self.browser.text()}"
        self.browser.expect_refusal()
        self.browser.driver.get(page)

    def get(self, path: str) -> Any:
        return self.http.call("GET", path)

    def awaits(self, path: str, field: str, value: object) -> None:
        until(f"{field} of {path} is {value}", lambda: self.get(path)[field] == value, explain=lambda: str(self.get(path)))

    def misses(self, path: str) -> None:
        until(f"{path} is gone", lambda: self.http.send("GET", path)[0] == 404)


def fill(nodes: CoreNodes, outside: str) -> None:
    send = nodes.require
    for topic in ["orders", LONG, "unused"]:
        send("PUT", f"/api/topics/{topic}", {"partitions": 1})
    send("PUT", QUEUE)
    send("PUT", f"/api/topics/{LONG}/queues/{LONG[:60]}")
    send("PUT", "/api/config/tiebeam/secrets/mq", json.dumps(SECRET).encode())
    send("POST", f"{SUBJECT}/versions", {"schemaType": "JSON", "schema": json.dumps({"type": "object", "title": MARKUP})})
    program = {"command": ["python3", "-c", f"import sys, time; print({MARKUP!r}, file=sys.stderr); time.sleep(3600)"]}
    send("POST", "/api/deployments", {"name": "mailer", "program": program, "env": {"KEY": SECRET}})
    send("POST", "/api/models", {"name": "chat", "task": "chat", "memory": "64MiB", "server": {"command": SERVER, "health": "/"}})
    bindings = {"lambda:invoke:mail": {"to": {"service": "mailer"}}, "lambda:invoke:<img>": {"to": {"url": f"http://{outside}/{SECRET}"}}}
    send("POST", "/api/bindings", {"bindings": bindings})
    mail = {"Type": "Task", "Resource": "arn:aws:lambda:eu-west-1:1:function:mail", "End": True}
    send(
        "PUT",
        "/api/definitions/fulfil",
        {"StartAt": MARKUP, "States": {MARKUP: {"Type": "Wait", "Seconds": 3600, "Next": "Mail"}, "Mail": mail}},
    )
    send("POST", "/api/schedules", {"name": "nightly", "workflow": "fulfil", "cron": "0 2 * * *"})
    targets = {"notify": {"webhook": f"http://{outside}/{SECRET}"}, "start": {"workflow": "fulfil"}, "archive": {"topic": LONG}}
    for name, target in targets.items():
        send("POST", "/api/routes", {"name": name, "from": {"topic": "orders"}, "to": target, "start": "beginning", "retries": []})
    # The webhook's server doesn't speak AMQP, so this bridge fails.
    broker = {"url": f"amqp://{outside}", "user": "shop", "password": "tiebeam/secrets/mq", "exchange": MARKUP}
    send("POST", "/api/bridges", {"name": "export", "from": {"topic": LONG}, "to": {"rabbitmq": broker}})
    send("PUT", "/api/alert-rules/Always", {"expr": "tiebeam_workflow_retries >= 0", "summary": MARKUP})
    send("POST", "/api/topics/orders/records", {"records": [{"value": "{}"}] * 4})
    send("POST", "/api/events", {"kind": "order.paid", "data": {"customer": MARKUP}})


def look_at_pages(user: User) -> None:
    pages = {
        "queues": "packing",
        "queue?topic=orders&name=packing": "jobs wait",
        "topics": LONG,
        "topic?name=orders": "packing",
        "schemas": MARKUP,
        f"schema?name={QUOTED}": "BACKWARD",
        "routes": "422",
        "route?name=notify": "route dead letters",
        "bridges": MARKUP,
        "bridge?name=export": "tiebeam/secrets/mq",
        "models": "chat",
        "model?name=chat": "64.0 MiB",
        "deployment?name=mailer": MARKUP,
        "definitions": "fulfil",
        "schedule?name=nightly": "Data flow",
        "bindings": "<img>",
        "alerts": "Always",
        "alert-rule?name=Always": MARKUP,
        "timeline": f"recorded order.paid with customer {MARKUP}.",
        "resources": "notify",
        "audit": "/api/bridges",
        "": "core-1",
        "node?name=core-1": "mailer",
        "application": "4 running",
    }
    for page, text in pages.items():
        user.sees(page, text)
        user.browser.shot(page.split("?")[0] or "cluster")


def use_the_menu(user: User) -> None:
    user.sees("")
    user.browser.check_menu()
    assert "MONITORING" in user.browser.text("header nav")
    user.browser.find("#nodes tbody a").click()
    user.browser.until("Cores in use")
    user.browser.click("mailer")
    user.browser.until("MiB in all instances", "#charts")
    user.browser.click("60 min")
    user.browser.until("60 minutes ago", "#charts")
    user.browser.narrow_shot("deployment")


def follow_the_application(user: User) -> None:
    user.sees("application", "route dead letters", "sent/s", "4 kept", "<img>")
    flow = ["topics/orders", "routes/start", "definitions/fulfil", "bindings/lambda:invoke:mail", "deployments/mailer"]
    for source, target in itertools.pairwise(flow):
        assert f"{source} feeds {target}" in user.browser.driver.page_source, (source, target)
    user.http.call("POST", "/api/topics/orders/records", {"records": [{"value": "{}"}]})
    user.browser.until("5 waiting", "[data-key='queues/orders/packing']")
    user.browser.find("[data-key='routes/start'] .name").click()
    user.browser.click("Show in the application")
    user.browser.until("This is the flow through start")
    assert "packing" not in user.browser.text("#flows")
    user.browser.shot("application-dark", is_dark=True)
    user.browser.narrow_shot("application")


def reveal_secrets(user: User) -> None:
    settings = ["settings", "setting?path=tiebeam/secrets/mq", "keys?prefix=tables/settings/rows/"]
    for page in [*settings, "route?name=notify", "deployment?name=mailer", "bindings"]:
        user.sees(page, "********")
        user.browser.click("Show secrets")
        user.browser.until(SECRET)
        user.browser.click("Hide secrets")
        user.browser.until("Show secrets")
        user.check_page()


def use_rights(user: User) -> None:
    user.sees("users")
    user.does("New user", name=MARKUP, role="operator", password=SECRET)
    user.does("Change", role="viewer")
    assert [(found["role"], bool(found["mechanisms"])) for found in user.get("/api/users")] == [("viewer", True)]
    user.does("New ACL", resource="key", pattern="prefix", name=MARKUP)
    user.does("New ACL", user=MARKUP, operation="call", resource="service", name="mailer", host="127.0.0.1")
    assert [acl["name"] for acl in user.get("/api/acls") + user.get("/api/acls/calls")] == [MARKUP, "mailer"]
    user.sees("quotas")
    user.is_refused("Set a quota", "produce is", user=MARKUP, produce=MARKUP)
    user.does("Set a quota", user=MARKUP, client=MARKUP, produce="1MiB")
    user.sees(f"user?name={QUOTED}", f"key prefix {MARKUP}", f"with client {MARKUP}", "1.00 MiB/s")
    user.browser.shot("user")
    look_as_a_viewer(user, user.http.call("POST", f"/api/users/{QUOTED}/token")["token"])
    for page in ["acls", "acls", "quotas"]:
        user.sees(page)
        user.does("Delete")
    assert user.get("/api/acls") + user.get("/api/acls/calls") + user.get("/api/quotas") == []
    user.sees(f"user?name={QUOTED}")
    user.does("Revoke tokens")
    assert user.get("/api/users")[0]["tokens"] == 0
    user.does("Delete")
    assert user.get("/api/users") == []


def look_as_a_viewer(user: User, token: str) -> None:
    user.sees("sign-in")
    user.browser.type("input[name=token]", f"{token}\n")
    user.browser.until(f"{MARKUP}, viewer", "header")
    user.browser.check_menu()
    user.sees("deployment?name=mailer", "The changes between versions need the role administrator")
    user.sees("deployment?name=mailer&reveal=true", "The logs need the role operator", "The spec needs the role administrator")
    for page in ["route?name=notify&reveal=true", "bindings?reveal=true", f"user?name={QUOTED}", "backups", "application"]:
        user.sees(page)
        assert not user.browser.driver.find_elements(By.CSS_SELECTOR, "main form[method=post]"), page
    user.browser.find("header .visitor button").click()
    until("the user is signed out", lambda: not user.browser.driver.find_elements(By.CLASS_NAME, "visitor"))


def use_backups(user: User) -> None:
    steps = {"Back up now": {}, "Verify": {}, "Restore a topic": {"topic": "orders", "target": "restored"}}
    for title, fields in steps.items():
        user.sees("backups")
        user.does(title, **fields)
        user.browser.until("succeeded", "#jobs tbody tr")
    assert user.get("/api/topics/restored/records?from=beginning")["records"]
    user.browser.shot("backup-jobs")
    user.sees("backups")
    user.browser.shot("backups")


def use_queue(user: User) -> None:
    jobs = user.http.call("POST", f"{QUEUE}/take")
    user.http.call("POST", f"{QUEUE}/reject", {"receipts": [job["receipt"] for job in jobs]})
    user.sees("queue?topic=orders&name=packing")
    user.does("Change", lease="7s", deliveries_max="2")
    user.awaits(QUEUE, "lease_ms", 7000)
    user.does("Redrive")
    assert user.get(QUEUE)["jobs"]["dead_letters"] == 0
    user.does("Delete")
    user.misses(QUEUE)


def use_route_and_bridge(user: User) -> None:
    Webhook.is_mended = True
    user.http.ask("PUT", "/api/topics/bridge.export.dead-letter", {"partitions": 1})
    user.http.call("POST", "/api/topics/bridge.export.dead-letter/records", {"records": [{"value": "{}"}]})
    for kind, name in [("route", "notify"), ("bridge", "export")]:
        path = f"/api/{kind}s/{name}"
        user.sees(f"{kind}?name={name}")
        user.does("Pause")
        user.awaits(path, "state", "paused")
        user.does("Resume")
        user.browser.until("Pause…")
        user.does("Redrive")
        user.awaits(path, "dead_letters", 0)
        user.does("Delete")
        user.misses(path)


def use_deployment_and_model(user: User) -> None:
    user.sees("deployment?name=mailer")
    user.browser.click("Logs")
    user.browser.until("These are the lines of instance")
    user.does("Scale", count="2")
    user.browser.until("2 of 2")
    user.does("Restart")
    user.browser.until("2", "#summary td:nth-child(4)")
    user.browser.until("running", "#summary")
    user.does("Roll back", version="1")
    user.browser.until("1", "#summary td:nth-child(4)")
    changed = {**user.get("/api/deployments/mailer/spec"), "env": {"KEY": f"{SECRET}-2", LONG: ""}, "health": {"interval": "7s"}}
    user.http.call("POST", "/api/deployments", changed)
    user.sees("deployment?name=mailer", "The same spec as version 1", '+ env.KEY = "********"', '+ health.interval = "7s"')
    user.browser.until("running", "#summary")
    user.browser.shot("deployment-versions")
    user.is_refused("Delete", "is used by bindings/lambda:invoke:mail")
    user.does("Delete", force="on")
    user.misses("/api/deployments/mailer")
    user.sees("application?search=mailer", "not found")
    user.sees("model?name=chat")
    user.does("Unload")
    user.browser.until("not loaded")
    user.does("Load")
    user.browser.until("ready")
    user.does("Delete")
    user.misses("/api/models/chat/spec")


def use_schema_and_rule(user: User) -> None:
    user.sees("schemas")
    user.browser.find("tbody a").click()
    user.is_refused("New version", "incompatible", schema='{"type": "string"}')
    user.does("Compatibility", level="NONE")
    user.does("New version", schema='{"type": "string"}')
    assert user.get(f"{SUBJECT}/versions") == [1, 2]
    user.does("Delete")
    user.misses(f"{SUBJECT}/versions")
    user.sees("alert-rule?name=Always")
    for title in ["Disable", "Enable", "Delete"]:
        user.does(title)
    user.misses("/alert-rule?name=Always")


def delete_the_rest(user: User) -> None:
    user.sees("definition?name=fulfil")
    user.is_refused("Delete", "schedules/nightly")
    user.does("Delete", force="on")
    user.misses("/api/definitions/fulfil")
    user.sees("bindings")
    user.does("Delete")
    assert list(user.get("/api/bindings")["bindings"]) == ["lambda:invoke:mail"]
    user.sees("setting?path=tiebeam/secrets/mq")
    user.does("Delete")
    user.browser.until("The setting was removed")
    user.sees("topic?name=unused")
    user.does("Change a setting", setting="retention.ms", to="77000")
    user.browser.until("77000", "#settings")
    user.is_refused("Delete", "nothing was deleted", confirmation=MARKUP)
    user.does("Delete", confirmation="unused")
    user.misses("/api/topics/unused")


def hold_buttons_across_updates(user: User) -> None:
    """Each click counts, though a new row arrives above its target between press and release."""
    driver = user.browser.driver
    driver.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": RECORD_UPDATES})
    user.sees("bindings", "lambda:invoke:mail")
    action = user.browser.find("tbody .actions details")

    def click_while_binding(tag: str, name: str) -> None:
        ActionChains(driver).click_and_hold(action.find_element(By.TAG_NAME, tag)).perform()
        user.http.call("POST", "/api/bindings", {"bindings": {name: {"to": {"service": "mailer"}}}})
        until(f"the browser has received {name}", lambda: name in driver.execute_script("return window.updates"))
        ActionChains(driver).release().perform()

    added = ["lambda:invoke:archive", "lambda:invoke:bill"]
    click_while_binding("summary", added[0])
    user.browser.until(added[0], "tbody tr")
    assert action.get_property("open"), "the click that opens the form is lost"
    click_while_binding("button", added[1])
    until("the click has deleted its binding", lambda: list(user.get("/api/bindings")["bindings"]) == added)


STEPS = [
    look_at_pages,
    use_the_menu,
    follow_the_application,
    reveal_secrets,
    use_rights,
    use_backups,
    use_queue,
    use_route_and_bridge,
    use_deployment_and_model,
    use_schema_and_rule,
    delete_the_rest,
    hold_buttons_across_updates,
]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", default="target/debug/tiebeam")
    parser.add_argument("--screenshots", type=Path, default="target/screenshots/resources")
    arguments = parser.parse_args()
    arguments.screenshots.mkdir(parents=True, exist_ok=True)
    server = ThreadingHTTPServer(("127.0.0.1", 0), Webhook)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    with core_nodes(arguments.binary, {1: ""}, [1]) as nodes:
        repository = nodes.folder / "backups"
        repository.mkdir()
        nodes.configure(1, f'[backup]\nlocation = "{repository}"\n[services]\non_core = true\nallow_programs = ["python3"]\n')
        nodes.start(1)
        fill(nodes, f"127.0.0.1:{server.server_port}")
        user = User(Browser(nodes.address(1), arguments.screenshots), nodes.http(1))
        try:
            for step in STEPS:
                step(user)
                print(f"right: {step.__name__.replace('_', ' ')}", flush=True)
        finally:
            user.browser.driver.quit()


if __name__ == "__main__":
    main()
