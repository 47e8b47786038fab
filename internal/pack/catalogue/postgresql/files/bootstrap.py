"""Create the first data directory, empty or from a backup. Patroni runs this on one member of a new installation."""

import http.client
import json
import shutil
import signal
import subprocess
import sys
import time
from datetime import datetime
from pathlib import Path

import psycopg2
from psycopg2 import sql

from common import ARCHIVE, SETTINGS, call, derive, log, secret

NEW = Path("/data/new")  # renamed when it is complete


def choose_backup(target: datetime | None) -> str:
    """Return the newest base backup that ended before the target."""
    while True:
        try:
            backups = json.loads(call(ARCHIVE + "/source/base"))
            break
        except (OSError, http.client.HTTPException) as error:
            log(f"waiting for the archive: {error}")
            time.sleep(2)
    names = [b["name"] for b in backups if target is None or datetime.fromisoformat(b["name"]) <= target]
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
    if target:
        settings |= {"recovery_target_time": target.isoformat(" "), "recovery_target_action": "promote"}
    return settings


def create_roles(cursor: "psycopg2.extensions.cursor") -> None:
    """Create the users and the database. Restored users get this installation's passwords."""
    for name, password, options in [
        ("postgres", secret("superuser"), ""),
        ("replicator", derive("replicator"), "REPLICATION"),
        ("rewinder", derive("rewinder"), ""),
        (SETTINGS["user"], secret("password"), ""),
    ]:
        cursor.execute("SELECT FROM pg_roles WHERE rolname = %s", [name])
        statement = sql.SQL(("ALTER" if cursor.rowcount else "CREATE") + " ROLE {} LOGIN PASSWORD %s " + options)
        cursor.execute(statement.format(sql.Identifier(name)), [psycopg2.extensions.encrypt_password(password, name, cursor, "scram-sha-256")])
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


def main() -> None:
    shutil.rmtree(NEW, ignore_errors=True)
    settings = {"listen_addresses": "", "port": "5432", "unix_socket_directories": "/tmp", "fsync": "off"}  # synced below
    if SETTINGS["restore"]:
        settings |= fetch_backup()
    else:
        options = ["--data-checksums", "--no-sync", "--username=postgres", "--auth=trust", "--locale=C.UTF-8"]
        subprocess.run(["initdb", *options, NEW], check=True, stdout=subprocess.DEVNULL)
    server = subprocess.Popen(["postgres", "-D", NEW, *(f"--{name}={value}" for name, value in settings.items())])
    try:
        connection = connect(server)
        connection.autocommit = True
        create_roles(connection.cursor())
        connection.close()
    finally:
        server.send_signal(signal.SIGINT)
        server.wait()
    subprocess.run(["sync", "-f", NEW], check=True)
    NEW.rename("/data/db")
    subprocess.run(["sync", "/data"], check=True)


main()
