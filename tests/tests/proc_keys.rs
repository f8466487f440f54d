//! Key rotation for a running cluster and for one member: nothing stops, renewed certificates are accepted
//! throughout, and the old keys end up invalid.

use std::{
    fs,
    net::SocketAddr,
    path::Path,
    sync::Arc,
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use serde_json::Value;
use tasuki_core::{
    ids::{Incarnation, Lineage, ServerName},
    registry::{Author, Command, Level, Proposal, Reply, State, apply, level::SupportedVersion},
    time::WallTime,
};
use tasuki_identity::{Identity, NextKey};
use tasuki_tests::{
    client::{Client, Pace},
    hosts::{LIMIT, await_true},
    process::{Server, Trio, succeeded, web},
};
use tokio::sync::watch;

#[track_caller]
fn must(server: &Server, args: &[&str]) -> String {
    let stdout = succeeded(&server.tasuki(args).unwrap());
    let stdout = stdout.unwrap_or_else(|error| panic!("tasuki {}: {error}", args.join(" ")));
    println!("$ tasuki {}\n{stdout}", args.join(" "));
    stdout
}

fn keys(server: &Server) -> Value {
    let stdout = succeeded(&server.tasuki(&["--json", "keys", "show"]).unwrap());
    stdout.ok().and_then(|stdout| serde_json::from_str(&stdout).ok()).unwrap_or_default()
}

fn await_stage(server: &Server, stage: &str) {
    await_true(&format!("keys that are {stage}"), || Ok(keys(server)["stage"] == stage)).unwrap();
}

/// Copies a directory's text files.
fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

fn remove_mimi(trio: &mut Trio) {
    trio.servers[2].stop().unwrap();
    await_true("mimi is down, and taken out", || {
        Ok(trio.servers[0].tasuki(&["server", "remove", "mimi", "--yes"])?.status.success())
    })
    .unwrap();
}

/// Pushes a configuration that lists mimi, and joins her through lala with an empty disk.
fn readmit_mimi(trio: &mut Trio, config_file: &str) {
    fs::remove_dir_all(trio.servers[2].data()).unwrap();
    await_true("accepted push", || {
        Ok(trio.servers[1].tasuki(&["config", "push", config_file, "--yes"])?.status.success())
    })
    .unwrap();
    let (lala, token) = (trio.subnet.address(1).to_string(), trio.token("mimi").unwrap());
    must(&trio.servers[2], &["cluster", "join", &lala, "--token", &token, "--server", "mimi"]);
    trio.servers[2].start().unwrap();
    trio.await_whole().unwrap();
}

#[test]
fn new_keys_while_everything_runs() {
    let mut trio = Trio::new().unwrap();
    let config = trio.subnet.config("renewed", &web(trio.subnet).unwrap());
    trio.found_all(&config).unwrap();
    let target = SocketAddr::new(trio.subnet.floating(), 8080);
    let client = Client::start_here(target, Pace::default()).unwrap();
    let before = client.wait_for(LIMIT, |_| true).unwrap().outcome.unwrap();
    remove_mimi(&mut trio);
    let [kiki, lala, _] = &trio.servers[..] else { panic!("there are three") };
    let (dir, address) = (trio.folder().to_owned(), trio.subnet.address(1).to_string());
    let (mei, old) = (dir.join("mei"), dir.join("old"));
    let (mei, old) = (mei.to_str().unwrap(), old.to_str().unwrap());
    let called = |server: &Server, dir: &str, args: &[&str]| {
        let all = [&["--address", &address, "--identity", dir], args].concat();
        succeeded(&server.tasuki(&all).unwrap()).map_err(|error| error.to_string())
    };

    must(kiki, &["cluster", "certificate", "mei", "--role", "admin", "--out", mei]);
    assert_eq!(keys(kiki)["stage"], "alone");
    await_true("level 8", || Ok(kiki.tasuki(&["keys", "renew"]).unwrap().status.success())).unwrap();
    await_stage(lala, "known");
    assert_eq!(keys(lala)["outside"], serde_json::json!(["mei"]));
    let why = kiki.tasuki(&["keys", "finish"]).unwrap();
    assert!(
        String::from_utf8_lossy(&why.stderr).contains("these clients have no new certificate: mei"),
        "{why:?}"
    );

    copy(Path::new(mei), Path::new(old));
    let certificate = || fs::read_to_string(Path::new(mei).join("mei.pem")).unwrap();
    let first = certificate();
    called(lala, mei, &["cluster", "status"]).unwrap();
    let by_itself = certificate();
    assert_ne!(by_itself, first, "whatever is asked, the certificate is replaced when it is time");
    assert!(keys(lala)["outside"].as_array().unwrap().is_empty());
    called(lala, mei, &["cluster", "status"]).unwrap();
    assert_eq!(certificate(), by_itself, "once is enough");
    called(lala, mei, &["cluster", "certificate", "renew"]).unwrap();
    assert_ne!(certificate(), by_itself);
    called(lala, mei, &["keys", "finish", "--yes"]).unwrap();
    await_stage(lala, "alone");
    called(lala, mei, &["cluster", "status"]).unwrap();
    await_true("the old certificate is refused", || Ok(called(lala, old, &["cluster", "status"]).is_err()))
        .unwrap();

    // Another server can join under the new keys.
    let config = trio.file("again.toml", &config).unwrap();
    readmit_mimi(&mut trio, &config);

    // They survive a restart, after which lala can still admit a server. The other two keep the quorum meanwhile:
    // without it the lease would expire, and only root's freezer would save the service's process.
    trio.servers[1].stop().unwrap();
    trio.servers[1].start().unwrap();
    trio.await_whole().unwrap();
    remove_mimi(&mut trio);
    readmit_mimi(&mut trio, &config);

    let after = client.wait_for(LIMIT, |_| true).unwrap().outcome.unwrap();
    assert_eq!((&after.server, after.pid), (&before.server, before.pid), "the same process");
    assert_eq!(client.finish().answered().len(), 1);
}

/// A registry that older members can read, whose certificates do not expire.
fn of_before(config: &str) -> State {
    let config = tasuki_config::parse(config, "before.toml").unwrap().config.at_level(Level::SHARED);
    let mut state = State::default();
    let speaks = SupportedVersion { level: Level::SHARED, version: "0.1.0".into() };
    let (founder, lineage) = (ServerName::new("kiki"), Lineage::new("before"));
    for (command, lineage) in [
        (
            Command::Initialise { lineage: lineage.clone(), config, founder: founder.clone(), text: None },
            None,
        ),
        (Command::Announce { server: founder, incarnation: Incarnation(0), speaks }, Some(lineage)),
    ] {
        let (author, at) = (Author::Server("kiki".into()), WallTime(0));
        let proposal = Proposal { id: None, author, at, lineage, read: Vec::new(), reason: None, command };
        let reply = apply(&mut state, &proposal);
        assert!(matches!(reply, Reply::Applied { .. }), "{reply:?}");
    }
    state
}

/// A member's listed key and certificate expiry.
fn listed(server: &Server, name: &str) -> (String, u64) {
    let stdout = succeeded(&server.tasuki(&["--json", "cluster", "certificate", "list"]).unwrap());
    let all: Value = stdout.ok().and_then(|stdout| serde_json::from_str(&stdout).ok()).unwrap_or_default();
    let all = all["certificates"].as_array().cloned().unwrap_or_default();
    let one = all.into_iter().find(|one| one["name"] == name && one["role"] == "server").unwrap_or_default();
    (one["fingerprint"].as_str().unwrap_or_default().to_owned(), one["until"].as_u64().unwrap_or_default())
}

#[test]
fn a_member_with_a_certificate_of_before_gets_the_next_one_while_everything_runs() {
    let mut trio = Trio::new().unwrap();
    let config = trio.subnet.config("certified", &web(trio.subnet).unwrap());
    trio.found_all(&config).unwrap();
    let target = SocketAddr::new(trio.subnet.floating(), 8080);
    let client = Client::start_here(target, Pace::default()).unwrap();
    let before = client.wait_for(LIMIT, |_| true).unwrap().outcome.unwrap();
    let year = 365 * 24 * 3600 * 1000;
    let now = || u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap();
    let ends = |until: u64| until > now() + year - 3_600_000 && until <= now() + year;
    await_true("the ends of all certificates are listed", || {
        Ok(["kiki", "lala", "mimi"].iter().all(|name| ends(listed(&trio.servers[0], name).1)))
    })
    .unwrap();

    // lala returns with its data as an older version left it.
    trio.servers[1].stop().unwrap();
    let (data, name) = (trio.servers[1].data().to_owned(), ServerName::new("lala"));
    let identity = Identity::load(&data).unwrap();
    identity.follow(watch::channel(Arc::new(of_before(&config))).1);
    let certificates = identity.certify(&name, &[], &identity.public_key().unwrap()).unwrap();
    identity.take_certificates(&data, &NextKey::new().unwrap(), certificates).unwrap();
    assert_eq!(identity.ends().unwrap().date(), "9999-12-31");
    let old = identity.key().unwrap();
    // Keep a copy of the old key.
    let stolen = trio.folder().join("stolen");
    fs::create_dir(&stolen).unwrap();
    for (from, to) in [("ca.pem", "ca.pem"), ("server.pem", "old.pem"), ("server.key", "old.key")] {
        fs::copy(data.join("identity").join(from), stolen.join(to)).unwrap();
    }
    let address = trio.subnet.address(0).to_string();
    let call = |server: &Server| {
        let args = ["--address", &address, "--identity", stolen.to_str().unwrap(), "cluster", "status"];
        succeeded(&server.tasuki(&args).unwrap()).map(drop).map_err(|error| error.to_string())
    };
    call(&trio.servers[0]).unwrap();
    trio.servers[1].start().unwrap();
    let began = Instant::now();
    await_true("lala has the next certificate, with another key", || {
        let (key, until) = listed(&trio.servers[0], "lala");
        Ok(!key.is_empty() && key != old.as_str() && ends(until))
    })
    .unwrap();
    println!("after {:?}", began.elapsed());
    let refused = call(&trio.servers[0]).unwrap_err();
    assert!(refused.contains("TSK-"), "{refused}");
    trio.await_whole().unwrap();
    assert_eq!(Identity::load(&data).unwrap().key().unwrap().as_str(), listed(&trio.servers[2], "lala").0);

    let after = client.wait_for(LIMIT, |_| true).unwrap().outcome.unwrap();
    assert_eq!((&after.server, after.pid), (&before.server, before.pid), "the same process");
    assert_eq!(client.finish().answered().len(), 1);
}
