//! A fake systemd on a private bus, with scripted units.

#![allow(clippy::unwrap_used)]

use std::{
    collections::BTreeMap,
    fs,
    io::{BufRead as _, BufReader},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex},
    time::Duration,
};

use serde::Serialize;
use tasuki_core::types::OWN_UNIT;
use tokio::task::JoinHandle;
use tokio_stream::StreamExt as _;
use zbus::{
    Connection, DynamicType, Message, MessageStream, ObjectPath, Variant, connection::Builder,
    message::Type as Kind,
};

const ROOT: &str = "/org/freedesktop/systemd1";
/// More signals than a connection queues for a subscriber that does not read them.
const OTHERS: u32 = 100;

const BUS: &str = r#"<busconfig>
  <listen>unix:path=PLACE</listen>
  <auth>EXTERNAL</auth>
  <policy context="default">
    <allow send_destination="*" eavesdrop="true"/><allow eavesdrop="true"/><allow own="*"/>
  </policy>
</busconfig>"#;

/// How a unit's jobs complete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Jobs {
    /// Before the reply, as quick jobs do.
    #[default]
    AtOnce,
    /// A while after the reply.
    Late,
    /// Without a signal.
    Untold,
    /// A start never completes.
    Never,
    /// With this result, leaving the unit unchanged.
    With(&'static str),
    /// The first request gets no reply.
    FirstUnanswered,
}

/// A unit's configuration and state.
#[derive(Clone, Debug)]
pub(super) struct Unit {
    pub(super) loaded: &'static str,
    pub(super) active: &'static str,
    pub(super) file: &'static str,
    pub(super) kind: &'static str,
    pub(super) wanted_by: Vec<&'static str>,
    pub(super) triggered_by: Vec<&'static str>,
    /// A trigger that fires just before its stop, so that the service's start activates these units.
    pub(super) revives: Vec<&'static str>,
    pub(super) consists_of: Vec<&'static str>,
    pub(super) before: Vec<&'static str>,
    pub(super) after: Vec<&'static str>,
    /// The program of its ExecStart=.
    pub(super) program: &'static str,
    /// The words of each ExecStartPre=, and whether it has the prefix `-`.
    pub(super) preparations: Vec<(Vec<&'static str>, bool)>,
    /// The last argument of its ExecStopPost=, and that command's exit code.
    pub(super) last_command: (&'static str, i32),
    /// When it was started, in microseconds since the Unix epoch.
    pub(super) started_at: u64,
    /// No other unit refers to it, so it is unloaded while it is inactive.
    pub(super) is_collected: bool,
    pub(super) jobs: Jobs,
    pub(super) job: u32,
}

impl Default for Unit {
    fn default() -> Self {
        Self {
            loaded: "loaded",
            active: "inactive",
            file: "disabled",
            kind: "notify",
            wanted_by: Vec::new(),
            triggered_by: Vec::new(),
            revives: Vec::new(),
            consists_of: Vec::new(),
            before: Vec::new(),
            after: Vec::new(),
            program: "/usr/sbin/daemon",
            preparations: Vec::new(),
            last_command: ("", 0),
            started_at: 0,
            is_collected: false,
            jobs: Jobs::default(),
            job: 0,
        }
    }
}

/// A unit's drop-ins, in the order in which they apply.
type DropIns = BTreeMap<PathBuf, String>;

#[derive(Debug, Default)]
struct State {
    units: BTreeMap<String, Unit>,
    /// Each unit's drop-ins as of its last load.
    read: BTreeMap<String, DropIns>,
    /// The requested jobs, as method and unit, each with the drop-ins in effect.
    asked: Vec<(String, String)>,
    /// The units whose stop jobs wait for Tasuki's.
    blocked: Vec<String>,
    jobs: u32,
    reloads: u32,
}

impl State {
    fn in_effect(&self, name: &str) -> String {
        self.read.get(name).into_iter().flat_map(BTreeMap::values).map(String::as_str).collect()
    }

    fn waits_for_tasuki(&self, name: &str) -> bool {
        self.units.get(OWN_UNIT).is_some_and(|own| own.job != 0)
            && self.in_effect(name).contains("Before=tasuki.service")
    }
}

pub(super) struct Mock {
    dir: PathBuf,
    daemon: Child,
    connection: Connection,
    state: Arc<Mutex<State>>,
    answers: JoinHandle<()>,
}

impl Drop for Mock {
    fn drop(&mut self) {
        self.answers.abort();
        self.daemon.kill().unwrap();
        self.daemon.wait().unwrap();
    }
}

impl Mock {
    /// Puts the socket and units under `dir`. Prints a note and returns `None` if there is no
    /// `dbus-daemon`.
    pub(super) async fn start(dir: &Path) -> Option<Self> {
        let file = dir.join("bus.conf");
        fs::write(&file, BUS.replace("PLACE", dir.join("bus").to_str().unwrap())).unwrap();
        fs::create_dir_all(dir.join("units")).unwrap();
        let mut command = Command::new("dbus-daemon");
        command.arg("--nofork").arg("--print-address").arg("--config-file").arg(&file);
        let Ok(mut daemon) = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn() else {
            eprintln!("skipped, because there is no dbus-daemon");
            return None;
        };
        let mut listens = String::new();
        BufReader::new(daemon.stdout.take().unwrap()).read_line(&mut listens).unwrap();
        let stream = UnixStream::connect(socket(dir)).unwrap();
        let connection = Builder::unix_stream(stream).build().await.unwrap();
        let mut calls = MessageStream::from(&connection);
        connection.request_name("org.freedesktop.systemd1").await.unwrap();
        let state = Arc::new(Mutex::new(State::default()));
        let systemd = Answering { dir: dir.to_owned(), connection: connection.clone(), state: state.clone() };
        let answers = tokio::spawn(async move {
            while let Some(Ok(message)) = calls.next().await {
                if message.message_type() == Kind::MethodCall {
                    systemd.answer(&message).await;
                }
            }
        });
        Some(Self { dir: dir.to_owned(), daemon, connection, state, answers })
    }

    pub(super) fn set(&self, name: &str, unit: Unit) {
        self.state.lock().unwrap().units.insert(name.to_owned(), unit);
    }

    /// Drains the requested jobs, as method and unit, each with the drop-ins in effect.
    pub(super) fn asked(&self) -> Vec<(String, String)> {
        std::mem::take(&mut self.state.lock().unwrap().asked)
    }

    /// Drains the requested jobs, as method and unit.
    pub(super) fn jobs(&self) -> Vec<String> {
        self.asked().into_iter().map(|(job, _)| job).collect()
    }

    /// The number of reloads since the last call.
    pub(super) fn reloads(&self) -> u32 {
        std::mem::take(&mut self.state.lock().unwrap().reloads)
    }

    /// The unit's drop-ins as systemd has loaded them.
    pub(super) fn in_effect(&self, name: &str) -> String {
        self.state.lock().unwrap().in_effect(name)
    }

    /// The names of the unit's drop-in files.
    pub(super) fn drop_ins(&self, name: &str) -> Vec<String> {
        let files = drop_ins(&self.dir, name).into_keys();
        files.map(|path| path.file_name().unwrap().to_str().unwrap().to_owned()).collect()
    }

    /// Adds a drop-in file and loads it.
    pub(super) fn add_drop_in(&self, name: &str, file: &str, text: &str) {
        let dir = self.dir.join(format!("units/{name}.d"));
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join(file), text).unwrap();
        self.state.lock().unwrap().read.insert(name.to_owned(), drop_ins(&self.dir, name));
    }

    /// Simulates a crash of the unit.
    pub(super) async fn end(&self, name: &str) {
        self.change(name, "failed", 0).await;
    }

    /// Changes the unit's state and job, and signals that.
    pub(super) async fn change(&self, name: &str, active: &'static str, job: u32) {
        {
            let mut state = self.state.lock().unwrap();
            let unit = state.units.get_mut(name).unwrap();
            (unit.active, unit.job) = (active, job);
        }
        let changed =
            ("org.freedesktop.systemd1.Unit", BTreeMap::<&str, Variant<'_>>::new(), ["ActiveState"]);
        signal(
            &self.connection,
            path_of(name),
            "org.freedesktop.DBus.Properties",
            "PropertiesChanged",
            &changed,
        )
        .await;
    }
}

async fn signal(
    connection: &Connection,
    path: ObjectPath<'_>,
    interface: &str,
    member: &str,
    body: &(impl Serialize + DynamicType + Sync),
) {
    connection.emit_signal(None::<&str>, path, interface, member, body).await.unwrap();
}

pub(super) fn socket(dir: &Path) -> PathBuf {
    dir.join("bus")
}

fn drop_ins(dir: &Path, name: &str) -> DropIns {
    let files = fs::read_dir(dir.join(format!("units/{name}.d"))).into_iter().flatten();
    files
        .map(|file| file.unwrap().path())
        .map(|path| (path.clone(), fs::read_to_string(path).unwrap()))
        .collect()
}

fn path_of(name: &str) -> ObjectPath<'static> {
    let letters = name.bytes().map(|letter| match letter {
        b'a'..=b'z' | b'0'..=b'9' => char::from(letter).to_string(),
        other => format!("_{other:02x}"),
    });
    format!("{ROOT}/unit/{}", letters.collect::<String>()).try_into().unwrap()
}

fn job_path(job: u32) -> ObjectPath<'static> {
    let path = if job == 0 { "/".to_owned() } else { format!("{ROOT}/job/{job}") };
    path.try_into().unwrap()
}

struct Answering {
    dir: PathBuf,
    connection: Connection,
    state: Arc<Mutex<State>>,
}

impl Answering {
    async fn reply(&self, to: &Message, body: &(impl Serialize + DynamicType + Sync)) {
        self.connection.reply(&to.header(), body).await.unwrap();
    }

    async fn answer(&self, message: &Message) {
        let (head, body) = (message.header(), message.body());
        match head.member().unwrap().as_str() {
            "LoadUnit" => {
                let name: String = body.deserialize().unwrap();
                self.load(&name);
                self.reply(message, &path_of(&name)).await;
            }
            "GetAll" => {
                let values = self.values(head.path().unwrap(), body.deserialize().unwrap());
                self.reply(message, &values).await;
            }
            "Reload" => {
                let unblocked = self.reload();
                self.reply(message, &()).await;
                for (job, name) in unblocked {
                    self.removed(job, &name, "done").await;
                }
            }
            verb @ ("StartUnit" | "StopUnit") => {
                let (name, mode): (&str, &str) = body.deserialize().unwrap();
                assert_eq!(mode, "replace");
                self.job(message, verb, name).await;
            }
            _ => self.reply(message, &()).await,
        }
    }

    fn load(&self, name: &str) {
        let mut state = self.state.lock().unwrap();
        let missing = Unit { loaded: "not-found", ..Unit::default() };
        let unit = state.units.entry(name.to_owned()).or_insert(missing);
        if unit.is_collected && unit.active == "inactive" {
            state.read.insert(name.to_owned(), drop_ins(&self.dir, name));
        }
    }

    /// Returns the stop jobs that could complete.
    fn reload(&self) -> Vec<(u32, String)> {
        let mut state = self.state.lock().unwrap();
        state.reloads += 1;
        state.read = state.units.keys().map(|name| (name.clone(), drop_ins(&self.dir, name))).collect();
        let mut done = Vec::new();
        for name in std::mem::take(&mut state.blocked) {
            if state.waits_for_tasuki(&name) {
                state.blocked.push(name);
            } else {
                let unit = state.units.get_mut(&name).unwrap();
                unit.active = "inactive";
                done.push((std::mem::take(&mut unit.job), name));
            }
        }
        done
    }

    async fn job(&self, message: &Message, member: &str, name: &str) {
        let (job, how) = {
            let mut state = self.state.lock().unwrap();
            let held = state.in_effect(name);
            state.asked.push((format!("{member} {name}"), held));
            state.jobs += 1;
            let job = state.jobs;
            let is_blocked = member == "StopUnit" && state.waits_for_tasuki(name);
            if is_blocked {
                state.blocked.push(name.to_owned());
            }
            for revived in state.units[name].revives.clone() {
                state.units.get_mut(revived).unwrap().active = "active";
            }
            let unit = state.units.get_mut(name).unwrap();
            let how = match unit.jobs {
                _ if is_blocked => Jobs::Never,
                Jobs::Never if member == "StopUnit" => Jobs::AtOnce,
                how => how,
            };
            if how == Jobs::FirstUnanswered {
                unit.jobs = Jobs::AtOnce;
                return;
            }
            unit.job = job;
            (job, how)
        };
        let done = if member == "StartUnit" { "active" } else { "inactive" };
        let end = |active: Option<&'static str>| {
            let mut state = self.state.lock().unwrap();
            let unit = state.units.get_mut(name).unwrap();
            unit.job = 0;
            unit.active = active.unwrap_or(unit.active);
        };
        match how {
            Jobs::AtOnce => {
                end(Some(done));
                // Unrelated jobs complete all the time.
                for other in 1..=OTHERS {
                    self.removed(job + 1000 * other, "other.service", "failed").await;
                }
                self.removed(job, name, "done").await;
                self.reply(message, &job_path(job)).await;
            }
            Jobs::With(result) => {
                end(None);
                self.reply(message, &job_path(job)).await;
                self.removed(job, name, result).await;
            }
            Jobs::Late => {
                self.reply(message, &job_path(job)).await;
                tokio::time::sleep(Duration::from_millis(300)).await;
                end(Some(done));
                self.removed(job, name, "done").await;
            }
            Jobs::Untold => {
                end(Some(done));
                self.reply(message, &job_path(job)).await;
            }
            Jobs::Never => self.reply(message, &job_path(job)).await,
            Jobs::FirstUnanswered => unreachable!("answered above"),
        }
    }

    async fn removed(&self, job: u32, name: &str, result: &str) {
        let path = ROOT.try_into().unwrap();
        let body = (job, job_path(job), name, result);
        signal(&self.connection, path, "org.freedesktop.systemd1.Manager", "JobRemoved", &body).await;
    }

    fn values(&self, path: &ObjectPath<'_>, interface: &str) -> BTreeMap<&'static str, Variant<'static>> {
        let state = self.state.lock().unwrap();
        let texts = |all: &[&str]| Variant::new(all.iter().map(ToString::to_string).collect::<Vec<_>>());
        if *path == ROOT {
            return BTreeMap::from([("ControlGroup", "".into())]);
        }
        let (name, unit) = state.units.iter().find(|(name, _)| path_of(name) == *path).unwrap();
        if interface.ends_with(".Service") {
            let settings = state.in_effect(name);
            let last = |key: &str| settings.lines().rev().find_map(|line| line.strip_prefix(key));
            let forced: Vec<i32> =
                last("RestartForceExitStatus=").and_then(|code| code.parse().ok()).into_iter().collect();
            let command = (unit.program.to_owned(), vec![unit.program.to_owned()], false);
            let preparations =
                unit.preparations.iter().map(|(words, may_fail)| (words[0], words.clone(), *may_fail));
            let (argument, code) = unit.last_command;
            let run = |arguments, code: i32| {
                Variant::new(vec![(
                    unit.program,
                    arguments,
                    false,
                    1_u64,
                    1_u64,
                    2_u64,
                    2_u64,
                    99_u32,
                    1_i32,
                    code,
                )])
            };
            return BTreeMap::from([
                ("ExecStop", run(vec!["name", "halt"], 0)),
                ("ExecStopPost", run(vec![argument], code)),
                ("Restart", last("Restart=").unwrap_or("always").to_owned().into()),
                ("RestartForceExitStatus", Variant::new((forced, Vec::<i32>::new()))),
                ("ExecStartPre", Variant::new(preparations.collect::<Vec<_>>())),
                ("ExecStart", Variant::new(vec![command])),
                ("Type", unit.kind.into()),
                ("RemainAfterExit", (unit.program == "/bin/true").into()),
                ("TimeoutStartUSec", 90_000_000_u64.into()),
                ("TimeoutStopUSec", u64::MAX.into()),
                ("Slice", "system.slice".into()),
                ("ControlGroup", "".into()),
                ("Result", "exit-code".into()),
                ("ExecMainStatus", 3_i32.into()),
            ]);
        }
        let read = state.read.get(name).cloned().unwrap_or_default();
        let held: Vec<&str> = read.keys().map(|path| path.to_str().unwrap()).collect();
        BTreeMap::from([
            ("Id", name.clone().into()),
            ("LoadState", unit.loaded.into()),
            ("ActiveState", unit.active.into()),
            ("UnitFileState", unit.file.into()),
            ("WantedBy", texts(&unit.wanted_by)),
            ("TriggeredBy", texts(&unit.triggered_by)),
            ("DropInPaths", texts(&held)),
            ("NeedDaemonReload", (drop_ins(&self.dir, name) != read).into()),
            ("ConsistsOf", texts(&unit.consists_of)),
            ("Before", texts(&unit.before)),
            ("After", texts(&unit.after)),
            ("InactiveExitTimestamp", unit.started_at.into()),
            ("Job", Variant::new((unit.job, job_path(unit.job)))),
        ])
    }
}
