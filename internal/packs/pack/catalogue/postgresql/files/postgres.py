"""Configure Patroni, which runs this member's PostgreSQL."""

import base64
import json
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from common import (
    ARCHIVE, CA, CERT, EXPORTS, FAILURES, INDEX, NAME, PORTS, RUN, SETTINGS, SHARED, SOCKETS, SQL_TLS, VOTERS,
    call, derive, discard_abandoned, import_id, issue_certificate, log, member_host, restores, secret, store, versioned,
)

DATA = versioned("/data/db")
ADDRESS = os.environ["BERTH_IP_SQL"]
ETCD = [f"{host}:{PORTS['etcd']}" for host in (["127.0.0.1"] if INDEX < VOTERS else map(member_host, range(VOTERS)))]
KEYS = f"/service/{NAME}/"


def parameters() -> dict[str, Any]:
    memory, volume = int(os.environ["BERTH_MEMORY_MIB"]), shutil.disk_usage("/data").total >> 20
    defaults = {
        "shared_buffers": f"{memory // 4}MB",
        "effective_cache_size": f"{memory * 3 // 4}MB",
        "max_wal_size": f"{min(max(volume // 8, 80), 16384)}MB",
        "max_slot_wal_keep_size": f"{volume // 4}MB",  # an absent replica must not fill the volume
        "unix_socket_directories": f"{RUN},{SOCKETS}" if SETTINGS["pooler"] != "off" else str(RUN),
        "unix_socket_permissions": "0700",
        "ssl": "on",
        "ssl_cert_file": str(RUN / "server.pem"),
        "ssl_key_file": str(RUN / "server.pem"),
    }
    if SETTINGS["backups"]:
        # Replicas archive too, because a lost primary may not have sent its last segments.
        defaults |= {"archive_mode": "always", "archive_command": "sh /local/wal.sh put %f %p", "archive_timeout": "60s"}
        if volume < 4096:  # a replica that catches up would prefetch dozens of segments from the archive
            defaults["maintenance_io_concurrency"] = "0"
    return {**defaults, **SETTINGS["parameters"]}


def check_parameters() -> None:
    """Exit if PostgreSQL rejects a parameter. Patroni would ignore it."""
    options = [f"--{name}={value}" for name, value in SETTINGS["parameters"].items()]
    result = subprocess.run(["postgres", "-C", "port", "-D", "/tmp", "--config_file=/dev/null", *options], capture_output=True, text=True)
    if result.returncode != 0:
        sys.exit("invalid value of the variable parameters: " + result.stderr.strip())


def shared_config() -> dict[str, Any]:
    return {
        "ttl": 20,
        "loop_wait": 2,
        "retry_timeout": 6,
        "failsafe_mode": True,
        "synchronous_mode": SETTINGS["synchronous"],
        "synchronous_mode_strict": SETTINGS["synchronous"],
        "postgresql": {"use_pg_rewind": True, "parameters": {k: v for k, v in SETTINGS["parameters"].items() if k in SHARED}},
    }


def etcd(path: str, **fields: str) -> Any:
    """Call etcd, and wait until it answers."""
    body, waiting = {name: base64.b64encode(value.encode()).decode() for name, value in fields.items()}, False
    while True:
        for host in ETCD:
            try:
                return json.loads(call(f"https://{host}/v3/{path}", body))
            except FAILURES as error:
                if not waiting:
                    log(f"waiting for etcd: {error}")
                waiting = True
        time.sleep(0.25)


def publish_config() -> None:
    """Store the shared configuration before PostgreSQL starts, so that one restart applies it."""
    if len(etcd("cluster/member/list")["members"]) > 1 and VOTERS == 1:
        sys.exit("this member may lack data, because the action shrink was skipped: roll back, and repeat the upgrade")
    if (DATA / "PG_VERSION").exists():  # a new replica must not make commits wait for its copy
        etcd("kv/put", key=KEYS + "config", value=json.dumps(shared_config()))


def may_bootstrap() -> bool:
    """Report whether this member may create the first data directory. If that would hide a loss of data, wait."""
    if store("importing"):  # the former primary has the dump
        if not import_id() or not (EXPORTS / import_id()).exists():
            return False
    elif INDEX != 0:
        return False
    while True:
        # Patroni sets this key to "" during a bootstrap, and then to the database's identifier. The key has no lease.
        stored = etcd("kv/range", key=KEYS + "initialize").get("kvs", [])
        initialized = bool(stored and stored[0].get("value"))
        if stored and not initialized:
            log("resuming after an interrupted bootstrap")
            etcd("kv/deleterange", key=KEYS + "initialize")
        if DATA.exists() or initialized and VOTERS > 1:
            return False
        if restores() or store("importing"):
            break
        if store("may-create"):
            if other := next(Path("/data").glob("db*/global/pg_control"), None):
                sys.exit(f"the volume has the data of PostgreSQL {(other.parent.parent / 'PG_VERSION').read_text().strip()}: set version to that")
            break
        time.sleep(2)
    etcd("kv/deleterange", key=KEYS, range_end=KEYS[:-1] + "0")  # the keys of a lost database
    return True


def config(bootstrap: bool) -> dict[str, Any]:
    host = f"[{ADDRESS}]" if ":" in ADDRESS else ADDRESS
    api = f"{host}:{PORTS['patroni']}"
    wildcard = "[::]" if ":" in ADDRESS else "0.0.0.0"
    # On the node's bridge, the advertised address is the node's.
    listen = api if os.environ.get("BERTH_ALLOC_IP", ADDRESS) == ADDRESS else f"{wildcard}:{PORTS['patroni']}"
    first_start = {"dcs": shared_config(), "method": "pack", "pack": {"command": "python3 /local/bootstrap.py", "no_params": True}}
    own_rules = [
        "local all postgres trust",
        "local replication all trust",
        "hostssl replication replicator all scram-sha-256",
        "hostssl all rewinder all scram-sha-256",
        # The file has "all" during an export, and otherwise no valid name.
        "host all @/local/refused all reject",
        "local all @/local/refused reject",
        "local all all trust",
        "hostssl postgres berth_metrics 127.0.0.1/32 scram-sha-256",
    ]
    return {
        "scope": NAME,
        "name": f"m{INDEX}",
        "log": {"level": "INFO"},
        "tags": {"nofailover": INDEX >= VOTERS, "nosync": INDEX >= VOTERS},
        "etcd3": {"hosts": ETCD, "use_proxies": True, "protocol": "https", "cacert": CA, "cert": CERT, "key": CERT},
        # Only requests that change something need a client certificate.
        "restapi": {"listen": listen, "connect_address": api, "certfile": CERT, "keyfile": CERT, "cafile": CA, "verify_client": "optional"},
        "ctl": {"cacert": CA, "certfile": CERT, "keyfile": CERT},
        "watchdog": {"mode": "off"},
        **({"bootstrap": first_start} if bootstrap else {}),
        "postgresql": {
            "listen": f"*:{PORTS['sql']}",
            "connect_address": f"{host}:{PORTS['sql']}",
            "data_dir": str(DATA),
            "pgpass": str(RUN / "pgpass"),
            "use_unix_socket": True,
            "authentication": {
                "superuser": {"username": "postgres", "password": secret("superuser")},
                "replication": {"username": "replicator", "password": derive("replicator"), **SQL_TLS},
                "rewind": {"username": "rewinder", "password": derive("rewinder"), **SQL_TLS},
            },
            "pg_hba": own_rules + SETTINGS["access_rules"],
            "callbacks": {event: "python3 /local/passwords.py" for event in ("on_start", "on_role_change")},
            "parameters": {k: v for k, v in parameters().items() if k not in SHARED},
            "recovery_conf": {"restore_command": "sh /local/wal.sh get %f %p"} if SETTINGS["backups"] else {},
            "basebackup": {"checkpoint": "fast"},
            "remove_data_directory_on_rewind_failure": True,
        },
    }


def patroni_version() -> str:
    try:
        from patroni.version import __version__
    except ImportError:  # a custom image may have Patroni in a virtual environment
        return ""
    return str(__version__)


def main() -> None:
    issue_certificate(ADDRESS)
    check_parameters()
    discard_abandoned(DATA)
    if not store("importing") and not store("exporting"):
        shutil.rmtree(EXPORTS, ignore_errors=True)
    if DATA.exists() and not (DATA / "global/pg_control").exists():  # an interrupted copy; that file comes last
        shutil.rmtree("/data/db.incomplete", ignore_errors=True)
        DATA.rename("/data/db.incomplete")
    for lock in (DATA / "postmaster.pid", Path(SOCKETS, f".s.PGSQL.{PORTS['sql']}.lock")):
        lock.unlink(missing_ok=True)  # its PID belongs to an earlier container
    publish_config()
    (RUN / "patroni.yml").write_text(json.dumps(config(may_bootstrap())))
    store("adopted")
    os.environ["ARCHIVE"] = ARCHIVE
    # A WAL sender that blocks on a dead replica keeps its slot, and the checkpointer then removes no WAL. The replica
    # requests the timeout for its own connection, because it would also disconnect applications that read slowly.
    os.environ["PGOPTIONS"] = "-c tcp_user_timeout=8000"
    command = ["python3", "/local/run_patroni.py"] if patroni_version().startswith(("3.0.2", "4.0.")) else ["patroni"]  # Debian's versions
    os.execvp(command[0], [*command, str(RUN / "patroni.yml")])


main()
