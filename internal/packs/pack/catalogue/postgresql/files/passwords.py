"""Give the roles the passwords in the secrets, if those have changed.

Usage: passwords.py [force SECRET | EVENT ROLE SCOPE]    Patroni passes the latter

A comment on the role replicator records what was applied, so a restart does not undo an ALTER ROLE.
"""

import json
import sys
import time

import psycopg2
from psycopg2 import sql

from common import SETTINGS, derive, secret

ROLES = {"password": SETTINGS["user"], "superuser": "postgres"}


def set_password(cursor: "psycopg2.extensions.cursor", role: str, password: str) -> None:
    verifier = psycopg2.extensions.encrypt_password(password, role, cursor, "scram-sha-256")
    cursor.execute(sql.SQL("ALTER ROLE {} PASSWORD %s").format(sql.Identifier(role)), [verifier])


def apply(cursor: "psycopg2.extensions.cursor", force: list[str]) -> None:
    cursor.execute("SELECT shobj_description('replicator'::regrole, 'pg_authid')")
    values = {name: secret(name) for name in ROLES}
    wanted = {name: derive("applied " + value) for name, value in values.items()}
    try:
        applied = dict(json.loads(cursor.fetchall()[0][0]))
    except (TypeError, ValueError):  # an older version of the pack has set them
        applied = {}
    for name, role in ROLES.items():
        if name in force or applied.get(name, wanted[name]) != wanted[name]:
            set_password(cursor, role, values[name])
    if applied != wanted:
        cursor.execute("COMMENT ON ROLE replicator IS %s", [json.dumps(wanted)])
    if SETTINGS["metrics"]:
        cursor.execute("SELECT FROM pg_roles WHERE rolname = 'berth_metrics'")
        if not cursor.rowcount:
            cursor.execute("CREATE ROLE berth_metrics LOGIN IN ROLE pg_monitor")
        set_password(cursor, "berth_metrics", secret("metrics"))


def main() -> None:
    force = sys.argv[2:] if sys.argv[1:2] == ["force"] else []
    primary = bool(force) or sys.argv[2:3] in (["master"], ["primary"])
    if len(sys.argv) > 1 and not primary:
        return
    # A failover that loses the change also loses its record, so the commit needs no replica.
    options = "-c synchronous_commit=local -c default_transaction_read_only=off"
    for _ in range(600 if primary and not force else 1):  # Patroni calls before the promotion has finished
        try:
            connection = psycopg2.connect(dbname="postgres", options=options, target_session_attrs="primary")
        except psycopg2.OperationalError:
            time.sleep(0.5)
            continue
        with connection:
            return apply(connection.cursor(), force)
    if primary:
        sys.exit("cannot set the passwords: this member is not a running primary")


if __name__ == "__main__":
    main()
