"""Prepare a change to the format in PARAM_FORMAT. The servers run this on the primary before they stop all members.

For a higher format, it dumps all databases while the members refuse clients. For a lower one, it checks for the earlier data.
"""

import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

import psycopg2

from common import EXPORTS, FORMAT, import_id, store, versioned

TARGET = int(os.environ["PARAM_FORMAT"])
RESERVE = 256 << 20  # for the new version's etcd and WAL


def value(cursor: "psycopg2.extensions.cursor", query: str) -> int:
    cursor.execute(query)
    return int(cursor.fetchall()[0][0])


def check(cursor: "psycopg2.extensions.cursor") -> None:
    """Exit if the new version would lack data or space."""
    if value(cursor, "SELECT count(*) FROM pg_prepared_xacts"):
        sys.exit("cannot export prepared transactions: first commit or roll back those in pg_prepared_xacts")
    if value(cursor, "SELECT count(*) FROM pg_subscription WHERE subenabled"):
        sys.exit("cannot export while a subscription writes: first disable those in pg_subscription")
    needed, free = value(cursor, "SELECT sum(pg_database_size(oid)) FROM pg_database") + RESERVE, shutil.disk_usage("/data").free
    if needed > free:
        sys.exit(f"the new version needs {needed >> 20} MiB next to the data and its dump, but the volume has {free >> 20} MiB: first raise size")


def disconnect_clients(cursor: "psycopg2.extensions.cursor") -> None:
    deadline = time.monotonic() + 60
    while not (store("exporting") and import_id(TARGET) and Path("/local/refused").read_text().strip() == "all"):
        if time.monotonic() > deadline:
            sys.exit("this action runs only in an upgrade that changes version")
        time.sleep(0.5)
    cursor.execute("SELECT pg_reload_conf()")
    # Patroni and the pooler's watchdog are the superuser's local sessions.
    clients = "FROM pg_stat_activity WHERE backend_type = 'client backend' AND (client_addr IS NOT NULL OR usename <> 'postgres')"
    while True:
        time.sleep(1)  # a login may be in flight
        if not value(cursor, "SELECT count(pg_terminate_backend(pid)) " + clients):
            return


def dump(cursor: "psycopg2.extensions.cursor") -> None:
    partial = EXPORTS / "partial"
    partial.mkdir(parents=True)
    if subprocess.run(["bash", "-o", "pipefail", "-c", 'pg_dumpall | zstd -q -o "$0"', partial / "dump.zst"]).returncode != 0:
        sys.exit("cannot dump the databases")
    check(cursor)  # this also fails if the server has restarted, as in a failover
    partial.rename(EXPORTS / import_id(TARGET))
    subprocess.run(["sync", "-f", EXPORTS], check=True)


def main() -> None:
    if TARGET < FORMAT:
        if not (versioned("/data/db", TARGET) / "PG_VERSION").exists():
            sys.exit("the primary does not have the data of the earlier version")
        return
    connection = psycopg2.connect(dbname="postgres", target_session_attrs="primary", options="-c idle_session_timeout=0")
    connection.autocommit = True
    cursor = connection.cursor()
    shutil.rmtree(EXPORTS, ignore_errors=True)
    check(cursor)
    disconnect_clients(cursor)
    try:
        dump(cursor)
    finally:
        shutil.rmtree(EXPORTS / "partial", ignore_errors=True)
    print("Exported all databases.")


main()
