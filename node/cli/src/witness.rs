//! `tasuki witness [join | list | leave]`. These commands work on this machine; only `join` contacts a
//! cluster member.

use std::{path::Path, process::ExitCode};

use serde::Serialize;
use serde_json::json;
use tasuki_app::{
    AppError,
    bootstrap::Bootstrap,
    local::witness::{DEFAULT_DIRECTORY, Membership, RecordFile, WitnessDirectory, WitnessError},
};
use tasuki_core::{
    config::Role,
    ids::{Lineage, ServerName},
};
use tasuki_identity::{Identity, KeyRequest, Token};
use tasuki_rpc::client::JoinAttempt;

use super::{
    args::{Options, WitnessArgs, WitnessVerb},
    cluster::{report_retry, save},
    idempotent,
    output::{Cell, Output, table},
};

/// Runs the witness, or the given subcommand.
pub fn run(options: &Options, arguments: WitnessArgs, serve: fn(&WitnessDirectory) -> ExitCode) -> ExitCode {
    let out = Output::of(options);
    let dir = if options.data == Path::new("/var/lib/tasuki") {
        Path::new(DEFAULT_DIRECTORY)
    } else {
        options.data.as_path()
    };
    let done = match (WitnessDirectory::new(dir), arguments.verb) {
        (Err(error), _) => Err(error.into()),
        (Ok(directory), None) => return serve(&directory),
        (Ok(directory), Some(WitnessVerb::Join { member, others, token, name })) => {
            let members = [vec![member], others].concat();
            let joining = join(&out, &directory, &members, &token, ServerName::new(name));
            tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .map_err(|error| AppError::Failed(format!("cannot start: {error}")))
                .and_then(|runtime| runtime.block_on(joining))
        }
        (Ok(directory), Some(WitnessVerb::List)) => list(&out, &directory),
        (Ok(directory), Some(WitnessVerb::Leave { cluster, yes })) => leave(&out, &directory, &cluster, yes),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => out.fail(&error),
    }
}

async fn join(
    out: &Output,
    dir: &WitnessDirectory,
    members: &[String],
    token: &str,
    name: ServerName,
) -> Result<(), AppError> {
    let token = Token::parse(token)?;
    if out.is_idempotent() {
        for cluster_dir in dir.clusters()? {
            if let Some(identity) = idempotent::member_identity(&cluster_dir, &name, &token, members).await? {
                return show_joined(out, dir, &cluster_dir, &identity, false);
            }
        }
    }
    dir.is_new(&token)?;
    // Prepared before anything is sent, as for a server.
    let begun = dir.begin(&token)?;
    let request = KeyRequest::again(&begun, &name, &token)?;
    let joining = JoinAttempt { token: &token, server: &name, key: &request, witness: true };
    let admission = joining.ask(members, report_retry).await?;
    let raft_id = admission.welcome.raft_id;
    let admitted = request.check(admission.welcome, &token)?;
    save(&Bootstrap::Join { raft_id, config: admission.config, members: admission.members }, &begun)?;
    let identity = admitted.keep()?;
    let cluster_dir = dir.finish(&begun, identity.cluster(), identity.lineage())?;
    show_joined(out, dir, &cluster_dir, &identity, true)
}

fn show_joined(
    out: &Output,
    dir: &WitnessDirectory,
    cluster_dir: &Path,
    identity: &Identity,
    changed: bool,
) -> Result<(), AppError> {
    let (name, role) = (identity.server(), Membership::load(cluster_dir)?.role());
    let value = json!({
        "cluster": identity.cluster(),
        "name": name,
        "lineage": identity.lineage(),
        "kind": role,
        "folder": cluster_dir,
    });
    out.outcome(changed, &value, |_| {
        let next = if dir.is_served() {
            "The running witness serves it immediately.".to_owned()
        } else if dir.place() == Path::new(DEFAULT_DIRECTORY) {
            "Start it:  systemctl enable --now tasuki-witness".to_owned()
        } else {
            format!("Start it:  tasuki witness --data {}", dir.place().display())
        };
        format!("{name} is a witness ({}) of cluster {} now\n\n{next}", role_name(role), identity.cluster())
    })
}

/// One row of `witness list`.
#[derive(Debug, Serialize)]
struct WitnessRow {
    cluster: String,
    name: ServerName,
    lineage: Lineage,
    #[serde(flatten)]
    role: Role,
    addresses: Vec<String>,
    /// The tie-break record, if this witness stores one.
    record: Option<String>,
    /// Why the cluster cannot be served, or not fully.
    problem: Option<String>,
    folder: String,
}

fn list(out: &Output, dir: &WitnessDirectory) -> Result<(), AppError> {
    let mut listed = Vec::new();
    for cluster_dir in dir.clusters()? {
        match Membership::load(&cluster_dir) {
            Ok(membership) => listed.push(row(&membership)),
            // Still list the other clusters.
            Err(error) => eprintln!("{}: {error} ({})", cluster_dir.display(), error.code()),
        }
    }
    let served = dir.is_served();
    out.show(&json!({ "served": served, "clusters": listed }), |_| {
        if listed.is_empty() {
            return format!("{} has no cluster; `tasuki witness join` adds one", dir.place().display());
        }
        let rows: Vec<Vec<Cell>> = listed
            .iter()
            .map(|one| {
                let note = one.problem.clone().or_else(|| one.record.clone()).unwrap_or_default();
                vec![
                    one.cluster.as_str().into(),
                    one.name.as_str().into(),
                    role_name(one.role).into(),
                    one.addresses.join(" ").into(),
                    note.into(),
                ]
            })
            .collect();
        let mut text = table(&["CLUSTER", "NAME", "KIND", "ADDRESSES", "NOTE"], &rows, out.color);
        if !served {
            text.push_str("\nno witness process is running; start `tasuki witness`\n");
        }
        text
    })
}

fn row(membership: &Membership) -> WitnessRow {
    let (identity, role) = (&membership.identity, membership.role());
    let read = matches!(role, Role::Register { .. })
        .then(|| RecordFile::new(&membership.folder, identity.lineage().clone()).read());
    let (record, problem) = match read {
        None if role == Role::Server => (None, Some("a server in the configuration, not a witness".into())),
        None => (None, None),
        Some(Ok(None)) => (Some("no record yet".to_owned()), None),
        Some(Ok(Some(record))) => (Some(record.to_string()), None),
        Some(Err(error)) => (None, Some(format!("{error} ({})", error.code()))),
    };
    WitnessRow {
        cluster: identity.cluster().to_owned(),
        name: identity.server().clone(),
        lineage: identity.lineage().clone(),
        role,
        addresses: membership.sockets().iter().map(ToString::to_string).collect(),
        record,
        problem,
        folder: membership.folder.display().to_string(),
    }
}

fn leave(out: &Output, dir: &WitnessDirectory, cluster: &str, yes: bool) -> Result<(), AppError> {
    let value = json!({ "cluster": cluster, "left": true });
    let cluster_dir = match dir.find(cluster) {
        Err(WitnessError::NoCluster { .. }) if out.is_idempotent() => {
            return out.outcome(false, &value, |_| String::new());
        }
        found => found?,
    };
    if !yes {
        return Err(AppError::Invalid(format!(
            "leaving {cluster} permanently deletes this witness's data for it; use --yes to confirm"
        )));
    }
    dir.remove(&cluster_dir)?;
    out.outcome(true, &value, |_| format!("this machine is no longer a witness of cluster {cluster}"))
}

fn role_name(role: Role) -> &'static str {
    match role {
        Role::Server => "server",
        Role::Voter { .. } => "voter",
        Role::Register { .. } => "register",
    }
}
