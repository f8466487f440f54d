//! `tasuki server list | shutdown | standby | resume | pause | add | remove | replace`

use std::{net::IpAddr, process::ExitCode, time::Duration};

use clap::{Args, Subcommand};
use serde_json::json;
use tasuki_app::{AppError, membership::Removal, status::ServerState};
use tasuki_core::ids::{NetworkName, ServerName};
use tasuki_render::internal::time_zone::time_text;
use tasuki_render::spans::span;
use tasuki_rpc::client::Client;

use super::{
    Context,
    args::{EditOptions, WaitOptions},
    cluster::{PowerOptions, show_accepted, show_token},
    config,
    shutdown::{ShutdownTarget, ShutdownWatch},
    standby,
};
/// `tasuki server …`
#[derive(Debug, Subcommand)]
pub enum ServerVerb {
    /// List servers with their state, heartbeat paths and attributes
    #[command(visible_alias = "status")]
    List,
    /// Move a server's groups away and stop its node
    Shutdown {
        /// The server
        server: String,
        /// What to do with the machine afterwards
        #[command(flatten)]
        after: PowerOptions,
        /// Proceed even if this loses the quorum, or stops a group that cannot move
        #[arg(long)]
        force: bool,
        /// How long to wait
        #[command(flatten)]
        wait: WaitOptions,
    },
    /// Drain a server: move its groups away and place none on it until it is resumed; it keeps its vote
    Standby {
        /// The server
        server: String,
        /// Resume automatically after this time, like 30m or 2h (default: until `tasuki server resume`)
        #[arg(long = "for", value_name = "SPAN", value_parser = span)]
        lasts: Option<Duration>,
        /// Also stop groups that can run nowhere else or that others depend on, and move groups whose replicas differ
        #[arg(long)]
        force: bool,
        /// Reason to record in the history
        #[arg(long, value_name = "TEXT")]
        because: Option<String>,
        /// How long to wait
        #[command(flatten)]
        wait: WaitOptions,
    },
    /// Take a server off standby
    Resume {
        /// The server
        server: String,
        /// Proceed even if the forecast shows an outage, or that the request would fail
        #[arg(long)]
        force: bool,
        /// Reason to record in the history
        #[arg(long, value_name = "TEXT")]
        because: Option<String>,
    },
    /// Announce that a server will be silent, as for a snapshot, so that its groups do not fail over meanwhile
    Pause {
        /// The server
        server: String,
        /// Length of the pause, like 30s; at most 10m
        #[arg(long = "for", value_name = "SPAN", value_parser = span, required_unless_present = "end")]
        lasts: Option<Duration>,
        /// End the pause now
        #[arg(long, conflicts_with = "lasts")]
        end: bool,
        /// Reason to record in the history
        #[arg(long, value_name = "TEXT")]
        because: Option<String>,
    },
    /// Add a server to the configuration, and print its join command
    Add(NewServerArgs),
    /// Permanently remove a server from the cluster and the configuration
    Remove {
        /// The server
        server: String,
        /// If it is up, move its groups away and stop it first
        #[arg(long)]
        stop: bool,
        /// Confirm the permanent removal
        #[arg(long)]
        yes: bool,
    },
    /// Replace a server that is down with a new machine, and print its join command
    Replace {
        /// The server
        server: String,
        /// Validity period of the join token, like 30m or 1h; at most seven days
        #[arg(long, value_name = "SPAN", value_parser = span, default_value = "1h")]
        expires: Duration,
    },
}

/// `tasuki server add`
#[derive(Debug, Args)]
pub struct NewServerArgs {
    /// Name of the server: the machine's host name, without its domain
    pub name: String,
    /// Its address on a network (repeatable)
    #[arg(long, required = true, value_name = "NETWORK=ADDRESS")]
    pub at: Vec<AddressArg>,
    /// Its failure domain, such as a rack or a site
    #[arg(long, value_name = "NAME")]
    pub domain: Option<String>,
    /// Free-text comment
    #[arg(long, value_name = "TEXT")]
    pub comment: Option<String>,
    /// Validity period of the join token, like 30m or 1h; at most seven days
    #[arg(long, value_name = "SPAN", value_parser = span, default_value = "1h")]
    pub expires: Duration,
    /// Dry-run option.
    #[command(flatten)]
    pub edit: EditOptions,
}

/// An address on a network: `public=10.1.0.85`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressArg {
    pub network: String,
    pub address: IpAddr,
}

impl std::str::FromStr for AddressArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("{text:?} is not NETWORK=ADDRESS");
        let (network, address) =
            text.split_once('=').filter(|(network, _)| !network.is_empty()).ok_or_else(wrong)?;
        Ok(Self { network: network.to_owned(), address: address.parse().map_err(|_| wrong())? })
    }
}

/// Polling interval while a server stops.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) async fn perform(context: &Context, verb: ServerVerb) -> Result<ExitCode, AppError> {
    let client = context.connect().await?;
    match verb {
        ServerVerb::List => {
            let (servers, here) = client.server_list().await?;
            context.out.show(&servers, |servers| {
                tasuki_render::servers(servers, &here, context.out.color)
                    + &tasuki_render::attributes::attributes(servers, context.out.color)
            })?;
        }
        ServerVerb::Shutdown { server, after, force, wait } => {
            let server = ServerName::new(server);
            let before = ShutdownWatch::capture(context, ShutdownTarget::Server(server.clone())).await?;
            let accepted = client.checked_unless(force).server_shutdown(server, after.into()).await?;
            return before.wait_and_report(context, accepted, wait).await;
        }
        ServerVerb::Standby { server, lasts, force, because, wait } => {
            let emptied = standby::ServerDrain::simulate(context, ServerName::new(server), force).await?;
            return emptied.enter_standby(context, lasts, because.unwrap_or_default(), wait).await;
        }
        ServerVerb::Resume { server, force, because } => {
            let name = ServerName::new(server.as_str());
            let accepted =
                client.checked_unless(force).server_resume(name, because.unwrap_or_default()).await?;
            show_accepted(context, accepted, &format!("{server} is no longer on standby"))?;
        }
        ServerVerb::Pause { server, lasts, end, because } => {
            let ms = lasts.map_or(0, |lasts| u64::try_from(lasts.as_millis()).unwrap_or(u64::MAX));
            let name = ServerName::new(server.as_str());
            let (revision, until) = client.server_pause(name, ms, end, because.unwrap_or_default()).await?;
            let value = json!({ "server": server, "revision": revision, "paused_until": until });
            context.show_outcome(&value, |_| match until {
                Some(until) => {
                    format!("nothing is taken from {server} until {} (revision {revision})", time_text(until))
                }
                None => format!("{server} has no announced pause now (revision {revision})"),
            })?;
        }
        ServerVerb::Add(new) => add(context, &client, new).await?,
        ServerVerb::Remove { server, stop, yes } => remove(context, &client, server, stop, yes).await?,
        ServerVerb::Replace { server, expires } => {
            let token = client.server_replace(ServerName::new(server.as_str()), Some(expires)).await?;
            show_token(context, &token, Some(&server))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn add(context: &Context, client: &Client, new: NewServerArgs) -> Result<(), AppError> {
    let NewServerArgs { name, at, domain, comment, expires, edit } = new;
    let at = at.into_iter().map(|one| (NetworkName::new(one.network), one.address.to_string())).collect();
    let push = client
        .unchecked()
        .server_add(name.clone(), at, domain, comment.unwrap_or_default(), edit.dry_run)
        .await?;
    if edit.dry_run {
        return config::show_push(context, &push);
    }
    let revision = push.revision.map_or_else(String::new, |revision| format!(" (revision {revision})"));
    if context.changed() {
        context.out.say(&format!("{name} was added to the configuration{revision}\n"));
    } else {
        let (servers, _) = client.server_list().await?;
        if servers.iter().any(|one| one.name.as_str() == name && one.state != ServerState::NotJoined) {
            return config::show_push(context, &push);
        }
    }
    let token = client.cluster_token(Some(ServerName::new(name.as_str())), Some(expires)).await?;
    show_token(context, &token, Some(&name))
}

/// Repeats the removal request until the server has stopped and is removed.
async fn remove(
    context: &Context,
    client: &Client,
    server: String,
    stop: bool,
    acknowledged: bool,
) -> Result<(), AppError> {
    let mut announced = false;
    loop {
        match client.unchecked().server_remove(ServerName::new(server.as_str()), stop, acknowledged).await? {
            Removal::Stopping(_) => {
                if !announced {
                    context.out.say(&format!("{server} is moving its groups away and will then stop\n"));
                    announced = true;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Removal::Removed(push) => {
                let value = json!({ "server": server, "revision": push.revision });
                return context.show_outcome(&value, |_| {
                    format!(
                        "{}\n{server} is no longer a member, and its messages are refused.\n\n\
                         Its disk still holds the cluster's keys. Erase them there:  rm -r /var/lib/tasuki\n\
                         (a witness:  tasuki witness leave CLUSTER --yes). Until then, anyone with that disk can issue\n\
                         client certificates; `tasuki cluster certificate revoke --unlisted` refuses those.",
                        config::render_push(&push, context.out.color)
                    )
                });
            }
        }
    }
}
