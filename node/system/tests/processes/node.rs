//! A minimal node that tests control through a socket in its runtime directory.

use std::{
    ffi::OsString,
    fs,
    io::{BufRead, BufReader, Write},
    os::unix::net::{UnixListener, UnixStream},
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use tasuki_core::{
    config::AtLeaseEnd,
    ids::{Epoch, GroupName, ResourceName},
    registry::state::AfterStop,
};
use tasuki_system::{
    clock,
    confinement::Confinement,
    exec::{Launcher, Program, ProgramStatus},
    guard::{GuardClient, die_with_parent},
    layout::Layout,
};

use crate::support::config;

pub fn play(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    die_with_parent().unwrap();
    let data = PathBuf::from(arguments.next().unwrap());
    let run = PathBuf::from(arguments.next().unwrap());
    let layout = Layout::open(&data, &run).unwrap();
    let confinement = Confinement::inherited(&layout);
    let launcher = Launcher::new(layout, confinement, clock::boot_id().unwrap());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _inside = runtime.enter();
    let guard = GuardClient::connect().unwrap();
    let leaving = guard.clone();
    runtime.spawn(async move {
        leaving.stop_requested().await;
        leaving.end_lease().await.unwrap();
        leaving.leave(AfterStop::Nothing);
        std::process::exit(0)
    });

    let path = run.join("control");
    let _ = fs::remove_file(&path);
    let listener = UnixListener::bind(&path).unwrap();
    for connection in listener.incoming() {
        let mut connection = connection.unwrap();
        let mut line = String::new();
        BufReader::new(connection.try_clone().unwrap()).read_line(&mut line).unwrap();
        let args: Vec<&str> = line.split_whitespace().collect();
        // The guard may kill this process before it runs again, so these are answered first.
        if let ["stand-down" | "reset"] = args[..] {
            writeln!(connection, "asked").unwrap();
            runtime.block_on(obey(&args, &guard, &launcher));
            continue;
        }
        let answer = runtime.block_on(obey(&args, &guard, &launcher));
        writeln!(connection, "{answer}").unwrap();
    }
    ExitCode::SUCCESS
}

async fn obey(args: &[&str], guard: &GuardClient, launcher: &Launcher) -> String {
    match args {
        ["pid"] => std::process::id().to_string(),
        ["renew", millis] => {
            let end = clock::now() + Duration::from_millis(millis.parse().unwrap());
            guard.renew(end);
            end.0.to_string()
        }
        ["lease"] => format!("{:?}", guard.lease_end().map(|end| end.0)),
        ["start", name, script] => start(launcher, name, script, AtLeaseEnd::Stop, 1).await,
        // Starts it as a group with its own quorum-loss policy and an ownership epoch.
        ["start", name, script, policy, epoch] => {
            let at_lease_end = match *policy {
                "stop" => AtLeaseEnd::Stop,
                "freeze" => AtLeaseEnd::Freeze,
                "run-on" => AtLeaseEnd::RunOn,
                other => panic!("unknown policy {other:?}"),
            };
            start(launcher, name, script, at_lease_end, epoch.parse().unwrap()).await
        }
        ["stop", name, script] => {
            let (config, resource) = (config(Path::new(script), false), ResourceName::new(*name));
            launcher.stop(program(&"g".into(), &resource, &config)).await.unwrap();
            "stopped".to_owned()
        }
        ["left"] => {
            let left = launcher.left_at_lease_end().unwrap();
            let left = left.iter().map(|(group, name, epoch)| format!("{group}/{name} {}", epoch.0));
            left.collect::<Vec<_>>().join(", ")
        }
        ["end-left", name, epoch] => {
            let epoch = Epoch(epoch.parse().unwrap());
            launcher.end_left(&"g".into(), &ResourceName::new(*name), epoch).await.unwrap();
            "done".to_owned()
        }
        ["probe", name, script, epoch @ ..] => {
            let config = config(Path::new(script), false);
            let (group, resource) = ("g".into(), ResourceName::new(*name));
            let epoch = Epoch(epoch.first().map_or(1, |epoch| epoch.parse().unwrap()));
            match launcher.probe(Program { epoch, ..program(&group, &resource, &config) }).unwrap() {
                ProgramStatus::Running(_) => "running".to_owned(),
                ProgramStatus::Stopped => "stopped".to_owned(),
            }
        }
        ["give-back"] => {
            guard.end_lease().await.unwrap();
            format!("left running: {}", launcher.running().unwrap().len())
        }
        ["stand-down"] => {
            guard.stand_down("the test says so");
            "asked".to_owned()
        }
        ["reset"] => {
            guard.reset("the test says so");
            "asked".to_owned()
        }
        other => panic!("unknown command {other:?}"),
    }
}

async fn start(launcher: &Launcher, name: &str, script: &str, policy: AtLeaseEnd, epoch: u64) -> String {
    let (config, resource) = (config(Path::new(script), false), ResourceName::new(name));
    let group = "g".into();
    let program =
        Program { epoch: Epoch(epoch), at_lease_end: policy, ..program(&group, &resource, &config) };
    match launcher.start(program).await {
        Ok(_) => "up".to_owned(),
        Err(error) => error.to_string(),
    }
}

fn program<'a>(
    group: &'a GroupName,
    resource: &'a ResourceName,
    config: &'a tasuki_core::config::ExecConfig,
) -> Program<'a> {
    static NOTHING: std::collections::BTreeMap<String, String> = std::collections::BTreeMap::new();
    Program {
        group,
        resource,
        epoch: Epoch(1),
        config,
        environment: &NOTHING,
        at_lease_end: AtLeaseEnd::Stop,
        may_live_elsewhere: false,
    }
}

/// Sends a command to the node as soon as one is running, and returns its reply.
pub fn ask(run: &Path, command: &str) -> String {
    crate::support::eventually(&format!("an answer to {command}"), || {
        let mut connection = UnixStream::connect(run.join("control")).ok()?;
        writeln!(connection, "{command}").ok()?;
        let mut answer = String::new();
        BufReader::new(connection).read_line(&mut answer).ok()?;
        (!answer.is_empty()).then(|| answer.trim().to_owned())
    })
}
