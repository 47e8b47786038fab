"""Run this member's etcd, in which Patroni keeps the leader's lock."""

import http.server
import json
import os
import shutil
import signal
import sys
import threading
import time

from common import CA, CERT, FAILURES, INDEX, NAME, PORTS, SHRINKING, VOTERS, Server, call, discard_abandoned, issue_certificate, log, member_host, versioned

DATA = versioned("/data/etcd")
PEER_URL = f"https://{member_host(INDEX)}:{PORTS['peer']}"


def client_url(index: int) -> str:
    return f"https://{member_host(index)}:{PORTS['etcd']}"


class Empty(http.server.BaseHTTPRequestHandler):
    """Reports to member 0 that this member has no data."""

    def do_GET(self) -> None:
        self.send_response_only(204)
        self.end_headers()


def is_empty(index: int) -> bool:
    try:
        return call(client_url(index) + "/version") == b""
    except FAILURES:
        return False


def was_removed() -> bool:
    """Report whether a shrink has removed this member from the cluster of m0."""
    try:
        members = json.loads(call(client_url(0) + "/v3/cluster/member/list", {}, timeout=2))["members"]
    except (*FAILURES, ValueError):
        return False
    return not any(PEER_URL in m["peerURLs"] for m in members)


def join(index: int) -> list[str]:
    """Add this member to the cluster of another, and return the cluster's peers."""
    if "kvs" in json.loads(call(client_url(index) + "/v3/kv/range", {**SHRINKING, "serializable": True})):
        raise OSError("the installation is shrinking")
    api = client_url(index) + "/v3/cluster/member/"
    members = json.loads(call(api + "list", {}))["members"]
    own = next((m for m in members if PEER_URL in m["peerURLs"]), None)
    if own and own.get("name"):  # it has run before, so it has lost its volume
        call(api + "remove", {"ID": own["ID"]})
        own = None
    if not own:
        members = json.loads(call(api + "add", {"peerURLs": [PEER_URL]}))["members"]
    return [m["peerURLs"][0] for m in members]


def find_cluster() -> tuple[str, list[str]]:
    """Return the initial state and peers. Only member 0 founds a cluster, once all others report that they are empty."""
    others = [i for i in range(VOTERS) if i != INDEX]
    reported = set()
    while True:
        with_data = [i for i in others if not is_empty(i)]
        if INDEX == 0 and not with_data:
            return "new", [PEER_URL]
        for i in with_data:
            try:
                return "existing", join(i)
            except FAILURES as error:
                if (message := f"waiting for member m{i}: {error}") not in reported:
                    reported.add(message)
                    log(message)
        time.sleep(0.5)


def main() -> None:
    if INDEX >= VOTERS:
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
        signal.pause()
    issue_certificate()
    discard_abandoned(DATA)
    state, peers = "existing", [PEER_URL]  # etcd ignores both if it has data
    if INDEX > 0 and DATA.exists() and was_removed():
        shutil.rmtree(DATA)
    if not (DATA / "member/wal").exists():
        with Server("etcd", Empty) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            state, peers = find_cluster()
            server.shutdown()
    flags = {
        "name": f"m{INDEX}",
        "data-dir": DATA,
        "listen-client-urls": f"https://0.0.0.0:{PORTS['etcd']}",
        "listen-peer-urls": f"https://0.0.0.0:{PORTS['peer']}",
        "advertise-client-urls": client_url(INDEX),
        "initial-advertise-peer-urls": PEER_URL,
        "initial-cluster": ",".join(url.removeprefix("https://").partition(".")[0] + "=" + url for url in peers),
        "initial-cluster-state": state,
        "initial-cluster-token": NAME,
        "experimental-peer-skip-client-san-verification": "true",
        "pre-vote": "true",
        "auto-compaction-retention": "10m",
        "snapshot-count": 10000,
        "logger": "zap",
        "log-level": "warn",
    }
    for side in ("", "peer-"):
        flags |= {side + "cert-file": CERT, side + "key-file": CERT, side + "trusted-ca-file": CA, side + "client-cert-auth": "true"}
    if os.uname().machine == "aarch64":
        os.environ["ETCD_UNSUPPORTED_ARCH"] = "arm64"
    os.execvp("etcd", ["etcd", *(f"--{flag}={value}" for flag, value in flags.items())])


main()
