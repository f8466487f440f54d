"""The agent's parameters and metadata."""

from __future__ import annotations

import os
import pwd
import re

# Name, type, default (None: required) and description.
PARAMETERS = [
    ("bindir", "string", None, "The directory of PostgreSQL's programs."),
    ("network", "string", None, "The name of the network that carries the replication."),
    ("password_file", "string", None, "A file with the replication password, the same on every server."),
    ("directory", "string", "", "Holds data, log and kept. The default is /var/lib/postgresql/RESOURCE."),
    ("clients", "string", "", "Subnets from which clients may log in with a password, separated by spaces."),
    ("require_standby", "boolean", "false", "Commits wait while there is no standby."),
    ("max_delay_ms", "integer", "2000", "A standby that takes longer to flush a commit becomes asynchronous."),
    ("max_lag_mb", "integer", "256", "A standby with more WAL to replay becomes asynchronous."),
    ("port", "integer", "5432", "The TCP port, the same on every server."),
    ("socket_directory", "string", "/run/postgresql", "The directory of the local socket."),
    ("user", "string", "postgres", "The system user, and the database superuser."),
    ("initdb_options", "string", "--locale=C.UTF-8", "Further options for creating the database."),
]


class Failure(Exception):
    """An action cannot be carried out now."""


class Unfit(Failure):
    """A parameter is wrong on this server."""


def parameter(name: str) -> str:
    kind, default = next((kind, default) for known, kind, default, _ in PARAMETERS if known == name)
    value = os.environ.get(f"OCF_RESKEY_{name}", default)
    if value is None:
        raise Unfit(f"the parameter {name} is missing (TSK-1037)")
    pattern, expected = {
        "integer": ("[1-9][0-9]*", "a positive number"),
        "boolean": ("true|false", "true or false"),
    }.get(kind, (".*", "one line"))
    if not re.fullmatch(pattern, value):
        raise Unfit(f"{name} is {value!r}, but must be {expected} (TSK-1037)")
    return value


class Settings:
    def __init__(self) -> None:
        self.resource = os.environ["OCF_RESOURCE_INSTANCE"]
        self.server = os.environ.get("OCF_RESKEY_CRM_meta_on_node") or os.environ.get("TASUKI_SERVER", "")
        self.bindir = parameter("bindir")
        self.network = parameter("network")
        self.password_file = parameter("password_file")
        self.directory = parameter("directory") or f"/var/lib/postgresql/{self.resource}"
        self.clients = parameter("clients").split()
        self.require_standby = parameter("require_standby") == "true"
        self.max_delay_seconds = int(parameter("max_delay_ms")) / 1000
        self.max_lag_bytes = int(parameter("max_lag_mb")) << 20
        self.port = parameter("port")
        self.socket_directory = parameter("socket_directory")
        self.initdb_options = parameter("initdb_options").split()
        for name in ("bindir", "password_file", "directory", "socket_directory"):
            # pg_ctl passes them through a shell.
            if not re.fullmatch(r"/[\w./+-]+", getattr(self, name)):
                raise Unfit(f"{name} must be an absolute path of letters, digits and `_./+-` (TSK-1037)")
        try:
            self.user = pwd.getpwnam(parameter("user"))
        except KeyError:
            raise Unfit(f"there is no user {parameter('user')}; install PostgreSQL (TSK-1037)") from None

    def password(self) -> str:
        try:
            with open(self.password_file, encoding="ascii") as file:
                is_public, password = os.fstat(file.fileno()).st_mode & 0o007, file.read().strip()
        except (OSError, UnicodeError) as error:
            raise Unfit(f"cannot read password_file: {error} (TSK-1037)") from None
        if is_public:
            raise Unfit(f"every user has access to {self.password_file}; run chmod 600 on it (TSK-1037)")
        if not password or not password.isprintable():
            raise Unfit(f"{self.password_file} must hold one line, the password (TSK-1037)")
        return password


def metadata() -> str:
    parameters = "".join(
        f'<parameter name="{name}" required="{int(default is None)}">'
        f'<longdesc lang="en">{text}</longdesc><shortdesc lang="en">{text}</shortdesc>'
        f'<content type="{kind}" default="{default or ""}"/></parameter>\n'
        for name, kind, default, text in PARAMETERS
    )
    verbs = ("start", "stop", "monitor", "promote", "demote", "notify", "validate-all", "meta-data")
    actions = "".join(f'<action name="{verb}" timeout="120s"/>\n' for verb in verbs)
    about = "PostgreSQL with synchronous streaming replication"
    return (
        '<?xml version="1.0"?>\n<resource-agent name="postgresql">\n<version>1.1</version>\n'
        f'<longdesc lang="en">{about}</longdesc><shortdesc lang="en">{about}</shortdesc>\n'
        f"<parameters>\n{parameters}</parameters>\n<actions>\n{actions}</actions>\n</resource-agent>"
    )
