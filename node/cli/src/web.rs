//! `tasuki web login | password | withdraw`

use clap::{Args, Subcommand};
use tasuki_app::AppError;
use tasuki_identity::Role;

use super::{Context, certificate::RoleArg, cluster::show_accepted, password_prompt};

/// `tasuki web …`
#[derive(Debug, Subcommand)]
pub enum WebVerb {
    /// Print a one-time login link for the web manager, valid for five minutes
    Login,
    /// Set or change a user's password for the web manager
    Password(PasswordArgs),
    /// Remove a user's password, which ends their sessions at once
    Withdraw {
        /// The user
        name: String,
    },
}

/// `tasuki web password`
#[derive(Debug, Args)]
#[command(after_help = "The password (at least 12 characters) is prompted for, or read from standard input.")]
pub struct PasswordArgs {
    /// The user: the name that `tasuki history` shows
    pub name: String,
    /// Role to grant
    #[arg(long, value_enum)]
    pub role: RoleArg,
}

pub(super) async fn perform(context: &Context, verb: WebVerb) -> Result<(), AppError> {
    match verb {
        WebVerb::Login => login(context).await,
        WebVerb::Password(PasswordArgs { name, role }) => {
            let role = Role::from(role).to_string();
            let password = password_prompt::read_secret(&context.out, &format!("Password for {name}"))?;
            let accepted =
                context.connect().await?.web_password(name.clone(), role.clone(), password).await?;
            let text = format!("{name} may log in to the web manager with this password, as {role}");
            show_accepted(context, accepted, &text)
        }
        WebVerb::Withdraw { name } => {
            let accepted = context.connect().await?.web_withdraw(name.clone()).await?;
            show_accepted(context, accepted, &format!("the password of {name} was removed"))
        }
    }
}

async fn login(context: &Context) -> Result<(), AppError> {
    let link = context.connect().await?.web_login().await?;
    context.out.say(&format!(
        "Valid for one use, until {}. If the browser does not trust the cluster's CA, check the certificate's SHA-256 fingerprint:\n{}",
        link.until,
        with_colons(&link.fingerprint)
    ));
    context.out.show(&link, |link| link.link.clone())
}

/// Formats a fingerprint as browsers show it.
fn with_colons(fingerprint: &str) -> String {
    let pairs: Vec<String> =
        fingerprint.as_bytes().chunks(2).map(|pair| String::from_utf8_lossy(pair).to_uppercase()).collect();
    pairs.join(":")
}
