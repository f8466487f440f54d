"""The agent's attributes in the cluster's registry. Every read is confirmed by a quorum."""

from __future__ import annotations

import json
import os
import re
import subprocess
import time
from typing import Any, NamedTuple

from rules import Record
from settings import Failure, Settings

TIMEOUT_SECONDS = 15


class Snapshot(NamedTuple):
    # Oldest first.
    records: list[Record]
    # This server's promotion score.
    score: str | None
    # Whether each server has a database; kept only until the first record.
    reported: dict[str, bool]

    @property
    def record(self) -> Record | None:
        return self.records[-1] if self.records else None


class Registry:
    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.sequence = 0

    def read(self) -> Snapshot:
        resource = self.settings.resource
        notes = self._list("notes")
        records = []
        for key, note in notes.items():
            if name := re.fullmatch(f"notes/{re.escape(resource)}-sync:([0-9]+):([0-9]+)", key):
                fields = dict(field.split("=") for field in note["cluster"].split())
                standbys = frozenset(filter(None, fields["standbys"].split(",")))
                epoch, sequence, term = int(name[1]), int(name[2]), int(fields["term"])
                records.append(Record(epoch, sequence, term, fields["origin"], fields["primary"], standbys))

        def by_server(name: str) -> dict[str, str]:
            return {server: of["value"] for server, of in notes.get(f"notes/{name}", {}).get("servers", {}).items()}

        reported = {server: value == "present" for server, value in by_server(f"{resource}-data").items()}
        return Snapshot(sorted(records), by_server(f"master-{resource}").get(self.settings.server), reported)

    def addresses(self) -> dict[str, str]:
        """Each server's address on the replication network."""
        network, found = self.settings.network, {}
        for key, value in self._list("servers").items():
            if key.endswith("/config") and network in value["addresses"]:
                found[key.split("/")[1]] = value["addresses"][network]
        if self.settings.server not in found:
            raise Failure(f"{self.settings.server} has no address on a network named {network} (TSK-1037)")
        return found

    def next_sequence(self, after: Record | None) -> int:
        """Also above that of a write whose outcome is unknown, by this process or an earlier one."""
        self.sequence = max(self.sequence + 1, after.sequence + 1 if after else 0, time.time_ns() // 1_000_000)
        return self.sequence

    def commit(self, record: Record) -> None:
        """Each record has a name of its own, so a write that arrives late replaces nothing."""
        standbys = ",".join(sorted(record.standbys))
        value = f"primary={record.primary} standbys={standbys} term={record.term} origin={record.origin}"
        self._set(["--type", "crm_config", "--name", self._name(record)], value)
        if self.read().record != record:
            raise Failure("another server has been promoted")

    def delete(self, record: Record) -> None:
        self._set(["--type", "crm_config", "--name", self._name(record)], None)

    def set_score(self, score: str | None) -> None:
        self._set(["--promotion", "--node", self.settings.server], score)

    def report_data(self, has_data: bool | None) -> None:
        name = ["--lifetime", "reboot", "--node", self.settings.server, "--name", f"{self.settings.resource}-data"]
        self._set(name, {None: None, True: "present", False: "absent"}[has_data])

    def _name(self, record: Record) -> str:
        return f"{self.settings.resource}-sync:{record.epoch}:{record.sequence}"

    def _list(self, prefix: str) -> dict[str, Any]:
        return {item["key"]: item["value"] for item in json.loads(call("tasuki", "--json", "registry", "list", prefix))}

    def _set(self, attribute: list[str], value: str | None) -> None:
        call("crm_attribute", *attribute, "--delete" if value is None else f"--update={value}")


def call(*command: str) -> str:
    """Runs the node's own program, which every shim links to, as root and under the name in `command`."""
    program = os.path.join(os.environ["HA_SBIN_DIR"], "crm_attribute")
    try:
        done = subprocess.run(
            command, executable=program, user=0, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False
        )
    except subprocess.TimeoutExpired:
        raise Failure("the registry does not answer") from None
    if done.returncode != 0:
        cause = " ".join(done.stderr.split())[:200] or f"exit code {done.returncode}"
        raise Failure(f"the registry is not available: {cause}")
    return done.stdout
