"""Starts a RabbitMQ member, and removes members before a scale-down.

Usage: member.py start | resize COUNT

Member 0 founds the cluster, and only if every other member reports that it has no data. The others
wait for a running member and join it.

RabbitMQ cannot rename a node. A restored installation therefore keeps the node names in its backups,
and a hosts file maps them to its own members.
"""

import contextlib
import hashlib
import json
import os
import re
import secrets
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import Any

INDEX = int(os.environ["BERTH_ALLOC_INDEX"])
AMQP = int(os.environ["BERTH_PORT_AMQP"])
CLUSTER = int(os.environ["BERTH_PORT_CLUSTER"])
DATA = Path(os.environ["RABBITMQ_MNESIA_BASE"])
SETTINGS = Path(os.environ["RABBITMQ_CONF_ENV_FILE"])
APPLIED = Path("/data/password-digest")  # of the secret's last value, so that a restart keeps a password that a user has set


def succeeds(script: str, argument: str) -> bool:
    return subprocess.run(["bash", f"/local/{script}.sh", argument], check=False).returncode == 0


def host(index: int) -> str:
    return f"m{index}.{os.environ['DOMAIN']}"


def node(index: int) -> str:
    return f"rabbit@m{index}.{SETTINGS.read_text().strip().partition('.')[2]}"


def write(path: Path, text: str) -> None:
    if not path.exists() or path.read_text() != text:
        path.with_suffix(".new").write_text(text)
        path.with_suffix(".new").replace(path)


def name_nodes(text: str) -> None:
    """Adopts the domain of the first node name in the text, or else uses the installation's."""
    found = re.search(r"rabbit@m\d+\.([\w.-]+\.berth)", text)
    write(SETTINGS, f"NODENAME=rabbit@m{INDEX}.{found[1] if found else os.environ['DOMAIN']}\n")
    write_hosts()


def write_hosts() -> None:
    """Writes Erlang's hosts file. A member's own name must resolve before it is registered, and while it stops."""
    addresses = {INDEX: "127.0.0.1"}
    for index in (i for i in peers() if node(i) != f"rabbit@{host(i)}"):
        with contextlib.suppress(OSError):
            addresses[index] = socket.gethostbyname(host(index))
    write(Path("/tmp/hosts"), "".join(f"{address} {node(i).removeprefix('rabbit@')}\n" for i, address in addresses.items()))


def metrics_of(index: int) -> str:
    """Returns a member's basic metrics, which include its node name. Version 1.0.0 of the pack has none."""
    with contextlib.suppress(OSError), socket.create_connection((host(index), int(os.environ["BERTH_PORT_METRICS"])), timeout=10) as conn:
        conn.sendall(b"GET /metrics/detailed HTTP/1.0\r\n\r\n")
        return conn.makefile().read()
    return ""


def peers() -> list[int]:
    return [i for i in range(int(Path("/local/count").read_text())) if i != INDEX]


def run(tool: str, on: int, *args: str) -> str:
    """Runs a command-line tool against a member. Each call starts an Erlang VM."""
    return subprocess.run([tool, "-q", "-n", node(on), *args], check=True, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE).stdout


def query(tool: str, on: int, *args: str) -> Any:
    return json.loads(run(tool, on, *args, "--formatter", "json"))


def members(on: int) -> set[int]:
    return {int(name.removeprefix("rabbit@m").split(".")[0]) for name in query("rabbitmqctl", on, "cluster_status")["disk_nodes"]}


def listens(index: int, port: int) -> bool:
    with contextlib.suppress(OSError), socket.create_connection((host(index), port), timeout=2):
        return True
    return False


def is_empty(index: int) -> bool:
    with contextlib.suppress(OSError), socket.create_connection((host(index), CLUSTER), timeout=2) as conn:
        return conn.recv(16) == b"empty\n"
    return False


def answer_empty(listener: socket.socket) -> None:
    """Reports to member 0 that this member has no data, until the listener is shut down."""
    with contextlib.suppress(OSError):
        while True:
            with listener.accept()[0] as conn, contextlib.suppress(OSError):
                conn.sendall(b"empty\n")


def running_peer() -> int | None:
    return next((i for i in peers() if listens(i, AMQP)), None)


def discover() -> list[int]:
    """Waits for a cluster and returns its members. It returns none if this member must found it."""
    print("The volume is empty. Waiting for a running member, or for all members to be empty.", flush=True)
    while not (INDEX == 0 and all(is_empty(i) for i in peers()) and succeeds("store", "may-create")):
        if (peer := running_peer()) is not None:
            name_nodes(metrics_of(peer))
            try:
                known = members(peer)
                if INDEX in known:  # this member has lost its volume
                    run("rabbitmqctl", peer, "forget_cluster_node", node(INDEX))
                return sorted(known | {INDEX})
            except subprocess.CalledProcessError as error:
                print(error.stderr, file=sys.stderr)
        time.sleep(1)
    return []


def was_removed() -> bool:
    """Reports whether the cluster removed this member while it was down."""
    with contextlib.suppress(subprocess.CalledProcessError):
        return INDEX != 0 and (peer := running_peer()) is not None and INDEX not in members(peer)
    return False


def change_replicas(on: int, *args: str) -> bool:
    """Runs `rabbitmq-queues grow` or `shrink`, which exit with 0 even if a queue fails."""
    try:
        errors = [r for r in query("rabbitmq-queues", on, *args, "--errors-only") if "already_member" not in str(r)]
    except subprocess.CalledProcessError as error:
        errors = [error.stderr]
    if errors:
        print(f"{' '.join(args)}: {errors}", file=sys.stderr)
    return not errors


def finish_joining(founder: bool) -> None:
    """Adds this member to every quorum queue. RabbitMQ leaves existing queues as they are."""
    while not listens(INDEX, AMQP) or not (founder or change_replicas(INDEX, "grow", node(INDEX), "all")):
        time.sleep(1)
    (DATA / "joined").touch()


def apply_password() -> bool:
    digest = hashlib.sha256(Path("/secrets/ca-seed").read_bytes() + Path("/secrets/password").read_bytes()).hexdigest()
    if APPLIED.exists() and APPLIED.read_text() != digest and not (succeeds("check", "set-password") or succeeds("check", "lacks-user")):
        return False
    write(APPLIED, digest)
    return True


def maintain() -> None:
    """Follows changes of the peers' addresses, the password and the certificate."""
    loaded, serving = b"", False
    while True:
        with contextlib.suppress(OSError):  # such as a full volume
            write_hosts()
            serving = serving or ((DATA / "joined").exists() and listens(INDEX, AMQP))
            if serving and (certificate := Path("/secrets/server.pem").read_bytes()) != loaded and succeeds("check", "load-certificate"):
                loaded = certificate
            if serving and apply_password():
                Path("/tmp/configured").touch()
        time.sleep(2)


def adopt_backup() -> None:
    stored = set(re.findall(r"rabbit@m(\d+)", (DATA / node(INDEX) / "cluster_nodes.config").read_text()))
    if len(stored) > len(peers()) + 1:
        sys.exit(f"the backup is of {len(stored)} members; restore it with replicas={len(stored)}")
    write(APPLIED, "")


def start() -> None:
    name, domain = os.environ["BERTH_JOB_NAME"], f"{os.environ['BERTH_NAMESPACE']}.berth"
    names = [f"DNS:{name}.{domain}", f"DNS:{name}-management.{domain}", f"DNS:{host(INDEX)}", f"IP:{os.environ['BERTH_IP_TLS']}", "IP:127.0.0.1"]
    subprocess.run(["sh", "/local/tls.sh", "/secrets/ca-seed", *names], check=True)
    stored = sorted(DATA.glob(f"rabbit@m{INDEX}.*/schema.DAT"), key=lambda path: host(INDEX) not in str(path))
    empty = not stored
    name_nodes("" if empty else str(stored[0]))
    if not empty and succeeds("store", "restored"):
        adopt_backup()
    if not empty and was_removed():
        print("The cluster has removed this member. Its data is now in", DATA.rename(f"/data/removed-{int(time.time())}"), flush=True)
        empty = True
    seeds = []
    if empty:
        (DATA / "joined").unlink(missing_ok=True)
        with socket.create_server(("", CLUSTER)) as listener:
            threading.Thread(target=answer_empty, args=[listener], daemon=True).start()
            seeds = discover()
            listener.shutdown(socket.SHUT_RDWR)
        if not seeds:
            write(APPLIED, "")
    succeeds("store", "adopted")
    memory = int(os.environ["BERTH_MEMORY_MIB"]) << 20
    lines = [f"total_memory_available_override_value = {memory}", f"raft.wal_max_size_bytes = {min(memory // 16, 512 << 20)}"]
    lines += [f"default_pass = x{secrets.token_hex()}"]  # until apply_password, because this file cannot quote every value
    lines += [f"cluster_formation.classic_config.nodes.{i} = {node(i)}" for i in seeds]
    Path(os.environ["RABBITMQ_CONFIG_FILE"]).write_text(Path("/local/rabbitmq.conf").read_text() + "\n".join(lines) + "\n")
    if os.fork() == 0:
        if not (DATA / "joined").exists():
            threading.Thread(target=finish_joining, args=[empty and not seeds]).start()
        maintain()
    schedulers = max(2, -(-int(os.environ["BERTH_CPU_MILLI"]) // 1000))
    os.environ["RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS"] += f" +S {schedulers}:{schedulers} +Q 65536"
    os.execvp("rabbitmq-server", ["rabbitmq-server"])


def check_removable(leaving: list[int]) -> None:
    """Exits if a leaving member has a queue that only it stores, and that the cluster cannot move."""
    for vhost in (v["name"] for v in query("rabbitmqctl", INDEX, "list_vhosts")):
        columns = ["list_queues", "-p", vhost, "name", "type", "durable", "state"]
        stuck = [q for q in query("rabbitmqctl", INDEX, *columns) if q["type"] == "stream" or q["state"] == "down"]
        for index in (i for i in leaving if listens(i, AMQP)):
            stuck += [q for q in query("rabbitmqctl", index, *columns, "--local") if q["durable"] and q["type"] != "quorum"]
        if stuck:
            sys.exit(f"cannot scale down: the {stuck[0]['type']} queue {stuck[0]['name']!r} in vhost {vhost!r} cannot be moved; consume and delete it first")


def remove(index: int) -> None:
    if not any(change_replicas(0, "shrink", node(index)) for _ in range(5)):
        sys.exit(f"cannot remove member {index} from all quorum queues")
    if listens(index, CLUSTER):
        run("rabbitmqctl", index, "stop_app")
        run("rabbitmqctl", index, "reset")
    else:
        run("rabbitmqctl", 0, "forget_cluster_node", node(index))
    print(f"Removed member {index}.", flush=True)


def resize(count: int) -> None:
    current = members(INDEX)
    leaving = sorted((i for i in current if i >= count), reverse=True)
    for index in range(count):
        if leaving and not listens(index, AMQP):
            sys.exit(f"cannot scale down while member {index}, which would remain, is not serving")
        if index not in current and listens(index, CLUSTER) and not is_empty(index):
            run("rabbitmqctl", index, "stop")  # an interrupted scale-down has reset it; it joins when it restarts
    if leaving:
        check_removable(leaving)
    for index in leaving:
        remove(index)


try:
    match sys.argv[1:]:
        case ["start"]:
            start()
        case ["resize", wanted]:
            resize(int(wanted))
        case _:
            sys.exit(__doc__)
except subprocess.CalledProcessError as failure:
    sys.exit(f"{' '.join(failure.cmd)}: {failure.stderr}")
