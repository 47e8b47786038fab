"""Seeded job streams for hack/bench-topology.

    generate MIX SEED JOBS   prints a stream
    replay STREAM SPEED LOG  runs it on a Slurm whose clock is SPEED times as fast, and prints the starts in its LOG

A stream's first line has the numbers of switches and of nodes under each. Every other line is a job: its arrival,
nodes, CPUs per node, run time and limit. A line of starts has the job's wait and the number of switches that it spans.
Times are in seconds.
"""

import math
import random
import re
import subprocess
import sys
import threading
import time
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

NODES, CPUS, LOAD = 64, 8, 0.9

# Each mix has the nodes under one switch, and the weights of the jobs' sizes in nodes. A fraction is part of one node.
MIXES: dict[str, tuple[int, dict[float, int]]] = {
    "whole": (8, {1: 35, 2: 20, 3: 5, 4: 20, 6: 5, 8: 10, 12: 2, 16: 3}),
    "shared": (8, {1 / 8: 15, 1 / 4: 15, 1 / 2: 15, 1: 10, 2: 17, 4: 17, 8: 8, 16: 3}),
    "wide": (16, {1 / 2: 10, 1: 20, **dict.fromkeys(range(2, 13), 6), 16: 2, 24: 2}),
}


class Job(NamedTuple):
    """A line of a stream."""

    arrival: int
    nodes: int
    cpus: int
    run_time: int
    limit: int


def generate(mix: str, seed: int, count: int) -> None:
    """Jobs run for 10 minutes to 4 hours. Their limits are 1.2 to 5 times as long, and so within Slurm's bf_window."""
    rng = random.Random(f"{mix} {seed}")
    per_switch, weights = MIXES[mix]

    def between(low: float, high: float) -> float:
        return low * math.pow(high / low, rng.random())

    jobs = []
    for size in rng.choices(list(weights), list(weights.values()), k=count):
        run_time = round(between(600, 4 * 3600))
        limit = 60 * math.ceil(run_time * between(1.2, 5) / 60)
        jobs.append(Job(0, math.ceil(size), round(min(size, 1) * CPUS), run_time, limit))
    span = sum(j.nodes * j.cpus * j.run_time for j in jobs) / (LOAD * NODES * CPUS)
    print(NODES // per_switch, per_switch)
    for job, arrival in zip(jobs, sorted(rng.random() * span for _ in jobs), strict=True):
        print(*job._replace(arrival=round(arrival)))


def replay(stream: str, speed: float, log: str) -> None:
    """Allocate each job's nodes on arrival, and cancel the job after its run time."""
    jobs = [Job(*map(int, line.split())) for line in Path(stream).read_text().splitlines()[1:]]

    def run(name: int, job: Job) -> None:
        size = [f"--nodes={job.nodes}", f"--ntasks={job.nodes}", f"--cpus-per-task={job.cpus}"]
        salloc = ["salloc", "--no-shell", f"--job-name={name}", f"--time={job.limit // 60}", *size]
        output = subprocess.run(salloc, check=True, capture_output=True, text=True).stderr
        time.sleep(job.run_time / speed)
        subprocess.run(["scancel", "--quiet", re.findall(r"Granted job allocation (\d+)", output)[0]], check=True)

    began = time.monotonic()
    threads = [threading.Thread(target=run, args=named) for named in enumerate(jobs)]
    for thread, job in zip(threads, jobs, strict=True):
        time.sleep(max(0, began + job.arrival / speed - time.monotonic()))
        thread.start()
    for thread in threads:
        thread.join()
    time.sleep(2)  # for the last entry of the log
    entries = [dict(re.findall(r"(\w+)=(\S*)", line)) for line in Path(log).read_text().splitlines()]
    by_name = {int(entry["Name"]): entry for entry in entries}
    overrun = 0.0
    for name, job in enumerate(jobs):
        entry = by_name[name]
        submit, start, end = (datetime.fromisoformat(entry[f"{t}Time"]).timestamp() for t in ("Submit", "Start", "End"))
        overrun += end - start - job.run_time
        print(round(start - submit), len(set(re.findall(r"s(\d+)n", entry["NodeList"]))))
    print(f"{stream}: Slurm's jobs ended {overrun / len(jobs):.0f} s late on average", file=sys.stderr)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["generate", mix, seed, count]:
            generate(mix, int(seed), int(count))
        case ["replay", stream, speed, log]:
            replay(stream, float(speed), log)
        case _:
            sys.exit(__doc__)
