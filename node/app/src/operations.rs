//! The table of operations and the front ends that offer them. A test compares it with the gRPC services and
//! the command line, so that no front end omits one.
//!
//! A service-layer method's name gives its command: `group_start` is `tasuki group start`. Only the
//! exceptions are listed here.

/// One operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// Its gRPC method, `Service/Method`; `None` if it needs no node.
    pub rpc: Option<&'static str>,
    /// Its command; `None` with the reason in [`Operation::why`].
    pub verb: Option<String>,
    /// Why a front end does not offer it.
    pub why: &'static str,
}

/// Methods whose commands have other names.
const COMMAND_NAME_OVERRIDES: &[(&str, &[&str])] = &[
    ("Cluster/Status", &["cluster status", "check"]),
    ("Verdict/Report", &["cluster status", "check"]),
    ("Readiness/Rehearse", &["check"]),
    ("Access/List", &["cluster certificate"]),
    ("Access/Note", &["cluster certificate"]),
    ("Access/Revoke", &["cluster certificate"]),
    ("Access/Renew", &["cluster certificate"]),
    ("Drill/Plan", &["drill"]),
    ("Drill/Begin", &["drill"]),
    ("Drill/Progress", &["drill"]),
    ("Drill/Abort", &["drill"]),
    ("Drill/End", &["drill"]),
    ("Group/List", &["group status"]),
    ("Takeover/Inspect", &["group add"]),
    ("Takeover/Release", &["group add"]),
    ("Plan/Explain", &["explain"]),
    ("Plan/Forecast", &["plan"]),
    ("Plan/Matrix", &["plan"]),
    ("Plan/Picture", &["plan"]),
    ("Decision/List", &["replay"]),
    ("Decision/Replay", &["replay"]),
    ("MirrorAdmin/Status", &["mirror status", "mirror detail"]),
    (
        "MirrorAdmin/Order",
        &["mirror rebuild", "mirror verify", "mirror stop", "mirror pause", "mirror resume", "mirror resize"],
    ),
    ("MirrorIo/Status", &["mirror detail"]),
    ("MirrorSnapshots/Create", &["mirror snapshot"]),
    ("MirrorSnapshots/List", &["mirror snapshot"]),
    ("MirrorSnapshots/Export", &["mirror snapshot"]),
    ("MirrorSnapshots/Delete", &["mirror snapshot"]),
    ("MirrorSnapshots/Revert", &["mirror snapshot"]),
    ("Registry/History", &["registry history", "history"]),
    ("Wording/Events", &["history", "alert list"]),
];

/// Methods without a command, with the reason.
const WITHOUT_COMMAND: &[(&str, &str)] = &[
    ("Lock/Take", "`tasuki lock NAME -- COMMAND` has no verb"),
    ("Lock/Confine", "called by `tasuki lock` before its command starts"),
    ("Lock/Renew", "called by `tasuki lock` while its command runs"),
    ("Lock/Release", "called by `tasuki lock` when its command has ended"),
    ("Crew/Leave", "called by `tasuki crew join` when it ends"),
    ("Agent/Note", "called by resource agents through the compatibility commands"),
    ("MirrorAdmin/Here", "called by the server that serves `mirror status`"),
    ("Keys/Collect", "called by members to fetch the cluster's new keys"),
    ("Keys/Certify", "called by members to renew their certificates"),
    ("Clock/Here", "called by the server that serves `cluster clocks`"),
    ("Vote/CheckHere", "called by the server that serves `vote check` and `vote add`"),
    ("Config/Check", "for front ends without files; the command line checks with the same code"),
    ("Config/CheckHere", "called by the server that serves `config push`"),
];

/// Commands without a method, with the reason.
const OFFLINE_COMMANDS: &[(&str, &str)] = &[
    ("cluster init", "creates the cluster, before any node runs"),
    ("cluster recover", "works with the files of a node that is stopped"),
    ("profile verify", "compares the copies of this server, with or without its node"),
    ("registry hold-level", "writes a file of this server, which a node of an older version could not"),
    ("registry backups", "lists files of this server, with or without its node"),
    ("registry check", "reads a file"),
    ("registry dump", "reads a file"),
    ("registry local", "works on the files of this server, with or without its node"),
    ("config build", "writes a file before there is a cluster; with one, the web manager has the same pages"),
    ("config check", "checks a file before there is a cluster; `config push --dry-run` asks the servers"),
    ("import", "converts files before there is a cluster"),
    ("postgresql status", "combines `cluster status` with the attributes that `registry list` shows"),
    ("postgresql restart", "restarts instances and moves a group, as `resource restart` and `group move` do"),
    ("postgresql restore", "stops and starts the database, and gives a replica its tasks with `Agent/Note`"),
    ("postgresql upgrade", "does the same, and changes `bindir` as `resource modify` does"),
    ("postgresql promote-cluster", "restarts a group, and gives a replica its task with `Agent/Note`"),
    ("postgresql forget-slot", "deletes the slot's attribute with `Agent/Note`"),
    ("single init", "creates the server, before its node runs"),
    ("single open", "changes the configuration and pushes it, as `config push` does"),
    ("completion", "prints a script for the shell"),
    ("manual", "writes the program's man pages"),
];

/// Builds the table from the served calls, each as `Service/Method` and the service-layer method's name.
#[must_use]
pub fn all(calls: &[(&'static str, &'static str)]) -> Vec<Operation> {
    let mut all = Vec::new();
    for &(rpc, name) in calls {
        let with_verb = |verb: String| Operation { rpc: Some(rpc), verb: Some(verb), why: "" };
        if let Some((_, why)) = WITHOUT_COMMAND.iter().find(|(silent, _)| *silent == rpc) {
            all.push(Operation { rpc: Some(rpc), verb: None, why });
        } else if let Some((_, verbs)) = COMMAND_NAME_OVERRIDES.iter().find(|(other, _)| *other == rpc) {
            all.extend(verbs.iter().map(|verb| with_verb((*verb).to_owned())));
        } else {
            all.push(with_verb(name.replacen('_', " ", 1)));
        }
    }
    let offline =
        OFFLINE_COMMANDS.iter().map(|&(verb, why)| Operation { rpc: None, verb: Some(verb.to_owned()), why });
    all.extend(offline);
    all
}

// Former names.
#[doc(hidden)]
pub use self::Operation as Intention;
