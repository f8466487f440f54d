//! `clpmonctrl`.

use tasuki_app::AppError;
use tasuki_core::ids::MonitorName;

use super::{parser::CommandSpec, print_success};
use crate::Context;

const CONTROL: CommandSpec = CommandSpec {
    command: "clpmonctrl",
    flags: &["-s", "-r", "-e", "-m+", "-w="],
    instead: &[
        ("-h", "omit it: a monitor is suspended on all servers"),
        ("-c", "`tasuki group reset GROUP` sets the counters of a group to zero"),
        ("-v", "`tasuki monitor status` shows the recovery counters"),
        ("-n", "omit it: a failure simulated with `clpmonctrl -e` occurs only once"),
    ],
};

pub(super) async fn control(context: &Context, args: &[String]) -> Result<(), AppError> {
    let given = CONTROL.read(args)?;
    let verb = given.one_of("clpmonctrl", &["-s", "-r", "-e"])?;
    let named = given.values("-m").chain(given.rest.iter().map(String::as_str));
    let mut monitors: Vec<MonitorName> = named.map(MonitorName::new).collect();
    let client = context.connect().await?;
    if monitors.is_empty() {
        if verb == "-e" {
            return Err(AppError::Invalid("clpmonctrl -e needs -m and a monitor".to_owned()));
        }
        // Only the monitors whose state would change.
        let all = client.cluster_status().await?.monitors.into_iter();
        monitors = all.filter(|one| one.suspended == (verb == "-r")).map(|one| one.name).collect();
    }
    for monitor in monitors {
        match verb {
            "-s" => client.monitor_suspend(monitor, None, String::new()).await?,
            "-r" => client.monitor_resume(monitor, String::new()).await?,
            _ => client.monitor_fail(monitor, None, String::new(), true).await?,
        };
    }
    print_success(context)
}
