//! Killing a node repeatedly does not affect the service.

use std::{net::SocketAddr, time::Duration};

use nix::sys::signal::{Signal, kill};
use tasuki_tests::{
    client::{Client, Pace},
    hosts::{LIMIT, await_some},
    process::{Trio, web},
};

/// Longer than the guard's threshold for a crash loop.
const LIFE: Duration = Duration::from_millis(2500);

#[test]
fn a_service_does_not_notice_that_its_node_is_killed_in_a_loop() {
    let mut trio = Trio::new().unwrap();
    let config = trio.subnet.config("ours", &web(trio.subnet).unwrap());
    // The lease must outlast the start of a node and an election, which take up to 3 s on a busy host.
    trio.found_all(&config.replace("detect = \"3s\"", "detect = \"10s\"")).unwrap();
    let target = SocketAddr::new(trio.subnet.floating(), 8080);
    let client =
        Client::start_here(target, Pace { every: Duration::from_millis(20), ..Pace::default() }).unwrap();
    let before = client.wait_for(LIMIT, |_| true).unwrap().outcome.unwrap();
    let owner = trio.servers.iter().position(|server| server.name() == before.server).unwrap();
    let mut killed = 0;
    for _ in 0..5 {
        let old = await_some("node", || Ok(trio.servers[owner].node())).unwrap();
        kill(old, Signal::SIGKILL).unwrap();
        killed += 1;
        await_some("new node", || Ok(trio.servers[owner].node().filter(|new| *new != old))).unwrap();
        // Wait until the new node has its own lease. The guard backs off if nodes keep exiting within two
        // seconds of their start, so this one must live longer.
        trio.await_whole().unwrap();
        std::thread::sleep(LIFE);
    }
    let after = client.wait_for(LIMIT, |_| true).unwrap().outcome.unwrap();
    let history = client.finish();
    println!(
        "{killed} nodes killed, {} answers of {:?}, {} failed",
        history.samples().len(),
        after,
        history.failed()
    );
    println!("{}", trio.servers[owner].log());
    assert_eq!((&after.server, after.pid), (&before.server, before.pid), "the same process");
    assert_eq!(history.answered().len(), 1);
}
