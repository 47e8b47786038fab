"""Settings, credentials and HTTPS calls that all tasks of an installation share."""

import base64
import functools
import hmac
import http.client
import http.server
import json
import os
import shutil
import socket
import ssl
import subprocess
import sys
import urllib.request
from pathlib import Path
from typing import Any

SETTINGS: dict[str, Any] = json.loads(Path("/local/settings.json").read_text())
NAME: str = SETTINGS["name"]
PORTS: dict[str, int] = SETTINGS["ports"]
DOMAIN = os.environ["BERTH_NAMESPACE"] + ".berth"
INDEX = int(os.environ["BERTH_ALLOC_INDEX"])
ARCHIVE = f"https://{NAME}-archive.{DOMAIN}:{PORTS['archive']}"
# The first three members run etcd, and only they can become the primary.
VOTERS: int = min(SETTINGS.get("replicas", 1), 3)
# Members do not join etcd while this key exists.
SHRINKING = {"key": base64.b64encode(b"/shrinking").decode()}
FAILURES = (OSError, http.client.HTTPException)
# Each major version has its own directories, so that an upgrade leaves the earlier data intact. Format 0 is version 15.
FORMAT: int = SETTINGS["format"]
EXPORTS = Path("/data/exports")
SOCKETS = "/alloc"  # where the pooler reaches PostgreSQL

RUN = Path("/run/postgresql")  # a tmpfs
CA, CERT = str(RUN / "ca.pem"), str(RUN / "member.pem")  # member.pem includes its key
# The server proves that it knows the password, which works with the user's own certificate too.
SQL_TLS = {"sslmode": "require", "channel_binding": "require"}
# Patroni reads these settings from etcd, because a replica needs at least the primary's values.
SHARED = {
    "max_connections", "max_locks_per_transaction", "max_prepared_transactions", "max_replication_slots", "max_wal_senders",
    "max_worker_processes", "track_commit_timestamp", "wal_keep_size", "wal_level",
}


def log(message: str) -> None:
    print(message, file=sys.stderr, flush=True)


def member_host(index: int) -> str:
    return f"m{index}.{NAME}-members.{DOMAIN}"


def secret(name: str) -> str:
    return Path("/secrets", name).read_text()


def derive(purpose: str) -> str:
    """Return a secret that every task of the installation can compute."""
    return hmac.new(secret("cluster").encode(), purpose.encode(), "sha256").hexdigest()


def issue_certificate(address: str = "127.0.0.1") -> None:
    """Write CA and CERT. The CA's key is derived, so the tasks trust each other without exchanging anything."""
    hosts = [f"{NAME}{suffix}.{DOMAIN}" for suffix in ("", "-rw", "-ro", "-archive")] + [f"*.{NAME}-members.{DOMAIN}"]
    names = [f"DNS:{host}" for host in hosts] + [f"IP:{a}" for a in {address, "127.0.0.1"}]
    settings = {"TLS_DIR": str(RUN), "CA_NAME": f"{NAME} CA", "CA_KEY": f"{int(derive('ca'), 16) >> 1:064x}"}
    os.umask(0o077)
    subprocess.run(["sh", "/local/tls.sh", "-", *names], env=os.environ | settings, check=True)


def store(question: str) -> bool:
    """Return the answer of store.sh."""
    return subprocess.run(["sh", "/local/store.sh", question]).returncode == 0


def versioned(path: str, data_format: int = FORMAT) -> Path:
    return Path(f"{path}-{data_format}" if data_format else path)


def import_id(data_format: int = FORMAT) -> str:
    """Return the ID of the latest major upgrade if that was to a format, or else an empty string."""
    return subprocess.run(["sh", "/local/store.sh", "import-id", str(data_format)], check=True, capture_output=True, text=True).stdout.strip()


def discard_abandoned(directory: Path) -> None:
    """Delete a directory if it is from an earlier upgrade to this version, which a rollback has abandoned."""
    marker = directory.with_suffix(".import")
    if not FORMAT or not (current := import_id()) or marker.exists() and marker.read_text() == current:
        return
    if marker.exists() and directory.exists():
        shutil.rmtree(directory)
    marker.with_suffix(".new").write_text(current)
    subprocess.run(["sync", "-f", directory.parent], check=True)
    marker.with_suffix(".new").replace(marker)


def restores() -> bool:
    """Report whether the first data directory comes from a backup."""
    return bool(SETTINGS["restore"]) and store("restoring")


@functools.cache
def tls(purpose: ssl.Purpose) -> ssl.SSLContext:
    context = ssl.create_default_context(purpose, cafile=CA)
    context.load_cert_chain(CERT)
    context.verify_mode = ssl.CERT_REQUIRED
    return context


def call(url: str, body: Any = None, timeout: float = 5, method: str | None = None) -> bytes:
    """Send a GET, or a POST of body as JSON. A failure raises one of FAILURES."""
    data = None if body is None else json.dumps(body).encode()
    with urllib.request.urlopen(urllib.request.Request(url, data, method=method), timeout=timeout, context=tls(ssl.Purpose.SERVER_AUTH)) as response:
        return bytes(response.read())


class Server(http.server.ThreadingHTTPServer):
    """An HTTPS server that accepts only the installation's own certificates."""

    def __init__(self, port: str, handler: type[http.server.BaseHTTPRequestHandler]) -> None:
        ipv6 = ":" in os.environ["BERTH_IP_" + port.upper()]
        self.address_family = socket.AF_INET6 if ipv6 else socket.AF_INET
        super().__init__(("", PORTS[port]), handler)

    def server_bind(self) -> None:
        super(http.server.HTTPServer, self).server_bind()  # without a reverse lookup

    def finish_request(self, request: Any, client: Any) -> None:
        request.settimeout(60)
        try:
            connection = tls(ssl.Purpose.CLIENT_AUTH).wrap_socket(request, server_side=True)
        except OSError:
            return  # a health check, or a client without a certificate
        with connection:
            super().finish_request(connection, client)
