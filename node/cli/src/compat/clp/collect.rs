//! `clplogcc`: the logs of all servers in one archive.

use std::path::PathBuf;

use tasuki_app::{AppError, support_bundle::CollectRequest};
use tasuki_core::{ids::ServerName, time::WallTime};

use super::{parser::CommandSpec, print_success};
use crate::{Context, collect::collect};

const COLLECT: CommandSpec = CommandSpec {
    command: "clplogcc",
    // The type (`-t type1`) and the number of old system logs (`-r 2`) are accepted and ignored: everything
    // is collected.
    flags: &["-n+", "-o=", "-t=", "-r=", "-l"],
    instead: &[("-h", "`tasuki log collect --address SERVER` asks the node of another server")],
};

pub(super) async fn perform(context: &Context, args: &[String]) -> Result<(), AppError> {
    let given = COLLECT.read_options(args)?;
    let servers = given.values("-n").map(ServerName::new).collect();
    // Like CLUSTERPRO, collect everything that is kept.
    let wanted = CollectRequest { since: WallTime(0), servers, here: given.has("-l") };
    collect(context, given.value("-o").map(PathBuf::from), wanted).await?;
    print_success(context)
}
