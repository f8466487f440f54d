"""The local PostgreSQL server and its directory. Files are accessed as the database's user.

data/              the database; data/tasuki.origin names its history
data.new/          an unfinished initdb or base backup
kept/TIME-WHAT/    whatever a rewind or a base backup replaced; never deleted by the agent
log/
force-promotion    created by the operator
promoting          exists until a promotion has finished
rewinding          exists while data/ is inconsistent
"""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

import rules
from settings import Failure, Settings

ROLE = "tasuki_replication"
QUERY_SECONDS = 10
HBA_BEGIN, HBA_END = "# Begin of Tasuki's rules, which it rewrites.\n", "# End of Tasuki's rules.\n"
# Written once, to a new database. The operator may change them.
DEFAULTS = """
listen_addresses = '*'
wal_keep_size = '1GB'
wal_sender_timeout = '10s'
wal_receiver_timeout = '10s'
logging_collector = on
log_directory = '../log'
log_filename = 'postgresql-%a.log'
log_truncate_on_rotation = on
"""


class NoResponse(Failure):
    """The server is running, but answers no connection."""


def until(condition: Callable[[], object], seconds: float) -> bool:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() >= deadline:
            return False
        time.sleep(0.01)
    return True


def sync_directory(directory: Path) -> None:
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def read(path: Path) -> str | None:
    try:
        return path.read_text(errors="surrogateescape")
    except (FileNotFoundError, ProcessLookupError):
        return None


def write(path: Path, text: str) -> bool:
    """Replaces a file atomically and durably. Returns whether it has changed."""
    if read(path) == text:
        return False
    temporary = path.with_name(f"{path.name}.new")
    with temporary.open("w", errors="surrogateescape") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    temporary.replace(path)
    sync_directory(path.parent)
    return True


def literal(text: str) -> str:
    return "'" + text.replace("\\", "\\\\").replace("'", "''") + "'"


class Database:
    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.directory = Path(settings.directory)
        self.data = self.directory / "data"
        self.force = self.directory / "force-promotion"
        self.promoting = self.directory / "promoting"
        self.rewinding = self.directory / "rewinding"
        self.origin_file = self.data / "tasuki.origin"
        self.standby_signal = self.data / "standby.signal"

    # State

    def has_data(self) -> bool:
        return (self.data / "PG_VERSION").exists() and not self.rewinding.exists()

    def candidate(self) -> rules.Candidate:
        has_data = self.has_data()
        origin = read(self.origin_file) if has_data else None
        return rules.Candidate(self.settings.server, has_data, origin, self.force.exists())

    def is_primary(self) -> bool:
        """Also if it has crashed. The file is missing for a moment while the data is replaced, so it is checked twice."""
        return not self.standby_signal.exists() and self.has_data() and not self.standby_signal.exists()

    def postmaster(self) -> int | None:
        pid = (read(self.data / "postmaster.pid") or "").partition("\n")[0]
        return int(pid) if self._is_ours(pid) else None

    def processes(self) -> list[int]:
        """Backends can outlive their postmaster."""
        return [int(pid) for pid in os.listdir("/proc") if self._is_ours(pid)]

    def _is_ours(self, pid: str) -> bool:
        try:
            return (
                pid.isdigit()
                and self.data.samefile(f"/proc/{pid}/cwd")
                and read(Path(f"/proc/{pid}/comm")) == "postgres\n"
            )
        except OSError:
            return False

    def recovering(self) -> str | None:
        """The WAL segment that the startup process is reading, from its title."""
        titles = (read(Path(f"/proc/{pid}/cmdline")) or "" for pid in self.processes())
        return next((found[1] for title in titles if (found := re.search(r"startup .*([0-9A-F]{24})", title))), None)

    # Programs and queries

    def _spawn(self, program: str, *arguments: str) -> subprocess.Popen[str]:
        settings, pipe = self.settings, subprocess.PIPE
        environment = {
            "PATH": "/usr/local/bin:/usr/bin:/bin",
            "HOME": settings.user.pw_dir,
            "PGHOST": settings.socket_directory,
            "PGPORT": settings.port,
            "PGDATABASE": "postgres",
            "PGCONNECT_TIMEOUT": "5",
        }
        return subprocess.Popen(
            [f"{settings.bindir}/{program}", *arguments],
            stdin=pipe,
            stdout=pipe,
            stderr=pipe,
            env=environment,
            cwd="/",
            user=settings.user.pw_uid,
            group=settings.user.pw_gid,
            text=True,
            errors="replace",
        )

    def _run(self, program: str, *arguments: str, script: str = "", seconds: float | None = None) -> str:
        with self._spawn(program, *arguments) as process:
            try:
                output, errors = process.communicate(script, seconds)
            except subprocess.TimeoutExpired:
                process.kill()
                raise Failure(f"{program} did not finish within {seconds} s") from None
        if process.returncode != 0:
            # The first error is the cause; the other lines are progress, hints and consequences.
            cause = re.search("(?:error|ERROR): +(.*)", errors)
            raise Failure(f"{program}: {cause[1] if cause else ' '.join(errors.split())[-200:]}")
        return output

    def _sql(self, script: str, connection: str = "postgres") -> list[str]:
        arguments = ("-XAtqw", "-v", "ON_ERROR_STOP=1", "-d", connection)
        return self._run("psql", *arguments, script=script, seconds=QUERY_SECONDS).splitlines()

    def _local(self, script: str, connection: str = "postgres") -> list[str] | None:
        """None while the server is starting, stopping or recovering."""
        for last in (False, True):
            try:
                return self._sql(script, connection)
            except Failure:
                with self._spawn("pg_isready", "-q", "-t", "5") as ping:
                    code = ping.wait()
                if code == 2:
                    raise NoResponse("PostgreSQL does not respond") from None
                if code == 0 and last:
                    raise
                if code != 0:
                    break
        return None

    def conninfo(self, address: str) -> str:
        return (
            f"host={address} port={self.settings.port} user={ROLE} passfile={self.directory}/pgpass dbname=postgres "
            "connect_timeout=2 keepalives_idle=5 keepalives_interval=1 keepalives_count=5 tcp_user_timeout=10000"
        )

    def replication(self) -> tuple[str, int, list[rules.Sender]] | None:
        """The primary's synchronous_standby_names, its flushed position, and its standbys."""
        rows = self._local(
            """SELECT json_build_array(current_setting('synchronous_standby_names'), pg_current_wal_flush_lsn() - '0/0');
            SELECT json_build_array(application_name, state, flush_lsn - '0/0', replay_lsn - '0/0')
            FROM pg_stat_replication WHERE flush_lsn IS NOT NULL AND replay_lsn IS NOT NULL"""
        )
        if rows is None:
            return None
        setting, position = json.loads(rows[0])
        return setting, position, [rules.Sender(*json.loads(row)) for row in rows[1:]]

    def standby(self) -> rules.Standby | None:
        rows = self._local(
            """SELECT json_build_array(coalesce(pg_last_wal_receive_lsn() - '0/0', 0), pg_last_wal_replay_lsn() - '0/0',
                EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming'),
                EXISTS (SELECT FROM pg_stat_activity
                        WHERE backend_type = 'startup' AND wait_event = 'RecoveryRetrieveRetryInterval'));
            IDENTIFY_SYSTEM""",
            "dbname=postgres replication=database",
        )
        return rules.Standby(int(rows[1].split("|")[1]), *json.loads(rows[0])) if rows else None

    def upstream(self, address: str) -> rules.Upstream:
        rows = self._sql(
            """SELECT json_build_array(timeline, encode(pg_read_binary_file('pg_wal/' || timeline || '.history'), 'escape'),
                pg_current_wal_flush_lsn() - '0/0', (pg_control_checkpoint()).timeline_id,
                (SELECT min(right(name, 16)) FROM pg_ls_dir('pg_wal', true, false) name WHERE name ~ '^[0-9A-F]{24}$'),
                (pg_control_init()).bytes_per_wal_segment)
            FROM (SELECT left(pg_walfile_name(pg_current_wal_flush_lsn()), 8) timeline WHERE NOT pg_is_in_recovery()) t""",
            self.conninfo(address),
        )
        if not rows:
            raise Failure("it is not promoted")
        timeline, history, position, checkpoint, oldest, segment_bytes = json.loads(rows[0])
        oldest = rules.segment_start(oldest, segment_bytes)
        return rules.Upstream(int(timeline, 16), rules.forks(history), position, oldest, checkpoint)

    def create_role(self, password: str) -> None:
        """The grants are those that pg_rewind needs."""
        self._local(
            f"""SELECT NOT EXISTS (SELECT FROM pg_roles WHERE rolname = '{ROLE}') AS missing \\gset
            \\if :missing
            SET synchronous_commit = local; SET password_encryption = 'scram-sha-256'; SET log_statement = none;
            SET log_min_error_statement = panic; SET log_min_duration_statement = -1;
            BEGIN;
            CREATE ROLE {ROLE} LOGIN REPLICATION PASSWORD E{literal(password)};
            GRANT EXECUTE ON FUNCTION pg_ls_dir(text, boolean, boolean), pg_stat_file(text, boolean),
                pg_read_binary_file(text), pg_read_binary_file(text, bigint, bigint, boolean) TO {ROLE};
            COMMIT;
            \\endif"""
        )

    def begin_checkpoint(self) -> subprocess.Popen[str]:
        return self._spawn("psql", "-Xqw", "-c", "SET statement_timeout = 0", "-c", "CHECKPOINT")

    # Configuration

    def configure(self, **values: str) -> None:
        """Sets values in postgresql.auto.conf, which overrides the other files."""
        path = self.data / "postgresql.auto.conf"
        lines = (read(path) or "").splitlines()
        wanted = [f"{name} = {literal(value)}" for name, value in values.items()]
        if [line for line in lines if line.partition("=")[0].strip() in values] != wanted:
            others = [line for line in lines if line.partition("=")[0].strip() not in values]
            write(path, "".join(f"{line}\n" for line in others + wanted))
            self.reload()

    def follows(self, term: int) -> bool:
        name = rules.application_name(self.settings.server, term)
        return f"application_name={name}'" in (read(self.data / "postgresql.auto.conf") or "")

    def follow(self, address: str, term: int) -> None:
        name = rules.application_name(self.settings.server, term)
        self.configure(primary_conninfo=f"{self.conninfo(address)} application_name={name}")

    def detach(self) -> None:
        self.configure(primary_conninfo="")

    def allow(self, addresses: Iterable[str]) -> None:
        """Lets the agent, the other servers and the configured clients log in."""
        path = self.data / "pg_hba.conf"
        lines = [f"local postgres {self.settings.user.pw_name} peer"]
        for address in sorted(addresses):
            lines.append(f"host replication,postgres {ROLE} {address}/{128 if ':' in address else 32} scram-sha-256")
        lines.append(f"host replication,all {ROLE} all reject")
        lines += [f"host all all {subnet} scram-sha-256" for subnet in self.settings.clients]
        others = re.sub(f"{re.escape(HBA_BEGIN)}.*?{re.escape(HBA_END)}", "", read(path) or "", flags=re.DOTALL)
        if write(path, HBA_BEGIN + "".join(f"{line}\n" for line in lines) + HBA_END + others):
            self.reload()

    def reload(self) -> None:
        if pid := self.postmaster():
            os.kill(pid, signal.SIGHUP)

    # Starting and stopping

    def start(self) -> None:
        """Always as a standby: only a promotion makes it accept writes. Does not wait for its recovery."""
        self.stop(0)
        settings = self.settings
        # With require_standby, commits must wait from the instant of a promotion.
        self.configure(synchronous_standby_names=rules.standby_names([], [], 0, settings.require_standby))
        options = {
            "port": settings.port,
            "unix_socket_directories": settings.socket_directory,
            "cluster_name": settings.server,
            "hot_standby": "on",
            "wal_log_hints": "on",
            "update_process_title": "on",
            "recovery_target_timeline": "latest",
            "wal_retrieve_retry_interval": "1s",
            # Commits that waited for a lost standby are released at the next report of another.
            "wal_receiver_status_interval": "1s",
            "primary_slot_name": "",
        }
        arguments = " ".join(f"-c {name}={value}" for name, value in options.items())
        log = self.directory / "log/start.log"
        log.unlink(missing_ok=True)
        self._run("pg_ctl", "start", "-W", "-D", str(self.data), "-l", str(log), "-o", arguments)
        until(lambda: self.postmaster() or "FATAL" in (read(log) or ""), QUERY_SECONDS)

    def exit_reason(self) -> str:
        fatal = re.findall("FATAL: +(.*)", read(self.directory / "log/start.log") or "")
        return f"PostgreSQL has exited{': ' + fatal[-1] if fatal else ''}; see {self.directory}/log (TSK-1966)"

    def stop(self, seconds: float) -> None:
        """A fast shutdown, then an immediate one. Leaves no process, and the data ready to start as a standby."""
        for how, wait in ((signal.SIGINT, seconds), (signal.SIGQUIT, 2)):
            if pid := self.postmaster():
                with suppress(ProcessLookupError):
                    os.kill(pid, how)
                until(lambda: not self.postmaster(), wait)

        def are_gone() -> bool:
            left = self.processes()
            for pid in left:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            return not left

        if not until(are_gone, QUERY_SECONDS):
            raise Failure("processes of PostgreSQL have survived SIGKILL")
        if self.has_data():
            # Their process id may have been reused.
            (self.data / "postmaster.pid").unlink(missing_ok=True)
            if self.is_primary():
                self.detach()
                write(self.standby_signal, "")
        self.promoting.unlink(missing_ok=True)

    def promote(self) -> None:
        """Returns once it has replayed all its WAL and accepts writes. The cluster enforces the timeout."""
        while self.standby_signal.exists():
            if not self.postmaster():
                raise Failure(self.exit_reason())
            # It is refused during crash recovery.
            with suppress(Failure):
                self._run("pg_ctl", "promote", "-W", "-D", str(self.data))
            until(lambda: not self.standby_signal.exists(), 0.25)
        while self._local("SELECT pg_is_in_recovery()") != ["f"]:
            time.sleep(0.01)

    # Replacing the data

    def create(self) -> None:
        new = self._new()
        authentication = ("--auth-local=peer", "--auth-host=scram-sha-256")
        self._run("initdb", "-D", str(new), "--data-checksums", *authentication, *self.settings.initdb_options)
        write(new / "postgresql.conf", (read(new / "postgresql.conf") or "") + DEFAULTS)
        self._install(new)

    def rebuild(self, address: str) -> None:
        """The old data stays in use until the base backup is complete."""
        new = self._new()
        self._run(
            "pg_basebackup", "-w", "-D", str(new), "-d", self.conninfo(address), "--checkpoint=fast", "--no-manifest"
        )
        self._install(new)

    def rewind(self, address: str, timeline: int, fork: int, end: int) -> None:
        """Keeps the WAL from `fork` to `end`, and the configuration files, which pg_rewind replaces too."""
        self.stop(60)
        kept = self._kept("rewound")
        kept.mkdir()
        files = list(self.data.glob("*.conf"))
        for path in (self.data / "pg_wal").glob(f"{timeline:08X}" + "[0-9A-F]" * 16):
            size = path.stat().st_size
            if fork - size < rules.segment_start(path.name, size) <= end:
                files.append(path)
        for path in files:
            with open(shutil.copy(path, kept), "rb") as copy:
                os.fsync(copy.fileno())
        sync_directory(kept)
        sync_directory(kept.parent)
        write(self.rewinding, "")
        self._run("pg_rewind", "-D", str(self.data), "--source-server", self.conninfo(address))
        if not (self.data / "backup_label").exists():
            raise Failure("pg_rewind found nothing to rewind")
        write(self.standby_signal, "")
        self.rewinding.unlink()
        sync_directory(self.directory)

    def _new(self) -> Path:
        new = self.directory / "data.new"
        if new.exists():
            shutil.rmtree(new)
        return new

    def _install(self, new: Path) -> None:
        write(new / "standby.signal", "")
        self.stop(60)
        if self.data.exists() and any(self.data.iterdir()):
            self.data.rename(self._kept("data"))
            sync_directory(self.directory / "kept")
        self.rewinding.unlink(missing_ok=True)
        new.rename(self.data)
        sync_directory(self.directory)

    def _kept(self, what: str) -> Path:
        (self.directory / "kept").mkdir(exist_ok=True)
        return self.directory / "kept" / f"{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}-{what}"
