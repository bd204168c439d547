#!/usr/bin/env python3
"""Hosts Django and PostgreSQL on confined edges with the files of docs/guides/site.md, behind HTTPS from Pebble.

    testbed/suites/cluster/hosted-site.py [--bin target/release/tiebeam] [--keep FOLDER]

Each host is a network namespace with a /var/lib of its own, so it needs root. Under load, it updates the site, applies a
broken version, renews the certificate, and restarts each node. Exits with 1 if a request fails while the database runs, if
an acknowledged row is missing, or if PostgreSQL needs a recovery.
"""

import argparse
import contextlib
import json
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from namespace_hosts import Host, Hosts, namespace_hosts
from site_visitors import HOST_NAME, Visitors

from harness.paths import ROOT
from harness.waiting import until

GUIDE = (ROOT / "docs/guides/site.md").read_text()
LIBRARIES = ROOT / "target/tools/site"
PATIENCE_S = 180
# How many visits must succeed between two steps.
VISITS_PER_STEP = 50

VIEWS = """
from django.contrib import admin
from django.db import connection
from django.http import HttpResponse
from django.urls import path
from django.views.decorators.csrf import csrf_exempt

@csrf_exempt
def visit(request):
    with connection.cursor() as cursor:
        cursor.execute({statement!r})
    return HttpResponse({version!r})

urlpatterns = [path("admin/", admin.site.urls), path("visit", visit)]
"""

MIGRATION = """
from django.db import migrations

class Migration(migrations.Migration):
    dependencies = {dependencies!r}
    operations = [migrations.RunSQL({statement!r})]
"""


def guide_block(first_line: str) -> str:
    """Returns the block of the guide that begins with this comment."""
    blocks: list[str] = re.findall(rf"```\w+\n# {re.escape(first_line)}\n(.*?)```", GUIDE, re.DOTALL)
    return blocks[0]


def guide_commands(beginning: str) -> str:
    return " && ".join(re.findall(rf"^{re.escape(beginning)}.*$", GUIDE, re.MULTILINE))


def restart(host: Host) -> None:
    host.end_service(signal.SIGTERM)
    host.run("systemctl enable --now tiebeam.service")
    probe = "curl -sf http://127.0.0.1:4000/api/health"
    until(f"{host.address} is ready", lambda: host.attempt(probe).returncode == 0, PATIENCE_S, explain=host.journal)


@contextlib.contextmanager
def pebble(host: Host, edge: Host) -> Iterator[None]:
    """Runs an ACME authority on `host`, for which every name leads to `edge`. Writes `pebble.pem` and `root.pem` there."""
    subject = f"-subj /CN=pebble -addext subjectAltName=IP:{host.address}"
    key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout pebble.key"
    host.run(f"cd /var/lib && openssl req -x509 {key} {subject} -out pebble.pem")
    addresses = {"listenAddress": f"{host.address}:14000", "managementListenAddress": f"{host.address}:15000"}
    settings = {**addresses, "certificate": "pebble.pem", "privateKey": "pebble.key", "httpPort": 80}
    (host.folder / "pebble.json").write_text(json.dumps({"pebble": settings}))

    names = ["pebble-challtestsrv", f"-defaultIPv4={edge.address}", "-defaultIPv6=", "-http01=", "-https01=", "-tlsalpn01="]
    authority = ["env", "PEBBLE_VA_NOSLEEP=1", "pebble", "-config", "pebble.json", "-dnsserver", "127.0.0.1:8053"]
    with (host.folder / "journal").open("w") as log:
        inside = ["ip", "netns", "exec", host.namespace]
        started = [subprocess.Popen([*inside, *line], cwd=host.folder, stdout=log, stderr=log) for line in (names, authority)]
    try:
        fetch = f"cd /var/lib && curl -sf --cacert pebble.pem https://{host.address}:15000/roots/0 -o root.pem"
        until("Pebble answers", lambda: host.attempt(fetch).returncode == 0, explain=host.journal)
        yield
    finally:
        for process in started:
            process.kill()
            process.wait()


class Site:
    """The cluster and the project, whose files only the first core has."""

    def __init__(self, hosts: Hosts) -> None:
        self.cores = [hosts.create() for _ in range(3)]
        self.edges = [hosts.create() for _ in range(2)]
        self.outside = hosts.create()
        self.project = self.cores[0].folder / "project"
        self.project.mkdir(mode=0o700)

    def run(self, command: str) -> str:
        return self.cores[0].run(f"cd /var/lib/project && {command}")

    def install(self) -> None:
        printed = self.run("sudo tiebeam node start --service --new skies --advertise 10.0.0.1")
        for_cores, for_edges = re.findall(r"^  (echo .*)$", printed, re.MULTILINE)
        for host in self.cores[1:]:
            host.run(for_cores)
        for host in self.edges:
            host.run(for_edges)
        self.wait_until_well()

        directory = f"https://{self.outside.address}:14000/dir"
        for core in self.cores:
            shutil.copy(self.outside.folder / "pebble.pem", core.folder)
            self.configure(core, re.sub(r"https://[^\"]+", directory, guide_block("On the cores")) + 'acme_ca = "/var/lib/pebble.pem"\n')
        for edge in self.edges:
            # In place of the unit's capability.
            edge.run("echo 0 >/proc/sys/net/ipv4/ip_unprivileged_port_start")
            self.configure(edge, guide_block("On the edges"))

        members = self.run("tiebeam cluster members")
        if members.count("confined") != len(self.edges):
            sys.exit(f"wrong: the edges aren't confined:\n{members}")

    def configure(self, host: Host, section: str) -> None:
        with (host.folder / "tiebeam/node.toml").open("a") as file:
            file.write(f"\n{section}")
        restart(host)
        self.wait_until_well()

    def wait_until_well(self) -> None:
        def report() -> str:
            return self.cores[0].attempt("tiebeam qa").stdout

        until("qa lists nothing", lambda: "all is well" in report(), PATIENCE_S, pause_s=1, explain=report)

    def create_project(self) -> None:
        shutil.copytree(LIBRARIES, self.project / "shop")
        self.run("cd shop && python3 -B -m django startproject shop .")
        for name in ("database/postgres.sh", "database/tiebeam.toml", "shop/shop/production.py", "shop/tiebeam.toml"):
            self.write(name, guide_block(name))

        self.write("shop/shop/settings.py", (self.project / "shop/shop/settings.py").read_text() + "INSTALLED_APPS += ['shop']\n")
        self.write("shop/shop/migrations/__init__.py", "")
        self.write("shop/shop/migrations/0001_visits.py", MIGRATION.format(dependencies=[], statement="CREATE TABLE visits (id serial)"))
        self.write("shop/shop/urls.py", VIEWS.format(statement="INSERT INTO visits DEFAULT VALUES", version="1"))

    def write(self, name: str, text: str) -> None:
        path = self.project / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)

    def stored_visits(self) -> int:
        code = "from django.db import connection as c; k = c.cursor(); "
        code += "k.execute('SELECT count(*) FROM visits'); print('rows', *k.fetchone())"
        printed = self.run(f'tiebeam deploy run shop -- python3 manage.py shell -c "{code}"')
        return int(re.findall(r"^rows (\d+)", printed, re.MULTILINE)[0])


def update(site: Site, visitors: Visitors) -> None:
    """The new code fails unless its migration has run before it."""
    migration = MIGRATION.format(dependencies=[("shop", "0001_visits")], statement="ALTER TABLE visits ADD COLUMN page text")
    site.write("shop/shop/migrations/0002_page.py", migration)
    site.write("shop/shop/urls.py", VIEWS.format(statement="INSERT INTO visits (page) VALUES ('home')", version="2"))
    site.run(guide_commands("tiebeam apply shop"))
    until("version 2 answers", lambda: visitors.last_version == "2")


def apply_broken_version(site: Site, _: Visitors) -> None:
    """The migration doesn't import this file, so it succeeds and the instances fail."""
    wsgi = (site.project / "shop/shop/wsgi.py").read_text()
    site.write("shop/shop/wsgi.py", f"import forgotten\n{wsgi}")
    result = site.cores[0].attempt(f"cd /var/lib/project && {guide_commands('tiebeam apply shop')}")
    if result.returncode != 1 or "rolled back" not in result.stdout:
        sys.exit(f"wrong: status {result.returncode} for a broken version:\n{result.stdout}")
    until("qa lists the roll-back", lambda: "rolled back" in site.cores[0].attempt("tiebeam qa").stdout)

    site.write("shop/shop/wsgi.py", wsgi)
    site.run(guide_commands("tiebeam apply shop"))
    site.wait_until_well()


def renew_certificate(site: Site, visitors: Visitors) -> None:
    before = set(visitors.certificates.values())
    site.run(f"tiebeam certificate renew {HOST_NAME}")
    until("both edges have the new certificate", lambda: before.isdisjoint(visitors.certificates.values()))


def restart_nodes(site: Site, visitors: Visitors) -> None:
    *others, with_database = site.cores + site.edges
    for host in others:
        restart(host)
        site.wait_until_well()

    with visitors.tolerating_failures():
        restart(with_database)
        site.wait_until_well()


def check(hosts: Hosts) -> None:
    site = Site(hosts)
    with pebble(site.outside, site.edges[0]):
        site.install()
        site.create_project()
        site.run(guide_commands("tiebeam config set"))
        site.run(guide_commands("tiebeam apply database"))
        site.run(guide_commands("tiebeam apply shop"))
        until("the certificate is valid", lambda: "valid" in site.run("tiebeam certificate list"), PATIENCE_S)
        site.wait_until_well()

        redirect = site.outside.run(f"curl -si -H 'Host: {HOST_NAME}' http://{site.edges[1].address}/visit")
        if f"location: https://{HOST_NAME}/visit" not in redirect.lower():
            sys.exit(f"wrong: HTTP doesn't redirect to HTTPS:\n{redirect}")
        print("right: the site runs on confined edges, with a certificate", flush=True)

        with Visitors(site.outside, [edge.address for edge in site.edges]) as visitors:
            for step in (update, apply_broken_version, renew_certificate, restart_nodes):
                visitors.wait_for_visits(VISITS_PER_STEP)
                step(site, visitors)
                visitors.wait_for_visits(VISITS_PER_STEP)
                if visitors.failures:
                    sys.exit(f"wrong: {len(visitors.failures)} requests failed in {step.__name__}: {visitors.failures[:5]}")
                print(f"right: {step.__name__.replace('_', ' ')}, {visitors.succeeded} requests so far", flush=True)

    stored = site.stored_visits()
    if not visitors.succeeded <= stored <= visitors.succeeded + visitors.tolerated:
        sys.exit(f"wrong: {visitors.succeeded} visits were acknowledged, and {stored} are stored")

    log = site.run("tiebeam deploy logs postgres --limit 1000")
    if "recovery" in log or log.count("database system was shut down at") < 2:
        sys.exit(f"wrong: PostgreSQL hasn't stopped cleanly:\n{log}")
    print(f"right: {stored} visits are stored, and the database needed no recovery")
    print(f"{visitors.tolerated} requests failed while the database's edge restarted")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bin", type=Path, default=ROOT / "target/release/tiebeam")
    parser.add_argument("--keep", type=Path, help="a new folder that keeps the hosts' files and logs")
    arguments = parser.parse_args()

    with contextlib.ExitStack() as stack:
        folder = arguments.keep or Path(stack.enter_context(tempfile.TemporaryDirectory()))
        folder.mkdir(exist_ok=True)
        check(stack.enter_context(namespace_hosts(folder.resolve(), arguments.bin)))


if __name__ == "__main__":
    main()
