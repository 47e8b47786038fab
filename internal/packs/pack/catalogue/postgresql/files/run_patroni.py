"""Run Patroni, with fixes for a former primary that returns and for lost connections.

After its lease has expired, Patroni 3.0.2 overwrites the lock if its cache still names it as the holder. The cache of a
partitioned member does, so a former primary can take the lock from its successor, and promote itself without the newer commits.
"""

import json
import logging
from pathlib import Path
from typing import Any

from patroni.__main__ import main
from patroni.dcs import ReturnFalseException
from patroni.dcs.etcd3 import Etcd3, base64_decode, base64_encode
from patroni.postgresql.config import ConfigHandler
from patroni.postgresql.connection import get_connection_cursor
from patroni.postgresql.rewind import Rewind
from patroni.psycopg import Error
from patroni.version import __version__

pg_rewind = Rewind.pg_rewind
write_pgpass = ConfigHandler.write_pgpass


def renew_lock(dcs: Any, retry: Any) -> bool:
    dcs._do_refresh_lease(True, retry)
    cluster = dcs.cluster
    if cluster and cluster.leader and cluster.leader.session == dcs._lease:
        return True
    lock, sync, name = map(base64_encode, (dcs.leader_path, dcs.sync_path, dcs._name))

    def put_if(*conditions: dict[str, Any]) -> bool:
        put = {"request_put": {"key": lock, "value": name, "lease": dcs._lease}}
        return bool(dcs._client.call_rpc("/kv/txn", {"compare": conditions, "success": [put]}, retry).get("succeeded"))

    if put_if({"key": lock, "target": "VALUE", "value": name}):
        return True
    # The lock may be free because a successor has failed too. In synchronous mode, every promotion first writes the sync key.
    # This read is linearizable, unlike Patroni's own.
    stored = dcs._client.call_rpc("/kv/range", {"key": sync}, retry).get("kvs")
    if stored and json.loads(base64_decode(stored[0]["value"])).get("leader") not in (None, dcs._name):
        return False
    return put_if(
        {"key": lock, "target": "CREATE", "create_revision": 0},
        {"key": sync, "target": "MOD", "mod_revision": stored[0]["mod_revision"] if stored else 0},
    )


def update_leader(dcs: Any) -> bool:
    retry = dcs._retry.copy()
    try:
        return bool(dcs._run_and_handle_exceptions(renew_lock, dcs, retry, retry=retry))
    except ReturnFalseException:
        return False


def rewind_and_commit(rewind: Any, primary: dict[str, Any]) -> bool:
    """A rewound member must replay up to the primary's insert position. After a WAL switch, that takes one more record."""
    if not pg_rewind(rewind, primary):
        return False
    try:
        with get_connection_cursor(**primary | {"connect_timeout": 10, "options": "-c synchronous_commit=local"}) as cursor:
            cursor.execute("select pg_catalog.pg_current_xact_id()")
    except Error as error:
        logging.warning("This member may not be ready until the primary's next write: %s", error)
    return True


def client_environment(config: Any, record: dict[str, Any]) -> dict[str, str]:
    """Give pg_basebackup and pg_rewind keepalives, or they wait for two hours on a lost connection.

    libpq has no variables for keepalives. PostgreSQL must not inherit the service file, which would hide the user's from dblink.
    """
    services = Path("/run/postgresql/service.conf")
    if not services.exists():
        services.write_text("[member]\nkeepalives_idle=30\nkeepalives_interval=10\nkeepalives_count=3\ntcp_user_timeout=60000\n")
    return {**write_pgpass(config, record), "PGSERVICEFILE": str(services), "PGSERVICE": "member"}


ConfigHandler.write_pgpass = client_environment
Rewind.pg_rewind = rewind_and_commit
if __version__ == "3.0.2":  # 3.0.3 no longer overwrites the lock, and changes this method's signature
    Etcd3._update_leader = update_leader

if __name__ == "__main__":  # Patroni's child processes import this file
    main()
