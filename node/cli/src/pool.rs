//! `tasuki pool add | modify | delete | status`

use std::path::PathBuf;

use clap::{Arg, ArgAction, Args, Subcommand};
use tasuki_app::{AppError, pools::PoolView};
use tasuki_core::ids::PoolName;

use super::{
    Context,
    args::EditOptions,
    config::show_push,
    output::{Cell, Style, table},
    resource::read_optional_file,
};
/// `tasuki pool …`
#[derive(Debug, Subcommand)]
pub enum PoolVerb {
    /// Add a server pool to the configuration
    #[command(arg = force_flag())]
    Add {
        /// Name of the pool
        name: String,
        /// The pool's settings.
        #[command(flatten)]
        pool: PoolArgs,
        /// Also read keys from this TOML file (those of a [[pool]] section)
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Dry-run option.
        #[command(flatten)]
        edit: EditOptions,
    },
    /// Change a server pool; settings that are not given stay unchanged
    #[command(arg = force_flag())]
    Modify {
        /// The pool
        name: String,
        /// The settings to change.
        #[command(flatten)]
        pool: PoolArgs,
        /// Dry-run option.
        #[command(flatten)]
        edit: EditOptions,
    },
    /// Delete a server pool; its servers are reassigned
    #[command(arg = force_flag())]
    Delete {
        /// The pool
        name: String,
        /// Dry-run option.
        #[command(flatten)]
        edit: EditOptions,
    },
    /// Show the servers in each pool
    #[command(visible_alias = "list")]
    Status {
        /// Only this pool
        name: Option<String>,
    },
}

/// `--force` is no field of [`PoolVerb`], because other programs construct its variants.
fn force_flag() -> Arg {
    let help = "Proceed even if the forecast shows an outage, or that the request would fail";
    Arg::new("force").long("force").action(ArgAction::SetTrue).help(help)
}

/// The settings of a pool.
#[derive(Clone, Debug, Args)]
pub struct PoolArgs {
    /// Minimum size, which is filled before other pools get extra servers
    #[arg(long, value_name = "COUNT")]
    pub min: Option<u32>,
    /// Maximum size
    #[arg(long, value_name = "COUNT")]
    pub max: Option<u32>,
    /// Priority: pools with a higher importance are filled first
    #[arg(long, value_name = "NUMBER")]
    pub importance: Option<u32>,
    /// Allow only these servers, like kiki,lala
    #[arg(long, value_name = "SERVERS", value_delimiter = ',')]
    pub servers: Vec<String>,
    /// Free-text comment
    #[arg(long, value_name = "TEXT")]
    pub comment: Option<String>,
}

impl PoolArgs {
    /// The settings that were given, as key-value pairs.
    #[must_use]
    pub fn attributes(self) -> Vec<(String, String)> {
        let number = |number: Option<u32>| number.map(|number| number.to_string());
        let servers = (!self.servers.is_empty()).then(|| self.servers.join(" "));
        [
            ("min", number(self.min)),
            ("max", number(self.max)),
            ("importance", number(self.importance)),
            ("servers", servers),
            ("comment", self.comment),
        ]
        .into_iter()
        .filter_map(|(key, value)| Some((key.to_owned(), value?)))
        .collect()
    }
}

pub(super) async fn perform(context: &Context, verb: PoolVerb, force: bool) -> Result<(), AppError> {
    let client = context.connect().await?.checked_unless(force);
    let push = match verb {
        PoolVerb::Add { name, pool, file, edit } => {
            client
                .pool_add(name, pool.attributes(), read_optional_file(file.as_deref())?, edit.dry_run)
                .await?
        }
        PoolVerb::Modify { name, pool, edit } => {
            client.pool_modify(PoolName::new(name), pool.attributes(), edit.dry_run).await?
        }
        PoolVerb::Delete { name, edit } => client.pool_delete(PoolName::new(name), edit.dry_run).await?,
        PoolVerb::Status { name } => {
            let pools = client.pool_status(name.map(PoolName::new)).await?;
            return context.out.show(&pools, |pools| status(pools, context.out.color));
        }
    };
    show_push(context, &push)
}

/// Renders one row per pool. A count below the minimum is highlighted.
#[must_use]
pub fn status(pools: &[PoolView], color: bool) -> String {
    let names = |names: &[tasuki_core::ids::ServerName]| {
        names.iter().map(|name| name.as_str()).collect::<Vec<_>>().join(" ")
    };
    let rows: Vec<Vec<Cell>> = pools
        .iter()
        .map(|pool| {
            let own = |text: String| if pool.built_in { String::new() } else { text };
            let below_min = usize::try_from(pool.min).is_ok_and(|min| pool.servers.len() < min);
            let count = Cell::new(pool.servers.len(), if below_min { Style::Bad } else { Style::Plain });
            let none = if pool.built_in { "" } else { "any" };
            vec![
                pool.name.as_str().into(),
                count,
                own(pool.min.to_string()).into(),
                own(pool.max.map_or_else(|| "-".to_owned(), |max| max.to_string())).into(),
                own(pool.importance.to_string()).into(),
                names(&pool.servers).into(),
                if pool.allowed.is_empty() { none.to_owned() } else { names(&pool.allowed) }.into(),
                pool.users.join(" ").into(),
                pool.comment.as_str().into(),
            ]
        })
        .collect();
    let heading = ["POOL", "COUNT", "MIN", "MAX", "IMPORTANCE", "SERVERS", "ALLOWED", "USED BY", "COMMENT"];
    table(&heading, &rows, color)
}
