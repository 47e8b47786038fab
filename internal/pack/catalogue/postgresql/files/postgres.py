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

from common import ARCHIVE, CA, CERT, FAILURES, INDEX, NAME, PORTS, RUN, SETTINGS, VOTERS, call, derive, issue_certificate, log, member_host, secret

DATA = Path("/data/db")
ADDRESS = os.environ["BERTH_IP_SQL"]
ETCD = [f"{host}:{PORTS['etcd']}" for host in (["127.0.0.1"] if INDEX < VOTERS else map(member_host, range(VOTERS)))]
# Patroni reads these from etcd, because a replica needs at least the primary's values.
SHARED = {
    "max_connections", "max_locks_per_transaction", "max_prepared_transactions", "max_replication_slots", "max_wal_senders",
    "max_worker_processes", "track_commit_timestamp", "wal_keep_size", "wal_level",
}


def parameters() -> dict[str, Any]:
    memory, volume = int(os.environ["BERTH_MEMORY_MIB"]), shutil.disk_usage("/data").total >> 20
    defaults = {
        "shared_buffers": f"{memory // 4}MB",
        "effective_cache_size": f"{memory * 3 // 4}MB",
        "max_wal_size": f"{min(max(volume // 8, 80), 16384)}MB",
        "max_slot_wal_keep_size": f"{volume // 4}MB",  # an absent replica must not fill the volume
        "unix_socket_directories": str(RUN),
        "ssl": "on",
        "ssl_cert_file": CERT,
        "ssl_key_file": CERT,
    }
    if SETTINGS["backups"]:
        # Replicas archive too, because a lost primary may not have sent its last segments.
        defaults |= {"archive_mode": "always", "archive_command": "sh /local/wal.sh put %f %p", "archive_timeout": "60s"}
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


def publish_config() -> None:
    """Store the shared configuration before PostgreSQL starts, so that one restart applies it."""
    pair = {"key": f"/service/{NAME}/config", "value": json.dumps(shared_config())}
    waiting = False
    while True:
        for host in ETCD:
            try:
                members = json.loads(call(f"https://{host}/v3/cluster/member/list", {}))["members"]
                if VOTERS == 1 and len(members) > 1:
                    sys.exit("this member may lack data, because the action shrink was skipped: roll back, and repeat the upgrade")
                if (DATA / "PG_VERSION").exists():  # a new replica must not make commits wait for its copy
                    call(f"https://{host}/v3/kv/put", {k: base64.b64encode(v.encode()).decode() for k, v in pair.items()})
                return
            except FAILURES as error:
                if not waiting:
                    log(f"waiting for etcd: {error}")
                waiting = True
        time.sleep(0.25)


def config() -> dict[str, Any]:
    host = f"[{ADDRESS}]" if ":" in ADDRESS else ADDRESS
    api = f"{host}:{PORTS['patroni']}"
    return {
        "scope": NAME,
        "name": f"m{INDEX}",
        "log": {"level": "INFO"},
        "tags": {"nofailover": INDEX >= VOTERS, "nosync": INDEX >= VOTERS},
        "etcd3": {"hosts": ETCD, "use_proxies": True, "protocol": "https", "cacert": CA, "cert": CERT, "key": CERT},
        # Only requests that change something need a client certificate.
        "restapi": {"listen": api, "connect_address": api, "certfile": CERT, "keyfile": CERT, "cafile": CA, "verify_client": "optional"},
        "ctl": {"cacert": CA, "certfile": CERT, "keyfile": CERT},
        "watchdog": {"mode": "off"},
        "bootstrap": {"dcs": shared_config(), "method": "pack", "pack": {"command": "python3 /local/bootstrap.py", "no_params": True}},
        "postgresql": {
            "listen": f"*:{PORTS['sql']}",
            "connect_address": f"{host}:{PORTS['sql']}",
            "data_dir": str(DATA),
            "pgpass": str(RUN / "pgpass"),
            "use_unix_socket": True,
            "use_unix_socket_repl": True,
            "authentication": {
                "superuser": {"username": "postgres", "password": secret("superuser")},
                "replication": {"username": "replicator", "password": derive("replicator"), "sslmode": "verify-ca", "sslrootcert": CA},
                "rewind": {"username": "rewinder", "password": derive("rewinder"), "sslmode": "verify-ca", "sslrootcert": CA},
            },
            "pg_hba": ["local all all trust", "local replication all trust", "hostssl replication replicator all scram-sha-256", "host all all all scram-sha-256"],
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
    if DATA.exists() and not (DATA / "global/pg_control").exists():  # an interrupted copy; that file comes last
        shutil.rmtree("/data/db.incomplete", ignore_errors=True)
        DATA.rename("/data/db.incomplete")
    (DATA / "postmaster.pid").unlink(missing_ok=True)  # its PID belongs to an earlier container
    publish_config()
    (RUN / "patroni.yml").write_text(json.dumps(config()))
    os.environ["ARCHIVE"] = ARCHIVE
    command = ["python3", "/local/run_patroni.py"] if patroni_version() == "3.0.2" else ["patroni"]
    os.execvp(command[0], [*command, str(RUN / "patroni.yml")])


main()
