"""Settings, credentials and HTTPS calls that all tasks of an installation share."""

import base64
import datetime
import functools
import hmac
import http.client
import http.server
import ipaddress
import json
import os
import socket
import ssl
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

RUN = Path("/run/postgresql")  # a tmpfs
CA, CERT = str(RUN / "ca.pem"), str(RUN / "cert.pem")  # cert.pem includes its key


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
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization as ser
    from cryptography.hazmat.primitives.asymmetric import ec

    ca_key = ec.derive_private_key(int(derive("ca"), 16) >> 1, ec.SECP256R1())
    key = ec.generate_private_key(ec.SECP256R1())

    def named(text: str) -> x509.Name:
        return x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, text)])

    def sign(subject: str, public: ec.EllipticCurvePublicKey, extension: x509.ExtensionType, critical: bool) -> bytes:
        builder = x509.CertificateBuilder(
            named(f"{NAME} CA"), named(subject), public, x509.random_serial_number(),
            datetime.datetime(2020, 1, 1), datetime.datetime(2120, 1, 1),
        )
        return builder.add_extension(extension, critical).sign(ca_key, hashes.SHA256()).public_bytes(ser.Encoding.PEM)

    hosts = [f"{NAME}{suffix}.{DOMAIN}" for suffix in ("", "-rw", "-ro", "-archive")] + [f"*.{NAME}-members.{DOMAIN}"]
    names = [x509.DNSName(h) for h in hosts] + [x509.IPAddress(ipaddress.ip_address(a)) for a in {address, "127.0.0.1"}]
    os.umask(0o077)
    Path(CA).write_bytes(sign(f"{NAME} CA", ca_key.public_key(), x509.BasicConstraints(True, 0), True))
    Path(CERT).write_bytes(
        sign(NAME, key.public_key(), x509.SubjectAlternativeName(names), False)
        + key.private_bytes(ser.Encoding.PEM, ser.PrivateFormat.PKCS8, ser.NoEncryption())
    )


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
