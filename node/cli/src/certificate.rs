//! `tasuki cluster certificate [list | revoke | renew]`. A new certificate is signed locally with this
//! server's CA key, which the node never hands out, and is then registered with the node if that is running.

use std::{
    path::{Path, PathBuf},
    sync::atomic::Ordering,
    time::Duration,
};

use clap::{Args, Subcommand, ValueEnum};
use serde_json::json;
use tasuki_app::{
    AppError,
    access::{Certificate, CertificateStatus},
};
use tasuki_core::{ids::Fingerprint, time::WallTime};
use tasuki_identity::{Identity, Role};
use tasuki_render::internal::time_zone::time_text;
use tasuki_render::spans::span;
use tasuki_rpc::client::{Client, NodeEndpoint, certificate_in, credentials};

use super::{
    Context,
    cluster::show_accepted,
    output::{Cell, table},
};

/// `tasuki cluster certificate`
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct CertificateArgs {
    /// Other certificate operations
    #[command(subcommand)]
    pub verb: Option<CertificateVerb>,
    /// Holder of the certificate: the name that `tasuki history` shows
    #[arg(required = true)]
    pub name: Option<String>,
    /// Role to grant
    #[arg(long, value_enum, required = true)]
    pub role: Option<RoleArg>,
    /// New directory for ca.pem, NAME.pem and NAME.key
    #[arg(long, value_name = "DIR", required = true)]
    pub out: Option<PathBuf>,
    /// Validity period, like 12h or 90d; at most ten years
    #[arg(long, value_name = "SPAN", value_parser = span, default_value = "90d")]
    pub expires: Duration,
}

/// `tasuki cluster certificate …`
#[derive(Debug, Subcommand)]
pub enum CertificateVerb {
    /// List the certificates of members, users and programs, and the users with a password
    List,
    /// Revoke client certificates
    Revoke(RevokeArgs),
    /// Renew the certificate in the --identity directory on the same terms, and update the trusted CAs
    Renew,
}

/// `tasuki cluster certificate revoke`
#[derive(Debug, Args)]
pub struct RevokeArgs {
    /// Revoke all certificates issued to this name so far, including unlisted ones
    #[arg(required_unless_present_any = ["fingerprint", "unlisted"])]
    pub name: Option<String>,
    /// Revoke only the certificate with this fingerprint, or this prefix of a listed one
    #[arg(long, value_name = "DIGITS", conflicts_with = "name")]
    pub fingerprint: Option<String>,
    /// Reject all unlisted certificates, now and in future, such as those that a removed server could still
    /// sign
    #[arg(long, conflicts_with_all = ["name", "fingerprint"])]
    pub unlisted: bool,
    /// Confirm: clients with these certificates are refused from now on
    #[arg(long)]
    pub yes: bool,
}

/// The role that a certificate grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum RoleArg {
    /// Read-only access
    Viewer,
    /// Read access; start, stop and move groups; shut servers down
    Operator,
    /// Full access, including the configuration and join tokens
    Admin,
}

impl From<RoleArg> for Role {
    fn from(role: RoleArg) -> Self {
        match role {
            RoleArg::Viewer => Self::Viewer,
            RoleArg::Operator => Self::Operator,
            RoleArg::Admin => Self::Admin,
        }
    }
}

pub(super) async fn perform(context: &Context, arguments: CertificateArgs) -> Result<(), AppError> {
    let CertificateArgs { verb, name, role, out, expires } = arguments;
    match (verb, name, role, out) {
        (Some(CertificateVerb::List), ..) => list(context).await,
        (Some(CertificateVerb::Revoke(which)), ..) => revoke(context, which).await,
        (Some(CertificateVerb::Renew), ..) => renew(context).await,
        (None, Some(name), Some(role), Some(out)) => issue(context, &name, role.into(), &out, expires).await,
        _ => Err(AppError::Invalid("a certificate needs NAME, --role and --out".to_owned())),
    }
}

/// Writes a new certificate to its own directory, and registers it.
async fn issue(
    context: &Context,
    name: &str,
    role: Role,
    out: &Path,
    expires: Duration,
) -> Result<(), AppError> {
    let identity = Identity::load(&context.options.data)?;
    let (ends, fingerprint) = identity.hand_out(out, name, role, expires)?;
    let listed = register(context, fingerprint.clone(), name, role, ends).await;
    let value = json!({
        "cluster": identity.cluster(),
        "name": name,
        "role": role.to_string(),
        "expires": ends,
        "folder": out,
        "fingerprint": fingerprint,
        "listed": listed.is_ok(),
    });
    context.out.outcome(true, &value, |_| {
        let dir = out.display();
        format!(
            "{name} has {role} access to cluster {} until {ends}, with the files in {dir}:\n\n  \
             tasuki --address ADDRESS --identity {dir} cluster status\n  \
             grpcurl -cacert {dir}/ca.pem -cert {dir}/{name}.pem -key {dir}/{name}.key \
             ADDRESS:29001 tasuki.v1.Cluster/Status\n\n\
             Keep the key private. To revoke it: `tasuki cluster certificate revoke {name}`.",
            identity.cluster(),
        )
    })?;
    if let Err(why) = listed {
        context.out.say(&format!(
            "\n`tasuki cluster certificate list` does not show it: {why}. If {name}'s certificates or all unlisted ones were revoked, it will be refused: issue it again while the node runs."
        ));
    }
    Ok(())
}

/// Registers the certificate with the local node.
async fn register(
    context: &Context,
    fingerprint: Option<Fingerprint>,
    name: &str,
    role: Role,
    ends: WallTime,
) -> Result<(), AppError> {
    let key = fingerprint.ok_or_else(|| AppError::Failed("its key cannot be read".to_owned()))?;
    let here = NodeEndpoint { address: None, identity: None, ..context.target_node() };
    here.connect().await?.access_note(key, name.to_owned(), role.to_string(), ends).await?;
    Ok(())
}

/// Renews the client certificate in use.
async fn renew(context: &Context) -> Result<(), AppError> {
    let Some(dir) = context.target_node().identity else {
        return Err(AppError::Invalid("specify the certificate's directory with --identity".to_owned()));
    };
    let until = replace(context, &dir).await?;
    context.out.outcome(true, &json!({ "folder": dir, "expires": until }), |_| {
        format!("the certificate in {} is valid until {until}", dir.display())
    })
}

/// Fetches and stores a new certificate; returns its expiry time.
async fn replace(context: &Context, dir: &Path) -> Result<WallTime, AppError> {
    let file = certificate_in(dir)?;
    let public_key = credentials(&file)?.public_key()?;
    let renewed = context.connect().await?.access_renew(public_key).await?;
    tasuki_identity::replace(&file, &renewed.certificate, &renewed.authorities)?;
    context.response_flags.renew.store(false, Ordering::Relaxed);
    Ok(renewed.until)
}

/// Renews the client certificate if a server has asked for that. A failure here does not fail the command.
pub(super) async fn renew_if_due(context: &Context) {
    let Some(dir) = context.target_node().identity else { return };
    if context.response_flags.renew.load(Ordering::Relaxed)
        && let Err(error) = replace(context, &dir).await
    {
        let path = dir.display();
        context
            .out
            .say(&format!("The certificate in {path} is due for renewal, but could not be renewed: {error}"));
    }
}

async fn list(context: &Context) -> Result<(), AppError> {
    let all = context.connect().await?.access_list().await?;
    context.out.show(&json!({ "certificates": all }), |_| {
        let rows: Vec<Vec<Cell>> = all.iter().map(row).collect();
        table(&["NAME", "ROLE", "STATUS", "ISSUED", "EXPIRES", "BY", "FINGERPRINT"], &rows, context.out.color)
    })
}

/// Number of fingerprint digits shown.
const FINGERPRINT_DIGITS: usize = 16;

fn row(one: &Certificate) -> Vec<Cell> {
    let time = |time: Option<WallTime>| time.map(time_text).unwrap_or_default();
    let status = match one.standing {
        CertificateStatus::Good => "valid".to_owned(),
        CertificateStatus::Unlisted => "valid, not listed".to_owned(),
        CertificateStatus::Ended => "expired".to_owned(),
        CertificateStatus::Revoked => format!("revoked {}", time(one.revoked)).trim_end().to_owned(),
    };
    let key = match one.password {
        true => "(password)",
        false => one.fingerprint.as_ref().map_or("", Fingerprint::as_str),
    };
    vec![
        one.name.as_str().into(),
        one.role.as_str().into(),
        status.into(),
        time(one.since).into(),
        time(one.until).into(),
        one.by.as_str().into(),
        key.get(..FINGERPRINT_DIGITS).unwrap_or(key).into(),
    ]
}

async fn revoke(context: &Context, which: RevokeArgs) -> Result<(), AppError> {
    let RevokeArgs { name, fingerprint, unlisted, yes } = which;
    let client = context.connect().await?;
    let key = match &fingerprint {
        Some(beginning) => Some(resolve_fingerprint(&client, beginning).await?),
        None => None,
    };
    let send_revoke = |yes| client.access_revoke(key.clone(), name.clone(), unlisted, yes);
    let accepted = match send_revoke(yes).await {
        Err(AppError::Coded { code, message, .. })
            if code == "TSK-1660" && context.confirm(&format!("{message}. Continue?"))? =>
        {
            send_revoke(true).await?
        }
        done => done?,
    };
    show_accepted(context, accepted, "revoked; the local socket of each server needs no certificate")
}

/// Expands a prefix to the listed fingerprint that it matches. Without a match, the input is used as it is.
async fn resolve_fingerprint(client: &Client, beginning: &str) -> Result<Fingerprint, AppError> {
    let digits = beginning.replace(':', "").to_lowercase();
    let known = client.access_list().await?.into_iter().filter_map(|one| one.fingerprint);
    let mut fitting: Vec<Fingerprint> = known.filter(|key| key.as_str().starts_with(&digits)).collect();
    match (fitting.pop(), fitting.is_empty()) {
        (Some(_), false) => {
            Err(AppError::Invalid(format!("several fingerprints begin with {beginning}; give more digits")))
        }
        (Some(key), true) if !digits.is_empty() => Ok(key),
        _ => Ok(Fingerprint::new(digits)),
    }
}
