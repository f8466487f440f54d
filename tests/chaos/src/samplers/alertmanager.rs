//! Runs a real Alertmanager beside the webhook, and records the alerts that fire in it.

use std::{
    fs, io,
    net::{Ipv4Addr, SocketAddr},
    process::{Command, Stdio},
    time::Duration,
};

use crate::{
    clients,
    cluster::Cluster,
    history::{ALERTMANAGER, Event},
    run::Stop,
};

pub const PROGRAM: &str = "/usr/bin/prometheus-alertmanager";
pub const PORT: u16 = 9093;
/// The client's own address, which no fault removes.
const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 1, 0, 1);
const CONFIG: &str = "route: { receiver: none }\nreceivers: [{ name: none }]\n";
const INTERVAL: Duration = Duration::from_secs(1);

/// Records each change of the alerts until the run stops.
pub fn run(cluster: &Cluster, stop: &Stop) -> io::Result<()> {
    cluster.enter_client_network()?;
    let directory = tempfile::tempdir()?;
    fs::write(directory.path().join("config.yml"), CONFIG)?;
    let mut command = Command::new(PROGRAM);
    command.args(["--config.file=config.yml", "--storage.path=.", "--cluster.listen-address="]);
    command.arg(format!("--web.listen-address=:{PORT}")).current_dir(&directory);
    let mut server = command.stdin(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let mut last = String::new();
    while !stop.wait(INTERVAL) {
        if let Some(status) = server.try_wait()? {
            return Err(io::Error::other(format!("Alertmanager has exited: {status}")));
        }
        let alerts = clients::get(SocketAddr::from((ADDRESS, PORT)), "/api/v2/alerts");
        if let Some(text) = alerts.ok().filter(|text| *text != last) {
            last.clone_from(&text);
            let (machine, source) = (ALERTMANAGER.to_owned(), "alerts".to_owned());
            cluster.history.record(Event::Output { machine, source, succeeded: true, text });
        }
    }
    server.kill().and_then(|()| server.wait()).map(drop)
}
