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
            jobs: Jobs::default(),
            job: 0,
        }
    }
}

#[derive(Debug, Default)]
struct State {
    units: BTreeMap<String, Unit>,
    /// The drop-ins as of the last reload.
    read: BTreeMap<PathBuf, String>,
    /// The requested jobs, each with the drop-in in effect.
    asked: Vec<(String, String)>,
    jobs: u32,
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

    /// Drains the requested jobs, each with the drop-in in effect.
    pub(super) fn asked(&self) -> Vec<(String, String)> {
        std::mem::take(&mut self.state.lock().unwrap().asked)
    }

    pub(super) fn drop_in(&self, name: &str) -> Option<String> {
        fs::read_to_string(drop_in(&self.dir, name)).ok()
    }

    /// Simulates a crash of the unit.
    pub(super) async fn end(&self, name: &str) {
        self.state.lock().unwrap().units.get_mut(name).unwrap().active = "failed";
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

fn drop_in(dir: &Path, name: &str) -> PathBuf {
    dir.join("units").join(format!("{name}.d/50-tasuki.conf"))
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
                let missing = Unit { loaded: "not-found", ..Unit::default() };
                self.state.lock().unwrap().units.entry(name.clone()).or_insert(missing);
                self.reply(message, &path_of(&name)).await;
            }
            "GetAll" => {
                let values = self.values(head.path().unwrap(), body.deserialize().unwrap());
                self.reply(message, &values).await;
            }
            "Reload" => {
                let mut read = BTreeMap::new();
                let names: Vec<String> = self.state.lock().unwrap().units.keys().cloned().collect();
                for path in names.iter().map(|name| drop_in(&self.dir, name)) {
                    read.extend(fs::read_to_string(&path).ok().map(|text| (path, text)));
                }
                self.state.lock().unwrap().read = read;
                self.reply(message, &()).await;
            }
            verb @ ("StartUnit" | "StopUnit") => {
                let (name, mode): (&str, &str) = body.deserialize().unwrap();
                assert_eq!(mode, "replace");
                self.job(message, verb, name).await;
            }
            _ => self.reply(message, &()).await,
        }
    }

    async fn job(&self, message: &Message, member: &str, name: &str) {
        let (job, how) = {
            let mut state = self.state.lock().unwrap();
            let held = state.read.get(&drop_in(&self.dir, name)).cloned().unwrap_or_default();
            state.asked.push((member.to_owned(), held));
            state.jobs += 1;
            let job = state.jobs;
            let unit = state.units.get_mut(name).unwrap();
            let how = unit.jobs;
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
            return BTreeMap::from([
                ("Type", unit.kind.into()),
                ("RemainAfterExit", false.into()),
                ("TimeoutStartUSec", 90_000_000_u64.into()),
                ("TimeoutStopUSec", u64::MAX.into()),
                ("Slice", "system.slice".into()),
                ("ControlGroup", "".into()),
                ("Result", "exit-code".into()),
                ("ExecMainStatus", 3_i32.into()),
            ]);
        }
        let file = drop_in(&self.dir, name);
        let read = state.read.get(&file);
        let held: Vec<&str> = read.and(file.to_str()).into_iter().collect();
        BTreeMap::from([
            ("Id", name.clone().into()),
            ("LoadState", unit.loaded.into()),
            ("ActiveState", unit.active.into()),
            ("UnitFileState", unit.file.into()),
            ("WantedBy", texts(&unit.wanted_by)),
            ("TriggeredBy", texts(&unit.triggered_by)),
            ("DropInPaths", texts(&held)),
            ("NeedDaemonReload", (fs::read_to_string(&file).ok().as_ref() != read).into()),
            ("Job", Variant::new((unit.job, job_path(unit.job)))),
        ])
    }
}
