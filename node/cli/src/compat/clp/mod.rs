//! The commands of CLUSTERPRO.

mod cluster;
mod collect;
mod deliver;
mod log;
mod mirror;
mod monitor;
mod stat;
mod units;

use std::process::ExitCode;

use serde_json::json;
use tasuki_app::AppError;

use super::{parser, report_postponed, service, unsupported};
use crate::Context;

pub(super) async fn perform(context: &Context, name: &str, args: &[String]) -> Result<ExitCode, AppError> {
    match name {
        "clpstat" => stat::perform(context, args).await?,
        "clpcl" => return cluster::control(context, args).await,
        "clpdown" => return cluster::shutdown_server(context, args).await,
        "clpstdn" => return cluster::shutdown_cluster(context, args).await,
        "clpgrp" => return units::group(context, args).await,
        "clprsc" => return units::resource(context, args).await,
        "clpmonctrl" => monitor::control(context, args).await?,
        "clpmdstat" => mirror::status(context, args).await?,
        "clpmdctrl" => return mirror::control(context, args).await,
        "clpcfctrl" => deliver::perform(context, args).await?,
        "clplogcmd" => log::write(context, args)?,
        "clplogcc" => collect::perform(context, args).await?,
        // Installation scripts register a licence key here, and continue only on success.
        "clplcnsc" | "clplcnc" => context.out.text("no licence is needed: nothing was registered")?,
        "clp_ora10mon" => {
            return Err(unsupported(
                "faces run clp_ora10mon",
                "`tasuki watch-database` takes the same arguments",
            ));
        }
        _ => return Err(AppError::Invalid(format!("there is no {name}"))),
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints CLUSTERPRO's success message.
fn print_success(context: &Context) -> Result<(), AppError> {
    context.out.show(&json!({ "succeeded": true }), |_| "Command succeeded.".to_owned())
}
