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

use super::{instead, parser, service};
use crate::Context;

pub(super) async fn perform(context: &Context, name: &str, words: &[String]) -> Result<ExitCode, AppError> {
    match name {
        "clpstat" => stat::perform(context, words).await?,
        "clpcl" => return cluster::control(context, words).await,
        "clpdown" => return cluster::down(context, words).await,
        "clpstdn" => return cluster::down_all(context, words).await,
        "clpgrp" => return units::group(context, words).await,
        "clprsc" => return units::resource(context, words).await,
        "clpmonctrl" => monitor::control(context, words).await?,
        "clpmdstat" => mirror::status(context, words).await?,
        "clpmdctrl" => return mirror::control(context, words).await,
        "clpcfctrl" => deliver::perform(context, words).await?,
        "clplogcmd" => log::write(context, words)?,
        "clplogcc" => collect::perform(context, words).await?,
        // Installation scripts register a licence key here, and continue only on success.
        "clplcnsc" | "clplcnc" => context.out.text("no licence is needed: nothing was registered")?,
        "clp_ora10mon" => {
            return Err(instead(
                "faces run clp_ora10mon",
                "`tasuki watch-database` takes the same arguments",
            ));
        }
        _ => return Err(AppError::Invalid(format!("there is no {name}"))),
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints CLUSTERPRO's success message.
fn succeeded(context: &Context) -> Result<(), AppError> {
    context.out.show(&json!({ "succeeded": true }), |_| "Command succeeded.".to_owned())
}
