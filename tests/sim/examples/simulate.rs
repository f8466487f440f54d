//! Runs the simulator.
//!
//! ```text
//! simulate --seed 7 --trace            one seed, with its full trace
//! simulate --runs 100 --minutes 5      a search: prints each failing seed and its violation
//! simulate --kept tests/sim/seeds.txt  the regression seeds
//! simulate --planted R1 --runs 50      a search with one rule disabled (not in release builds)
//! simulate --mutations --runs 50            mutation test of every rule: which seed detects it, and how
//! simulate --mutations --rule R16           mutation test of one rule
//! ```
//!
//! `--servers`, `--tie-break` (none, files, witness, fence, ping), `--profile` (`any`, or one of `profile`) and
//! `--seconds` of faults configure a run; `--jobs` sets the parallelism. The cluster has the product's defaults, except:
//!
//! ```text
//! --stop    guards kill everything at lease expiry, instead of isolating
//! --fixed   `detect` is one second, instead of adaptive
//! --auto    the adaptive `detect` starts at its minimum, also in profiles that would fix it at one second
//! --delays  one group has a failover delay, and one is exempt (alias: --isolate)
//! ```

use std::{
    process::{Command, ExitCode, Stdio},
    time::{Duration, Instant},
};

use tasuki_sim::{
    mutations::{MUTATIONS, Mutation},
    profile::PROFILES,
    run::{OUTSIDE, Options, Report, run, tie_breaks, watch_panics},
};

/// Derives the libraries' randomness from the seed: hash maps, election timeouts, proposal ids. Only this
/// program does so.
#[allow(unsafe_code)]
mod chance {
    use std::sync::atomic::{AtomicU64, Ordering};

    static STATE: AtomicU64 = AtomicU64::new(0x7a5f);

    pub fn seed(seed: u64) {
        STATE.store(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1, Ordering::Relaxed);
    }

    /// Replaces libc's function, from which the standard library and `rand` take their seeds.
    ///
    /// # Safety
    /// As getrandom(2): `buffer` has room for `length` bytes.
    #[unsafe(no_mangle)]
    pub unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, _flags: u32) -> isize {
        for at in 0..length {
            let mut x = STATE.load(Ordering::Relaxed);
            x ^= x << 13;
            x ^= x >> 7;
            x ^= x << 17;
            STATE.store(x, Ordering::Relaxed);
            // SAFETY: the caller says that there is room.
            unsafe { buffer.add(at).write((x >> 32) as u8) };
        }
        isize::try_from(length).unwrap_or(isize::MAX)
    }
}

struct Arguments {
    seed: Option<u64>,
    from: u64,
    runs: u64,
    minutes: f64,
    jobs: usize,
    servers: Option<usize>,
    tie_break: String,
    seconds: u64,
    trace: bool,
    variant: Variant,
    profile: String,
    disabled_rule: Option<String>,
    mutation_test: bool,
    rule: Option<String>,
    kept: Option<String>,
}

/// The flags that depart from the product's defaults.
#[derive(Clone, Copy, Default)]
struct Variant {
    automatic: bool,
    fixed: bool,
    stops: bool,
    delays: bool,
}

impl Variant {
    /// Returns whether `flag` is one of them.
    fn set(&mut self, flag: &str) -> bool {
        match flag {
            "--auto" => self.automatic = true,
            "--fixed" => self.fixed = true,
            "--stop" => self.stops = true,
            "--delays" | "--isolate" => self.delays = true,
            _ => return false,
        }
        true
    }

    fn flags(self) -> impl Iterator<Item = &'static str> {
        let Self { automatic, fixed, stops, delays } = self;
        let all = [("--auto", automatic), ("--fixed", fixed), ("--stop", stops), ("--delays", delays)];
        all.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag))
    }
}

fn main() -> ExitCode {
    let arguments = match parse() {
        Ok(arguments) => arguments,
        Err(why) => {
            eprintln!("{why}");
            return ExitCode::from(2);
        }
    };
    match (arguments.seed, &arguments.kept) {
        (Some(seed), _) => one(&arguments, seed),
        (None, Some(list)) => kept(list),
        (None, None) if arguments.mutation_test => run_mutation_tests(&arguments),
        (None, None) => hunt(&arguments),
    }
}

fn parse() -> Result<Arguments, String> {
    let mut parsed = Arguments {
        seed: None,
        from: 1,
        runs: 20,
        minutes: 60.0,
        jobs: 1,
        servers: None,
        tie_break: "none".into(),
        seconds: 40,
        trace: false,
        variant: Variant::default(),
        profile: "mixed".into(),
        disabled_rule: None,
        mutation_test: false,
        rule: None,
        kept: None,
    };
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--trace" => parsed.trace = true,
            "--mutations" => parsed.mutation_test = true,
            _ => {}
        }
        if parsed.variant.set(&arg) || ["--trace", "--mutations"].contains(&arg.as_str()) {
            continue;
        }
        let value = args.next().ok_or_else(|| format!("{arg} needs a value"))?;
        let number = || value.parse::<u64>().map_err(|_| format!("{arg} needs a number, not {value}"));
        match arg.as_str() {
            "--seed" => parsed.seed = Some(number()?),
            "--from" => parsed.from = number()?,
            "--runs" => parsed.runs = number()?,
            "--minutes" => parsed.minutes = value.parse().map_err(|_| "--minutes needs a number")?,
            "--jobs" => parsed.jobs = usize::try_from(number()?).unwrap_or(1).max(1),
            "--servers" => parsed.servers = usize::try_from(number()?).ok(),
            "--tie-break" => parsed.tie_break = value,
            "--profile" => parsed.profile = value,
            "--rule" => parsed.rule = Some(value),
            "--planted" => parsed.disabled_rule = Some(value),
            "--kept" => parsed.kept = Some(value),
            "--seconds" => parsed.seconds = number()?,
            _ => return Err(format!("{arg} is not known; see the head of tests/sim/examples/simulate.rs")),
        }
    }
    let Variant { automatic, fixed, stops, delays } = parsed.variant;
    if automatic && fixed || stops && delays {
        return Err("--auto excludes --fixed, and --stop excludes --delays".into());
    }
    if !tie_breaks().contains_key(parsed.tie_break.as_str()) {
        return Err(format!("--tie-break is one of {:?}", tie_breaks().keys().collect::<Vec<_>>()));
    }
    let profiles: Vec<&str> = PROFILES.iter().map(|(name, _)| *name).chain(["any"]).collect();
    if !profiles.contains(&parsed.profile.as_str()) {
        return Err(format!("--profile is one of {profiles:?}"));
    }
    Ok(parsed)
}

/// Runs one seed in this process.
fn one(arguments: &Arguments, seed: u64) -> ExitCode {
    if std::env::var_os("RUST_LOG").is_some() {
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    }
    if let Some(rule) = &arguments.disabled_rule
        && let Err(why) = plant(rule)
    {
        eprintln!("{why}");
        return ExitCode::from(2);
    }
    watch_panics();
    std::thread::spawn(move || end_what_hangs(seed));
    let Variant { automatic, fixed, stops, delays } = arguments.variant;
    let options = Options {
        seed,
        servers: arguments.servers,
        tie_break: tie_breaks().remove(arguments.tie_break.as_str()).unwrap_or_default(),
        profile: arguments.profile.clone(),
        faults: arguments.seconds * 1000,
        automatic,
        fixed,
        stops,
        delays,
        aloud: arguments.trace,
        planted: arguments.disabled_rule.clone(),
    };
    // A new thread seeds its hash maps after this point.
    chance::seed(seed);
    let Ok(report) = std::thread::spawn(move || run(&options)).join() else {
        println!("seed {seed} BROKE nothing panics: the simulation itself did");
        return ExitCode::FAILURE;
    };
    let Report { violation, hash, lines, millis, revisions, tail } = report;
    println!("seed {seed}: {millis} ms simulated, {revisions} revisions, {lines} lines, trace {hash:016x}");
    let Some(violation) = violation else { return ExitCode::SUCCESS };
    if !arguments.trace {
        for line in tail {
            println!("{line}");
        }
    }
    println!("seed {seed} BROKE {violation}");
    ExitCode::FAILURE
}

/// The CPU limit of a run in seconds: ten times the slowest run of a debug build.
const LONGEST: u64 = 90;

/// Aborts a run in which a node spins: its step never ends, so no invariant would see it.
fn end_what_hangs(seed: u64) {
    loop {
        std::thread::sleep(Duration::from_millis(500));
        // User and system time of this process, in hundredths of a second: proc(5).
        let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
        let after = stat.rsplit(')').next().unwrap_or_default();
        let ticks: u64 =
            after.split_whitespace().skip(11).take(2).filter_map(|field| field.parse::<u64>().ok()).sum();
        if ticks > LONGEST * 100 {
            println!("seed {seed} BROKE nothing hangs: {LONGEST} s of CPU, and no end");
            std::process::exit(1);
        }
    }
}

/// Disables a rule in this process, or several joined by `+`.
fn plant(rule: &str) -> Result<(), String> {
    use tasuki_core::planted;
    let known = |name: &str| planted::ALL.iter().find(|(known, _)| *known == name).map(|(_, what)| *what);
    if let Some((_, bug)) = planted::InjectedBug::ALL.iter().find(|(name, _)| *name == rule) {
        planted::plant(&[]);
        bug.inject();
        return Ok(());
    }
    let mut out = Vec::new();
    for part in if known(rule).is_some() { vec![rule] } else { rule.split('+').collect() } {
        match known(part) {
            Some(what) => out.extend_from_slice(what),
            None if OUTSIDE.contains(&part) => {}
            None => {
                let names = planted::ALL.iter().map(|(name, _)| *name).chain(OUTSIDE);
                let names = names.chain(planted::InjectedBug::ALL.iter().map(|(name, _)| *name));
                return Err(format!("--planted is one of {:?}", names.collect::<Vec<_>>()));
            }
        }
    }
    planted::plant(&out);
    Ok(())
}

/// Disables each rule in turn and searches for a seed that detects it.
fn run_mutation_tests(arguments: &Arguments) -> ExitCode {
    let mut wrong = 0;
    println!("{:<20} {:<28} {:>5} {:>6}  noticed by", "rule", "where", "runs", "stated");
    for mutation in
        MUTATIONS.iter().filter(|mutation| arguments.rule.as_deref().is_none_or(|rule| rule == mutation.rule))
    {
        let Ok(found) = found(arguments, mutation) else { return ExitCode::FAILURE };
        let setup = format!("{} servers, {}, {}", mutation.servers, mutation.tie_break, mutation.profile);
        let stated = mutation.within.map_or("-".to_owned(), |within| within.to_string());
        let (runs, what) = match &found {
            Some((seed, what)) => (seed - mutation.from + 1, what.as_str()),
            None => (arguments.runs, "nobody"),
        };
        println!("{:<20} {setup:<28} {runs:>5} {stated:>6}  {what}", mutation.rule);
        wrong += u32::from(mutation.within.is_some_and(|within| found.is_none() || runs > within));
    }
    if wrong == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The first seed that detects the mutation, and the violation.
fn found(arguments: &Arguments, mutation: &Mutation) -> std::io::Result<Option<(u64, String)>> {
    let how = Arguments {
        disabled_rule: Some(mutation.rule.to_owned()),
        servers: Some(mutation.servers),
        tie_break: mutation.tie_break.to_owned(),
        profile: mutation.profile.to_owned(),
        seed: None,
        rule: None,
        kept: None,
        ..*arguments
    };
    let seeds: Vec<u64> = (mutation.from..mutation.from + arguments.runs).collect();
    for batch in seeds.chunks(arguments.jobs) {
        let children: Vec<_> = batch.iter().map(|seed| (*seed, child(&how, *seed))).collect();
        let mut first = None;
        for (seed, child) in children {
            let output = child?.wait_with_output()?;
            if !output.status.success() && first.is_none() {
                let text = String::from_utf8_lossy(&output.stdout).into_owned();
                first = Some((seed, text.lines().last().unwrap_or_default().to_owned()));
            }
        }
        if first.is_some() {
            return Ok(first);
        }
    }
    Ok(None)
}

/// Runs a list of seeds, one per line: seed, servers, tie-break, profile, any flags of a [`Variant`], and
/// why it is kept.
fn kept(list: &str) -> ExitCode {
    let text = match std::fs::read_to_string(list) {
        Ok(text) => text,
        Err(error) => {
            eprintln!("{list}: {error}");
            return ExitCode::from(2);
        }
    };
    let mut failed = 0;
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let mut fields = line.split_whitespace();
        let (seed, servers) =
            (fields.next().and_then(|w| w.parse().ok()), fields.next().and_then(|w| w.parse().ok()));
        let (Some(seed), Some(servers), Some(tie_break), Some(profile)) =
            (seed, servers, fields.next(), fields.next())
        else {
            eprintln!("{list}: not understood: {line}");
            return ExitCode::from(2);
        };
        let mut variant = Variant::default();
        while fields.next().is_some_and(|field| variant.set(field)) {}
        let how = Arguments {
            seed: None,
            from: 1,
            runs: 1,
            minutes: 1.0,
            jobs: 1,
            servers: Some(servers),
            tie_break: tie_break.to_owned(),
            seconds: 40,
            trace: false,
            variant,
            profile: profile.to_owned(),
            disabled_rule: None,
            mutation_test: false,
            rule: None,
            kept: None,
        };
        match child(&how, seed).and_then(std::process::Child::wait_with_output) {
            Ok(output) if output.status.success() => {}
            Ok(output) => {
                failed += 1;
                println!("{}", String::from_utf8_lossy(&output.stdout).lines().last().unwrap_or_default());
            }
            Err(error) => {
                eprintln!("seed {seed}: {error}");
                return ExitCode::FAILURE;
            }
        }
    }
    println!("{failed} of the kept seeds failed");
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs many seeds, each in its own process.
fn hunt(arguments: &Arguments) -> ExitCode {
    let began = Instant::now();
    let limit = Duration::from_secs_f64(arguments.minutes * 60.0);
    let (mut done, mut failed, mut millis) = (0u64, Vec::new(), 0u64);
    let mut next = arguments.from;
    let end = arguments.from + arguments.runs;
    while next < end && began.elapsed() < limit {
        let batch: Vec<u64> = (next..end).take(arguments.jobs).collect();
        next += batch.len() as u64;
        let children: Vec<_> = batch.iter().map(|seed| (*seed, child(arguments, *seed))).collect();
        for (seed, child) in children {
            let output = match child.and_then(std::process::Child::wait_with_output) {
                Ok(output) => output,
                Err(error) => {
                    eprintln!("seed {seed}: {error}");
                    return ExitCode::FAILURE;
                }
            };
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            done += 1;
            millis += simulated(&text);
            if !output.status.success() {
                let last = text.lines().last().unwrap_or("it said nothing").to_owned();
                println!("{last}");
                failed.push(seed);
            }
        }
    }
    let wall = began.elapsed().as_secs_f64();
    let hours = millis as f64 / 3_600_000.0;
    println!(
        "{done} runs, {} failed {failed:?}; {hours:.2} simulated hours in {wall:.0} s: {:.2} hours a minute",
        failed.len(),
        hours / (wall / 60.0)
    );
    if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn child(arguments: &Arguments, seed: u64) -> std::io::Result<std::process::Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["--seed", &seed.to_string(), "--seconds", &arguments.seconds.to_string()]);
    command.args(["--tie-break", &arguments.tie_break, "--profile", &arguments.profile]);
    command.args(arguments.variant.flags());
    if let Some(rule) = &arguments.disabled_rule {
        command.args(["--planted", rule]);
    }
    if let Some(servers) = arguments.servers {
        command.args(["--servers", &servers.to_string()]);
    }
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()
}

fn simulated(text: &str) -> u64 {
    let line = text.lines().find(|line| line.contains(" ms simulated"));
    let field = line.and_then(|line| line.split_whitespace().nth(2));
    field.and_then(|field| field.parse().ok()).unwrap_or(0)
}
