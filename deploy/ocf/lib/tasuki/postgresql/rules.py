"""The agent's decisions, as pure functions.

The invariant: every server that the newest record names holds every acknowledged commit. A standby is therefore
recorded only after commits wait for it and it has caught up, and commits stop waiting for it only after a record
without it is committed. Only a recorded server is promoted, and only an unrecorded one is rewound or rebuilt.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from enum import Enum
from typing import NamedTuple

MB = 1 << 20
# Longer than the interval at which a standby looks for more WAL.
SETTLED_SECONDS = 2
# A recovery that neither ends nor advances for this long needs WAL that it will not get.
STALLED_SECONDS = 60


class Record(NamedTuple):
    """The servers that hold every acknowledged commit. Records are ordered by their first two fields."""

    # The role's ownership epoch, so that a late write of a former primary is never the newest.
    epoch: int
    sequence: int
    # The sequence of the record that promoted the primary.
    term: int
    # Shared by all copies of one history. Creating the database or forcing a promotion begins another.
    origin: str
    primary: str
    standbys: frozenset[str]

    def names(self, server: str) -> bool:
        return server == self.primary or server in self.standbys


class Candidate(NamedTuple):
    server: str
    has_data: bool
    # None if the data belongs to no known history.
    origin: str | None
    # The operator accepts the loss of whatever this copy lacks.
    forced: bool


def holds_every_commit(record: Record | None, me: Candidate) -> bool:
    return record is not None and record.names(me.server) and me.origin == record.origin


def objection(record: Record | None, me: Candidate, reported: dict[str, bool], servers: int) -> str | None:
    """Why this server must not be promoted. `reported` tells which servers have data, before the first record."""
    if holds_every_commit(record, me) or (me.forced and me.has_data):
        return None
    if record is not None:
        holders = ", ".join(sorted({record.primary, *record.standbys} - {me.server})) or "no server"
        return f"it may lack commits, which are on {holders} (TSK-1963)"
    reported = {**reported, me.server: me.has_data}
    with_data = sorted(server for server, has_data in reported.items() if has_data)
    if len(reported) < servers:
        return f"only {len(reported)} of {servers} servers have reported whether they have a database (TSK-1964)"
    if with_data not in ([], [me.server]):
        return f"there is a database on {', '.join(with_data)} (TSK-1964)"
    return None


class Sender(NamedTuple):
    """A row of pg_stat_replication. Positions are in bytes."""

    name: str
    state: str
    flushed: int
    replayed: int


def application_name(server: str, term: int) -> str:
    """A standby takes this name once it has compared histories, so that a diverged one confirms no commit."""
    return f"{server}@{term}"


def connected(senders: list[Sender], term: int) -> dict[str, Sender]:
    """The streaming standbys. One with two connections is left out, because PostgreSQL would count it twice."""
    names = [sender.name for sender in senders]
    suffix = application_name("", term)
    return {
        sender.name.removesuffix(suffix): sender
        for sender in senders
        if sender.name.endswith(suffix) and sender.state == "streaming" and names.count(sender.name) == 1
    }


def caught_up(standbys: dict[str, Sender], position: int, max_lag: int) -> frozenset[str]:
    return frozenset(
        server for server, sender in standbys.items() if sender.flushed >= position <= sender.replayed + max_lag
    )


def standby_names(awaited: Iterable[str], others: Iterable[str], term: int, require_standby: bool) -> str:
    """The value of synchronous_standby_names under which a commit waits for all of `awaited`."""

    def quoted(servers: Iterable[str]) -> list[str]:
        return [f'"{application_name(server, term)}"' for server in sorted(servers)]

    if names := quoted(awaited):
        return f"FIRST {len(names)} ({', '.join(names)})"
    return f"ANY 1 ({', '.join(quoted(others)) or 'nobody'})" if require_standby else ""


def awaited_by(setting: str, term: int) -> frozenset[str]:
    """The standbys that every commit waits for. A value that the agent did not write guarantees nothing."""
    servers = frozenset(re.findall(f'"([^"]+)@{term}"', setting))
    return servers if standby_names(servers, [], term, False) == setting else frozenset()


def synchronous(record: Record, setting: str, enforced: bool, current: frozenset[str]) -> frozenset[str]:
    """The standbys to record. `current` have flushed a position that was read after `setting` and `enforced`."""
    proven = current & awaited_by(setting, record.term)
    return proven if enforced else proven & record.standbys


class Upstream(NamedTuple):
    """The primary, as a standby sees it."""

    timeline: int
    # The position at which each earlier timeline ended.
    forks: dict[int, int]
    position: int
    # The start of its oldest WAL segment.
    oldest: int
    # pg_rewind reads the timeline from the last checkpoint.
    checkpoint_timeline: int


class Standby(NamedTuple):
    timeline: int
    received: int
    replayed: int
    streaming: bool
    # It has no source of WAL, and waits for one.
    idle: bool


class Step(Enum):
    WAIT = "wait"
    FOLLOW = "follow"
    REWIND = "rewind"
    REBUILD = "rebuild"


def rejoin(local: Standby | None, follows: bool, upstream: Upstream, unchanged_seconds: float) -> tuple[Step, str]:
    """The next step of an unrecorded standby, and its reason. `local` is None until it accepts connections."""
    if local is None:
        if unchanged_seconds >= STALLED_SECONDS:
            return Step.REBUILD, "its recovery cannot finish"
        return Step.WAIT, "recovering"
    if not local.idle:
        return Step.WAIT, "behind"
    fork = upstream.position if local.timeline == upstream.timeline else upstream.forks.get(local.timeline)
    if fork is None:
        return Step.REBUILD, f"its timeline {local.timeline} is not in the primary's history"
    if min(max(local.received, local.replayed), fork) < upstream.oldest:
        return Step.REBUILD, "the primary no longer has the WAL that it needs"
    if follows:
        return Step.WAIT, "not streaming"
    if local.replayed > fork and local.timeline == upstream.timeline:
        return Step.REBUILD, "it is ahead of the primary on the same timeline"
    if local.replayed > fork:
        if upstream.checkpoint_timeline != upstream.timeline:
            return Step.WAIT, "waiting for the primary's checkpoint"
        return Step.REWIND, "it has WAL that the primary never received"
    # Either the rest is half a record, or its replay will pass the fork.
    if local.received > fork and unchanged_seconds < SETTLED_SECONDS:
        return Step.WAIT, "behind"
    return Step.FOLLOW, "connecting"


def position(lsn: str) -> int:
    high, low = lsn.split("/")
    return int(high, 16) << 32 | int(low, 16)


def forks(history: str) -> dict[int, int]:
    """Parses a timeline history file."""
    rows = re.findall(r"^\s*(\d+)\s+([0-9A-F]+/[0-9A-F]+)", history, re.MULTILINE)
    return {int(timeline): position(lsn) for timeline, lsn in rows}


def segment_start(name: str, segment_bytes: int) -> int:
    """The position of a WAL segment, from the last 16 digits of its name."""
    return (int(name[-16:-8], 16) << 32) + int(name[-8:], 16) * segment_bytes


def lag(behind: int) -> str:
    """Coarse, because each change of the status is a write to the registry."""
    return f"lag {max(behind, 0) // MB} MB"
