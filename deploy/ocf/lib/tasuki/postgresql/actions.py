"""The OCF actions. Each returns an OCF exit code."""

from __future__ import annotations

import fcntl
import os
import signal
import sys
from contextlib import suppress

import rules
from database import ROLE, Database, until, write
from registry import Registry
from settings import Failure, Settings, Unfit, metadata
from supervisor import FAILED, Runtime, Supervisor, servers

SUCCESS, ERROR, INVALID_PARAMETER, UNIMPLEMENTED, NOT_RUNNING, PROMOTED, FAILED_PROMOTED = 0, 1, 2, 3, 7, 8, 9


def main(arguments: list[str]) -> int:
    verb = arguments[0] if arguments else ""
    if verb == "meta-data":
        print(metadata())
        return SUCCESS
    actions = {"start": start, "stop": stop, "monitor": monitor, "promote": promote, "demote": demote}
    try:
        if verb == "validate-all":
            validate(Settings())
            return SUCCESS
        if verb not in actions:
            return UNIMPLEMENTED
        settings = Settings()
        return actions[verb](settings, Runtime(settings.resource))
    except (Failure, OSError) as error:
        print(f"ocf-exit-reason:{error}", file=sys.stderr)
        return INVALID_PARAMETER if isinstance(error, Unfit) else ERROR


def as_database_user(settings: Settings) -> Database:
    """Root must not follow links in a directory of that user. The real id stays, for calls to the cluster."""
    user = settings.user
    os.umask(0o077)
    os.initgroups(user.pw_name, user.pw_gid)
    os.setegid(user.pw_gid)
    os.seteuid(user.pw_uid)
    return Database(settings)


def shutdown_seconds() -> float:
    """The time for a clean shutdown, which leaves enough for an immediate one."""
    return int(os.environ.get("OCF_RESKEY_CRM_meta_timeout", "120000")) / 1000 * 0.75


def validate(settings: Settings) -> None:
    import ipaddress  # Too slow to import for every check.

    if os.environ.get("OCF_RESKEY_CRM_meta_promotable") != "true":
        raise Unfit("the resource needs promotable = true (TSK-1037)")
    for program in ("pg_ctl", "initdb", "psql", "pg_isready", "pg_basebackup", "pg_rewind"):
        if not os.access(f"{settings.bindir}/{program}", os.X_OK):
            raise Unfit(f"there is no {settings.bindir}/{program}; install PostgreSQL, or correct bindir (TSK-1037)")
    for subnet in settings.clients:
        try:
            ipaddress.ip_network(subnet if "/" in subnet else "")
        except ValueError:
            raise Unfit(f"clients has {subnet}, which is not a subnet such as 10.1.0.0/24 (TSK-1037)") from None
    settings.password()
    data = f"{settings.directory}/data"
    if os.path.exists(f"{settings.directory}/PG_VERSION"):
        raise Unfit(f"{settings.directory} is itself a database, which belongs in {data} (TSK-1037)")
    if os.path.islink(data) or os.path.ismount(data):
        raise Unfit(f"{data} cannot be replaced; mount or link {settings.directory} instead (TSK-1037)")
    if os.path.exists(f"{data}/PG_VERSION") and not os.path.exists(f"{data}/postgresql.conf"):
        raise Unfit(f"{data} has no postgresql.conf; put the configuration files there (TSK-1037)")


def start(settings: Settings, runtime: Runtime) -> int:
    if runtime.supervisor():
        return SUCCESS
    validate(settings)
    password = settings.password()
    os.umask(0o022)
    for directory, mode in ((settings.directory, 0o700), (settings.socket_directory, 0o755)):
        with suppress(FileExistsError):
            os.makedirs(directory, mode)
            os.chown(directory, settings.user.pw_uid, settings.user.pw_gid, follow_symlinks=False)
    database = as_database_user(settings)
    (database.directory / "log").mkdir(exist_ok=True)
    escaped = password.replace("\\", "\\\\").replace(":", "\\:")
    write(database.directory / "pgpass", f"*:*:*:{ROLE}:{escaped}\n")
    database.stop(shutdown_seconds())
    Registry(settings).set_score(None)
    log = os.open(database.directory / "log/agent.log", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    runtime.set_status("starting")
    fcntl.flock(runtime.pid, fcntl.LOCK_EX)
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
    if pid := os.fork():
        os.pwrite(runtime.pid, f"{pid:<15}\n".encode(), 0)
        return SUCCESS
    os.setsid()
    for target, descriptor in enumerate((os.open(os.devnull, os.O_RDONLY), log, log)):
        os.dup2(descriptor, target)
    Supervisor(settings, runtime, password).run()
    return ERROR


def stop(settings: Settings, runtime: Runtime) -> int:
    if pid := runtime.supervisor():
        # With any base backup or rewind that it runs.
        for kill in (os.kill, os.killpg):
            with suppress(ProcessLookupError):
                kill(pid, signal.SIGKILL)
        until(lambda: not runtime.supervisor(), 10)
    as_database_user(settings).stop(shutdown_seconds())
    return SUCCESS


def monitor(settings: Settings, runtime: Runtime) -> int:
    database = as_database_user(settings)
    status, is_primary = runtime.status(), database.is_primary()
    if not runtime.supervisor():
        if not database.processes():
            return NOT_RUNNING
        status = f"{FAILED}PostgreSQL runs without the agent's supervisor (TSK-1966)"
    elif database.promoting.exists():
        status, is_primary = f"{FAILED}its promotion has not finished (TSK-1966)", True
    elif is_primary and not database.postmaster():
        status = FAILED + database.exit_reason()
    if status.startswith(FAILED):
        print(status.removeprefix(FAILED))
        return FAILED_PROMOTED if is_primary else ERROR
    print(f"ocf-status:{status}")
    return PROMOTED if is_primary else SUCCESS


def promote(settings: Settings, runtime: Runtime) -> int:
    database, registry = as_database_user(settings), Registry(settings)
    epoch = int(os.environ["TASUKI_EPOCH"])
    with runtime.exclusive():
        if not runtime.supervisor():
            raise Failure("its instance is not running")
        snapshot = registry.read()
        before, me = snapshot.record, database.candidate()
        if objection := rules.objection(before, me, snapshot.reported, servers()):
            raise Failure(f"{me.server} is not promoted: {objection}")
        if before and before.epoch > epoch:
            raise Failure(f"the role had epoch {before.epoch}, and now has {epoch}; put it in a new group (TSK-1963)")
        addresses = registry.addresses()
        if not me.has_data:
            database.create()
        term = registry.next_sequence(before)
        origin = before.origin if before and rules.holds_every_commit(before, me) else f"{me.server}-{term}"
        write(database.origin_file, origin)
        database.allow(addresses.values())
        if not database.postmaster():
            database.detach()
            database.start()
        # Before the promotion: no other server may be promoted until it has seen the new timeline, or it would
        # give the same number to another one.
        registry.commit(rules.Record(epoch, term, term, origin, me.server, frozenset()))
        database.force.unlink(missing_ok=True)
        database.promoting.touch()
        names = rules.standby_names([], set(addresses) - {me.server}, term, settings.require_standby)
        database.configure(synchronous_standby_names=names)
        database.promote()
        database.promoting.unlink()
        runtime.set_status("promoted")
    runtime.wake()
    return SUCCESS


def demote(settings: Settings, runtime: Runtime) -> int:
    database = as_database_user(settings)
    with runtime.exclusive():
        database.stop(shutdown_seconds())
        if runtime.supervisor() and database.has_data():
            database.start()
            runtime.set_status("demoted")
    return SUCCESS


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
