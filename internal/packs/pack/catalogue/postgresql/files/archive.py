"""Store the members' WAL, create base backups, and serve both.

/backups is this installation's volume, and /source that of restore_from, unless they are the same. Each has wal/FILE.zst,
and base/TIME, which is named after the time at which the backup ended. Major versions after 15 keep theirs in a subdirectory.
"""

import http.server
import json
import os
import re
import shutil
import ssl
import subprocess
import tempfile
import threading
import time
from pathlib import Path

from common import DOMAIN, FORMAT, NAME, PORTS, RUN, SETTINGS, SQL_TLS, Server, derive, discard_abandoned, issue_certificate, log


def root_of(volume: str, data_format: int = FORMAT) -> Path:
    return Path(volume, str(data_format or ""))


ROOT = root_of("/backups")
# This file exists from a restore under the same name until the next base backup. Older ones may be of the abandoned history.
FORKED = ROOT / "forked"
# A check reads why the latest WAL file was not stored.
FAILURE = RUN / "failure"
SEGMENT_BYTES = 16 << 20
WAL = re.compile(r"/(backups|source)/wal/([0-9A-F]{8}[0-9A-Za-z.]{0,40})")
SEGMENT = re.compile(r"[0-9A-F]{8}([0-9A-F]{8})([0-9A-F]{8})")
BASE = re.compile(r"/(backups|source)/base(/[0-9TZ]{16}/(base\.tar\.zst|pg_wal\.tar))?")
backup_lock, system_lock = threading.Lock(), threading.Lock()


class Refused(Exception):
    """A failure that the client should report."""


def sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def commit(temporary: Path, final: Path) -> None:
    sync(temporary)
    temporary.rename(final)
    sync(final.parent)


def check_system(identifier: str) -> None:
    """Refuse the files of another database, whose names would collide with the stored ones."""
    stored = ROOT / "system-id"
    with system_lock:
        if not stored.exists():
            (ROOT / "tmp/system-id").write_text(identifier)
            commit(ROOT / "tmp/system-id", stored)
    if stored.read_text() != identifier:
        raise Refused(f"the volume {NAME}-backups-0 has the backups of another database: delete it, or use another installation name")


def base_backups(root: Path) -> list[Path]:
    return sorted(root.glob("base/*"))


def create_backup() -> str:
    with backup_lock, tempfile.TemporaryDirectory(dir=ROOT / "tmp") as temporary:
        new = Path(temporary, "base")
        source = f"host={NAME}-rw.{DOMAIN} port={PORTS['sql']} user=replicator connect_timeout=5 keepalives_idle=30"
        source += "".join(f" {name}={value}" for name, value in SQL_TLS.items())

        def run(*command: str | Path) -> str:
            result = subprocess.run(command, env=os.environ | {"PGPASSWORD": derive("replicator")}, capture_output=True, text=True)
            if result.returncode != 0:
                raise Refused("cannot create a base backup: " + result.stderr.strip())
            return result.stdout

        check_system(f"{int(run('psql', '-At', source + ' replication=true', '-c', 'IDENTIFY_SYSTEM').split('|')[0]):016x}")
        run("pg_basebackup", "-d", source, "-D", new, "--format=tar", "--compress=client-zstd", "--checkpoint=fast")
        time.sleep(1 - time.time() % 1)  # the name must not be earlier than the end
        name = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        commit(new, ROOT / "base" / name)
        FORKED.unlink(missing_ok=True)
        prune()
        return name


def prune() -> None:
    """Delete the oldest base backups, and the WAL that no remaining one needs."""
    backups = base_backups(ROOT)
    if not backups:
        return
    for old in backups[: -SETTINGS["keep"]]:
        shutil.rmtree(old.rename(ROOT / "tmp" / old.name))
    first = min(map(start_of, backups[-SETTINGS["keep"] :]))
    for file, number in segments().items():
        if number < first:
            file.unlink()
    if len(backups) > SETTINGS["keep"]:  # those of earlier versions are older than the one that has expired
        for old in (root_of("/backups", older) / name for older in range(FORMAT) for name in ("base", "wal")):
            shutil.rmtree(old, ignore_errors=True)


def newest_version(volume: str) -> int:
    """Return the major version that has archived last, or 0."""
    files = [file for pattern in ("wal/*", "base/*", "*/wal/*", "*/base/*") for file in Path(volume).glob(pattern)]
    if not files:
        return 0
    root = max(files, key=lambda file: file.stat().st_mtime).parent.parent
    return int(root.name) if root.name.isdigit() else 15


def start_of(backup: Path) -> int:
    """Return the number of the first WAL segment that a base backup needs."""
    manifest = json.loads((backup / "backup_manifest").read_text())
    high, low = (int(part, 16) for part in manifest["WAL-Ranges"][-1]["Start-LSN"].split("/"))
    return (high << 32 | low) // SEGMENT_BYTES


def segments() -> dict[Path, int]:
    """Return the WAL files of all timelines, with their segment numbers."""
    names = {file: SEGMENT.match(file.name) for file in (ROOT / "wal").iterdir()}
    return {file: (int(name[1], 16) << 32) // SEGMENT_BYTES + int(name[2], 16) for file, name in names.items() if name}


def has_gap() -> bool:
    """Report whether WAL is missing after the newest base backup. A restore would silently end there."""
    with backup_lock:
        first = start_of(base_backups(ROOT)[-1])
        numbers = {n for n in segments().values() if n >= first}
    return bool(numbers) and len(numbers) != max(numbers) - first + 1


def ensure_backup() -> None:
    """Create the first base backup, and another after a time without archiving."""
    reported, gaps = "", 0
    while True:
        try:
            gaps = gaps + 1 if base_backups(ROOT) and has_gap() else 0
            if not base_backups(ROOT):
                log("created the first base backup, " + create_backup())
            elif FORKED.exists():
                log("the database was restored, so created the base backup " + create_backup())
            elif gaps > 3:  # another member may be about to send the missing segments
                gaps = 0
                log("the WAL has a gap, so created the base backup " + create_backup())
        except (Refused, OSError) as error:
            if str(error) != reported:
                log(reported := str(error))
        time.sleep(15 if base_backups(ROOT) and not FORKED.exists() else 2)


class Handler(http.server.BaseHTTPRequestHandler):
    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        pass

    def reply(self, status: int, text: str = "") -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(text.encode())))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(text.encode())

    def send_file(self, path: Path) -> None:
        try:
            file = path.open("rb")
        except FileNotFoundError:
            return self.reply(404)
        with file:
            self.send_response(200)
            self.send_header("Content-Length", str(os.fstat(file.fileno()).st_size))
            self.end_headers()
            if self.command != "HEAD":
                shutil.copyfileobj(file, self.wfile)

    def receive_file(self, path: Path) -> None:
        size = int(self.headers["Content-Length"])
        if size > 2 * SEGMENT_BYTES or len(data := self.rfile.read(size)) != size:
            return self.reply(400, "the WAL file is too large or truncated\n")
        check_system(self.headers["System-Id"])
        with tempfile.TemporaryDirectory(dir=ROOT / "tmp") as temporary:
            Path(temporary, "wal").write_bytes(data)
            commit(Path(temporary, "wal"), path)
        FAILURE.unlink(missing_ok=True)
        self.reply(201)

    def route(self) -> None:
        wal, base = WAL.fullmatch(self.path), BASE.fullmatch(self.path)
        volume, _, rest = self.path[1:].partition("/")
        path = str(root_of(SETTINGS["source"] if volume == "source" else "/backups") / rest)
        if self.path == "/source/version":
            self.reply(200, str(newest_version(SETTINGS["source"])))
        elif wal and self.command == "PUT":
            self.receive_file(ROOT / "wal" / (wal[2] + ".zst"))
        elif wal:
            if self.command == "HEAD":
                check_system(self.headers["System-Id"])
            self.send_file(Path(path + ".zst"))
        elif base and self.command == "POST":
            self.rfile.read(int(self.headers["Content-Length"]))
            self.reply(201, create_backup())
        elif base and base[2]:
            if volume == "source":
                FORKED.touch()
            self.send_file(Path(path))
        elif base:
            backups = base_backups(Path(path).parent)
            self.reply(200, json.dumps([{"name": b.name, "bytes": sum(f.stat().st_size for f in b.iterdir())} for b in backups]))
        else:
            self.reply(400, "unknown path\n")

    def do_GET(self) -> None:
        try:
            self.route()
        except (Refused, OSError) as error:
            log(f"{self.command} {self.path}: {error}")
            if self.command == "PUT" and not isinstance(error, (ConnectionError, TimeoutError, ssl.SSLError)):
                FAILURE.write_text(f"cannot archive WAL: {error}\n")
            self.reply(409, f"{error}\n")

    do_HEAD = do_PUT = do_POST = do_GET


def main() -> None:
    issue_certificate()
    discard_abandoned(ROOT)
    for name in ("wal", "base", "tmp"):
        (ROOT / name).mkdir(parents=True, exist_ok=True)
    for leftover in (ROOT / "tmp").iterdir():  # a full volume has no space to create that directory again
        shutil.rmtree(leftover, ignore_errors=True)
    try:
        prune()  # a lower backup_keep must free a full volume, on which no backup succeeds
    except OSError as error:
        log(f"cannot delete old backups: {error}")
    threading.Thread(target=ensure_backup, daemon=True).start()
    Server("archive", Handler).serve_forever()


main()
