"""Imitates a Docker Engine at the socket `engine.sock` beside it, until its standard input ends.

Each container is a JSON file in the directory `containers`. While the file `keep` exists, none is removed.
A container prints its variables. One whose command is `exit CODE` ends at once, and is noted in the file `exits`.
One with the variable `SLOW` never passes the health check of its image.
While the file `slow` exists, a list of networks waits a moment for one to be created, and `listing` shows that.
An image with the tag `remote` must be pulled. Each pull waits for the file `registry` with its answer.
"""

import json
import sys
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import ThreadingUnixStreamServer
from threading import Event, Thread
from typing import Any
from urllib.parse import parse_qs, urlparse

HERE = Path(__file__).parent
CONTAINERS = HERE / "containers"
networks: dict[str, Any] = {}
volumes: dict[str, Any] = {}
has_network = Event()


class Handler(BaseHTTPRequestHandler):
    def handle_request(self) -> None:
        url = urlparse(self.path)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        path = [part for part in url.path.split("/") if part and not part.startswith("v1.")]
        status, answer = respond(self.command, path, parse_qs(url.query), body)
        text = answer if isinstance(answer, bytes) else b"" if answer is None else json.dumps(answer).encode()
        head = f"HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {len(text)}\r\n\r\n"
        with suppress(BrokenPipeError):
            self.wfile.write(head.encode() + text)

    do_GET = do_POST = do_DELETE = handle_request


def respond(method: str, path: list[str], query: dict[str, list[str]], body: bytes) -> tuple[int, Any]:
    match path:
        case []:
            return 200, "from the container"
        case ["version"]:
            return 200, {"ApiVersion": "1.43"}
        case ["images", "create"]:
            while not (HERE / "registry").exists():
                time.sleep(0.01)
            return 200, (HERE / "registry").read_bytes()
        case ["images", *_, name, "json"] if name.endswith(":remote"):
            return 404, {"message": "no such image"}
        case ["images", *_]:
            return 200, {"Id": "sha256:1"}
        case ["volumes", "create"]:
            volume = json.loads(body) | {"Driver": "local", "Mountpoint": "", "Scope": "local", "Options": {}}
            return 201, volumes.setdefault(volume["Name"], volume)
        case ["volumes", name] if name in volumes:
            return 200, volumes[name]
        case ["networks"]:
            if (HERE / "slow").exists():
                (HERE / "listing").touch()
                has_network.wait(3)
            return 200, list(networks.values())
        case ["networks", "create"]:
            network = json.loads(body)
            networks[network["Name"]] = network | {"Id": network["Name"]}
            has_network.set()
            return 201, {"Id": network["Name"], "Warning": ""}
        case ["networks", name] if method == "DELETE":
            (HERE / "removed-network").touch()
            return 204, None
        case ["networks", name] if name in networks:
            return 200, networks[name]
        case ["containers", "json"]:
            found = [json.loads(file.read_text()) for file in CONTAINERS.iterdir()]
            return 200, [{"Names": [each["Name"]], "Labels": each["Config"]["Labels"]} for each in found]
        case ["containers", "create"]:
            name, config = query["name"][0], json.loads(body)
            ports = {"8080/tcp": [{"HostPort": str(published.server_port)}]}
            container = {"Id": name, "Name": f"/{name}", "Config": config, "HostConfig": config["HostConfig"]}
            container |= {"State": {"Running": True}, "NetworkSettings": {"Ports": ports}, "Nonce": time.time_ns()}
            if "SLOW=" in config["Env"]:
                container["State"]["Health"] = {"Status": "starting"}
            if config.get("Cmd", [""])[0] == "exit":
                container["State"] = {"Running": False, "ExitCode": int(config["Cmd"][1])}
                with (HERE / "exits").open("a") as exits:
                    print(json.dumps(config), file=exits)
            (HERE / name).write_text(json.dumps(container))
            (HERE / name).rename(CONTAINERS / name)
            return 201, {"Id": name, "Warnings": []}
        case ["containers", name, "json"] if (CONTAINERS / name).exists():
            return 200, json.loads((CONTAINERS / name).read_text())
        case ["containers", name, "logs"] if (CONTAINERS / name).exists():
            variables = json.loads((CONTAINERS / name).read_text())["Config"]["Env"]
            lines = [f"2026-01-01T00:00:00Z {variable}\n".encode() for variable in variables]
            return 200, b"".join(b"\1\0\0\0" + len(line).to_bytes(4, "big") + line for line in lines)
        case ["containers", _, "start" | "stop"]:
            return 204, None
        case ["containers", name] if method == "DELETE":
            if not (HERE / "keep").exists():
                (CONTAINERS / name).unlink(missing_ok=True)
            return 204, None
    return 404, {"message": "not found"}


published = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
for server in published, ThreadingUnixStreamServer(str(HERE / "engine.sock"), Handler):
    server.daemon_threads = True
    Thread(target=server.serve_forever, daemon=True).start()
sys.stdin.read()
