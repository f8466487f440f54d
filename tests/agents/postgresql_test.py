"""Tests of the PostgreSQL agent's decisions, without a database. Run with its library directory in PYTHONPATH."""

from __future__ import annotations

import os
import pwd
import tempfile
import unittest
from pathlib import Path
from typing import Any
from unittest.mock import Mock, patch

import actions
import rules
from database import Database
from registry import Snapshot
from rules import MB, Candidate, Record, Sender, Standby, Step, Upstream
from settings import Failure, Settings, Unfit
from supervisor import Supervisor

RECORD = Record(epoch=3, sequence=9, term=7, origin="first", primary="kiki", standbys=frozenset({"lala"}))
ENVIRONMENT = {
    "OCF_RESOURCE_INSTANCE": "pg",
    "OCF_RESKEY_bindir": "/nonexistent",
    "OCF_RESKEY_network": "interconnect",
    "OCF_RESKEY_password_file": "/nonexistent",
    "OCF_RESKEY_user": pwd.getpwuid(os.getuid()).pw_name,
    "OCF_RESKEY_max_delay_ms": "1",
    "OCF_RESKEY_CRM_meta_on_node": "kiki",
    "OCF_RESKEY_CRM_meta_clone_max": "3",
    "TASUKI_EPOCH": "4",
}
ADDRESSES = {"kiki": "192.0.2.1", "lala": "192.0.2.2", "momo": "192.0.2.3"}


def settings(**parameters: str) -> Settings:
    with patch.dict(os.environ, {f"OCF_RESKEY_{name}": value for name, value in parameters.items()}):
        return Settings()


def copy(server: str, origin: str | None = "first", forced: bool = False) -> Candidate:
    return Candidate(server, True, origin, forced)


class Promotion(unittest.TestCase):
    def test_only_a_recorded_server_with_the_recorded_history_is_promoted(self) -> None:
        for candidate, allowed in [
            (copy("kiki"), True),
            (copy("lala"), True),
            (copy("momo"), False),
            (copy("lala", "another"), False),
            (Candidate("lala", False, None, False), False),
            (copy("momo", forced=True), True),
            (Candidate("momo", False, None, True), False),
        ]:
            self.assertEqual(rules.objection(RECORD, candidate, {}, 3) is None, allowed, candidate)

    def test_a_database_is_created_only_if_no_server_has_one(self) -> None:
        for mine, others, allowed in [
            (False, {"lala": False, "momo": False}, True),
            (False, {"lala": False}, False),
            (False, {"lala": False, "momo": True}, False),
            (True, {"lala": False, "momo": False}, True),
            (True, {"lala": False, "momo": True}, False),
        ]:
            objection = rules.objection(None, Candidate("kiki", mine, None, False), others, 3)
            self.assertEqual(objection is None, allowed, (mine, others))

    def promote(self, record: Record, me: Candidate) -> Any:
        """Runs the action, and returns the calls that it made."""
        world = Mock()
        world.database.candidate.return_value = me
        world.registry.read.return_value = Snapshot([record], "100", {})
        world.registry.addresses.return_value = ADDRESSES
        world.registry.next_sequence.return_value = 10
        parts: dict[str, Any] = {
            "as_database_user": lambda _: world.database,
            "Registry": lambda _: world.registry,
            "write": Mock(),
        }
        with patch.multiple(actions, **parts), patch("actions.Runtime") as runtime:
            actions.promote(settings(), runtime)
        return world

    def test_the_action_does_not_trust_an_outdated_score_or_epoch(self) -> None:
        with self.assertRaisesRegex(Failure, "may lack commits"):
            self.promote(RECORD, copy("momo"))
        with self.assertRaisesRegex(Failure, "epoch"):
            self.promote(RECORD._replace(epoch=5), copy("lala"))

    def test_the_new_primary_is_recorded_alone_before_it_is_promoted(self) -> None:
        world = self.promote(RECORD, copy("lala"))
        world.registry.commit.assert_called_once_with(Record(4, 10, 10, "first", "lala", frozenset()))
        calls = [call[0] for call in world.mock_calls]
        self.assertLess(calls.index("registry.commit"), calls.index("database.promote"))

    def test_a_forced_promotion_begins_another_history(self) -> None:
        world = self.promote(RECORD, copy("momo", forced=True))
        self.assertNotEqual(world.registry.commit.call_args.args[0].origin, RECORD.origin)


class SynchronousStandbys(unittest.TestCase):
    """The primary's rounds, against a database and a registry in memory."""

    def setUp(self) -> None:
        self.record = RECORD._replace(standbys=frozenset())
        self.setting, self.flushed = "", {"lala": 100}
        self.checkpoint_result: int | None = 0
        self.writes_fail, self.writes = False, 0
        database, registry = Mock(), Mock()
        database.replication = lambda: (
            self.setting,
            100,
            [Sender(f"{server}@7", "streaming", at, at) for server, at in self.flushed.items()],
        )
        database.configure = self.configure
        database.begin_checkpoint.return_value.poll = lambda: self.checkpoint_result
        registry.commit = self.commit
        registry.addresses.return_value = ADDRESSES
        self.supervisor = Supervisor(settings(), Mock(), "password")
        self.supervisor.database, self.supervisor.registry = database, registry

    def configure(self, synchronous_standby_names: str) -> None:
        self.setting = synchronous_standby_names
        self.check_invariant()

    def commit(self, record: Record) -> None:
        self.writes += 1
        if self.writes_fail:
            raise Failure("no quorum")
        self.record = record
        self.check_invariant()

    def check_invariant(self) -> None:
        self.assertLessEqual(self.record.standbys, rules.awaited_by(self.setting, 7))

    def rounds(self, count: int) -> set[str]:
        for _ in range(count):
            self.supervisor.lead(Snapshot([self.record], None, {}), self.record)
        return set(self.record.standbys)

    def test_a_standby_is_recorded_only_once_commits_are_proven_to_wait_for_it(self) -> None:
        self.checkpoint_result = None
        self.assertEqual((self.rounds(5), self.setting), (set(), 'FIRST 1 ("lala@7")'))
        self.checkpoint_result = 0
        self.assertEqual(self.rounds(1), {"lala"})
        self.flushed["momo"] = 100
        self.assertEqual(self.rounds(1), {"lala"})
        self.assertEqual(self.rounds(1), {"lala", "momo"})

    def test_commits_wait_for_a_late_standby_until_its_removal_is_committed(self) -> None:
        self.assertEqual(self.rounds(3), {"lala"})
        self.flushed["lala"], self.writes_fail = 99, True
        self.assertRaises(Failure, self.rounds, 1)
        self.assertEqual(self.setting, 'FIRST 1 ("lala@7")')
        self.writes_fail = False
        self.assertEqual((self.rounds(1), self.setting), (set(), ""))

    def test_an_addition_that_may_still_arrive_is_superseded(self) -> None:
        self.writes_fail = True
        self.assertRaises(Failure, self.rounds, 3)
        self.flushed, self.writes_fail, self.writes = {}, False, 0
        self.assertEqual((self.rounds(2), self.writes), (set(), 1))

    def test_a_setting_that_was_changed_by_hand_guarantees_nothing(self) -> None:
        self.assertEqual(self.rounds(3), {"lala"})
        self.setting = 'ANY 1 ("lala@7", "momo@7")'
        self.assertEqual(self.rounds(1), set())

    def test_commits_can_be_made_to_wait_without_a_standby(self) -> None:
        self.supervisor.settings, self.flushed = settings(require_standby="true"), {}
        self.assertEqual((self.rounds(1), self.setting), (set(), 'ANY 1 ("lala@7", "momo@7")'))

    def test_only_a_single_streaming_connection_of_this_term_without_a_backlog_counts(self) -> None:
        good = Sender("lala@7", "streaming", 100, 90)
        for senders, expected in [
            ([good], {"lala"}),
            ([good, good], set()),
            ([good._replace(name="lala@6")], set()),
            ([good._replace(state="catchup")], set()),
            ([good._replace(replayed=89)], set()),
        ]:
            self.assertEqual(rules.caught_up(rules.connected(senders, 7), 100, 10), expected, senders)


class Rejoining(unittest.TestCase):
    def test_the_step_follows_from_the_two_histories(self) -> None:
        history = "1\t0/1000000\tno recovery target specified\n\n2\t0/5000000\tno recovery target specified\n"
        upstream = Upstream(3, rules.forks(history), 99 * MB, 32 * MB, 3)
        at_fork = Standby(2, 80 * MB, 80 * MB, streaming=False, idle=True)
        for local, primary, seconds, step in [
            (at_fork, upstream, 0, Step.FOLLOW),
            (at_fork._replace(idle=False), upstream, 0, Step.WAIT),
            (at_fork._replace(replayed=81 * MB), upstream, 0, Step.REWIND),
            (at_fork._replace(replayed=81 * MB), upstream._replace(checkpoint_timeline=2), 0, Step.WAIT),
            (at_fork._replace(received=81 * MB), upstream, 0, Step.WAIT),
            (at_fork._replace(received=81 * MB), upstream, 2, Step.FOLLOW),
            (at_fork._replace(timeline=4), upstream, 0, Step.REBUILD),
            (at_fork._replace(timeline=3, replayed=100 * MB), upstream, 0, Step.REBUILD),
            (at_fork, upstream._replace(oldest=96 * MB), 0, Step.REBUILD),
            (None, upstream, 59, Step.WAIT),
            (None, upstream, 60, Step.REBUILD),
        ]:
            self.assertEqual(rules.rejoin(local, False, primary, seconds)[0], step, (local, primary, seconds))

    def test_a_server_is_not_rebuilt_while_it_is_recorded(self) -> None:
        supervisor, database = Supervisor(settings(), Mock(), "password"), Mock()
        supervisor.database, supervisor.registry = database, Mock(addresses=lambda: ADDRESSES)
        supervisor.rejoin(RECORD, copy("lala", None), "")
        database.rebuild.assert_not_called()
        with patch.object(supervisor, "report"):
            supervisor.rejoin(RECORD, copy("momo", None), "")
        database.rebuild.assert_called_once_with("192.0.2.1")

    def test_a_base_backup_keeps_what_it_replaces_and_a_failed_one_replaces_nothing(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            database = Database(settings(directory=directory))
            database.data.mkdir()
            (database.data / "table").write_text("old")
            with patch.object(database, "_run", side_effect=Failure("no space")):
                self.assertRaises(Failure, database.rebuild, "192.0.2.1")
            self.assertEqual((database.data / "table").read_text(), "old")
            with patch.object(database, "_run", side_effect=lambda *_: (database.directory / "data.new").mkdir()):
                database.rebuild("192.0.2.1")
            self.assertEqual([path.read_text() for path in Path(directory).glob("**/table")], ["old"])
            self.assertEqual(os.listdir(database.data), ["standby.signal"])


class Parameters(unittest.TestCase):
    def test_wrong_values_are_refused_by_name(self) -> None:
        for name, value in [("port", "x"), ("max_lag_mb", "0"), ("require_standby", "yes"), ("directory", "/a b")]:
            with self.assertRaisesRegex(Unfit, name):
                settings(**{name: value})

    def test_a_password_that_everyone_can_read_is_refused(self) -> None:
        with tempfile.NamedTemporaryFile("w") as file:
            print("secret", file=file, flush=True)
            self.assertEqual(settings(password_file=file.name).password(), "secret")
            os.chmod(file.name, 0o644)
            self.assertRaisesRegex(Unfit, "chmod 600", settings(password_file=file.name).password)


if __name__ == "__main__":
    os.environ.update(ENVIRONMENT)
    unittest.main()
