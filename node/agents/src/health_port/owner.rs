//! `tasuki __health-port`: the process that answers on the owner. It reads the guard's lease itself, so it stops
//! claiming the group even if both the node and the guard are dead or hung.

use std::{
    ffi::OsString,
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use tasuki_core::{ids::BootId, internal::patroni_paths::Member, types::HealthPortConfig};
use tasuki_system::guard::LeaseReader;
use tokio::time::sleep;

use super::{
    closed,
    http::{self, Answer},
};

/// The hidden command of the binary that calls [`serve_health_port`] with the arguments after it.
pub const HEALTH_PORT_COMMAND: &str = "__health-port";
/// A TCP port that the guard fails to close outlasts the lease by this much at most.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(25);

pub(super) fn command(lease_file: &Path, boot: &BootId, port: HealthPortConfig) -> Vec<String> {
    let mut command = vec![
        // The node's own executable, even while an upgrade replaces the file.
        "/proc/self/exe".to_owned(),
        HEALTH_PORT_COMMAND.to_owned(),
        port.port.to_string(),
        match port {
            _ if port.has_patroni_paths => "patroni",
            _ if port.http => "http",
            _ => "tcp",
        }
        .to_owned(),
        lease_file.display().to_string(),
        boot.to_string(),
    ];
    command.extend(port.listen.map(|address| address.to_string()));
    command
}

fn parse(arguments: impl Iterator<Item = OsString>) -> Option<(HealthPortConfig, LeaseReader, PathBuf)> {
    let arguments: Vec<String> =
        arguments.map(|argument| argument.into_string().ok()).collect::<Option<_>>()?;
    let [port, protocol, lease_file, boot, listen @ ..] = arguments.as_slice() else { return None };
    let listen = listen.first().map(|address| address.parse()).transpose().ok()?;
    let mut port = HealthPortConfig::new(port.parse().ok()?, listen, protocol != "tcp");
    port.has_patroni_paths = protocol == "patroni";
    Some((
        port,
        LeaseReader::at(lease_file.into(), BootId::new(boot.as_str())),
        closed::marker(lease_file.as_ref(), port),
    ))
}

/// Serves until it is killed.
pub fn serve_health_port(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let run = || -> io::Result<!> {
        let (port, lease, closed) = parse(arguments).ok_or(io::ErrorKind::InvalidInput)?;
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(serve(port, lease, closed))
    };
    let Err(error) = run();
    let _nobody_may_read = writeln!(io::stderr(), "{error}");
    ExitCode::FAILURE
}

async fn serve(port: HealthPortConfig, lease: LeaseReader, closed: PathBuf) -> io::Result<!> {
    let (lease, standby) = (Arc::new(lease), closed::standby_marker(&closed));
    // A read that a renewal has torn counts as no lease.
    let is_serving = move || (lease.is_valid() || lease.is_valid()) && !closed.exists();
    let answer = {
        let is_serving = is_serving.clone();
        move |target: &str| match (port.has_patroni_paths, is_serving()) {
            (true, true) if standby.exists() => Answer::of_patroni(Member::StandbyLeader, target),
            (true, true) => Answer::of_patroni(Member::Primary, target),
            (true, false) => Answer::of_patroni(Member::Down, target),
            (false, is_active) => Answer::plain(is_active),
        }
    };
    if port.http {
        match http::serve(http::listen(port)?, answer).await {}
    }
    // The handshake is the answer, so the port is open only under a lease.
    loop {
        until(&is_serving).await;
        let listener = http::listen(port)?;
        tokio::select! {
            never = http::serve(listener, answer.clone()) => match never {},
            () = until(|| !is_serving()) => {}
        }
    }
}

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(LEASE_POLL_INTERVAL).await;
    }
}
