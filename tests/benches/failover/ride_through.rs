//! The ride-through table: for each disturbance, whether the process and an open TCP session survive, and how
//! long a client waits. Every cell is one measurement on a new cluster with default settings.

use std::{
    io,
    net::SocketAddr,
    thread,
    time::{Duration, Instant},
};

use tasuki_tests::{
    client::{Client, Pace},
    hosts::{
        Cluster, ClusterOptions, LIMIT, SERVERS, await_some, baselines, floating,
        mirrored::MirroredCluster,
        postgres::programs as postgres_programs,
        session::{EchoService, Session},
        stores::StallableStores,
        witness::Witness,
    },
    network::{Lab, Network},
    numbers::ms,
};

use crate::{
    peers::{self, PeerCluster},
    postgres,
};

/// The time that a new cluster serves before it is disturbed, so that its start does not count as an outage.
const CALM: Duration = Duration::from_secs(3);
/// The observation after the first answer. Pacemaker may react only once the disturbance is over.
const AFTERMATH: Duration = Duration::from_secs(10);
/// Covers TCP's backoff after the longest disturbance.
const SESSION_LIMIT: Duration = Duration::from_secs(60);
/// Every connection costs PostgreSQL a process and a commit.
const POSTGRES_PACE: Pace = Pace { every: Duration::from_millis(50), patience: Duration::from_millis(500) };

#[derive(Clone, Copy)]
enum Disturbance {
    SwitchesAway(Duration),
    OthersAway(Duration),
    StoresStall(Duration),
    Paused(Duration),
    CutOff(Duration),
    PowerLost,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Workload {
    Stateless,
    PostgresOnMirror,
}

struct Row {
    id: &'static str,
    disturbance: Disturbance,
    workload: Workload,
}

const ROWS: [Row; 10] = {
    use Disturbance::{CutOff, OthersAway, Paused, PowerLost, StoresStall, SwitchesAway};
    use Workload::{PostgresOnMirror, Stateless};
    const fn row(id: &'static str, disturbance: Disturbance, workload: Workload) -> Row {
        Row { id, disturbance, workload }
    }
    [
        row("switches-0.3s", SwitchesAway(Duration::from_millis(300)), Stateless),
        row("switches-2s", SwitchesAway(Duration::from_secs(2)), Stateless),
        row("switches-30s", SwitchesAway(Duration::from_secs(30)), Stateless),
        row("two-away", OthersAway(Duration::from_secs(10)), Stateless),
        row("stores-3s", StoresStall(Duration::from_secs(3)), Stateless),
        row("stores-30s", StoresStall(Duration::from_secs(30)), Stateless),
        row("postgres-paused", Paused(Duration::from_secs(2)), PostgresOnMirror),
        row("postgres-cut", CutOff(Duration::from_secs(2)), PostgresOnMirror),
        row("lost", PowerLost, Stateless),
        row("postgres-lost", PowerLost, PostgresOnMirror),
    ]
};

impl Row {
    fn title(&self) -> String {
        let disturbance = match self.disturbance {
            Disturbance::SwitchesAway(time) => format!("all switches away for {time:?}"),
            Disturbance::OthersAway(time) => format!("two of three servers away for {time:?}"),
            Disturbance::StoresStall(time) => format!("all stores stall for {time:?}, during a write"),
            Disturbance::Paused(time) => format!("active server paused for {time:?}"),
            Disturbance::CutOff(time) => format!("active server cut off for {time:?}"),
            Disturbance::PowerLost => "active server lost".to_owned(),
        };
        match self.workload {
            Workload::Stateless => disturbance,
            Workload::PostgresOnMirror => format!("{disturbance}, PostgreSQL on a mirror"),
        }
    }

    fn target(&self) -> String {
        let survive = |wait: Duration| format!("survive, {} ms", wait.as_millis());
        match (self.disturbance, self.workload) {
            (Disturbance::SwitchesAway(time) | Disturbance::Paused(time) | Disturbance::CutOff(time), _) => {
                survive(time + Duration::from_millis(500))
            }
            (Disturbance::OthersAway(time), _) => survive(time + Duration::from_secs(1)),
            (Disturbance::StoresStall(_), _) => "survive, no wait".to_owned(),
            (Disturbance::PowerLost, Workload::Stateless) => "move, 600 ms".to_owned(),
            (Disturbance::PowerLost, Workload::PostgresOnMirror) => "move, 3600 ms + recovery".to_owned(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Manager {
    Tasuki,
    Pacemaker { totem: &'static str },
    Keepalived,
}

const COLUMNS: [(&str, Manager); 4] = [
    ("tasuki", Manager::Tasuki),
    ("pacemaker", Manager::Pacemaker { totem: "" }),
    ("pacemaker-tuned", Manager::Pacemaker { totem: peers::TUNED_TOTEM }),
    ("keepalived", Manager::Keepalived),
];

/// Each word selects a column by its name, or rows by the start of their ids. No such word selects all.
pub fn print(words: &[String]) -> io::Result<()> {
    let (names, prefixes): (Vec<&str>, Vec<&str>) =
        words.iter().map(String::as_str).partition(|word| COLUMNS.iter().any(|column| column.0 == *word));
    if let Some(word) = prefixes.iter().find(|word| !ROWS.iter().any(|row| row.id.starts_with(**word))) {
        let (rows, columns) = (ROWS.map(|row| row.id), COLUMNS.map(|column| column.0));
        return Err(io::Error::other(format!(
            "{word:?} is none of the rows {rows:?} or columns {columns:?}"
        )));
    }
    println!("\n### Process, open TCP session, and the longest wait of a client with new connections\n");
    if let Some(why) = EchoService::impossible() {
        println!("skipped, because {why}");
        return Ok(());
    }
    let columns: Vec<_> =
        COLUMNS.into_iter().filter(|column| names.is_empty() || names.contains(&column.0)).collect();
    let heads: Vec<&str> = columns.iter().map(|column| column.0).collect();
    println!("| disturbance | target | {} |\n|---|---|{}", heads.join(" | "), "---|".repeat(heads.len()));
    for row in ROWS {
        if !prefixes.is_empty() && !prefixes.iter().any(|prefix| row.id.starts_with(*prefix)) {
            continue;
        }
        let measured = columns.iter().map(|(name, manager)| {
            cell(&row, *manager).unwrap_or_else(|error| {
                eprintln!("BROKEN: {}, {name}: {error}", row.id);
                format!("broken: {}", error.to_string().lines().next().unwrap_or_default())
            })
        });
        let cells: Vec<String> = measured.collect();
        println!("| {} | {} | {} |", row.title(), row.target(), cells.join(" | "));
    }
    println!(
        "\nPacemaker runs without fencing, and nothing is written to it during a stall; tuned means `{}`. Under \
         keepalived the service runs on every server.",
        peers::TUNED_TOTEM.replace('\n', ", ")
    );
    Ok(())
}

fn cell(row: &Row, manager: Manager) -> io::Result<String> {
    let stalls = matches!(row.disturbance, Disturbance::StoresStall(_));
    match (manager, row.workload) {
        (Manager::Pacemaker { .. }, _) if !peers::has_pacemaker() => return Ok("not installed".to_owned()),
        (Manager::Keepalived, _) if !baselines::has_keepalived() => return Ok("not installed".to_owned()),
        (Manager::Tasuki, Workload::PostgresOnMirror) => return on_mirror(row),
        (_, Workload::PostgresOnMirror) => return Ok("has no mirror".to_owned()),
        (Manager::Keepalived, _) if stalls => return Ok("has no store".to_owned()),
        _ => {}
    }
    let stores = match stalls.then(|| StallableStores::mount(SERVERS.len())).transpose() {
        Ok(stores) => stores,
        Err(why) => return Ok(format!("skipped, because {}", why.to_string().trim())),
    };
    let (echo, stores) = (EchoService::install()?, stores.as_ref());
    let peer = match manager {
        Manager::Pacemaker { totem } => PeerCluster::pacemaker(&echo, totem, stores)?,
        Manager::Keepalived => PeerCluster::keepalived(&echo)?,
        Manager::Tasuki => {
            let options = ClusterOptions { group: echo.resource("echo"), ..ClusterOptions::automatic()? };
            let cluster = match stores {
                Some(stores) => stores.start_cluster(options)?,
                None => Cluster::start(options)?,
            };
            return on_tasuki(row, &cluster, stores);
        }
    };
    Subject { lab: &peer.lab, cluster: None, stores }.measure(row)
}

fn on_mirror(row: &Row) -> io::Result<String> {
    let Some(programs) = postgres_programs() else {
        return Ok("skipped, because PostgreSQL is not installed".to_owned());
    };
    if let Some(why) = MirroredCluster::impossible() {
        return Ok(format!("skipped, because {why}"));
    }
    let options = ClusterOptions::automatic()?;
    let stage = MirroredCluster::form_from(
        options,
        256,
        "",
        |_| Ok(()),
        |mount| postgres::service(&programs, mount),
    )?;
    let _witness = Witness::join(&stage.cluster)?;
    stage.await_whole()?;
    on_tasuki(row, &stage.cluster, None)
}

fn on_tasuki(row: &Row, cluster: &Cluster, stores: Option<&StallableStores>) -> io::Result<String> {
    cluster.await_isolation_level()?;
    cluster.await_settled_times();
    let measured = Subject { lab: cluster.lab(), cluster: Some(cluster), stores }.measure(row);
    measured.map_err(|error| io::Error::other(format!("{error}\n{}", cluster.last_words(40))))
}

/// A cluster under any manager.
struct Subject<'a> {
    lab: &'a Lab,
    /// Only under Tasuki.
    cluster: Option<&'a Cluster>,
    stores: Option<&'a StallableStores>,
}

impl Subject<'_> {
    fn measure(&self, row: &Row) -> io::Result<String> {
        let client = self.client(row.workload)?;
        let answer = |when: &str| {
            let answer = client.wait_for(LIMIT, |_| true).and_then(|sample| sample.outcome.ok());
            answer.ok_or_else(|| io::Error::other(format!("no answer {when} the disturbance")))
        };
        answer("before")?;
        thread::sleep(CALM);
        let before = answer("before")?;
        let active = self.lab.number(&before.server).ok_or_else(|| io::Error::other("unknown server"))?;
        let session = self.session(row.workload)?;
        let detect = self.cluster.map(Cluster::detect).transpose()?;

        let struck = Instant::now();
        self.disturb(row.disturbance, active)?;
        answer("after")?;
        thread::sleep(AFTERMATH);
        let after = answer("after")?;
        let history = client.finish();

        let mut since = history.samples().iter().filter(|sample| sample.asked >= struck);
        let process = if after.server != before.server {
            "moved"
        } else if after != before {
            "restarted"
        } else if since.any(|sample| sample.outcome.as_ref().is_ok_and(|answer| *answer != before)) {
            "survived while another answered"
        } else {
            "survived"
        };
        let wait = history.outage(struck, Instant::now()).map_or(Duration::ZERO, |gap| gap.length());
        let session = if session.is_alive(SESSION_LIMIT) { "survived" } else { "lost" };
        let detect = detect.map(|detect| format!(" (detect {detect:?})")).unwrap_or_default();
        Ok(format!("{process}, session {session}, {} ms{detect}", ms(wait)))
    }

    fn client(&self, workload: Workload) -> io::Result<Client> {
        match workload {
            Workload::Stateless => Client::start(self.lab.client(), service(8080), Pace::default()),
            Workload::PostgresOnMirror => Client::start_blocking(self.lab.client(), POSTGRES_PACE, || {
                postgres::commit(&mut postgres::connect(service(postgres::PORT), POSTGRES_PACE.patience)?)
            }),
        }
    }

    fn session(&self, workload: Workload) -> io::Result<Session> {
        match workload {
            Workload::Stateless => Session::echo(self.lab, service(EchoService::PORT)),
            Workload::PostgresOnMirror => {
                let connect = || postgres::connect(service(postgres::PORT), POSTGRES_PACE.patience).ok();
                let stream = await_some("database session", || self.lab.client().on_network(connect))?;
                Session::over(stream, |stream| postgres::commit(stream).map(drop))
            }
        }
    }

    /// Returns when the disturbance is over.
    fn disturb(&self, disturbance: Disturbance, active: usize) -> io::Result<()> {
        let all: Vec<usize> = (0..self.lab.size()).collect();
        let unsupported = || io::Error::other("this cluster cannot be disturbed in this way");
        match disturbance {
            Disturbance::SwitchesAway(time) => self.disconnect(&all, time),
            Disturbance::OthersAway(time) => {
                let others: Vec<usize> = all.into_iter().filter(|server| *server != active).collect();
                self.disconnect(&others, time)
            }
            Disturbance::CutOff(time) => self.disconnect(&[active], time),
            Disturbance::Paused(time) => {
                // A paused virtual machine's kernel is silent too.
                let pause = self.lab.can_pause(active)?;
                pause.freeze()?;
                self.disconnect(&[active], time)?;
                pause.thaw()
            }
            Disturbance::StoresStall(time) => thread::scope(|scope| {
                let _stall = self.stores.ok_or_else(unsupported)?.stall(&all)?;
                if let Some(cluster) = self.cluster {
                    // The command may give up before the stall ends.
                    scope.spawn(move || cluster.push(active, &cluster.config_with_comment("new")).is_ok());
                }
                thread::sleep(time); // the length of the disturbance
                Ok(())
            }),
            Disturbance::PowerLost => self.lab.power_off(active),
        }
    }

    /// The switches forward nothing for these servers; the carriers stay.
    fn disconnect(&self, servers: &[usize], time: Duration) -> io::Result<()> {
        let began = Instant::now();
        servers.iter().try_for_each(|server| self.lab.black_hole(*server, &Network::ALL))?;
        thread::sleep(time.saturating_sub(began.elapsed())); // the length of the disturbance
        servers.iter().try_for_each(|server| self.lab.heal(*server, &Network::ALL))
    }
}

fn service(port: u16) -> SocketAddr {
    SocketAddr::new(floating(0), port)
}
