//! `tasuki cluster init | join | recover | token | certificate | status | suspend | resume | shutdown | tree`

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use clap::{Args, Subcommand};
use serde_json::json;
use tasuki_actors::handle::Accepted;
use tasuki_app::{
    AppError,
    bootstrap::Bootstrap,
    clusters::IssuedToken,
    error::Kind,
    local::{profile::SignedProfile, registry::LocalRegistry},
    votes::VoteError,
    wall_now,
};
use tasuki_config::{Loaded, MOST_KEPT, Origin};
use tasuki_core::{
    config::{ClusterConfig, profile::Profile},
    ids::ServerName,
    registry::state::AfterStop,
};
use tasuki_identity::{Identity, KeyRequest, Token};
use tasuki_render::spans::span;
use tasuki_rpc::client::JoinAttempt;
use tasuki_storage::votes::{FileInspection, Overwrite, Owner, create, examine};

use super::{
    Context,
    args::WaitOptions,
    certificate::{self, CertificateArgs},
    idempotent,
    recover::{self, RecoverArgs},
    shutdown::{ShutdownTarget, ShutdownWatch},
};
/// `tasuki cluster …`
#[derive(Debug, Subcommand)]
pub enum ClusterVerb {
    /// Create a cluster with this server as its first member (offline)
    Init {
        /// The cluster configuration file
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// This server's name in the configuration
        #[arg(long, value_name = "NAME")]
        server: String,
    },
    /// Join this server to a cluster, with a token from `tasuki cluster token`
    Join {
        /// A member, as ADDRESS or ADDRESS:PORT
        #[arg(value_name = "ADDRESS")]
        member: String,
        /// Further members, tried in order
        #[arg(value_name = "ADDRESS")]
        others: Vec<String>,
        /// The join token
        #[arg(long, env = "TASUKI_TOKEN", hide_env_values = true)]
        token: String,
        /// This server's name in the configuration
        #[arg(long, value_name = "NAME")]
        server: String,
    },
    /// Force this server to continue alone after the others are permanently lost (offline)
    Recover(RecoverArgs),
    /// Create a one-time join token for one server
    Token {
        /// Restrict the token to this server
        #[arg(long, value_name = "NAME")]
        server: Option<String>,
        /// Validity period, like 30m or 1h; at most seven days
        #[arg(long, value_name = "SPAN", value_parser = span, default_value = "1h")]
        expires: Duration,
    },
    /// Issue (on a server), list, revoke or renew client certificates
    Certificate(CertificateArgs),
    /// Show servers, heartbeat paths and groups, and whether the cluster can lose one more server
    Status,
    /// Enter maintenance mode: groups keep running, but nothing is started, stopped or moved automatically
    Suspend,
    /// Leave maintenance mode; also cancels an unfinished shutdown
    Resume,
    /// Stop every group and every node
    Shutdown {
        /// What to do with the machines afterwards
        #[command(flatten)]
        after: PowerOptions,
        /// Confirm stopping every service of the cluster
        #[arg(long)]
        yes: bool,
        /// How long to wait
        #[command(flatten)]
        wait: WaitOptions,
    },
    /// Show all timeouts derived from `detect`, and the names that other cluster managers use for three of
    /// them
    Times,
    /// Show the clock offsets between servers, and each server's time synchronisation
    Clocks,
    /// Show the node's live supervision tree
    Tree,
}

/// What to do with a machine after a shutdown.
#[derive(Clone, Copy, Debug, Args)]
pub struct PowerOptions {
    /// Reboot the machine afterwards
    #[arg(long, conflicts_with = "poweroff")]
    pub reboot: bool,
    /// Power the machine off afterwards
    #[arg(long)]
    pub poweroff: bool,
}

pub(super) async fn perform(context: &Context, verb: ClusterVerb) -> Result<ExitCode, AppError> {
    match verb {
        ClusterVerb::Init { config, server } => init(context, &config, ServerName::new(server)).await?,
        ClusterVerb::Join { member, others, token, server } => {
            join(context, &[vec![member], others].concat(), &token, ServerName::new(server)).await?;
        }
        ClusterVerb::Recover(arguments) => recover::perform(context, arguments).await?,
        ClusterVerb::Token { server, expires } => token(context, server, expires).await?,
        ClusterVerb::Certificate(arguments) => certificate::perform(context, arguments).await?,
        ClusterVerb::Status => {
            let report = context.connect().await?.cluster_report().await?;
            context
                .out
                .show(&report, |it| tasuki_render::cluster_report(it, wall_now(), context.out.color))?;
        }
        ClusterVerb::Suspend => {
            let accepted = context.connect().await?.cluster_suspend().await?;
            show_accepted(context, accepted, "the cluster is suspended: groups keep running, unmanaged")?;
        }
        ClusterVerb::Resume => {
            let accepted = context.connect().await?.cluster_resume().await?;
            show_accepted(context, accepted, "the cluster is running")?;
        }
        ClusterVerb::Shutdown { after, yes, wait } => return shutdown(context, after, yes, wait).await,
        ClusterVerb::Times => {
            let times = context.connect().await?.cluster_times().await?;
            context.out.show(&times, |times| tasuki_render::times::times(times, context.out.color))?;
        }
        ClusterVerb::Clocks => {
            let clocks = context.connect().await?.cluster_clocks().await?;
            context.out.show(&clocks, |clocks| tasuki_render::clocks::clocks(clocks, context.out.color))?;
        }
        ClusterVerb::Tree => {
            let text = context.connect().await?.cluster_tree().await?;
            context.out.show(&json!({ "tree": text.lines().collect::<Vec<_>>() }), |_| text)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn shutdown(
    context: &Context,
    after: PowerOptions,
    acknowledged: bool,
    wait: WaitOptions,
) -> Result<ExitCode, AppError> {
    if !acknowledged {
        return Err(AppError::NotAcknowledged("cluster shutdown"));
    }
    let before = ShutdownWatch::capture(context, ShutdownTarget::Cluster).await?;
    let accepted = context.connect().await?.cluster_shutdown(after.into(), acknowledged).await?;
    before.wait_and_report(context, accepted, wait).await
}

/// Prints that an operation was accepted, with its revision.
pub(super) fn show_accepted(context: &Context, accepted: Accepted, text: &str) -> Result<(), AppError> {
    let revision = accepted.revision;
    context.show_outcome(&json!({ "revision": revision }), |_| format!("{text} (revision {revision})"))
}

impl From<PowerOptions> for AfterStop {
    fn from(after: PowerOptions) -> Self {
        match after {
            PowerOptions { reboot: true, .. } => Self::Reboot,
            PowerOptions { poweroff: true, .. } => Self::PowerOff,
            PowerOptions { .. } => Self::Nothing,
        }
    }
}

async fn token(context: &Context, server: Option<String>, expires: Duration) -> Result<(), AppError> {
    let name = server.as_deref().map(ServerName::from);
    show_token(
        context,
        &context.connect().await?.cluster_token(name, Some(expires)).await?,
        server.as_deref(),
    )
}

/// Shows a token, and the command that uses it.
pub(super) fn show_token(
    context: &Context,
    token: &IssuedToken,
    server: Option<&str>,
) -> Result<(), AppError> {
    let IssuedToken { text, expires, join_at, witness } = token;
    let value = json!({ "token": text, "expires": expires, "join_at": join_at, "witness": witness });
    context.out.outcome(true, &value, |_| {
        let at = if join_at.is_empty() { "ADDRESS".to_owned() } else { join_at.join(" ") };
        let name = server.unwrap_or("NAME");
        let (who, verb, option) = match witness {
            true => ("witness's machine", "witness join", "name"),
            false => ("joining server", "cluster join", "server"),
        };
        format!(
            "{text}\n\nValid for one use, until {expires}. On the {who}:\n  \
             tasuki {verb} {at} --{option} {name} --token {text}"
        )
    })
}

async fn init(context: &Context, file: &Path, server: ServerName) -> Result<(), AppError> {
    let loaded = super::config::load(context, file)?;
    super::config::refuse_errors(tasuki_app::agent_check::fence_problems(&loaded.config, None).await)?;
    super::config::refuse_errors(tasuki_app::mount_points::problems(&loaded.config, None))?;
    bootstrap_cluster(context, &loaded, file, server, Vec::new())
}

/// Creates a cluster offline. The identity is created first, because that step refuses a data directory that
/// is in use. `extra_addresses` are further addresses for the server's certificate.
pub(super) fn bootstrap_cluster(
    context: &Context,
    loaded: &Loaded,
    file: &Path,
    server: ServerName,
    extra_addresses: Vec<IpAddr>,
) -> Result<(), AppError> {
    let text = Origin::unmark(&loaded.to_push());
    let config = loaded.config.clone();
    let Some(entry) = config.servers.get(&server) else {
        return Err(AppError::NotFound {
            kind: Kind::Server,
            name: format!("{server} in {}", file.display()),
        });
    };
    let data = &context.options.data;
    let existing =
        context.options.idempotent.then(|| idempotent::initialised_identity(data, &server, &config));
    let (identity, changed) = match existing.flatten() {
        Some(identity) => (identity, false),
        None => {
            ensure_blank(&config.settings.votes.files)?;
            let mut addresses: Vec<_> = entry.addresses.values().copied().chain(extra_addresses).collect();
            addresses.sort();
            addresses.dedup();
            let identity = tasuki_identity::create_cluster(data, &config.settings.name, &server, &addresses)?;
            create_voting_files(&identity, &config)?;
            init_local_state(data, &identity, &config)?;
            let text = if text.len() > MOST_KEPT { String::new() } else { text };
            save(&Bootstrap::Found { config, text: Some(text) }, data)?;
            (identity, true)
        }
    };
    let value = json!({
        "cluster": identity.cluster(),
        "server": server,
        "lineage": identity.lineage(),
        "data": data,
    });
    context.out.outcome(changed, &value, |_| {
        format!(
            "cluster {} was created, with {server} as its first member, in {}\n\n\
             Start it:            systemctl enable --now tasuki\n\
             To add a server:     tasuki cluster token --server NAME\n\
             For remote access, use admin.pem, admin.key and ca.pem in {}",
            identity.cluster(),
            data.display(),
            data.join("identity").display()
        )
    })
}

/// Refuses to overwrite existing data with a voting file.
fn ensure_blank(files: &[PathBuf]) -> Result<(), AppError> {
    for path in files {
        let refuse = |why: String| -> AppError { VoteError::NotUsable(why).into() };
        match examine(path) {
            Ok(FileInspection::Absent | FileInspection::Blank) => {}
            Ok(FileInspection::Voting(header)) if header.retired => {}
            Ok(FileInspection::Voting(header)) => {
                let path = path.display();
                return Err(refuse(format!("{path} is a voting file of cluster {}", header.cluster)));
            }
            Ok(FileInspection::Unknown) => {
                return Err(refuse(format!("{} contains data and is not a voting file", path.display())));
            }
            Err(error) => return Err(refuse(error.to_string())),
        }
    }
    Ok(())
}

/// Only the founder creates voting files automatically; later it takes an explicit command.
fn create_voting_files(identity: &Identity, config: &ClusterConfig) -> Result<(), AppError> {
    let owner = Owner { lineage: identity.lineage().clone(), cluster: identity.cluster().to_owned() };
    for path in &config.settings.votes.files {
        create(path, &owner, wall_now(), Overwrite::Own)
            .map_err(|error| VoteError::NotUsable(error.to_string()))?;
    }
    Ok(())
}

/// Verifies the member, sends the token's secret, and stores the response.
async fn join(
    context: &Context,
    members: &[String],
    token: &str,
    server: ServerName,
) -> Result<(), AppError> {
    let token = Token::parse(token)?;
    let data = &context.options.data;
    if context.options.idempotent
        && let Some(identity) = idempotent::member_identity(data, &server, &token, members).await?
    {
        return show_joined(context, &identity, false);
    }
    // Prepared before anything is sent, so that a data directory in use does not waste the token.
    let request = KeyRequest::again(data, &server, &token)?;
    let joining = JoinAttempt { token: &token, server: &server, key: &request, witness: false };
    let admission = joining.ask(members, report_retry).await?;
    let raft_id = admission.welcome.raft_id;
    let admitted = request.check(admission.welcome, &token)?;
    // The identity is written last: until it exists, the join can be repeated.
    init_local_state(data, &admitted.identity, &admission.config)?;
    save(&Bootstrap::Join { raft_id, config: admission.config, members: admission.members }, data)?;
    show_joined(context, &admitted.keep()?, true)
}

fn show_joined(context: &Context, identity: &Identity, changed: bool) -> Result<(), AppError> {
    let (server, data) = (identity.server(), &context.options.data);
    let value = json!({
        "cluster": identity.cluster(),
        "server": server,
        "lineage": identity.lineage(),
        "raft_id": identity.raft_id(),
        "data": data,
    });
    context.out.outcome(changed, &value, |_| {
        format!(
            "{server} is a member of cluster {} now, in {}\n\nStart it:  systemctl enable --now tasuki",
            identity.cluster(),
            data.display()
        )
    })
}

/// Reports why a join is being retried.
pub(super) fn report_retry(error: &AppError) {
    eprintln!("retrying: {error}");
}

/// Writes the first profile to its file and to the local registry, and makes the initial backup.
fn init_local_state(data: &Path, identity: &Identity, config: &ClusterConfig) -> Result<(), AppError> {
    let first = Profile::first(identity.lineage().clone(), config);
    let signed = SignedProfile::sign(identity, first)?;
    signed.save(data)?;
    LocalRegistry::create(data, identity.server(), Some(&signed.text()), wall_now())?;
    Ok(())
}

pub(super) fn save(bootstrap: &Bootstrap, data: &Path) -> Result<(), AppError> {
    bootstrap
        .save(data)
        .map_err(|error| AppError::File(format!("{}: {error}", Bootstrap::path(data).display())))
}
