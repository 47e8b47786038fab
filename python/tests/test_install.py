"""Each way to install the package gives a typed client. The Makefile has built the wheel."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PROGRAM = """\
import berth

def version(client: berth.Client) -> int:
    client.api.job.get_job("web", index="1")  # type: ignore[arg-type]
    return client.api.job.get_job("web").version

assert berth.models.Job().version == 0
"""


def run(*command: object, cwd: Path) -> None:
    subprocess.run([str(word) for word in command], cwd=cwd, check=True)


@pytest.mark.parametrize("source", ["wheel", "sdist", "git"])
def test_install(source: str, tmp_path: Path) -> None:
    clone = tmp_path / "berth"
    shutil.copytree(ROOT / "python", clone / "python", ignore=shutil.ignore_patterns("api.py", "models.py"))
    (clone / "server/internal/core/api").mkdir(parents=True)
    shutil.copy(ROOT / "server/internal/core/api/openapi.json", clone / "server/internal/core/api")
    if source == "wheel":
        (requirement,) = ROOT.glob(".build/wheel/*.whl")
    elif source == "sdist":
        run(sys.executable, "-m", "hatchling", "build", "-t", "sdist", "-d", tmp_path, cwd=clone / "python")
        (requirement,) = tmp_path.glob("*.tar.gz")
    else:
        run("git", "init", "-q", cwd=clone)
        run("git", "add", ".", cwd=clone)
        run("git", "-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "-qm", "test", cwd=clone)
        requirement = f"git+{clone.as_uri()}#subdirectory=python"

    python = tmp_path / "venv/bin/python"
    run(sys.executable, "-m", "venv", "--without-pip", "venv", cwd=tmp_path)
    run(sys.executable, "-m", "pip", "--python", python, "install", "--no-compile", requirement, cwd=tmp_path)
    shutil.rmtree(clone)
    (tmp_path / "program.py").write_text(PROGRAM)
    run(python, "program.py", cwd=tmp_path)
    if source == "wheel":
        run(sys.executable, "-m", "mypy", "--strict", "--python-executable", python, "program.py", cwd=tmp_path)
