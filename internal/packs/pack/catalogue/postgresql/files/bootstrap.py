"""Create the first data directory, empty, from a backup or from the dump of an earlier version. Patroni runs this on one member."""

import contextlib
import http.client
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

import psycopg2
from psycopg2 import sql

import passwords
from common import ARCHIVE, EXPORTS, SETTINGS, SHARED, call, derive, import_id, log, restores, store, versioned

NEW = Path("/data/new")  # renamed when it is complete
# initdb has created this role. From version 16, the grantor of a role needs a right that earlier dumps do not record.
FIX_ROLES = r"0,/^\\connect /{/^CREATE ROLE postgres;$/d; /^GRANT /s/ GRANTED BY .*;$/;/}"


def choose_backup(target: datetime | None) -> str:
    """Return the newest base backup that ended before the target."""
    while True:
        try:
            backups = json.loads(call(ARCHIVE + "/source/base"))
            version = int(call(ARCHIVE + "/source/version"))
            break
        except (OSError, http.client.HTTPException) as error:
            log(f"waiting for the archive: {error}")
            time.sleep(2)
    names = [b["name"] for b in backups if target is None or datetime.fromisoformat(b["name"]) <= target]
    if version not in (0, SETTINGS["version"]) and not (target and names):
        sys.exit(f"cannot restore: the newest backups are of PostgreSQL {version}; set version to that, or choose a restore_time")
    if not backups:
        sys.exit("cannot restore: the installation in restore_from has no base backup")
    if not names:
        sys.exit(f"cannot restore: restore_time is before the oldest base backup, {backups[0]['name']}")
    return str(names[-1])


def fetch_backup() -> dict[str, str]:
    """Unpack a base backup, and return the settings that replay the archive."""
    target = datetime.fromisoformat(SETTINGS["restore_time"]) if SETTINGS["restore_time"] else None
    name = choose_backup(target)
    log(f"restoring the base backup {name}")
    NEW.mkdir(0o700)
    subprocess.run(["sh", "/local/wal.sh", "unpack", name, NEW], check=True)
    (NEW / "postgresql.base.conf").replace(NEW / "postgresql.conf")
    (NEW / "patroni.dynamic.json").unlink(missing_ok=True)
    (NEW / "pg_hba.conf").write_text("local all all trust\n")
    (NEW / "recovery.signal").touch()
    settings = {"restore_command": "sh /local/wal.sh restore %f %p", "hot_standby": "off"}
    # By default, replayed WAL takes over 1 GiB, and prefetching reads dozens of a quiet database's segments ahead.
    settings |= {"max_wal_size": "80MB", "checkpoint_completion_target": "0", "maintenance_io_concurrency": "0"}
    # The WAL may contain prepared transactions, whatever this installation's limit is.
    control = subprocess.run(["pg_controldata", NEW], check=True, capture_output=True, text=True).stdout
    limits = re.findall(r"max_prepared_xacts setting: *(\d+)", control) + [SETTINGS["parameters"].get("max_prepared_transactions", 0), 200]
    settings["max_prepared_transactions"] = str(max(map(int, limits)))
    if target:
        settings |= {"recovery_target_time": target.isoformat(" "), "recovery_target_action": "promote"}
    return settings


def create_roles(cursor: "psycopg2.extensions.cursor", imported: bool) -> None:
    """Create the users and the database. Restored users get this installation's passwords."""
    for name, options in {"postgres": "", "replicator": "REPLICATION", "rewinder": "", SETTINGS["user"]: ""}.items():
        cursor.execute("SELECT FROM pg_roles WHERE rolname = %s", [name])
        cursor.execute(sql.SQL(("ALTER" if cursor.rowcount else "CREATE") + " ROLE {} LOGIN " + options).format(sql.Identifier(name)))
    for name in ("replicator", "rewinder"):
        passwords.set_password(cursor, name, derive(name))
    passwords.apply(cursor, force=[] if imported else list(passwords.ROLES))
    user, database = sql.Identifier(SETTINGS["user"]), sql.Identifier(SETTINGS["database"])
    cursor.execute("SELECT FROM pg_database WHERE datname = %s", [SETTINGS["database"]])
    if not cursor.rowcount:
        cursor.execute(sql.SQL("CREATE DATABASE {} OWNER {}").format(database, user))


def connect(server: subprocess.Popen[bytes]) -> "psycopg2.extensions.connection":
    """Wait until the server has finished its recovery."""
    delay = 0.1
    while server.poll() is None:
        time.sleep(delay)
        delay = min(delay * 1.5, 5)
        try:
            return psycopg2.connect(host="/tmp", port=5432, user="postgres", dbname="postgres")
        except psycopg2.OperationalError:
            pass
    hint = "; restore_time must be before the last archived transaction" if SETTINGS["restore_time"] else ""
    sys.exit("PostgreSQL did not start" + hint)


@contextlib.contextmanager
def running(settings: dict[str, str]) -> Iterator["psycopg2.extensions.cursor"]:
    """Run a private server on the new directory."""
    private = {"listen_addresses": "", "port": "5432", "unix_socket_directories": "/tmp", "fsync": "off"}  # main syncs
    server = subprocess.Popen(["postgres", "-D", NEW, *(f"--{name}={value}" for name, value in (private | settings).items())])
    try:
        connection = connect(server)
        connection.autocommit = True
        yield connection.cursor()
        connection.close()
    finally:
        server.send_signal(signal.SIGINT)
        server.wait()


def restore() -> None:
    with running(fetch_backup()) as cursor:
        cursor.execute("SELECT FROM pg_prepared_xacts")
        if cursor.rowcount > int(SETTINGS["parameters"].get("max_prepared_transactions", 0)):
            sys.exit(f"cannot restore: {cursor.rowcount} transactions are still prepared; raise max_prepared_transactions in parameters")
    # A later restore from this archive must know the new timeline, or it would choose the same number.
    history = max((NEW / "pg_wal").glob("*.history")).name
    (NEW / "pg_wal/archive_status" / f"{history}.ready").touch()


def load(dump: Path) -> None:
    log("importing the databases of the earlier version")
    # Extensions may need their libraries and settings. The limits for statements and WAL are those of a bulk load.
    bulk = {"max_wal_size": "80MB", "statement_timeout": "0", "default_transaction_read_only": "off"}
    script = 'zstd -dc "$0" | LC_ALL=C sed "$1" | psql -Xq -v ON_ERROR_STOP=1 -o /dev/null && vacuumdb --all --analyze-only --quiet'
    with running(SETTINGS["parameters"] | bulk):
        if subprocess.run(["bash", "-o", "pipefail", "-c", script, dump, FIX_ROLES], env=os.environ | {"PGHOST": "/tmp", "PGPORT": "5432"}).returncode != 0:
            sys.exit(f"cannot import the databases; the earlier data is intact, and this returns to it: berth pack rollback {SETTINGS['name']}")


def main() -> None:
    dump = EXPORTS / import_id() / "dump.zst" if store("importing") else None
    shutil.rmtree(NEW, ignore_errors=True)
    if restores():
        restore()
    else:
        icu = ["--locale-provider=icu", "--icu-locale=" + SETTINGS["locale"]] if SETTINGS["locale"] else []
        options = ["--data-checksums", "--no-sync", "--username=postgres", "--auth=trust", "--locale=C.UTF-8", *icu]
        subprocess.run(["initdb", *options, NEW], check=True, stdout=subprocess.DEVNULL)
        if dump:
            load(dump)
    # This start records the limits in pg_control. Patroni would keep higher ones that it finds there.
    with running({name: value for name, value in SETTINGS["parameters"].items() if name in SHARED}) as cursor:
        cursor.execute("SELECT FROM pg_collation WHERE lower(collname) = lower(%s)", [(SETTINGS["locale"] or "und") + "-x-icu"])
        if not cursor.rowcount:  # ICU would silently use its root locale
            sys.exit(f"unknown locale {SETTINGS['locale']!r}")
        create_roles(cursor, imported=dump is not None)
    subprocess.run(["sync", "-f", NEW], check=True)
    NEW.rename(versioned("/data/db"))
    subprocess.run(["sync", "/data"], check=True)
    if dump:
        dump.unlink()  # its directory still marks this member as the first


main()
