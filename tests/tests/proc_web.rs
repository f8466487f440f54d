//! The web manager in a real browser, on three servers: phone and desktop pages, confirmed actions, and the
//! loss of the server that served the page.

use std::{fmt::Write as _, io::Write as _, path::Path, process::Command};

use nix::sys::signal::{Signal, kill};
use tasuki_tests::{
    browser::Browser,
    process::{Trio, succeeded, web},
    turn,
};

fn log_in(trio: &Trio) -> String {
    succeeded(&trio.servers[0].tasuki(&["web", "login"]).unwrap()).unwrap()
}

#[test]
fn a_browser_acts_by_a_plan_and_goes_on_when_its_server_dies() {
    let Some(browser) = Browser::find(Path::new(env!("CARGO_TARGET_TMPDIR"))) else { return };
    let _turn = turn::beside();
    let mut trio = Trio::new().unwrap();
    let floating = trio.subnet.public(101);
    let gate = "[[monitor]]\nname = \"gate\"\ntype = \"ip\"\naddresses = [\"127.0.0.1\"]\n\
                recovery = { target = \"demo\", restarts = 0, failovers = 1, final = \"none\" }\n";
    let more = format!("{}\n{gate}\n[web]\nfloating_ip = \"{floating}\"\n", web(trio.subnet).unwrap());
    trio.found_all(&trio.subnet.config("web", &more)).unwrap();
    let (link, screenshots) = (log_in(&trio), trio.folder().join("screenshots"));
    let begin = |python: &Path| Ok(Command::new(python));
    let seen =
        browser.look("browse.py", (&link, &screenshots), &[floating.to_string()], begin, |line, browsing| {
            if line == "now its server dies" {
                let server = &trio.servers[0];
                for pid in server.guard().into_iter().chain(server.node()) {
                    kill(pid, Signal::SIGKILL).unwrap();
                }
                writeln!(browsing.stdin.as_mut().unwrap(), "dead").unwrap();
            }
        });
    seen.unwrap_or_else(|error| panic!("{error}\n{}", trio.servers[1].log()));
}

#[test]
fn pages_of_four_hundred_resources_are_seen_soon() {
    let Some(browser) = Browser::find(Path::new(env!("CARGO_TARGET_TMPDIR"))) else { return };
    let _turn = turn::beside();
    let mut trio = Trio::new().unwrap();
    trio.servers[0].set("TASUKI_WEB", "on");
    let mut config = trio.subnet.config("many", "");
    for group in 0..40 {
        let servers = "servers = [\"kiki\", \"lala\"]";
        writeln!(config, "\n[[group]]\nname = \"g{group}\"\n{servers}").unwrap();
        for resource in 0..10 {
            let does = "type = \"exec\"\nstart = \"/bin/true\"";
            writeln!(config, "[[group.resource]]\nname = \"r{group}-{resource}\"\n{does}").unwrap();
        }
    }
    trio.found(&config).unwrap();
    let (link, screenshots) = (log_in(&trio), trio.folder().join("screenshots"));
    let seen =
        browser.look("many.py", (&link, &screenshots), &[], |python| Ok(Command::new(python)), |_, _| {});
    seen.unwrap_or_else(|error| panic!("{error}\n{}", trio.servers[0].log()));
}

/// Why this host cannot run a mirrored disk, if it cannot.
fn missing_for_mirror() -> Option<String> {
    let missing = |path: &str| (!Path::new(path).exists()).then(|| format!("this machine has no {path}"));
    let mkfs = Command::new("mkfs.ext4").arg("-V").output().is_err();
    missing("/dev/fuse")
        .or_else(|| missing("/dev/loop-control"))
        .or_else(|| mkfs.then(|| "mkfs.ext4 is missing".to_owned()))
}

#[test]
fn both_sides_of_a_disk_are_seen_compared_and_copied_in_a_browser() {
    if let Some(why) = missing_for_mirror() {
        println!("skipped, because {why}");
        return;
    }
    let Some(browser) = Browser::find(Path::new(env!("CARGO_TARGET_TMPDIR"))) else { return };
    let _turn = turn::beside();
    let mut trio = Trio::new().unwrap();
    trio.servers.iter_mut().for_each(|server| server.set("TASUKI_WEB", "on"));
    let area =
        |server: &str, what: &str| trio.folder().join(format!("{server}-{what}")).display().to_string();
    // The ceiling makes a resync last eight seconds; without it, it can be over before the page has loaded.
    let disk = format!(
        "\n[[group]]\nname = \"shop\"\nservers = [\"kiki\", \"lala\"]\n\n[[group.resource]]\nname = \"md\"\n\
         type = \"mirror_disk\"\ndata = \"{}\"\nmetadata = \"{}\"\nsize = \"256 MiB\"\nmount = \"{}\"\n\
         resync = {{ ceiling = \"32 MiB\" }}\n\
         per_server = {{ lala = {{ data = \"{}\", metadata = \"{}\" }} }}\n",
        area("kiki", "data"),
        area("kiki", "meta"),
        area("shop", "mount"),
        area("lala", "data"),
        area("lala", "meta"),
    );
    // Long enough for a loaded host; timing is not under test.
    let config = trio.subnet.config("disk", &disk).replace("detect = \"3s\"", "detect = \"10s\"");
    trio.found_all(&config).unwrap();
    let (link, screenshots) = (log_in(&trio), trio.folder().join("screenshots"));
    let begin = |python: &Path| Ok(Command::new(python));
    let seen = browser.look("mirror.py", (&link, &screenshots), &["md".to_owned()], begin, |_, _| {});
    seen.unwrap_or_else(|error| panic!("{error}\n{}", trio.servers[0].log()));
}
