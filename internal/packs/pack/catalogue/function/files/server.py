"""Serves handler(request, response) from handler.py in the working directory, or with the argument "once" calls it."""

import base64
import contextlib
import hmac
import importlib
import io
import json
import os
import sys
import traceback
from collections.abc import Coroutine, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import parse_qsl

MAX_BODY = 16 << 20
CREDENTIALS = Path("/secrets/credentials")

if isinstance(sys.stdout, io.TextIOWrapper):
    sys.stdout.reconfigure(line_buffering=True)
sys.path[0] = os.getcwd()
handler = importlib.import_module("handler").handler


def encode(result: Any) -> tuple[bytes, str]:
    """Returns a handler's result as a body and its content type."""
    if isinstance(result, Coroutine):
        result = importlib.import_module("asyncio").run(result)  # importing it earlier would slow every cold start
    if isinstance(result, (bytes, bytearray, memoryview)):
        return bytes(result), "application/octet-stream"
    if result is None or isinstance(result, str):
        return (result or "").encode(), "text/plain; charset=utf-8"
    return json.dumps(result).encode(), "application/json"


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def read(self, size: int) -> Iterator[bytes]:
        while size > 0 and (part := self.rfile.read(min(size, 65536))):
            size -= len(part)
            yield part

    def body_parts(self) -> Iterator[bytes]:
        """Yields the request's body. The load balancer has checked its framing."""
        if "Transfer-Encoding" not in self.headers:
            yield from self.read(int(self.headers.get("Content-Length", 0)))
            return
        while size := int(self.rfile.readline(100).split(b";")[0], 16):
            yield from self.read(size)
            self.rfile.read(2)
        while self.rfile.readline(65536).strip():  # trailers
            pass

    def read_body(self, limit: int) -> bytes | None:
        """Returns the body, or None if it exceeds limit. It reads all of it, or the client would miss the reply."""
        parts, size = [], 0
        for part in self.body_parts():
            if (size := size + len(part)) <= limit:
                parts.append(part)
        return b"".join(parts) if size <= limit else None

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):  # the load balancer resets idle connections
            super().handle()

    def reply(self, status: int, headers: dict[str, list[str]], body: bytes) -> None:
        self.send_response(status)
        for name, values in {**headers, "content-length": [str(len(body))]}.items():
            for value in values:
                self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD" and status not in (204, 304):
            self.wfile.write(body)

    def serve(self) -> None:
        credentials = CREDENTIALS.read_bytes()
        expected = b"Basic " + base64.b64encode(credentials)
        if credentials != b"public" and not hmac.compare_digest(self.headers.get("Authorization", "").encode(), expected):
            self.read_body(0)
            return self.reply(401, {"www-authenticate": ['Basic realm="function"']}, b"unauthorized\n")
        if (body := self.read_body(MAX_BODY)) is None:
            return self.reply(413, {}, b"the body exceeds 16 MiB\n")
        path, _, query = self.path.partition("?")
        request = SimpleNamespace(method=self.command, path=path, query=dict(parse_qsl(query, keep_blank_values=True)), body=body,
                                  headers={name.lower(): value for name, value in self.headers.items()}, json=lambda: json.loads(body), scheduled=False)
        response = SimpleNamespace(status=200, headers={})
        try:
            result, kind = encode(handler(request, response))
            status, headers = int(response.status), {"content-type": [kind]}
            for name, value in response.headers.items():
                headers[name.lower()] = [str(v) for v in (value if isinstance(value, (list, tuple)) else [value])]
            if not all(text.isprintable() and text.isascii() for name, values in headers.items() for text in (name, *values)):
                raise ValueError("a response header contains a character that is not printable ASCII")
        except Exception:
            traceback.print_exc()
            return self.reply(500, {}, b"the function failed; see its log\n")
        return self.reply(status, headers, result)

    do_GET = do_HEAD = do_POST = do_PUT = do_PATCH = do_DELETE = do_OPTIONS = serve

    def log_request(self, *_: object) -> None:
        """Logs nothing, so that the log has only the function's output."""


class Server(ThreadingHTTPServer):
    request_queue_size = 1024  # held requests arrive together

    def server_bind(self) -> None:
        self.socket.bind(self.server_address)  # HTTPServer would look up its host name


def run_once() -> None:
    """Calls the handler for a scheduled run, and exits. An exception or an error status fails the run."""
    request = SimpleNamespace(method="POST", path="/", query={}, headers={}, body=b"", json=lambda: None, scheduled=True)
    response = SimpleNamespace(status=200, headers={})
    if result := encode(handler(request, response))[0]:
        print(result.decode(errors="replace"))
    sys.exit(f"the function set the status {response.status}" if int(response.status) >= 400 else 0)


if sys.argv[1:] == ["once"]:
    run_once()
Server(("", int(os.environ["BERTH_PORT_HTTP"])), Handler).serve_forever()
