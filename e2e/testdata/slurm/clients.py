"""Runs jobs with unmodified submitit, dask-jobqueue and Snakemake."""

import os
import subprocess
import sys
import time
from pathlib import Path

import submitit
from dask.distributed import Client
from dask_jobqueue import SLURMCluster


def rank(offset: int) -> int:
    """Returns the task's rank plus an offset."""
    return offset + int(submitit.JobEnvironment().global_rank)


class Resumable:
    """Sleeps until submitit has saved and requeued it."""

    def __call__(self, resumed: bool = False) -> str:
        """Sleeps in the first run."""
        if not resumed:
            Path("running").touch()
            time.sleep(600)
        return "resumed"

    def checkpoint(self) -> submitit.helpers.DelayedSubmission:
        """Describes the second run."""
        return submitit.helpers.DelayedSubmission(self, resumed=True)


def check(name: str, got: object, want: object) -> None:
    """Prints and compares a result."""
    print(name, got)
    assert got == want, want


def run_submitit() -> None:
    """Runs arrays, jobs on two nodes and a checkpoint."""
    executor = submitit.AutoExecutor(folder="submitit")
    check("cluster", executor.cluster, "slurm")
    executor.update_parameters(timeout_min=15, gpus_per_node=1, mem_gb=1)
    array = executor.map_array(pow, [2, 3], [3, 2])
    resumable = executor.submit(Resumable())
    executor.update_parameters(nodes=2)
    gang = executor.submit(os.getuid)
    gangs = executor.map_array(rank, [10, 20])

    check("array", [job.result() for job in array], [8, 9])
    check("two nodes", gang.results(), [os.getuid()] * 2)
    check("array of two nodes", [job.results() for job in gangs], [[10, 11], [20, 21]])
    while not Path("running").exists():
        time.sleep(0.2)
    subprocess.run(["scancel", "--signal=USR2", resumable.job_id], check=True)
    check("checkpoint", resumable.result(), "resumed")
    check("state", gangs[1].get_info(mode="force")["State"], "COMPLETED")


def run_dask() -> None:
    """Runs a function on a worker."""
    scheduler = {"host": "127.0.0.1", "dashboard_address": None}
    with (
        SLURMCluster(cores=1, memory="1GB", n_workers=1, scheduler_options=scheduler) as cluster,
        Client(cluster) as client,
    ):
        check("dask", client.submit(os.getenv, "SLURM_JOB_NAME").result(300), "dask-worker")


def snakemake(target: str, account: str) -> subprocess.CompletedProcess[str]:
    """Builds a target of the Snakefile, and prints the log."""
    command = [sys.executable, "-m", "snakemake", target, "--executor=slurm", "--jobs=4"]
    command += ["--snakefile=Snakefile", "--scheduler=greedy", "--show-failed-logs"]
    command += ["--slurm-init-seconds-before-status-checks=2", "--seconds-between-status-checks=2"]
    command += ["--default-resources", f"slurm_account={account}", "runtime=10", "mem_mb=1000"]
    result = subprocess.run(command, check=False, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    print(result.stdout)
    return result


def accounted(fields: str) -> list[str]:
    """Returns the lines of the jobs in Snakemake's account."""
    command = ["sacct", "-A", "genomics", "-n", "-P", "-o", fields]
    return subprocess.check_output(command, text=True).splitlines()


def run_snakemake() -> None:
    """Runs a workflow, a rule that fails, and a workflow with an account that does not exist."""
    Path("Snakefile").write_text(Path(__file__).with_name("Snakefile").read_text())
    check("workflow", snakemake("all", "genomics").returncode, 0)
    samples = [line.split() for line in Path("summary.txt").read_text().splitlines()]
    check("samples", [(name, cpus) for name, _, cpus in samples], [("a", "2"), ("b", "2")])
    check("their jobs", sorted(job for _, job, _ in samples), sorted(accounted("JobID")[:2]))
    check("the GPU", accounted("AllocTRES")[2].split(",")[-1], "gres/gpu=1")

    broken = snakemake("broken", "genomics")
    check("failing rule", broken.returncode, 1)
    check("its state", "SLURM status is: 'FAILED'" in broken.stdout, True)
    check("its output", "the rule failed on purpose\n" in broken.stdout, True)
    check("failed queries", "Failed to retrieve" in broken.stdout, False)

    stranger = snakemake("broken", "nowhere")
    check("unknown account", "account nowhere appears to be invalid" in stranger.stdout, True)
    check("states", accounted("State"), ["COMPLETED"] * 3 + ["FAILED"])


if __name__ == "__main__":
    run_submitit()
    run_dask()
    run_snakemake()
