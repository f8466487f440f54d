//! The configuration builder in a real browser: a new cluster, on a phone without JavaScript, and a planned
//! change to a running one. `TASUKI_SCREENSHOTS=DIR` keeps the screenshots.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Command, Stdio},
};

use tasuki_config::{load, parse};
use tasuki_tests::{
    browser::Browser,
    hosts::program,
    process::{Trio, succeeded, web},
};

/// Runs one part of `build.py` in the browser, which trusts the CA of the server with the data directory `data`.
fn browse(part: &str, link: &str, dir: &Path, data: Option<&Path>) -> bool {
    let Some(browser) = Browser::find(Path::new(env!("CARGO_TARGET_TMPDIR"))) else { return false };
    if let Some(data) = data {
        browser.trust(data).unwrap();
    }
    let begin = |python: &Path| Ok(Command::new(python));
    let seen =
        browser.look("build.py", (link, &dir.join("screenshots")), &[part.to_owned()], begin, |_, _| {});
    seen.unwrap_or_else(|error| panic!("{error}"));
    true
}

#[test]
fn a_cluster_is_described_from_nothing_without_a_cluster() {
    let home = tempfile::tempdir().unwrap();
    let mut builder = Command::new(program().unwrap())
        .args(["config", "build"])
        .arg(home.path())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut link = String::new();
    BufReader::new(builder.stdout.take().unwrap()).read_line(&mut link).unwrap();
    let seen = std::panic::catch_unwind(|| browse("alone", &link, home.path(), None));
    builder.kill().unwrap();
    builder.wait().unwrap();
    if !seen.unwrap() {
        return;
    }
    let file = home.path().join("cluster.toml");
    let text = fs::read_to_string(&file).unwrap();
    let loaded = load(&file).unwrap_or_else(|errors| panic!("{errors}\n{text}"));
    let config = &loaded.config;
    assert_eq!((config.servers.len(), config.settings.heartbeats.len()), (3, 2), "{text}");
    assert_eq!(config.settings.comment, "it's <b>ours</b> & \"new\"");
    assert_eq!(config.groups[&"shop".into()].resources.len(), 2, "{text}");
    loaded.check_scripts(home.path()).unwrap_or_else(|errors| panic!("{errors}"));
    assert!(text.contains("# by hand"), "{text}");
}

#[test]
fn a_running_cluster_is_changed_by_its_plan() {
    let mut trio = Trio::new().unwrap();
    // A page whose server is slow to answer moves to another server's web manager, at any point of the script.
    trio.servers[0].set("TASUKI_WEB", "on");
    let config = trio.subnet.config("build", &web(trio.subnet).unwrap());
    trio.found_all(&config).unwrap();
    let link = succeeded(&trio.servers[0].tasuki(&["web", "login"]).unwrap()).unwrap();
    if !browse("cluster", &link, trio.folder(), Some(trio.servers[0].data())) {
        return;
    }
    let now = succeeded(&trio.servers[1].tasuki(&["config", "show"]).unwrap()).unwrap();
    let now = parse(&now, "").unwrap().config;
    assert_eq!(now.settings.comment, "changed <i>here</i>");
    let expected = config.replace("wait = false\n", "wait = false\nstop_timeout = \"77s\"\n");
    assert_eq!(now.groups, parse(&expected, "").unwrap().config.groups);
}
