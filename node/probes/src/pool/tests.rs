//! Tests with real helper processes: this test binary, run again with a marker argument.
#![allow(clippy::unwrap_used)]

use std::{collections::BTreeMap, fs, process};

use rustix::process::{Pid, Signal, kill_process};
use tasuki_core::config::{TypedConfig, Value};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
    time::{Instant, timeout},
};

use super::*;

const LIMIT: Duration = Duration::from_secs(20);

/// Not a test: the helper process for the tests below.
#[test]
#[ignore = "a role, for the tests beside it"]
fn plays_a_helper() {
    if std::env::args().any(|arg| arg.starts_with("helper-of-")) {
        let _said_by_itself = crate::run_helper(["unprivileged".into()].into_iter());
        process::exit(0);
    }
}

/// A pool whose helpers have the marker argument `marker`.
fn start_pool(marker: &'static str) -> ProbePool {
    ProbePool::start(move |_| {
        let mut program = Command::new("/proc/self/exe");
        program.args(["--exact", "pool::tests::plays_a_helper", "--ignored", "--nocapture", marker]);
        program.stdout(Stdio::null());
        program
    })
    .unwrap()
}

fn helper(marker: &str) -> Option<i32> {
    let is = |pid: &i32| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        line.split(|byte| *byte == 0).any(|part| part == marker.as_bytes())
    };
    tasuki_system::process::all().unwrap().into_iter().map(|stat| stat.id.pid).find(is)
}

/// A web server that answers only the path `/well`.
async fn serve() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            tokio::spawn(async move {
                let mut request = [0; 1024];
                let length = stream.read(&mut request).await.unwrap_or(0);
                if request[..length].starts_with(b"GET /well") {
                    let _gone = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await;
                }
                let _until_it_goes = stream.read(&mut request).await;
            });
        }
    });
    format!("http://{at}")
}

fn probe_request(url: String) -> ProbeRequest {
    let values = [("url", url), ("status", "200".to_owned())];
    let values = values.map(|(key, text)| (key.to_owned(), Value::String(text)));
    let what = TypedConfig { name: "http".into(), values: values.into(), per_server: BTreeMap::new() };
    ProbeRequest { what, program: None, limit: LIMIT, for_lease: false }
}

#[tokio::test]
async fn the_probe_helper_has_few_privileges() {
    let (pool, server) = (start_pool("helper-of-rights"), serve().await);
    assert_eq!(helper("helper-of-rights"), None, "nobody has asked yet");
    pool.look(probe_request(format!("{server}/well"))).await.unwrap();
    let status = fs::read_to_string(format!("/proc/{}/status", helper("helper-of-rights").unwrap())).unwrap();
    let value = |key: &str| status.lines().find_map(|line| line.strip_prefix(key)).unwrap().trim().to_owned();
    let echoes_only = 1 << 13; // CAP_NET_RAW
    let may = u64::from_str_radix(&value("CapPrm:"), 16).unwrap();
    assert_eq!(may & !echoes_only, 0, "{status}");
    if nix::unistd::geteuid().is_root() {
        assert!(!value("Uid:").split_whitespace().any(|user| user == "0"), "{status}");
    }
}

/// Covers a helper that exits and one that hangs.
#[tokio::test]
async fn a_helper_is_replaced_and_its_probes_are_late() {
    for (marker, signal) in [("helper-of-end", Signal::KILL), ("helper-of-hang", Signal::STOP)] {
        let (pool, server) = (start_pool(marker), serve().await);
        pool.look(probe_request(format!("{server}/well"))).await.unwrap();
        let first = helper(marker).unwrap();
        let (asking, silent) = (pool.clone(), probe_request(format!("{server}/silent")));
        // On the pool's thread, as monitors do.
        let late = pool.thread().spawn(async move { asking.look(silent).await });
        sleep(Duration::from_millis(100)).await;
        kill_process(Pid::from_raw(first).unwrap(), signal).unwrap();
        let answer = timeout(LIMIT / 2, late).await.unwrap().unwrap();
        assert!(matches!(answer, Err(ProbeError::Late(_))), "{marker}: {answer:?}");
        pool.look(probe_request(format!("{server}/well"))).await.unwrap();
        assert_ne!(helper(marker), Some(first), "{marker}");
    }
}

/// As on an overloaded or paused machine.
#[tokio::test]
async fn time_that_a_helper_does_not_get_is_no_finding() {
    let (pool, listener) =
        (start_pool("helper-of-patience"), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let request = probe_request(format!("http://{}/", listener.local_addr().unwrap()));
    let limit = Duration::from_secs(1);
    let probe = tokio::spawn(async move { pool.look(ProbeRequest { limit, ..request }).await });
    let (mut stream, _) = listener.accept().await.unwrap();
    let helper = Pid::from_raw(helper("helper-of-patience").unwrap()).unwrap();
    kill_process(helper, Signal::STOP).unwrap();
    sleep(limit * 2).await;
    kill_process(helper, Signal::CONT).unwrap();
    // Reply after the helper has resumed, so that its first read finds nothing.
    sleep(limit / 10).await;
    stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await.unwrap();
    assert!(probe.await.unwrap().is_ok());
}

#[tokio::test]
async fn an_abandoned_probe_ends() {
    let (pool, listener) = (start_pool("helper-of-nobody"), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let request = probe_request(format!("http://{}/", listener.local_addr().unwrap()));
    let asking = pool.clone(); // keeps the helper alive
    let probe = tokio::spawn(async move { asking.look(request).await });
    let (mut stream, _) = listener.accept().await.unwrap();
    let began = Instant::now();
    probe.abort();
    let mut rest = Vec::new();
    let _closed_or_reset = timeout(LIMIT, stream.read_to_end(&mut rest)).await.unwrap();
    assert!(began.elapsed() < LIMIT / 4, "it was ended, and did not run out");
}
