"""Run PgBouncer while this member's PostgreSQL runs.

A demotion restarts PostgreSQL. PgBouncer restarts with it, so that its clients resolve the primary's name again.
"""

import ipaddress
import os
import resource
import secrets
import select
import signal
import subprocess
import sys
import time

import psycopg2

from common import PORTS, RUN, SETTINGS, SOCKETS, issue_certificate

# The superuser runs this query in the client's database, whose owner controls the search path.
AUTH_QUERY = (
    "SELECT rolname, CASE WHEN rolvaliduntil OPERATOR(pg_catalog.<) pg_catalog.now() THEN NULL ELSE rolpassword END "
    "FROM pg_catalog.pg_authid WHERE rolname OPERATOR(pg_catalog.=) $1 AND rolcanlogin"
)


def access_rules() -> str:
    """Return the rules in PgBouncer's dialect, which has no address "all" and skips a CIDR with host bits."""
    lines = []
    for rule in SETTINGS["access_rules"]:
        kind, databases, users, address, method = rule.split()
        for network in ["0.0.0.0/0", "::/0"] if address == "all" else [address]:
            lines.append(f"{kind} {databases} {users} {ipaddress.ip_network(network, strict=False)} {method}\n")
    return "".join(lines)


def configure() -> None:
    (RUN / "hba").write_text(access_rules())
    # The socket needs no password. Without one here, a client could log in as this user with an empty one.
    (RUN / "users").write_text(f'"postgres" "{secrets.token_hex(32)}"\n')
    settings = {
        "listen_addr": "*",
        "listen_port": PORTS["pooler"],
        "unix_socket_dir": "",
        "pool_mode": SETTINGS["pooler"],
        "default_pool_size": SETTINGS["pooler_size"],
        "max_client_conn": 2000,
        "auth_type": "hba",
        "auth_hba_file": RUN / "hba",
        "auth_file": RUN / "users",
        "auth_user": "postgres",
        "auth_query": AUTH_QUERY,
        "client_tls_sslmode": "allow",
        "client_tls_cert_file": RUN / "server.pem",
        "client_tls_key_file": RUN / "server.pem",
        "ignore_startup_parameters": "extra_float_digits",  # JDBC sends it
        "server_login_retry": 1,
        "log_connections": 0,
        "log_disconnections": 0,
        "log_stats": 0,
    }
    lines = ["[databases]", f"* = host={SOCKETS} port={PORTS['sql']}", "[pgbouncer]", *(f"{name} = {value}" for name, value in settings.items())]
    (RUN / "pgbouncer.ini").write_text("\n".join(lines) + "\n")


def connect() -> "psycopg2.extensions.connection":
    while True:
        try:
            return psycopg2.connect(host=SOCKETS, dbname="postgres", application_name="pooler", options="-c idle_session_timeout=0")
        except psycopg2.OperationalError:
            time.sleep(1)


def serve(connection: "psycopg2.extensions.connection") -> None:
    """Run PgBouncer until the server closes the connection."""
    with subprocess.Popen(["pgbouncer", RUN / "pgbouncer.ini"]) as pooler:
        signal.signal(signal.SIGHUP, lambda *_: pooler.send_signal(signal.SIGHUP))  # the certificate was renewed
        while not select.select([connection], [], [], 1)[0]:
            if pooler.poll() is not None:
                sys.exit("PgBouncer has exited")
        pooler.kill()


def main() -> None:
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    issue_certificate(os.environ["BERTH_IP_SQL"])
    configure()
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    while True:
        connection = connect()
        serve(connection)
        connection.close()


main()
