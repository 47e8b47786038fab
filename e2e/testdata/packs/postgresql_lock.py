"""Check that a former primary with a stale cache cannot take the lock. The argument is the directory of run_patroni.py."""

import importlib
import logging
import os
import subprocess
import sys
import tempfile

from patroni.dcs.etcd3 import Etcd3, base64_decode

sys.path.append(sys.argv[1])  # last, because the pack's etcd.py would hide Patroni's dependency
importlib.import_module("run_patroni")
HOST = "127.0.0.1:22379"


def member(scope: str, name: str) -> Etcd3:
    return Etcd3({"scope": scope, "name": name, "host": HOST, "use_proxies": True, "ttl": 600, "retry_timeout": 60})


def expire(dcs: Etcd3) -> None:
    dcs._client.call_rpc("/lease/revoke", {"ID": dcs._lease})


def check(case: str, want: str | None) -> bool:
    """Change etcd behind m0's cache, let m0 renew the lock, and report whether the right member holds it."""
    old = member(case, "m0")
    assert old.attempt_to_acquire_leader()
    if case != "asynchronous":
        assert old.write_sync_state("m0", ["m1"])
    while not old.get_cluster().leader:  # the last view before the partition
        pass
    if case == "new-lease":
        old._lease = None
    elif case != "unchanged":
        expire(old)
    if case.startswith("successor"):
        new = member(case, "m1")
        assert new.attempt_to_acquire_leader()
        if case != "successor-elected":
            assert new.write_sync_state("m1", None)
        if case == "successor-failed":
            expire(new)
    renewed = old.update_leader(None)
    lock = old._client.range(old.leader_path).get("kvs", [{}])[0]
    holder = base64_decode(lock["value"]) if lock else None
    ok = holder == want and renewed == (want == "m0") == (lock.get("lease") == old._lease)
    print(f"{'ok' if ok else 'FAILED'}: {case}: renewed {renewed}, holder {holder}, want {want}")
    return ok


with tempfile.TemporaryDirectory() as data:
    urls = [f"--listen-client-urls=http://{HOST}", f"--advertise-client-urls=http://{HOST}", "--listen-peer-urls=http://127.0.0.1:22380"]
    server = subprocess.Popen(["etcd", "--data-dir", data, "--logger=zap", "--log-level=error", *urls], env=os.environ | {"ETCD_UNSUPPORTED_ARCH": "arm64"})
    try:
        subprocess.run(["curl", "-fsS", "-o/dev/null", "--retry", "8", "--retry-all-errors", f"http://{HOST}/health"], check=True, stderr=subprocess.DEVNULL)
        cases = {"unchanged": "m0", "new-lease": "m0", "expired": "m0", "asynchronous": "m0", "successor-elected": "m1", "successor-promoted": "m1", "successor-failed": None}
        passed = all([check(case, want) for case, want in cases.items()])
        logging.disable()  # the clients' watches fail when etcd stops
    finally:
        server.kill()
        server.wait()
sys.exit(not passed)
