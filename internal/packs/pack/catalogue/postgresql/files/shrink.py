"""Prepare a shrink to one member: make m0 the primary, and the only member of etcd."""

import json
import sys
import time
import urllib.error
from collections.abc import Callable
from typing import Any

from common import FAILURES, INDEX, PORTS, SHRINKING, call, member_host

ETCD = f"https://127.0.0.1:{PORTS['etcd']}/v3/"
PATRONI = f"https://{member_host(0)}:{PORTS['patroni']}"


def retry(what: str, step: Callable[[], Any]) -> Any:
    deadline = time.monotonic() + 60
    while True:
        try:
            return step()
        except FAILURES as error:
            if time.monotonic() > deadline:
                sys.exit(f"cannot {what}: {error.read().decode() if isinstance(error, urllib.error.HTTPError) else error}")
            time.sleep(1)


def others() -> list[str]:
    members = json.loads(call(ETCD + "cluster/member/list", {}))["members"]
    return [m["ID"] for m in members if member_host(0) not in m["peerURLs"][0]]


def switch_over() -> None:
    leader = next((m["name"] for m in json.loads(call(PATRONI + "/cluster"))["members"] if m["role"] == "leader"), None)
    if leader is None:
        raise OSError("there is no primary")
    if leader != "m0":
        call(PATRONI + "/switchover", {"leader": leader, "candidate": "m0"}, timeout=120)
    call(PATRONI + "/primary")


def remove_others() -> None:
    # A removed member would join again if it restarted before the upgrade stops it.
    lease = json.loads(call(ETCD + "lease/grant", {"TTL": 60}))["ID"]
    call(ETCD + "kv/put", {**SHRINKING, "lease": lease})
    for member in others():
        call(ETCD + "cluster/member/remove", {"ID": member})


def set_synchronous_count(count: int | None) -> None:
    retry("configure Patroni", lambda: call(PATRONI + "/config", {"synchronous_node_count": count}, method="PATCH"))


def main() -> None:
    if not retry("list the members of etcd", others):
        return
    if INDEX != 0:
        sys.exit("cannot shrink to the member m0 while it is not running")
    set_synchronous_count(2)  # only a synchronous replica can take over
    try:
        retry("make m0 the primary", switch_over)
    finally:
        set_synchronous_count(None)
    retry("remove the other members from etcd", remove_others)
    print("m0 is the primary, and the only member of etcd.")


main()
