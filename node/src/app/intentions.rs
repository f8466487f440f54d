//! Every intention of an operator, with where it can be said. A test compares this with the services and
//! with the command line, so that no face forgets one.
//!
//! What a method of the service layer is called says its words: `group_start` is `tasuki group start`. Here
//! stands only what is said in another way.

/// One intention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Intention {
    /// Its gRPC method, `Service/Method`; `None` for what needs no node.
    pub rpc: Option<&'static str>,
    /// Its words on the command line; `None` with the reason in [`Intention::why`].
    pub verb: Option<String>,
    /// Why a face is missing.
    pub why: &'static str,
}

/// Said in these words instead.
const OTHERWISE: &[(&str, &[&str])] = &[
    ("Cluster/Status", &["cluster status", "check"]),
    ("Access/List", &["cluster certificate"]),
    ("Access/Note", &["cluster certificate"]),
    ("Access/Revoke", &["cluster certificate"]),
    ("Access/Renew", &["cluster certificate"]),
    ("Group/List", &["group status"]),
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
    ("Registry/History", &["registry history", "history"]),
];

/// Said by no operator, and why.
const SILENT: &[(&str, &str)] = &[
    ("Lock/Take", "`tasuki lock NAME -- COMMAND` has no verb"),
    ("Lock/Confine", "called by `tasuki lock` before its command starts"),
    ("Lock/Renew", "called by `tasuki lock` while its command runs"),
    ("Lock/Release", "said by `tasuki lock` when its command has ended"),
    ("Crew/Leave", "said by `tasuki crew join` when it ends"),
    ("Agent/Note", "said by agents of resources, in the words of the commands that they know"),
    ("MirrorAdmin/Here", "asked by the server that serves `mirror status`"),
    ("Keys/Collect", "asked by members, which take the cluster's new keys by themselves"),
    ("Keys/Certify", "asked by members, which get their next certificates by themselves"),
    ("Clock/Here", "asked by the server that serves `cluster clocks`"),
    ("Vote/CheckHere", "asked by the server that serves `vote check` and `vote add`"),
    ("Config/Check", "for faces without files; the command line checks with the same code"),
    ("Config/CheckHere", "asked by the server that serves `config push`"),
];

/// Asked of no node, and why.
const OFFLINE: &[(&str, &str)] = &[
    ("cluster init", "makes the cluster that a node would answer for"),
    ("cluster recover", "works with the files of a node that is stopped"),
    ("profile verify", "compares the copies of this server, with or without its node"),
    ("registry backups", "lists files of this server, with or without its node"),
    ("registry check", "reads a file"),
    ("registry dump", "reads a file"),
    ("registry local", "works on the files of this server, with or without its node"),
    ("config build", "writes a file before there is a cluster; with one, the web manager has the same pages"),
    ("config check", "checks a file before there is a cluster; `config push --dry-run` asks the servers"),
    ("single init", "makes the server that a node would answer for"),
    ("single open", "changes the configuration and pushes it, as `config push` does"),
    ("completion", "prints a script for the shell"),
    ("manual", "writes the program's man pages"),
];

/// All of them, from the calls that are served: `Service/Method`, and the name of the method here.
#[must_use]
pub fn all(calls: &[(&'static str, &'static str)]) -> Vec<Intention> {
    let mut all = Vec::new();
    for &(rpc, name) in calls {
        let said = |verb: String| Intention { rpc: Some(rpc), verb: Some(verb), why: "" };
        if let Some((_, why)) = SILENT.iter().find(|(silent, _)| *silent == rpc) {
            all.push(Intention { rpc: Some(rpc), verb: None, why });
        } else if let Some((_, verbs)) = OTHERWISE.iter().find(|(other, _)| *other == rpc) {
            all.extend(verbs.iter().map(|verb| said((*verb).to_owned())));
        } else {
            all.push(said(name.replacen('_', " ", 1)));
        }
    }
    let offline =
        OFFLINE.iter().map(|&(verb, why)| Intention { rpc: None, verb: Some(verb.to_owned()), why });
    all.extend(offline);
    all
}
