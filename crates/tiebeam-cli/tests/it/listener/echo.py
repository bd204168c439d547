"""Answers with its deployment, the path and the headers. The answer to /held ends once the file `release` exists."""

import http.client
import json
import os
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

# The default of 100 is below the limit of the ingress.
vars(http.client)["_MAXHEADERS"] = 2000


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path == "/late":
            time.sleep(5)
        if self.path == "/never":
            print("never answers", flush=True)
            time.sleep(3600)
        if "Upgrade" in self.headers:
            self.wfile.write(b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
        else:
            self.send_response(200)
            self.end_headers()
        if self.path == "/held":
            self.wfile.write(b"begun\n")
            while not Path(__file__).with_name("release").exists():
                time.sleep(0.05)
        seen = {name.lower(): value for name, value in self.headers.items()}
        seen.update(name=os.environ["TIEBEAM_DEPLOYMENT"], version=os.environ["TIEBEAM_VERSION"], path=self.path)
        self.wfile.write(json.dumps(seen).encode())


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
