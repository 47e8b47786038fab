"""Starts a ZooKeeper member, and changes the ensemble's membership.

Usage: member.py start | list | resize COUNT

Member i has the server ID i+1. Member 0 founds an ensemble of one, and every other member joins it
by reconfiguration. Empty members therefore never form a quorum of their own.
"""

import contextlib
import logging
import os
import re
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from kazoo.handlers.threading import KazooTimeoutError

INDEX = int(os.environ["BERTH_ALLOC_INDEX"])
PORT = int(os.environ["BERTH_PORT_CLIENT"])
CONFIG = Path("/data/conf/zoo.cfg")  # ZooKeeper rewrites it, and keeps the membership next to it
DATA = Path("/data/db/version-2")
JARS = ["zookeeper", "slf4j-simple", "netty-codec", "netty-resolver", "netty-transport-native-unix-common"]
TRANSIENT = (KazooException, KazooTimeoutError, OSError)


def store(question: str) -> bool:
    return subprocess.run(["sh", "/local/store.sh", question], check=False).returncode == 0


def host(index: int) -> str:
    return f"m{index}.{os.environ['DOMAIN']}"


def server_line(index: int) -> str:
    return f"server.{index + 1}={host(index)}:{os.environ['BERTH_PORT_QUORUM']}:{os.environ['BERTH_PORT_ELECTION']}:participant;{PORT}"


def voters_in(config: str) -> set[int]:
    return {int(n) - 1 for n in re.findall(r"^server\.(\d+)=", config, re.M)}


def ask(address: str, command: bytes) -> str:
    with socket.create_connection((address, PORT), timeout=3) as conn:
        conn.sendall(command)
        return conn.makefile().read()


def role(index: int) -> str:
    """Returns "leader", "follower", "empty", "no quorum" or "unreachable"."""
    try:
        mode = re.search(r"^Mode: (\w+)", ask(host(index), b"srvr"), re.M)
    except OSError:
        return "unreachable"
    return mode[1] if mode else "no quorum"


def serves(index: int) -> bool:
    return role(index) in ("leader", "follower")


@contextlib.contextmanager
def connect(address: str) -> Iterator[KazooClient]:
    password = Path("/secrets/admin-password").read_text()
    client = KazooClient(f"{address}:{PORT}", sasl_options={"mechanism": "DIGEST-MD5", "username": "admin", "password": password})
    client.start(timeout=10)
    try:
        yield client
    finally:
        client.stop()
        client.close()


def voters(address: str) -> set[int]:
    with connect(address) as client:
        client.sync("/zookeeper/config")
        return voters_in(client.get("/zookeeper/config")[0].decode())


def set_voting(address: str, index: int, voting: bool, tries: int) -> None:
    """Adds or removes a voter. A change can elect a new leader, which fails the request."""
    for _ in range(tries):
        try:
            if (index in voters(address)) == voting:
                return
            with connect(address) as client:
                client.reconfig(server_line(index) if voting else None, None if voting else str(index + 1), None)
            print(f"{'Added' if voting else 'Removed'} member {index}.", flush=True)
        except TRANSIENT as error:
            print(f"cannot change member {index} yet: {error!r}", file=sys.stderr)
            time.sleep(1)
    sys.exit(f"cannot change member {index}: the ensemble has no quorum")


def answer_empty(listener: socket.socket) -> None:
    """Reports to other members that this one has no data, until the listener is shut down."""
    with contextlib.suppress(OSError):
        while True:
            with listener.accept()[0] as conn, contextlib.suppress(OSError):
                conn.settimeout(1)
                conn.recv(4)
                conn.sendall(b"Mode: empty\n")


def may_found() -> bool:
    return (any(DATA.glob("snapshot.*")) and store("restoring")) or store("may-create")


def discover(empty: bool) -> set[int]:
    """Waits for an ensemble and returns its voters. It returns none if this member must found it."""
    reported = None
    while True:
        roles = {i: role(i) for i in range(int(Path("/local/count").read_text())) if i != INDEX}
        if INDEX == 0 and empty and all(r == "empty" for r in roles.values()) and may_found():
            return set()
        for index in (i for i, r in roles.items() if r in ("leader", "follower")):
            with contextlib.suppress(*TRANSIENT):
                # Members join in order, because a voter does not log in to an unknown peer with a lower ID.
                if INDEX in (current := voters(host(index))) or current >= set(range(INDEX)):
                    return current
        if roles != reported:
            print("waiting for the other members:", roles, flush=True)
        reported = roles
        time.sleep(1)


def write(path: Path, text: str) -> None:
    with open(f"{path}.new", "w") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    os.replace(file.name, path)


def membership_file() -> Path:
    """Returns the stored membership if it includes this member, and otherwise writes one for joining."""
    stored = re.search(r"^dynamicConfigFile=(.*)", CONFIG.read_text(), re.M) if CONFIG.exists() and DATA.exists() else None
    if stored and INDEX in voters_in(Path(stored[1]).read_text()):
        return Path(stored[1])
    with socket.create_server(("", PORT)) as listener:
        if not stored:
            threading.Thread(target=answer_empty, args=[listener], daemon=True).start()
        members = discover(empty=not stored) | {INDEX}
        listener.shutdown(socket.SHUT_RDWR)
    path = CONFIG.with_name("initial.dynamic")
    write(path, "".join(server_line(i) + "\n" for i in sorted(members)))
    return path


def write_credentials() -> None:
    """Writes the certificate and the JAAS configuration."""
    name, domain = os.environ["BERTH_JOB_NAME"], f"{os.environ['BERTH_NAMESPACE']}.berth"
    names = [f"DNS:{name}.{domain}", f"DNS:{name}-leader.{domain}", f"DNS:{host(INDEX)}", f"IP:{os.environ['BERTH_IP_TLS']}", "IP:127.0.0.1"]
    subprocess.run(["sh", "/local/tls.sh", "/secrets/ca-seed", *names], check=True, env=os.environ | {"KEYSTORE_PASSWORD": "member"})
    passwords = [Path("/secrets", secret).read_text() for secret in ("password", "admin-password")]
    app, admin = (re.sub(r'["\\\r\n]', lambda m: f"\\{ord(m[0]):03o}", p) for p in passwords)
    module = "org.apache.zookeeper.server.auth.DigestLoginModule required"
    sections = {
        "Server": f'user_app="{app}" user_admin="{admin}"',
        "QuorumServer": f'user_member="{admin}"',
        "QuorumLearner": f'username="member" password="{admin}"',
    }
    write(Path("/secrets/jaas.conf"), "".join(section + " { " + f"{module} {options};" + " };\n" for section, options in sections.items()))
    write(Path("/secrets/password.used"), passwords[0])


class Metrics(BaseHTTPRequestHandler):
    """Serves the output of mntr, because Debian's ZooKeeper lacks the provider for Prometheus."""

    timeout = 5

    def do_GET(self) -> None:
        lines = []
        with contextlib.suppress(OSError):
            lines = re.findall(r"^(zk_\w+)\t(-?[\d.]+)$", ask("127.0.0.1", b"mntr"), re.M | re.A)
        self.send_response_only(200 if lines else 503)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.end_headers()
        self.wfile.write("".join(f"{name} {value}\n" for name, value in dict(lines).items()).encode())


def start() -> None:
    os.umask(0o077)
    write_credentials()
    if store("restored"):
        for path in CONFIG.parent.glob("zoo.cfg*"):
            path.unlink()  # it names the members of the backup's installation
    store("adopted")
    for directory in (Path("/data/db"), CONFIG.parent):
        os.makedirs(directory, exist_ok=True)
    write(Path("/data/db/myid"), f"{INDEX + 1}\n")
    write(CONFIG, f"{Path('/local/zoo.cfg').read_text()}dynamicConfigFile={membership_file()}\n")
    store("adopted")
    if os.fork() == 0:
        while not serves(INDEX):
            time.sleep(0.5)
        set_voting("127.0.0.1", INDEX, True, sys.maxsize)
        Path("/tmp/voting").touch()
        HTTPServer(("", int(os.environ["BERTH_PORT_METRICS"])), Metrics).serve_forever()
        return
    # A member's name moves with it, and does not resolve while it is down. A password may contain "${".
    Path("/tmp/java.security").write_text("networkaddress.cache.ttl=1\nnetworkaddress.cache.negative.ttl=0\npolicy.expandProperties=false\n")
    heap = int(os.environ["BERTH_MEMORY_MIB"]) // 2
    tuning = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"] if heap < 512 else []
    os.execvp("java", [
        "java", f"-Xmx{heap}m", *tuning, "-XX:+ExitOnOutOfMemoryError", "-XX:-UsePerfData",
        "-Djava.security.auth.login.config=/secrets/jaas.conf", "-Djava.security.properties=/tmp/java.security",
        "-Dzookeeper.electionPortBindRetry=0", "-Dzookeeper.jmx.log4j.disable=true", "-Dio.netty.allocator.type=unpooled",
        "-Dorg.slf4j.simpleLogger.showDateTime=true", "-Dorg.slf4j.simpleLogger.dateTimeFormat=yyyy-MM-dd'T'HH:mm:ss.SSSX",
        "-Dorg.slf4j.simpleLogger.log.org.apache.zookeeper.server.NettyServerCnxn=error",  # logs every health check
        "-cp", ":".join(f"/usr/share/java/{jar}.jar" for jar in JARS), "org.apache.zookeeper.server.quorum.QuorumPeerMain", str(CONFIG),
    ])


def resize(count: int) -> None:
    """Removes the voters from count upwards, and restores running members below it."""
    current = voters("127.0.0.1")
    leaving = sorted((i for i in current if i >= count), reverse=True)
    for index in range(count):
        if index not in current and serves(index):
            set_voting("127.0.0.1", index, True, 60)
        elif leaving and not serves(index):
            sys.exit(f"cannot scale down while member {index}, which would remain, is not serving")
    for index in leaving:
        set_voting(host(0), index, False, 60)


logging.disable(logging.CRITICAL)  # kazoo logs each failed attempt
match sys.argv[1:]:
    case ["start"]:
        start()
    case ["list"]:
        for member in sorted(voters("127.0.0.1")):
            print(f"{host(member)}:{PORT} {role(member)}")
    case ["resize", wanted]:
        resize(int(wanted))
    case _:
        sys.exit(__doc__)
