//! `tasuki lock` and `tasuki crew`, as scripts use them: whole processes on loopback.

use std::{
    fs,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    process::{Child, Command, Output, Stdio},
    sync::{Arc, Mutex},
    thread,
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use tasuki_system::process::{ProcessId, stat};
use tasuki_tests::{
    hosts::{await_some, await_true, program},
    process::{Server, Trio, children, succeeded},
};

/// A sleep duration that no other test uses.
const LONG: &str = "1000023";

fn code_and_text(output: &Output) -> (Option<i32>, String) {
    let text = [&output.stdout[..], &output.stderr[..]].concat();
    (output.status.code(), String::from_utf8_lossy(&text).trim().to_owned())
}

/// Starts a command in the background.
fn begin(server: &Server, args: &[&str]) -> Child {
    let mut command = Command::new(program().unwrap());
    command.arg("--data").arg(server.data()).args(args).stdin(Stdio::null());
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

fn pid(child: &Child) -> Pid {
    Pid::from_raw(i32::try_from(child.id()).unwrap())
}

/// The lock's holder and waiters.
fn programs(server: &Server) -> Vec<(String, bool)> {
    let (_, text) = code_and_text(&server.tasuki(&["lock", "list", "--json"]).unwrap());
    let locks: Value = serde_json::from_str(&text).unwrap_or_default();
    let all = locks.as_array().into_iter().flatten().flat_map(|lock| lock["programs"].as_array().unwrap());
    all.map(|one| (one["server"].as_str().unwrap().to_owned(), one["token"].is_u64())).collect()
}

fn await_programs(server: &Server, expected: &[(&str, bool)]) {
    await_true(&format!("the lock has {expected:?}"), || {
        let now = programs(server);
        Ok(now.iter().map(|(server, holds)| (server.as_str(), *holds)).eq(expected.iter().copied()))
    })
    .unwrap();
}

#[test]
fn scripts_on_all_servers_take_turns_and_none_goes_on_without_its_server() {
    let mut trio = Trio::new().unwrap();
    let config = trio.subnet.config("locks", "");
    trio.found_all(&config).unwrap();
    let [kiki, lala, mimi] = &mut trio.servers[..] else { panic!("three servers") };

    // Retry until all members support locks.
    let show = ["lock", "job", "--", "sh", "-c", "echo $TASUKI_LOCK $TASUKI_LOCK_TOKEN"];
    let mut tokens: Vec<u64> = Vec::new();
    await_true("locks can be taken", || {
        let (code, text) = code_and_text(&kiki.tasuki(&show)?);
        assert!(code == Some(0) || text.contains("TSK-1840"), "{code:?} {text}");
        tokens.extend(text.strip_prefix("job ").and_then(|token| token.parse::<u64>().ok()));
        Ok(code == Some(0))
    })
    .unwrap();
    let (_, text) = code_and_text(&mimi.tasuki(&show).unwrap());
    tokens.push(text.strip_prefix("job ").unwrap().parse().unwrap());
    assert!(tokens[0] < tokens[1], "{tokens:?}");
    for (command, code) in [("exit 7", 7), ("kill -9 $$", 137), ("exec /nowhere/at/all", 127)] {
        let (ended, text) = code_and_text(&lala.tasuki(&["lock", "job", "--", "sh", "-c", command]).unwrap());
        assert_eq!(ended, Some(code), "{command}: {text}");
    }
    let (code, text) = code_and_text(&lala.tasuki(&["lock", "job", "--", "/nowhere/at/all"]).unwrap());
    assert!(code == Some(127) && text.contains("/nowhere/at/all"), "{code:?} {text}");
    let (code, text) = code_and_text(&lala.tasuki(&["lock", "two words", "--", "true"]).unwrap());
    assert!(code == Some(2) && text.contains("TSK-1850"), "{code:?} {text}");

    // The holder is killed, and the next waiter gets the lock.
    let mut holder = begin(kiki, &["lock", "job", "--", "sleep", LONG]);
    await_programs(lala, &[("kiki", true)]);
    let (code, text) = code_and_text(&lala.tasuki(&["lock", "job", "--no-wait", "--", "true"]).unwrap());
    assert!(code == Some(4) && text.contains("TSK-1853") && text.contains("held on kiki"), "{code:?} {text}");
    let (code, text) =
        code_and_text(&lala.tasuki(&["lock", "job", "--wait", "300ms", "--", "true"]).unwrap());
    assert!(code == Some(4) && text.contains("TSK-1853"), "{code:?} {text}");
    let next = begin(lala, &["lock", "job", "--", "true"]);
    await_programs(mimi, &[("kiki", true), ("lala", false)]);
    await_true("its command runs", || Ok(!children(pid(&holder)).is_empty())).unwrap();
    let command = children(pid(&holder))[0].0;
    kill(pid(&holder), Signal::SIGKILL).unwrap();
    holder.wait().unwrap();
    assert_eq!(code_and_text(&next.wait_with_output().unwrap()).0, Some(0));
    await_true(
        "the command ended with it",
        || Ok(stat(command.as_raw()).is_none_or(|command| command.ended)),
    )
    .unwrap();

    // The crew sees joins, and the loss of a server.
    let mut watcher = begin(lala, &["crew", "join", "workers", "--says", "first"]);
    let mut seen = BufReader::new(watcher.stdout.take().unwrap()).lines().map_while(Result::ok);
    assert_eq!(seen.next().unwrap(), "came  lala  first");
    let mut member = begin(kiki, &["crew", "join", "workers", "--says", "second"]);
    assert_eq!(seen.next().unwrap(), "came  kiki  second");

    // The holder's server dies: its job ends before the lock is granted again.
    let holder = begin(kiki, &["lock", "job", "--", "sh", "-c", &format!("sleep {LONG} & wait")]);
    await_programs(lala, &[("kiki", true)]);
    let below = await_some("its command and what that has started", || {
        // The supervisor, the shell, its step.
        Ok((0..3).try_fold(pid(&holder), |parent, _| Some(children(parent).first()?.0)))
    })
    .unwrap();
    let waits = begin(
        mimi,
        &["lock", "job", "--", "sh", "-c", &format!("! grep -qs '^State:.[RSDT]' /proc/{below}/status")],
    );
    await_programs(lala, &[("kiki", true), ("mimi", false)]);
    kiki.stop().unwrap();
    let (code, text) = code_and_text(&holder.wait_with_output().unwrap());
    assert!(code == Some(5) && text.contains("TSK-1854"), "{code:?} {text}");
    let (code, text) = code_and_text(&waits.wait_with_output().unwrap());
    assert_eq!(code, Some(0), "it still ran: {text}");
    assert_eq!(seen.next().unwrap(), "went  kiki  second");
    assert_eq!(member.wait().unwrap().code(), Some(5));
    kill(pid(&watcher), Signal::SIGINT).unwrap();
    assert_eq!(watcher.wait().unwrap().code(), Some(130));
}

/// A cluster whose members have all announced their level.
fn cluster() -> Trio {
    let mut trio = Trio::new().unwrap();
    trio.found_all(&trio.subnet.config("locks", "")).unwrap();
    token(&trio.servers[0]);
    trio
}

fn token(server: &Server) -> u64 {
    await_some("a fencing token", || {
        let output = server.tasuki(&["lock", "job", "--", "sh", "-c", "echo $TASUKI_LOCK_TOKEN"])?;
        Ok(String::from_utf8_lossy(&output.stdout).trim().parse().ok())
    })
    .unwrap()
}

/// A shell script under the lock on kiki, in the middle of a step, and the next holder waiting on lala.
struct Handover {
    holder: Child,
    step: ProcessId,
    next: Child,
}

impl Handover {
    fn begin(trio: &Trio, options: &[&str]) -> Self {
        let script = format!("setsid sleep {LONG} >/dev/null 2>&1 & echo $!; wait");
        let mut holder =
            begin(&trio.servers[0], &[options, &["lock", "job", "--", "sh", "-c", &script]].concat());
        let line = BufReader::new(holder.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let step = ProcessId::of(line.parse().unwrap()).unwrap();
        let check = format!("! grep -s '^State:.[RSDT]' /proc/{}/status", step.pid);
        let next = begin(&trio.servers[1], &["lock", "job", "--wait", "60s", "--", "sh", "-c", &check]);
        await_programs(&trio.servers[2], &[("kiki", true), ("lala", false)]);
        Self { holder, step, next }
    }

    fn signal(&self, signal: Signal) {
        kill(pid(&self.holder), signal).unwrap();
    }

    /// Stops `tasuki lock` and its supervisor, so that only the node and the guard can end the job.
    fn stop_both(&self) -> Pid {
        let supervisor = children(pid(&self.holder))[0].0;
        self.signal(Signal::SIGSTOP);
        kill(supervisor, Signal::SIGSTOP).unwrap();
        supervisor
    }

    /// Asserts that the step was gone when the next holder started. Returns how the first holder ended.
    fn finish(self, after: &str) -> (Option<i32>, String) {
        let Self { holder, step, next } = self;
        let (code, text) = code_and_text(&next.wait_with_output().unwrap());
        if step.open().is_some() {
            kill(Pid::from_raw(step.pid), Signal::SIGKILL).unwrap();
        }
        kill(pid(&holder), Signal::SIGCONT).unwrap();
        assert_eq!(code, Some(0), "after {after} the step ran beside the next holder: {text}");
        code_and_text(&holder.wait_with_output().unwrap())
    }
}

#[track_caller]
fn assert_lost((code, text): (Option<i32>, String)) {
    assert!(code == Some(5) && text.contains("TSK-1854"), "{code:?} {text}");
}

#[test]
fn r41_the_whole_job_is_gone_before_the_next_holder_starts_however_the_holder_ends() {
    let trio = cluster();
    for (signal, code) in [(Signal::SIGTERM, Some(143)), (Signal::SIGHUP, Some(129)), (Signal::SIGKILL, None)]
    {
        let handover = Handover::begin(&trio, &[]);
        handover.signal(signal);
        assert_eq!(handover.finish(signal.as_str()).0, code);
    }
    let handover = Handover::begin(&trio, &[]);
    kill(children(pid(&handover.holder))[0].0, Signal::SIGKILL).unwrap();
    assert_lost(handover.finish("SIGKILL to the supervisor"));

    // The command exits by itself, and leaves a process that ignores SIGTERM.
    let script = format!("trap '' TERM; sleep {LONG} >/dev/null 2>&1 & echo $!; exit 3");
    let (code, text) =
        code_and_text(&trio.servers[0].tasuki(&["lock", "job", "--", "sh", "-c", &script]).unwrap());
    assert_eq!(stat(text.lines().next().unwrap().parse().unwrap()), None);
    assert!(code == Some(3) && text.contains("ended 1 process"), "{code:?} {text}");
}

#[test]
fn r41_a_node_that_restarts_ends_the_job_of_a_stopped_holder() {
    let trio = cluster();
    let handover = Handover::begin(&trio, &[]);
    handover.stop_both();
    kill(trio.servers[0].node().unwrap(), Signal::SIGKILL).unwrap();
    assert_lost(handover.finish("a restart of the node"));
}

#[test]
fn r41_the_job_of_a_stopped_holder_ends_with_the_lease() {
    let mut trio = cluster();
    let handover = Handover::begin(&trio, &[]);
    let supervisor = handover.stop_both();
    let cgroup = fs::read_to_string(format!("/proc/{}/cgroup", handover.step.pid)).unwrap_or_default();
    let has_cgroups = tasuki_system::confinement::machine_can_freeze() && nix::unistd::geteuid().is_root();
    if !has_cgroups {
        // Without a cgroup it is up to the supervisor.
        kill(supervisor, Signal::SIGCONT).unwrap();
    }
    // The guard stops everything as at lease expiry, and no other node starts here.
    kill(trio.servers[0].node().unwrap(), Signal::SIGSTOP).unwrap();
    trio.servers[0].stop().unwrap();
    assert_lost(handover.finish("the end of the lease"));
    assert!(!has_cgroups || cgroup.contains("/tasuki%3alock."), "{cgroup}");
}

/// A TCP relay that can delay the node's messages.
struct Relay {
    address: SocketAddr,
    /// Nothing reaches the client before then.
    held_until: Arc<Mutex<Instant>>,
    to_node: Arc<Mutex<Vec<TcpStream>>>,
}

impl Relay {
    fn to(node: SocketAddr) -> Self {
        let listener = TcpListener::bind((node.ip(), 0)).unwrap();
        let (held_until, to_node) = (Arc::new(Mutex::new(Instant::now())), Arc::new(Mutex::new(Vec::new())));
        let relay = Self { address: listener.local_addr().unwrap(), held_until, to_node };
        let (held_until, to_node) = (relay.held_until.clone(), relay.to_node.clone());
        thread::spawn(move || {
            // The client's side is never closed: to the client, a cut is silence.
            let mut clients = Vec::new();
            for mut client in listener.incoming().flatten() {
                let mut node = TcpStream::connect(node).unwrap();
                clients.push(client.try_clone().unwrap());
                to_node.lock().unwrap().push(node.try_clone().unwrap());
                let (mut from, mut to) = (client.try_clone().unwrap(), node.try_clone().unwrap());
                thread::spawn(move || std::io::copy(&mut from, &mut to));
                let held_until = held_until.clone();
                thread::spawn(move || {
                    let mut bytes = [0; 4096];
                    while let Ok(length @ 1..) = node.read(&mut bytes) {
                        let until = *held_until.lock().unwrap();
                        thread::sleep(until.saturating_duration_since(Instant::now()));
                        let _the_client_may_be_gone = client.write_all(&bytes[..length]);
                    }
                });
            }
        });
        relay
    }

    fn cut(&self) {
        for connection in self.to_node.lock().unwrap().drain(..) {
            let _closed_already = connection.shutdown(Shutdown::Both);
        }
    }
}

#[test]
fn r41_a_remote_holder_is_not_misled_by_a_late_message_or_by_being_stopped() {
    let trio = cluster();
    let identity = trio.folder().join("mei").display().to_string();
    let certify = ["cluster", "certificate", "mei", "--role", "operator", "--out", &identity];
    succeeded(&trio.servers[0].tasuki(&certify).unwrap()).unwrap();
    let relay = Relay::to(SocketAddr::new(trio.subnet.address(0), 29001));
    let remote = ["--address", &relay.address.to_string(), "--identity", &identity];

    // The lease is 2.4 s. The job outlives it by renewals.
    let outlives = [&remote[..], &["lock", "job", "--", "sleep", "3"]].concat();
    succeeded(&trio.servers[0].tasuki(&outlives).unwrap()).unwrap();

    // The node confirms the lock every 0.6 s. Its last confirmation arrives a second or more late.
    let handover = Handover::begin(&trio, &remote);
    *relay.held_until.lock().unwrap() = Instant::now() + Duration::from_millis(1650);
    thread::sleep(Duration::from_millis(650));
    relay.cut();
    assert_lost(handover.finish("a late message"));

    let handover = Handover::begin(&trio, &remote);
    handover.signal(Signal::SIGSTOP);
    relay.cut();
    assert_lost(handover.finish("SIGSTOP and a cut"));
}

#[test]
fn r35_tokens_grow_over_two_recoveries_and_two_restores_from_one_backup() {
    let mut trio = cluster();
    let backup = trio.folder().join("backup").display().to_string();
    succeeded(&trio.servers[0].tasuki(&["registry", "backup", &backup]).unwrap()).unwrap();
    let mut tokens = vec![token(&trio.servers[0])];
    trio.servers.iter_mut().for_each(|server| server.stop().unwrap());
    let config = trio.folder().join("cluster.toml").display().to_string();
    for (round, recovers) in [true, true, false, false].into_iter().enumerate() {
        let mut server = Server::new("kiki", trio.folder().join(format!("kiki-{round}")));
        let args: &[&str] = match recovers {
            true => {
                &["cluster", "recover", "--from", &backup, "--server", "kiki", "--lost-are-off", "lala,mimi"]
            }
            false => &["cluster", "init", "--config", &config, "--server", "kiki"],
        };
        succeeded(&server.tasuki(args).unwrap()).unwrap();
        server.start().unwrap();
        if !recovers {
            token(&server);
            succeeded(&server.tasuki(&["registry", "restore", &backup, "--yes"]).unwrap()).unwrap();
        }
        tokens.extend([token(&server), token(&server)]);
    }
    assert!(tokens.is_sorted_by(|before, after| before < after), "{tokens:?}");
    assert!(tokens.iter().all(|token| *token < 1 << 53), "{tokens:?}");
}
