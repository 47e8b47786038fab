"""Starts a RabbitMQ member, and removes members before a scale-down.

Usage: member.py start | resize COUNT

Member 0 founds the cluster, and only if every other member reports that it has no data. The others
wait for a running member and join it.
"""

import contextlib
import json
import os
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


def host(index: int) -> str:
    return f"m{index}.{os.environ['DOMAIN']}"


def node(index: int) -> str:
    return f"rabbit@{host(index)}"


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
    while not (INDEX == 0 and all(is_empty(i) for i in peers())):
        if (peer := running_peer()) is not None:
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


def start() -> None:
    empty = not (DATA / node(INDEX) / "schema.DAT").exists()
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
    memory = int(os.environ["BERTH_MEMORY_MIB"]) << 20
    lines = [f"total_memory_available_override_value = {memory}", f"raft.wal_max_size_bytes = {min(memory // 16, 512 << 20)}"]
    lines += [f"cluster_formation.classic_config.nodes.{i} = {node(i)}" for i in seeds]
    Path(os.environ["RABBITMQ_CONFIG_FILE"]).write_text(Path("/secrets/base.conf").read_text() + "\n".join(lines) + "\n")
    if not (DATA / "joined").exists() and os.fork() == 0:
        finish_joining(founder=empty and not seeds)
        return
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
