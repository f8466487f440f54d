//! The chaos test's command line. It is an example so that installing Tasuki yields only Tasuki's programs.

use std::{
    collections::BTreeMap,
    error::Error,
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant, SystemTime},
};

use clap::{Args, Parser, Subcommand};
use tasuki_chaos::{
    actions,
    checkers::Finding,
    history::History,
    plan::{Choices, Plan},
    run::{self, Run},
    shrink::shrink,
    verdict::Verdict,
    workloads::{self, Workload},
};

/// Runs seeded failures and administration against real clusters in containers. Needs root.
///
/// Exits with 0 if nothing new was found, 1 if something was, and 2 if a run was not possible.
#[derive(Parser)]
#[command(name = "chaos", args_conflicts_with_subcommands = true)]
struct CommandLine {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    search: Search,
}

#[derive(Subcommand)]
enum Command {
    /// Run a saved plan
    Replay {
        plan: PathBuf,
        #[command(flatten)]
        output: Output,
    },
    /// Check saved histories again, and rewrite their timelines
    Check {
        #[arg(required = true)]
        directories: Vec<PathBuf>,
    },
    /// List the workloads with their features, and the actions with their variants
    List,
}

#[derive(Args)]
struct Search {
    /// The first seed; each further run takes the next [default: the time]
    #[arg(long)]
    seed: Option<u64>,
    /// Begin no round after this time
    #[arg(long, default_value_t = 10)]
    minutes: u32,
    /// The workloads to take in turn [default: all whose programs are installed]
    #[arg(long, value_delimiter = ',', value_parser = workloads::find)]
    workload: Vec<&'static Workload>,
    /// The rounds of one run
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Draw from these actions instead of each seed's own subset
    #[arg(long, value_delimiter = ',', value_parser = |name: &str| actions::find(name).map(|it| it.name))]
    actions: Vec<&'static str>,
    /// Never enable these features
    #[arg(long, value_delimiter = ',')]
    without: Vec<String>,
    /// Print the first plan instead of running it
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: Output,
}

#[derive(Args)]
struct Output {
    /// Where runs with a finding are saved
    #[arg(long, default_value = "target/chaos")]
    out: PathBuf,
    /// Save runs without a finding too
    #[arg(long)]
    keep: bool,
    /// The most runs to spend on making a failed plan smaller
    #[arg(long, default_value_t = 6)]
    shrink: usize,
}

type Fallible<T> = Result<T, Box<dyn Error>>;

fn main() -> ExitCode {
    let line = CommandLine::parse();
    let passed = match line.command {
        None => search(&line.search),
        Some(Command::Replay { plan, output }) => replay(&plan, &output),
        Some(Command::Check { directories }) => check(&directories),
        Some(Command::List) => Ok(list()),
    };
    match passed {
        Ok(passed) => ExitCode::from(u8::from(!passed)),
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

fn search(search: &Search) -> Fallible<bool> {
    let first = search.seed.unwrap_or(SystemTime::UNIX_EPOCH.elapsed()?.as_secs());
    let began = Instant::now();
    let deadline = began + Duration::from_secs(60 * u64::from(search.minutes));
    let workloads = if search.workload.is_empty() { possible_workloads()? } else { search.workload.clone() };
    let actions = search.actions.iter().map(|name| (*name).to_owned()).collect();
    let choices = Choices {
        rounds: search.rounds.into(),
        actions,
        without: search.without.clone(),
        longest_seconds: 0,
    };
    let (mut runs, mut failed, mut known) = (0, 0, BTreeMap::<&str, usize>::new());
    for (seed, workload) in (0..).map(|count| first.wrapping_add(count)).zip(workloads.iter().cycle()) {
        let plan = Plan::draw(workload, seed, &choices);
        if search.dry_run {
            print!("{plan}");
            return Ok(true);
        }
        let verdict = judge(&plan, Some(deadline), &search.output)?;
        verdict.known.iter().for_each(|(_, failure)| *known.entry(&failure.name).or_default() += 1);
        (runs, failed) = (runs + 1, failed + usize::from(!verdict.new.is_empty()));
        if Instant::now() > deadline {
            break;
        }
    }
    println!("\n{failed} of {runs} runs failed in {:.1} minutes", began.elapsed().as_secs_f64() / 60.0);
    known.iter().for_each(|(name, count)| println!("{count:4} findings are known as {name}"));
    Ok(failed == 0)
}

/// The workloads for which this host has the programs. It says why it skips each of the others.
fn possible_workloads() -> Fallible<Vec<&'static Workload>> {
    let mut possible = Vec::new();
    for workload in &workloads::ALL {
        match workload.check_host() {
            Ok(()) => possible.push(workload),
            Err(why) => eprintln!("{}: {}", workload.name, run::Error::Impossible(why)),
        }
    }
    if possible.is_empty() { Err("this host can run no workload".into()) } else { Ok(possible) }
}

fn replay(file: &Path, output: &Output) -> Fallible<bool> {
    let plan = Plan::parse(&read(file)?).map_err(|error| format!("{}: {error}", file.display()))?;
    Ok(judge(&plan, None, output)?.new.is_empty())
}

fn check(directories: &[PathBuf]) -> Fallible<bool> {
    let mut passed = true;
    for directory in directories {
        let file = directory.join("history.jsonl");
        let history =
            History::from_lines(&read(&file)?).map_err(|error| format!("{}: {error}", file.display()))?;
        let verdict = Verdict::of(&history);
        verdict.save_timeline(&history, directory)?;
        println!("{}: {verdict}", directory.display());
        passed &= verdict.new.is_empty();
    }
    Ok(passed)
}

fn list() -> bool {
    println!("{:24}FEATURES", "WORKLOAD");
    for workload in &workloads::ALL {
        println!("{:24}{}", workload.name, workload.all_features().collect::<Vec<_>>().join(" "));
    }
    println!("\n{:24}VARIANTS", "ACTION");
    actions::all().for_each(|action| {
        println!("{}", format!("{:24}{}", action.name, action.variants.join(" ")).trim_end())
    });
    true
}

/// Runs a plan, prints its verdict, and saves and shrinks a failure.
fn judge(plan: &Plan, deadline: Option<Instant>, output: &Output) -> Fallible<Verdict> {
    let name = format!("{} --seed {}", plan.workload, plan.seed);
    eprintln!("{name}: installing, with the features {:?}", plan.features);
    let run = carry_out(plan, deadline, &name)?;
    let verdict = Verdict::of(&run.history);
    println!("{name}: {verdict}");
    if verdict.new.is_empty() && verdict.known.is_empty() && !output.keep {
        return Ok(verdict);
    }
    let directory = verdict.save(&run, &output.out)?;
    println!("  saved: {}", directory.join("timeline.html").display());
    if !verdict.new.is_empty() && verdict.new.iter().all(|finding| finding.kind == "harness-failed") {
        return Err(format!("{name}: the test itself has failed").into());
    }
    if let Some(finding) = verdict.new.first() {
        let smallest =
            shrink(plan, finding.round, output.shrink, |smaller| fails_alike(smaller, finding, &name));
        let file = directory.join("smallest.toml");
        fs::write(&file, smallest.to_string())?;
        println!("  replay: just chaos replay {}\n{smallest}", file.display());
    }
    Ok(verdict)
}

fn fails_alike(plan: &Plan, finding: &Finding, name: &str) -> bool {
    let run = carry_out(plan, None, &format!("{name}, shrinking"));
    run.is_ok_and(|run| Verdict::of(&run.history).new.iter().any(|again| again.kind == finding.kind))
}

fn carry_out(plan: &Plan, deadline: Option<Instant>, name: &str) -> Fallible<Run> {
    run::run(plan, deadline, &|line| eprintln!("{name}: {line}"))
        .map_err(|error| format!("{name}: {error}").into())
}

fn read(file: &Path) -> Fallible<String> {
    fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()).into())
}
