"""The process that runs beside each PostgreSQL server, and reconciles it with the newest record once a second.

It lives in the instance's cgroup, so it is frozen or killed with the primary at lease expiry. It never promotes or
demotes, and does not restart a server that has exited: the cluster decides that.
"""

from __future__ import annotations

import fcntl
import os
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import rules
from database import Database, NoResponse, until
from registry import Registry, Snapshot
from rules import Record, Step
from settings import Failure, Settings

INTERVAL_SECONDS = 1.0
# The interval for some rounds after a change.
HURRIED_SECONDS, HURRIED_ROUNDS = 0.2, 10
ADDRESS_REFRESH_SECONDS = 10
REBUILD_RETRY_SECONDS = 30
UNANSWERED_ROUNDS = 3
PRIMARY_SCORE, STANDBY_SCORE, FORCED_SCORE, NO_SCORE = "1000", "100", "1", "-1"
# The prefix of a status that fails the health check.
FAILED = "failed: "


class Runtime:
    """The files that the supervisor shares with the actions. They belong to root, and to one boot."""

    def __init__(self, resource: str) -> None:
        def opened(suffix: str) -> int:
            return os.open(f"{os.environ['HA_RSCTMP']}/postgresql-{resource}.{suffix}", os.O_RDWR | os.O_CREAT, 0o600)

        # The supervisor holds a lock on `pid` for as long as it lives.
        self.pid, self._actions, self._status = opened("pid"), opened("lock"), opened("status")

    def supervisor(self) -> int | None:
        try:
            fcntl.flock(self.pid, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return int(os.pread(self.pid, 16, 0) or 0) or None
        fcntl.flock(self.pid, fcntl.LOCK_UN)
        return None

    def wake(self) -> None:
        if pid := self.supervisor():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGUSR1)

    @contextmanager
    def exclusive(self) -> Iterator[None]:
        """Serialises the supervisor's rounds with promotion and demotion."""
        fcntl.flock(self._actions, fcntl.LOCK_EX)
        try:
            yield
        finally:
            fcntl.flock(self._actions, fcntl.LOCK_UN)

    def status(self) -> str:
        return os.pread(self._status, 512, 0).decode(errors="ignore").strip()

    def set_status(self, text: str) -> None:
        os.pwrite(self._status, text.encode(errors="replace")[:512].ljust(512), 0)


class Supervisor:
    def __init__(self, settings: Settings, runtime: Runtime, password: str) -> None:
        self.settings, self.runtime, self.password = settings, runtime, password
        self.database, self.registry = Database(settings), Registry(settings)
        self.hurried = HURRIED_ROUNDS
        self.has_started = False
        self.known_addresses: dict[str, str] = {}
        self.addresses_expire = 0.0
        # As a primary.
        self.term = 0
        self.in_doubt = False
        self.checkpoint: subprocess.Popen[str] | None = None
        self.checkpoint_for: tuple[int, bool] | None = None
        # As a standby.
        self.progress: tuple[object, float] = (None, 0.0)
        self.has_fresh_copy = False
        self.rebuild_failure: tuple[str, float] = ("", 0.0)

    def run(self) -> None:
        unanswered = 0
        while True:
            with self.runtime.exclusive():
                try:
                    self.report(self.round())
                    unanswered = 0
                except NoResponse as error:
                    unanswered += 1
                    self.hurried = 0
                    if unanswered >= UNANSWERED_ROUNDS:
                        self.report(f"{FAILED}{error} (TSK-1966)")
                except (Failure, OSError) as error:
                    self.report(f"{'promoted; ' if self.database.is_primary() else ''}{error}")
            self.hurried -= 1
            if signal.sigtimedwait([signal.SIGUSR1], HURRIED_SECONDS if self.hurried > 0 else INTERVAL_SECONDS):
                self.hurried = HURRIED_ROUNDS

    def report(self, status: str) -> None:
        before = self.runtime.status()
        self.runtime.set_status(status)
        if before.partition(", lag")[0] != self.runtime.status().partition(", lag")[0]:
            # A full disk must not end the supervisor.
            with suppress(OSError):
                os.write(1, f"{time.strftime('%F %T')} {status}\n".encode(errors="replace"))

    def addresses(self) -> dict[str, str]:
        if time.monotonic() >= self.addresses_expire:
            self.known_addresses = self.registry.addresses()
            self.addresses_expire = time.monotonic() + ADDRESS_REFRESH_SECONDS
        return self.known_addresses

    def round(self) -> str:
        database = self.database
        if database.promoting.exists():
            return "its promotion was interrupted"
        if database.postmaster():
            self.has_started = True
        elif self.has_started:
            return FAILED + database.exit_reason()
        addresses = self.addresses()
        snapshot = self.registry.read()
        record, me = snapshot.record, database.candidate()
        if database.is_primary() and database.postmaster() and (record is None or record.primary != me.server):
            # It has a history of its own now, which no rewind may discard.
            database.origin_file.unlink(missing_ok=True)
            return FAILED + "it was promoted outside the cluster (TSK-1966)"
        objection = self.publish(snapshot, me)
        if record is None:
            return f"not promotable: {objection}" if objection else "ready to become the first primary"
        if me.origin == record.origin:
            database.allow(addresses.values())
            if database.is_primary():
                return self.lead(snapshot, record)
            if not database.follows(record.term):
                database.detach()
            if not self.has_started:
                self.start()
                return "starting"
        if rules.holds_every_commit(record, me):
            local = database.standby()
            if local is None or not local.streaming:
                return "has every commit, waiting for a primary"
            self.has_fresh_copy = False
            return f"synchronous standby of {record.primary}, {rules.lag(local.received - local.replayed)}"
        return self.rejoin(record, me, objection)

    def start(self) -> None:
        self.database.start()
        self.has_started, self.hurried = True, HURRIED_ROUNDS

    def publish(self, snapshot: Snapshot, me: rules.Candidate) -> str | None:
        """Sets the promotion score, which only guides the placement: `promote` checks again."""
        record = snapshot.record
        has_data = me.has_data if record is None else None
        if snapshot.reported.get(me.server) != has_data:
            self.registry.report_data(has_data)
        objection = rules.objection(record, me, snapshot.reported, servers())
        score = NO_SCORE if objection else FORCED_SCORE
        if record and rules.holds_every_commit(record, me):
            score = PRIMARY_SCORE if record.primary == me.server else STANDBY_SCORE
            self.database.force.unlink(missing_ok=True)
        if snapshot.score != score:
            self.registry.set_score(score)
        return objection

    # The primary

    def lead(self, snapshot: Snapshot, record: Record) -> str:
        database, settings = self.database, self.settings
        if self.term != record.term:
            database.create_role(self.password)
            self.term = record.term
        has_checkpointed = self.checkpoint is not None and self.checkpoint.poll() == 0
        if (sample := database.replication()) is None:
            return "promoted; recovering"
        setting, position, senders = sample
        enforced = self.request_checkpoint((record.term, bool(setting))) and has_checkpointed
        current = self.await_standbys(record.term, position, senders)
        standbys = rules.synchronous(record, setting, enforced, current)
        if standbys != record.standbys or self.in_doubt:
            # A write that fails may still be committed, so commits keep waiting until a later one has succeeded.
            self.in_doubt = True
            self.registry.commit(record._replace(sequence=self.registry.next_sequence(record), standbys=standbys))
            self.in_doubt = False
        others = set(self.addresses()) - {settings.server}
        names = rules.standby_names(current, others, record.term, settings.require_standby)
        database.configure(synchronous_standby_names=names)
        if names != setting:
            database.reload()
            self.hurried = HURRIED_ROUNDS
        for superseded in snapshot.records[:-1]:
            self.registry.delete(superseded)
        if standbys:
            return f"promoted; synchronous: {', '.join(sorted(standbys))}"
        waits = "commits wait" if settings.require_standby and not current else "no failover is possible"
        return f"promoted; no synchronous standby, so {waits} (TSK-1963)"

    def request_checkpoint(self, purpose: tuple[int, bool]) -> bool:
        """Runs one checkpoint for each term, and for each switch between waiting and not. False if it begins now.

        pg_rewind needs one after a promotion. And backends wait for standbys only once the checkpointer has read
        a non-empty synchronous_standby_names, which a checkpoint that was requested afterwards proves.
        """
        if self.checkpoint is not None:
            if self.checkpoint_for == purpose and not self.checkpoint.poll():
                return True
            self.checkpoint.kill()
            self.checkpoint.communicate()
        self.checkpoint, self.checkpoint_for = self.database.begin_checkpoint(), purpose
        return False

    def await_standbys(self, term: int, position: int, senders: list[rules.Sender]) -> frozenset[str]:
        """The standbys that flush `position` in time."""
        deadline = time.monotonic() + self.settings.max_delay_seconds
        is_over = False
        while True:
            standbys = rules.connected(senders, term)
            if is_over or all(sender.flushed >= position for sender in standbys.values()):
                return rules.caught_up(standbys, position, self.settings.max_lag_bytes)
            time.sleep(0.05)
            is_over = time.monotonic() >= deadline
            if (sample := self.database.replication()) is None:
                raise Failure("recovering")
            senders = sample[2]

    # A standby that is not recorded

    def rejoin(self, record: Record, me: rules.Candidate, objection: str | None) -> str:
        database, primary = self.database, record.primary
        try:
            if primary == me.server or primary not in self.addresses():
                raise Failure("it has no database")
            address = self.addresses()[primary]
            upstream = database.upstream(address)
        except Failure as error:
            verdict = f"not promotable: {objection}" if objection else "its promotion is forced"
            return f"{verdict}; cannot follow {primary}: {error}"
        if me.forced:
            database.force.unlink(missing_ok=True)
        if me.origin != record.origin:
            if database.postmaster():
                database.detach()
            if record.names(me.server):
                return "not promotable: it has lost its copy of the database"
            return self.rebuild(record, address, "it has no copy of this database")
        follows = database.follows(record.term)
        local = database.standby()
        if local and not follows and not local.idle:
            # It has only just been detached, and commits may be waiting for it.
            until(lambda: (now := database.standby()) is None or now.idle, 0.5)
            local = database.standby()
        step, reason = rules.rejoin(local, follows, upstream, self.unchanged_seconds(local))
        if step == Step.REBUILD:
            return self.rebuild(record, address, reason)
        if local is None:
            return f"not promotable: {reason}"
        if step == Step.REWIND:
            self.report(f"not promotable: rewinding, because {reason} (TSK-1965)")
            self.has_started = False
            database.rewind(address, local.timeline, upstream.forks[local.timeline], local.replayed)
            return self.resume(record, address)
        if step == Step.FOLLOW:
            database.follow(address, record.term)
            self.hurried = HURRIED_ROUNDS
        self.has_fresh_copy &= not local.streaming
        return f"asynchronous standby of {primary}, not promotable: {reason}, {rules.lag(upstream.position - local.replayed)}"

    def unchanged_seconds(self, local: rules.Standby | None) -> float:
        """How long the replay has not advanced."""
        mark = local.replayed if local else self.database.recovering()
        if mark is None or mark != self.progress[0]:
            self.progress = (mark, time.monotonic())
        return time.monotonic() - self.progress[1]

    def rebuild(self, record: Record, address: str, reason: str) -> str:
        # Each base backup keeps the copy that it replaces, so repeating one that did not help would fill the disk.
        if self.has_fresh_copy and self.database.candidate().origin == record.origin:
            return f"not promotable: {reason}, even after a base backup (TSK-1965)"
        if time.monotonic() >= self.rebuild_failure[1]:
            self.report(f"not promotable: copying the database from {record.primary}, because {reason} (TSK-1965)")
            try:
                self.database.rebuild(address)
            except Failure as error:
                self.rebuild_failure = (str(error), time.monotonic() + REBUILD_RETRY_SECONDS)
            else:
                self.has_fresh_copy, self.has_started = True, False
                return self.resume(record, address)
        return f"not promotable: {self.rebuild_failure[0]} (TSK-1965)"

    def resume(self, record: Record, address: str) -> str:
        """Starts a copy that has just been made from the primary, and needs its WAL to become consistent."""
        self.database.follow(address, record.term)
        self.start()
        return "starting"


def servers() -> int:
    """The number of instances."""
    return int(os.environ["OCF_RESKEY_CRM_meta_clone_max"])
