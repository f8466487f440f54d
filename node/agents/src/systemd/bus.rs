//! The D-Bus client for systemd: reads unit state, runs start and stop jobs, and waits for units to exit.

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tasuki_core::{
    group::isolation::units::{UnitTraits, must_repeat_stop},
    internal::rehearsal::{UnitCommand, UnitProgram, unit_programs},
    types::unit::{Activity, Unit},
};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout},
};
use zbus::{ObjectPath, OwnedObjectPath, OwnedVariant};

use super::{
    connection::{BusError, Connection, Method},
    stop_command::{StopCommand, StopCommands, is_added},
};

const SYSTEMD: &str = "org.freedesktop.systemd1";
const ROOT: &str = "/org/freedesktop/systemd1";
const MANAGER: &str = "org.freedesktop.systemd1.Manager";
const UNIT: &str = "org.freedesktop.systemd1.Unit";
const SERVICE: &str = "org.freedesktop.systemd1.Service";
const PROPERTIES: &str = "org.freedesktop.DBus.Properties";

/// The subscribed signals: job completion and unit changes.
const SIGNALS: [&str; 2] = [
    "type='signal',sender='org.freedesktop.systemd1',interface='org.freedesktop.systemd1.Manager',\
     member='JobRemoved'",
    "type='signal',sender='org.freedesktop.systemd1',interface='org.freedesktop.DBus.Properties',\
     member='PropertiesChanged',arg0='org.freedesktop.systemd1.Unit'",
];

/// How long to retry while systemd does not respond, as during a re-exec.
const RETRY_PERIOD: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Polling interval, in case a signal is lost.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long a reload waits for further requests, such as those of a group's other units.
const RELOAD_DELAY: Duration = Duration::from_millis(20);
/// Maximum number of units visited in a search along dependencies.
const MAX_UNITS_SEARCHED: usize = 200;
/// The properties that list the units that start a unit.
const STARTED_BY_PROPERTIES: [&str; 5] = ["WantedBy", "RequiredBy", "BoundBy", "UpheldBy", "TriggeredBy"];
/// The properties that list the units to which systemd passes on a unit's stop.
const STOPPED_WITH_PROPERTIES: [&str; 4] = ["RequiredBy", "RequisiteOf", "BoundBy", "ConsistsOf"];
/// The properties that list a service's start commands.
const START_PROPERTIES: [&str; 3] = ["ExecStartPre", "ExecStart", "ExecStartPost"];

/// A command with its last run: program, arguments, whether it may fail, four timestamps, pid, and the `si_code` and
/// `si_status` of its exit.
type CommandRun = (String, Vec<String>, bool, u64, u64, u64, u64, u32, i32, i32);

/// The kind of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Start,
    Stop,
}

/// The state of a unit.
#[derive(Clone, Debug, Default)]
pub(super) struct UnitStatus {
    pub(super) unit: Unit,
    pub(super) traits: UnitTraits,
    /// The slice of its cgroup.
    pub(super) slice: String,
    /// Its cgroup, while it has one.
    pub(super) cgroup: String,
    /// The drop-ins in effect.
    pub(super) drop_ins: Vec<String>,
    /// Its files have changed since the last reload.
    pub(super) is_stale: bool,
    /// A description of its last exit.
    pub(super) last_exit: String,
    /// systemd would restart it after some exit.
    pub(super) restarts: bool,
    /// The sockets, timers and paths that start it.
    pub(super) triggers: Vec<String>,
    /// The other units that start it.
    pub(super) started_by: Vec<String>,
    /// When its last start began, since the Unix epoch.
    pub(super) started_at: Duration,
    /// The units that it is ordered after.
    pub(super) after: Vec<String>,
    /// The name in its `User=`, if that user has to exist.
    pub(super) user: Option<String>,
    /// The programs that its start runs, as far as they are files of this server.
    pub(super) start_programs: Vec<UnitProgram>,
    stop_commands: StopCommands,
    /// One of [`Self::commands_to_ensure`] was repeated since the last start, and has failed.
    pub(super) has_failed_to_stop: bool,
}

impl UnitStatus {
    /// The stop commands that must run however the unit ends, because the end of its processes does not end its work.
    pub(super) fn commands_to_ensure(&self, is_never_frozen: bool) -> Option<&StopCommands> {
        must_repeat_stop(&self.unit, self.traits, is_never_frozen).then_some(&self.stop_commands)
    }
}

/// A client that connects on demand.
#[derive(Debug)]
pub(super) struct Bus {
    socket: PathBuf,
    reply_timeout: Duration,
    connection: Mutex<Option<Arc<Connection>>>,
    reloads_begun: AtomicU64,
    /// The number of the last reload that succeeded. Locked during a reload.
    last_reload: Mutex<u64>,
}

impl Bus {
    pub(super) fn new(socket: PathBuf, answers_within: Duration) -> Self {
        Self {
            socket,
            reply_timeout: answers_within,
            connection: Mutex::default(),
            reloads_begun: AtomicU64::new(0),
            last_reload: Mutex::default(),
        }
    }

    async fn connection(&self) -> Result<Arc<Connection>, BusError> {
        let mut kept = self.connection.lock().await;
        if let Some(connection) = kept.as_ref().filter(|connection| !connection.is_closed()) {
            return Ok(connection.clone());
        }
        let connection = Connection::open(&self.socket, self.reply_timeout).await?;
        for rule in SIGNALS {
            connection.subscribe(rule).await?;
        }
        // systemd sends no signals without this.
        connection.call::<()>(manager_method("Subscribe"), &()).await?;
        Ok(kept.insert(Arc::new(connection)).clone())
    }

    async fn path(&self, unit: &str) -> Result<OwnedObjectPath, BusError> {
        self.connection().await?.call(manager_method("LoadUnit"), &unit).await
    }

    async fn properties(&self, path: &str, interface: &str) -> Result<Properties, BusError> {
        let method = Method { destination: SYSTEMD, path, interface: PROPERTIES, member: "GetAll" };
        Ok(Properties(self.connection().await?.call(method, &interface).await?))
    }

    async fn unit_properties(&self, unit: &str) -> Result<Properties, BusError> {
        self.properties(&self.path(unit).await?, UNIT).await
    }

    async fn read_state_once(&self, unit: &str) -> Result<UnitStatus, BusError> {
        let path = self.path(unit).await?;
        let mut common = self.properties(&path, UNIT).await?;
        let mut own = self.properties(&path, SERVICE).await?;
        let (_, load_error): (String, String) = common.get("LoadError");
        let [before, mut start, after] = START_PROPERTIES.map(|list| own.start_commands(list));
        let kind: String = own.get("Type");
        for command in &mut start {
            // A daemon has to run, also if its line has the prefix `-`.
            command.may_fail &= kind == "oneshot";
        }
        let commands = [before, start].concat();
        let start_programs = if own.has_own_files() { Vec::new() } else { unit_programs(&commands) };
        let is_dynamic: bool = own.get("DynamicUser");
        let is_name = |user: &String| !user.chars().all(|letter| letter.is_ascii_digit());
        let mut programs: Vec<String> =
            commands.into_iter().chain(after).map(|command| command.program).collect();
        let (stop, _) = own.commands("ExecStop");
        let (stop_post, has_failed_to_stop) = own.commands("ExecStopPost");
        programs.extend(stop.iter().chain(&stop_post).map(|command| command.program.clone()));
        let (codes, signals): (Vec<i32>, Vec<i32>) = own.get("RestartForceExitStatus");
        let restart: Option<String> = own.find("Restart");
        let mut traits = UnitTraits::default();
        traits.has_watchdog = own.time("WatchdogUSec").is_some_and(|interval| !interval.is_zero());
        traits.is_delegated = own.get("Delegate");
        Ok(UnitStatus {
            traits,
            unit: Unit {
                id: common.find("Id").unwrap_or_else(|| unit.to_owned()),
                loaded: common.get("LoadState"),
                load_error,
                active: common.get("ActiveState"),
                file: common.get("UnitFileState"),
                kind,
                remains: own.get("RemainAfterExit"),
                start_timeout: own.time("TimeoutStartUSec"),
                stop_timeout: own.time("TimeoutStopUSec"),
                has_job: common.has_job(),
                parts: common.get("ConsistsOf"),
                programs,
                is_managed: false,
            },
            slice: own.get("Slice"),
            cgroup: own.get("ControlGroup"),
            drop_ins: common.get("DropInPaths"),
            is_stale: common.get("NeedDaemonReload"),
            last_exit: describe_exit(&mut own),
            restarts: restart.is_some_and(|when| when != "no") || !codes.is_empty() || !signals.is_empty(),
            triggers: common.get("TriggeredBy"),
            started_by: common.started_by(),
            started_at: common.time("InactiveExitTimestamp").unwrap_or_default(),
            after: common.get("After"),
            user: own.find("User").filter(|user| !is_dynamic && is_name(user)),
            start_programs,
            stop_commands: StopCommands { stop, stop_post },
            has_failed_to_stop,
        })
    }

    /// Reads a unit's current state.
    pub(super) async fn read_state(&self, unit: &str) -> Result<UnitStatus, BusError> {
        retried(|| self.read_state_once(unit)).await
    }

    /// The cgroup under which systemd creates its units' cgroups.
    pub(super) async fn cgroup(&self) -> Result<String, BusError> {
        Ok(self.properties(ROOT, MANAGER).await?.get("ControlGroup"))
    }

    /// The units that start at boot and would start this one: itself, a unit that wants it, a socket or a
    /// timer.
    pub(super) async fn started_at_boot_by(&self, unit: &str) -> Result<Vec<String>, BusError> {
        let mut seen = BTreeSet::from([unit.to_owned()]);
        let mut next = VecDeque::from([unit.to_owned()]);
        let mut found = Vec::new();
        while let Some(name) = next.pop_front() {
            let by = self.unit_properties(&name).await?.started_by();
            if by.iter().any(|one| one.ends_with(".target")) {
                found.push(name);
            }
            for one in by.into_iter().filter(|one| !one.ends_with(".target")) {
                if seen.len() < MAX_UNITS_SEARCHED && seen.insert(one.clone()) {
                    next.push_back(one);
                }
            }
        }
        Ok(found)
    }

    /// The first service that runs, and that systemd would stop together with `unit`.
    pub(super) async fn running_dependent(&self, unit: &str) -> Result<Option<String>, BusError> {
        let mut own = self.unit_properties(unit).await?;
        let dependents = STOPPED_WITH_PROPERTIES.map(|list| own.get::<Vec<String>>(list)).concat();
        for name in dependents.into_iter().filter(|name| name.ends_with(".service")) {
            let state: String = self.unit_properties(&name).await?.get("ActiveState");
            if !["inactive", "failed"].contains(&state.as_str()) {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// The first of `units` that is `earlier` itself or ordered after it, directly or not.
    pub(super) async fn first_after(
        &self,
        earlier: &str,
        units: &[String],
    ) -> Result<Option<String>, BusError> {
        let mut seen = BTreeSet::from([earlier.to_owned()]);
        let mut next = VecDeque::from([earlier.to_owned()]);
        while let Some(name) = next.pop_front() {
            if units.contains(&name) {
                return Ok(Some(name));
            }
            let later: Vec<String> = retried(|| self.unit_properties(&name)).await?.get("Before");
            for one in later {
                if seen.len() < MAX_UNITS_SEARCHED && seen.insert(one.clone()) {
                    next.push_back(one);
                }
            }
        }
        Ok(None)
    }

    /// Waits for a `daemon-reload` that begins after this call. Concurrent callers share one.
    pub(super) async fn reload(&self) -> Result<(), BusError> {
        let begun_before = self.reloads_begun.load(Ordering::SeqCst);
        let mut last = self.last_reload.lock().await;
        if *last <= begun_before {
            sleep(RELOAD_DELAY).await;
            let number = self.reloads_begun.fetch_add(1, Ordering::SeqCst) + 1;
            retried(|| self.reload_once()).await?;
            *last = number;
        }
        Ok(())
    }

    async fn reload_once(&self) -> Result<(), BusError> {
        self.connection().await?.call(manager_method("Reload"), &()).await
    }

    /// Starts or stops a unit and waits for the job. Returns systemd's result: `done`, `failed`, `timeout`,
    /// `dependency` and so on. Idempotent.
    pub(super) async fn run_job(&self, verb: Verb, unit: &str) -> Result<String, BusError> {
        retried(|| self.run_job_once(verb, unit)).await
    }

    /// Queues a stop job without waiting for it.
    pub(super) async fn queue_stop(&self, unit: &str) -> Result<(), BusError> {
        retried(|| self.queue_stop_once(unit, "replace")).await.map(drop)
    }

    /// Lets the unit's stop job run without waiting for the units that are ordered after it.
    pub(super) async fn stop_out_of_order(&self, unit: &str) -> Result<(), BusError> {
        retried(|| self.queue_stop_once(unit, "ignore-dependencies")).await.map(drop)
    }

    async fn queue_stop_once(&self, unit: &str, mode: &str) -> Result<OwnedObjectPath, BusError> {
        self.connection().await?.call(manager_method("StopUnit"), &(unit, mode)).await
    }

    async fn run_job_once(&self, verb: Verb, unit: &str) -> Result<String, BusError> {
        let method = match verb {
            Verb::Start => "StartUnit",
            Verb::Stop => "StopUnit",
        };
        let connection = self.connection().await?;
        // Subscribe first: a quick job ends before its path arrives.
        let mut signals = connection.signals()?;
        let path: OwnedObjectPath = connection.call(manager_method(method), &(unit, "replace")).await?;
        loop {
            let removed = async {
                loop {
                    let signal = signals.next().await?;
                    if signal.header().member().is_some_and(|member| member == "JobRemoved")
                        && let Ok((_, job, _, result)) =
                            signal.body().deserialize::<(u32, ObjectPath<'_>, &str, String)>()
                        && job == *path
                    {
                        return Ok(result);
                    }
                }
            };
            if let Ok(result) = timeout(POLL_INTERVAL, removed).await {
                return result;
            }
            if !self.has_job(unit).await? {
                return Ok(RESULT_UNSEEN.to_owned());
            }
        }
    }

    pub(super) async fn has_job(&self, unit: &str) -> Result<bool, BusError> {
        Ok(self.unit_properties(unit).await?.has_job())
    }

    /// Whether a socket, timer or path can start its service, now or once its queued job has run.
    pub(super) async fn is_armed(&self, trigger: &str) -> Result<bool, BusError> {
        let mut seen = retried(|| self.unit_properties(trigger)).await?;
        Ok(match seen.get::<String>("ActiveState").as_str() {
            "inactive" | "failed" => seen.has_job(),
            "activating" => true,
            "deactivating" => false,
            _ => !seen.has_job(),
        })
    }

    /// Waits for a running unit to stop, and describes its exit. A restart is no exit. Until then, `observe` gets
    /// each state that is read: at once, after each change, and at an interval.
    pub(super) async fn wait_for_exit(&self, unit: &str, mut observe: impl FnMut(&UnitStatus)) -> String {
        loop {
            // Without an answer, the unit counts as running.
            if let Ok(how) = self.wait_for_exit_once(unit, &mut observe).await {
                return how;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn wait_for_exit_once(
        &self,
        unit: &str,
        observe: &mut impl FnMut(&UnitStatus),
    ) -> Result<String, BusError> {
        let connection = self.connection().await?;
        let mut signals = connection.signals()?;
        let path = self.path(unit).await?;
        loop {
            let seen = self.read_state_once(unit).await?;
            if seen.unit.activity() == Activity::Stopped {
                return Ok(seen.last_exit);
            }
            observe(&seen);
            let changed = async {
                while signals.next().await?.header().path() != Some(&*path) {}
                Ok::<_, BusError>(())
            };
            // A timeout also triggers a poll.
            timeout(POLL_INTERVAL, changed).await.unwrap_or(Ok(()))?;
        }
    }
}

/// The result of a job whose completion signal was missed.
const RESULT_UNSEEN: &str = "unseen";

fn manager_method(member: &str) -> Method<'_> {
    Method { destination: SYSTEMD, path: ROOT, interface: MANAGER, member }
}

/// Repeats an unanswered call for as long as systemd may need to come back.
async fn retried<T, Call>(call: impl Fn() -> Call) -> Result<T, BusError>
where
    Call: Future<Output = Result<T, BusError>>,
{
    let mut retrier = Retrier::default();
    loop {
        let outcome = call().await;
        if let Some(outcome) = retrier.outcome_or_retry(outcome).await {
            return outcome;
        }
    }
}

#[derive(Debug, Default)]
struct Retrier {
    last_attempt: Option<Instant>,
    deadline: Option<Instant>,
}

impl Retrier {
    /// The final outcome, or `None` after a pause if the call should be retried.
    async fn outcome_or_retry<T>(&mut self, outcome: Result<T, BusError>) -> Option<Result<T, BusError>> {
        let Err(BusError::NoAnswer(_)) = &outcome else { return Some(outcome) };
        let now = Instant::now();
        // The first failure after a long time starts a new retry period.
        let is_new = self.last_attempt.is_none_or(|asked| now - asked > RETRY_PERIOD);
        let ends = if is_new { now + RETRY_PERIOD } else { self.deadline.unwrap_or(now) };
        self.deadline = Some(ends);
        if now >= ends {
            return Some(outcome);
        }
        sleep(RETRY_INTERVAL).await;
        self.last_attempt = Some(Instant::now());
        None
    }
}

fn describe_exit(service: &mut Properties) -> String {
    let status: i32 = service.get("ExecMainStatus");
    match service.get::<String>("Result").as_str() {
        "" | "success" => "it ended".to_owned(),
        "exit-code" => format!("it ended with exit code {status}"),
        "signal" | "core-dump" => format!("it was ended by signal {status}"),
        other => format!("it ended ({other})"),
    }
}

/// An object's properties. Reading one removes it.
#[derive(Debug)]
struct Properties(HashMap<String, OwnedVariant>);

impl Properties {
    fn find<T: TryFrom<OwnedVariant>>(&mut self, name: &str) -> Option<T> {
        self.0.remove(name)?.try_into().ok()
    }

    /// The default for a property that this systemd lacks.
    fn get<T: TryFrom<OwnedVariant> + Default>(&mut self, name: &str) -> T {
        self.find(name).unwrap_or_default()
    }

    fn has_job(&mut self) -> bool {
        let (job, _): (u32, OwnedObjectPath) = self.get("Job");
        job != 0
    }

    /// Whether a service sees other files than the rest of the server does.
    fn has_own_files(&mut self) -> bool {
        let mounts = ["BindPaths", "BindReadOnlyPaths", "MountImages", "ExtensionImages"];
        ["RootDirectory", "RootImage"].iter().any(|root| !self.get::<String>(root).is_empty())
            || mounts.iter().any(|list| !self.get::<Vec<(String,)>>(list).is_empty())
    }

    fn started_by(&mut self) -> Vec<String> {
        STARTED_BY_PROPERTIES.iter().flat_map(|of| self.get::<Vec<String>>(of)).collect()
    }

    fn start_commands(&mut self, list: &str) -> Vec<UnitCommand> {
        let runs: Vec<(String, Vec<String>, bool)> = self.get(list);
        runs.into_iter()
            .map(|(program, arguments, may_fail)| UnitCommand { program, arguments, may_fail })
            .collect()
    }

    /// The unit's own commands in a list, and whether one that the drop-in adds to that list has failed.
    fn commands(&mut self, list: &str) -> (Vec<StopCommand>, bool) {
        let runs: Vec<CommandRun> = self.get(list);
        let has_failed = runs.iter().any(|(_, arguments, .., status)| is_added(arguments) && *status != 0);
        // Older versions of systemd lack this property.
        let extended: Vec<(String, Vec<String>, Vec<String>)> = self.get(&format!("{list}Ex"));
        let mut flags = extended.into_iter().map(|(.., flags)| flags);
        let commands = runs.into_iter().map(|(program, arguments, may_fail, ..)| StopCommand {
            program,
            arguments,
            may_fail,
            flags: flags.next(),
        });
        (commands.filter(|command| !is_added(&command.arguments)).collect(), has_failed)
    }

    /// `None` for infinity.
    fn time(&mut self, name: &str) -> Option<Duration> {
        self.find(name).filter(|micros| *micros != u64::MAX).map(Duration::from_micros)
    }
}
