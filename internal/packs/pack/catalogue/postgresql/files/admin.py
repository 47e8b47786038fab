"""The pack's actions."""

import json
import os
import shutil
import sys
import urllib.error
from datetime import datetime
from pathlib import Path

from common import ARCHIVE, CERT, FORMAT, INDEX, NAME, RUN, call, issue_certificate, log, versioned


def patroni(path: str, body: dict[str, object] | None = None) -> str:
    address = json.loads((RUN / "patroni.yml").read_text())["restapi"]["connect_address"]
    return call(f"https://{address}{path}", body, timeout=600).decode()


def status() -> None:
    print(f"{'MEMBER':8}{'ROLE':14}{'STATE':10}{'TIMELINE':10}{'LAG':12}ADDRESS")
    for m in json.loads(patroni("/cluster"))["members"]:
        role = {"leader": "primary", "sync_standby": "synchronous"}.get(m["role"], m["role"])
        lag = f"{m['lag']} B" if isinstance(m.get("lag"), int) else m.get("lag", "-")
        pending = "  (restart pending)" if m.get("pending_restart") else ""
        print(f"{m['name']:8}{role:14}{m['state'] + ' ':10}{m.get('timeline', '-'):<10}{lag:12}{m['host']}:{m['port']}{pending}")
    if (waiting := len(list(versioned("/data/db").glob("pg_wal/archive_status/*.ready")))) > 2:
        log(f"m{INDEX} has {waiting} WAL segments that are not archived yet; see berth job logs {NAME}-archive")


def switchover() -> None:
    print(patroni("/switchover", {"leader": f"m{INDEX}", "candidate": os.environ.get("PARAM_TO") or None}))


def restart_pending() -> None:
    pending = json.loads(patroni("/patroni")).get("pending_restart")
    print(f"m{INDEX}:", patroni("/restart", {}) if pending else "up to date")


def reinit() -> None:
    print(f"m{INDEX}:", patroni("/reinitialize", {"force": True}))  # Patroni refuses it on the primary, and without one


def delete_old_version() -> None:
    for directory in (versioned(path, older) for path in ("/data/db", "/data/etcd") for older in range(FORMAT)):
        if directory.exists():
            shutil.rmtree(directory)
            print(f"m{INDEX}: deleted {directory}")


def backup() -> None:
    print("Created the base backup", call(ARCHIVE + "/backups/base", {}, timeout=24 * 3600).decode())


def backups() -> None:
    print(f"{'ENDED':22}SIZE")
    for b in json.loads(call(ARCHIVE + "/backups/base")):
        print(f"{datetime.fromisoformat(b['name']):%Y-%m-%dT%H:%M:%SZ}  {b['bytes'] >> 20} MiB")


def main() -> None:
    if not Path(CERT).exists():  # in the scheduled job
        issue_certificate()
    actions = {f.__name__.replace("_", "-"): f for f in (status, switchover, restart_pending, reinit, delete_old_version, backup, backups)}
    try:
        actions[sys.argv[1]]()
    except urllib.error.HTTPError as error:
        sys.exit(error.read().decode().strip())
    except OSError as error:
        sys.exit(f"{sys.argv[1]} failed: {error}")


main()
