//! Monitors probe from helper processes: results match the server's response, killing a helper is harmless,
//! and no helper outlives its node.

use std::{
    fs,
    io::{self, Read, Write},
    net::{SocketAddr, TcpListener},
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::{Pid, geteuid},
};
use tasuki_tests::{
    hosts::{GROUP, await_some, online},
    process::{Server, Trio, children, succeeded},
};

const WELL: &str = "HTTP/1.1 200 OK\r\nContent-Length: 6\r\nConnection: close\r\n\r\nready\n";
const SICK: &str =
    "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 12\r\nConnection: close\r\n\r\nmaintenance\n";

/// A loopback web server with a fixed response. It runs until the test binary exits.
struct Site {
    at: SocketAddr,
    response: Arc<Mutex<&'static str>>,
    asked: Arc<AtomicUsize>,
}

impl Site {
    fn open() -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let site =
            Self { at: listener.local_addr()?, response: Arc::new(Mutex::new(WELL)), asked: Arc::default() };
        let (response, asked) = (site.response.clone(), site.asked.clone());
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let mut request = Vec::new();
                let mut byte = [0];
                while !request.ends_with(b"\r\n\r\n") && stream.read_exact(&mut byte).is_ok() {
                    request.extend(byte);
                }
                let answer = *response.lock().unwrap();
                let _the_client_may_have_gone = stream.write_all(answer.as_bytes());
                asked.fetch_add(1, Ordering::SeqCst);
            }
        });
        Ok(site)
    }

    fn set_response(&self, answer: &'static str) {
        *self.response.lock().unwrap() = answer;
    }

    fn asked(&self) -> usize {
        self.asked.load(Ordering::SeqCst)
    }
}

/// The lines of `tasuki cluster status` about the monitor.
fn shown(server: &Server) -> io::Result<String> {
    let status = succeeded(&server.tasuki(&["cluster", "status"])?)?;
    let lines = status.lines().skip_while(|line| !line.starts_with("shop "));
    Ok(lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n"))
}

fn until(server: &Server, wanted: &str) -> String {
    await_some(wanted, || Ok(Some(shown(server)?).filter(|text| text.contains(wanted)))).unwrap()
}

/// A node's helper for unprivileged probes.
fn helper(node: Pid) -> Option<Pid> {
    let is_probe_helper =
        |args: &[String]| args.ends_with(&["__probe".to_owned(), "unprivileged".to_owned()]);
    children(node).into_iter().find(|(_, args)| is_probe_helper(args)).map(|(pid, _)| pid)
}

#[test]
fn the_web_server_response_is_shown_and_a_killed_helper_costs_nothing() {
    let site = Site::open().unwrap();
    let mut trio = Trio::new().unwrap();
    let monitor = format!(
        "[[monitor]]\nname = \"shop\"\ntype = \"http\"\nurl = \"http://{}/health\"\ninterval = \"200ms\"\n\
         recovery = {{ target = \"{GROUP}\", failovers = 0 }}\n",
        site.at
    );
    trio.found(&trio.subnet.config("ours", &monitor)).unwrap();
    let kiki = &trio.servers[0];
    until(kiki, "Normal");
    site.set_response(SICK);
    println!("{}", until(kiki, "503 Service Unavailable, \"maintenance\""));
    site.set_response(WELL);
    until(kiki, "Normal");

    let node = kiki.node().unwrap();
    let first = helper(node).unwrap();
    let status = fs::read_to_string(format!("/proc/{first}/status")).unwrap();
    let user = status.lines().find(|line| line.starts_with("Uid:")).unwrap();
    assert!(!geteuid().is_root() || !user.split_whitespace().any(|id| id == "0"), "{user}");

    kill(first, Signal::SIGKILL).unwrap();
    let asked = site.asked();
    let second = await_some("looks by another helper", || {
        let text = shown(kiki)?;
        assert!(text.contains("Normal") && !text.contains("Error"), "nothing was found: {text}");
        Ok(helper(node).filter(|new| *new != first && site.asked() > asked + 3))
    })
    .unwrap();
    assert_eq!(kiki.node(), Some(node), "the node does not mind");

    kill(node, Signal::SIGKILL).unwrap();
    await_some("end of the helper", || Ok((!fs::exists(format!("/proc/{second}"))?).then_some(()))).unwrap();
    let asked = site.asked();
    await_some("looks for the next node", || Ok((site.asked() > asked + 3).then_some(()))).unwrap();
    until(kiki, "Normal");
}

/// Starts a program that records its starts in `starts`, beside `neighbours`, with a monitor that always runs and that
/// recovers `target`. Returns after a dozen failed checks.
fn start_silent_program(site: &Site, starts: &Path, neighbours: &str, target: &str) -> Trio {
    site.set_response(SICK);
    let service = format!(
        r#"
[[group]]
name = "slow"
servers = ["kiki", "lala"]
[[group.resource]]
name = "slow-app"
type = "exec"
start = ["sh", "-c", "echo started >>{}; exec sleep 100000"]
wait = false
{neighbours}

[[monitor]]
name = "shop"
type = "http"
url = "http://{}/health"
interval = "200ms"
recovery = {{ target = "{target}", restarts = 1 }}
"#,
        starts.display(),
        site.at
    );
    let mut trio = Trio::new().unwrap();
    trio.found(&trio.subnet.config("ours", &service)).unwrap();
    await_some("the start", || Ok(starts.exists().then_some(()))).unwrap();
    let asked = site.asked();
    await_some("failed checks", || Ok((site.asked() > asked + 12).then_some(()))).unwrap();
    trio
}

/// The program has started only once when it answers, and is restarted when it stops answering.
fn assert_restart_only_after_an_answer(trio: &Trio, site: &Site, starts: &Path) {
    await_some("the group online", || {
        let groups = trio.calls.status(trio.servers[0].data())?.groups;
        Ok(groups.into_iter().find(|group| group.name == "slow" && online(group)))
    })
    .unwrap();
    site.set_response(WELL);
    until(&trio.servers[0], "Normal");
    assert_eq!(fs::read_to_string(starts).unwrap(), "started\n");

    site.set_response(SICK);
    let is_restarted = || Ok((fs::read_to_string(starts)?.lines().count() > 1).then_some(()));
    await_some("a restart, now that the program has answered", is_restarted).unwrap();
}

#[test]
fn a_program_that_is_slow_to_answer_is_not_restarted_by_a_monitor_that_always_runs() {
    let (site, dir) = (Site::open().unwrap(), tempfile::tempdir().unwrap());
    let starts = dir.path().join("starts");
    let trio = start_silent_program(&site, &starts, "", "slow");
    assert_restart_only_after_an_answer(&trio, &site, &starts);
}

#[test]
fn a_monitor_that_always_runs_restarts_no_program_while_the_rest_of_its_group_is_starting() {
    let (site, dir) = (Site::open().unwrap(), tempfile::tempdir().unwrap());
    let (starts, gate) = (dir.path().join("starts"), dir.path().join("gate"));
    let neighbour = format!(
        r#"
[[group.resource]]
name = "slower-neighbour"
type = "exec"
start = ["sh", "-c", "until [ -e {} ]; do sleep 0.1; done"]
"#,
        gate.display()
    );
    let trio = start_silent_program(&site, &starts, &neighbour, "slow-app");
    fs::write(&gate, "").unwrap();
    assert_restart_only_after_an_answer(&trio, &site, &starts);
}
