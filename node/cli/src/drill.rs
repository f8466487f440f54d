//! `tasuki drill`: shows the plan, has the fault injected, acts as the client, restores the placement and reports.

mod client;
mod html;
mod report;
mod run;
mod text;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use clap::{
    Args,
    builder::{PossibleValue, PossibleValuesParser},
};
use tasuki_app::{AppError, drill::DEFAULT_TIMEOUT, error::Exit};
use tasuki_core::{drill::probe::DrillProbe, ids::GroupName};
use tasuki_render::spans::span;

use self::{
    client::Prober,
    report::{Outcome, Report, ReportFiles},
    run::{Interrupts, Run},
};
use super::{Context, wait::interrupted};

const EXAMPLES: &str = "\
Run it on a server that does not run the group: this machine acts as the client. Ctrl-C aborts the drill and \
restores the placement; a second Ctrl-C leaves at once. Every fault ends by itself.

Examples:
  tasuki drill web --fault kill --dry-run
  tasuki drill db --fault service --probe postgresql://10.1.0.88 --yes";

/// `tasuki drill`
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct DrillArgs {
    /// The group
    group: String,
    /// The fault to inject
    #[arg(long, value_name = "FAULT", value_parser = faults())]
    fault: String,
    /// What the client checks, like http://HOST/PATH, tcp://HOST:PORT or ping://ADDRESS (default: from the
    /// group's virtual IP and monitors)
    #[arg(long, value_name = "URL", value_parser = parse_probe)]
    probe: Option<DrillProbe>,
    /// Do not measure the outage as a client
    #[arg(long, conflicts_with = "probe")]
    no_probe: bool,
    /// Maximum time to wait for the recovery, and again for the restoration (default: 2m)
    #[arg(long, value_name = "SPAN", value_parser = span)]
    timeout: Option<Duration>,
    /// Directory for the report's HTML and JSON files
    #[arg(long, value_name = "DIR", default_value = ".")]
    report_dir: PathBuf,
    /// Show the plan, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

fn faults() -> PossibleValuesParser {
    PossibleValuesParser::new([
        PossibleValue::new("move").help("Move the group to its next server"),
        PossibleValue::new("kill").help("Kill the owner's node and resources, as in a crash"),
        PossibleValue::new("cut").help("Cut the owner off from the other members for a while"),
        PossibleValue::new("service").help("Kill the group's processes"),
    ])
}

fn parse_probe(text: &str) -> Result<DrillProbe, String> {
    let probe: DrillProbe = text.parse()?;
    match tasuki_probes::probe_type(probe.check.name.as_str()).map(|kind| (kind.check)(&probe.check)) {
        Some(Err(fault)) => Err(format!("its {} {}", fault.key, fault.why)),
        _ => Ok(probe),
    }
}

pub(super) async fn perform(context: &Context, arguments: DrillArgs) -> Result<ExitCode, AppError> {
    let DrillArgs { group, fault, probe, no_probe, timeout, report_dir, dry_run, yes } = arguments;
    // Not `Context::connect`: a plan from a stale registry is worthless.
    let client = context.target_node().connect().await?;
    let mut plan = client.drill_plan(GroupName::new(group), fault.clone(), timeout).await?;
    plan.probe = probe.or(plan.probe.take()).filter(|_| !no_probe);
    let host = context.options.address.as_ref().map_or_else(|| plan.client.to_string(), |_| host_name());
    let shown = text::plan(&plan, &host, context.out.color);
    if dry_run {
        Prober::start(plan.probe.as_ref()).await_answers().await?;
        context.out.show(&plan, |_| shown)?;
        return Ok(ExitCode::SUCCESS);
    }
    context.out.say(&shown);
    if !yes && !context.confirm("Interrupt the service and run this drill?")? {
        return Err(AppError::Coded {
            code: "TSK-1951".to_owned(),
            message: "the drill was not confirmed".to_owned(),
            remedy: "repeat it with `--yes`, or use `--dry-run` to see only the plan".to_owned(),
            exit: Exit::Usage,
        });
    }
    let prober = Prober::start(plan.probe.as_ref());
    prober.await_answers().await?;
    let interrupts = Interrupts::listen()?;
    let files = ReportFiles::create(&report_dir, &plan)?;
    let affected = plan.affected.iter().map(|one| one.group.clone()).collect();
    let began_ms = prober.now_ms();
    let id = match client.drill_begin(plan.group.clone(), fault, timeout, plan.epoch, affected).await {
        Ok(accepted) => accepted.revision,
        Err(error) => {
            files.remove();
            return Err(error);
        }
    };
    let run = Run { out: context.out, client: &client, plan: &plan, id, prober: &prober, interrupts };
    let course = run.conduct(began_ms, timeout.unwrap_or(DEFAULT_TIMEOUT)).await;
    let report = Report::new(plan, host, course, &files);
    // The result is shown even if the disk is full.
    let written = files.write(&report);
    context.out.show(&report, |report| text::summary(report, written.is_ok(), context.out.color))?;
    written?;
    match (report.outcome, &report.problem) {
        (Outcome::Interrupted, _) => Ok(interrupted()),
        (_, None) => Ok(ExitCode::SUCCESS),
        (_, Some(problem)) => Err(AppError::Coded {
            code: "TSK-1952".to_owned(),
            message: format!("the drill was aborted: {problem}"),
            remedy: format!("check `tasuki status` and `tasuki history {}`", report.plan.group),
            exit: Exit::Failed,
        }),
    }
}

fn host_name() -> String {
    nix::unistd::gethostname()
        .map_or_else(|_| "this machine".to_owned(), |name| name.to_string_lossy().into_owned())
}
