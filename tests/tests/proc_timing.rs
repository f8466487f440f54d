//! `detect` is changed under a running service: real guards, nodes and stores.

use std::{net::SocketAddr, time::Duration};

use tasuki_tests::{
    client::{Client, Pace},
    hosts::LIMIT,
    process::{Server, Trio, succeeded, web},
};

#[test]
fn r9_a_lower_detect_ends_no_node_and_no_service() {
    let mut trio = Trio::new().unwrap();
    let config = trio.subnet.config("ours", &web(trio.subnet).unwrap());
    let detect = |value: &str| config.replace("detect = \"3s\"", &format!("detect = \"{value}\""));
    trio.found_all(&detect("10s")).unwrap();
    let target = SocketAddr::new(trio.subnet.floating(), 8080);
    let pace = Pace { every: Duration::from_millis(20), ..Pace::default() };
    let client = Client::start_here(target, pace).unwrap();
    client.wait_for(LIMIT, |_| true).unwrap();
    let nodes = |trio: &Trio| trio.servers.iter().map(Server::node).collect::<Vec<_>>();
    let before = nodes(&trio);

    // The old heartbeat interval is longer than the new lease.
    let file = trio.file("lower.toml", &detect("1200ms")).unwrap();
    succeeded(&trio.servers[1].tasuki(&["config", "push", &file]).unwrap()).unwrap();
    // A guard adopts the new timeout after twice the old lease, so observe for longer than that.
    std::thread::sleep(Duration::from_secs(18));
    trio.await_whole().unwrap();

    let answers = client.finish();
    let logs: Vec<String> = trio.servers.iter().map(Server::log).collect();
    assert_eq!(nodes(&trio), before, "{}", logs.join("\n"));
    let history = trio.calls.history(trio.servers[0].data(), 2000).unwrap();
    assert!(!history.iter().any(|change| change.what.contains("rode through")), "{}", logs.join("\n"));
    assert_eq!(answers.answered().len(), 1, "one process has answered all the time: {}", logs.join("\n"));
}
