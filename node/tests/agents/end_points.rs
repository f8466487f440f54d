//! A listener that reads its endpoints from a file, and is notified of changes while it runs.

use std::{collections::BTreeMap, fs, os::unix::fs::PermissionsExt as _};

use tasuki_actors::ports::{Reload, ResourceRequest};
use tasuki_core::{
    config::{AtLeaseEnd, ExecConfig, GroupConfig, ResourceConfig, ResourceKind},
    ids::Epoch,
};

use crate::{
    Test,
    environment::{Server, await_true},
};

pub const TESTS: &[Test] = &[
    ("a_listener_finds_its_end_points_in_a_file_and_learns_of_others_while_it_runs", learns),
    ("a_template_that_cannot_be_used_is_told_and_changes_nothing", wrong),
];

/// Records what it reads, at its start and on each notification.
const LISTENER: &str = r#"
cd "$(dirname "$0")"
read_it() { cat run/made/door.conf >> seen; echo . >> seen; }
trap read_it HUP
read_it
echo $$ > pid
while :; do sleep 0.05; done"#;

fn listener(server: &Server, addresses: &str) -> ResourceRequest {
    let path = |name: &str| server.path(name).display().to_string();
    let script = server.script("door", LISTENER).display().to_string();
    let variables = [
        ("_CRS_NAME", "door".to_owned()),
        ("_CRS_PORT", "1521".to_owned()),
        ("_CRS_END_POINTS_TEMPLATE", path("door.conf.in")),
        // In a directory that a boot has emptied.
        ("_CRS_END_POINTS_FILE", path("run/made/door.conf")),
        ("_CRS_END_POINTS_RELOAD", format!("kill -HUP $(cat {})", path("pid"))),
        ("TASUKI_ADDRESSES", addresses.to_owned()),
    ];
    ResourceRequest {
        group: "door#1".into(),
        resource: "door".into(),
        epoch: Epoch(1),
        kind: ResourceKind::Exec(ExecConfig { wait: false, ..ExecConfig::of(vec![script]) }),
        environment: variables.map(|(name, value)| (name.to_owned(), value)).into(),
        at_lease_end: AtLeaseEnd::Stop,
        after_loss: false,
    }
}

fn template(server: &Server, text: &str) {
    let path = server.path("door.conf.in");
    fs::write(&path, text).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
}

fn learns() {
    let mut server = Server::new();
    template(&server, "listen {{end_point}}\n");
    let first = listener(&server, "10.1.0.91");
    server.start(&first).unwrap();
    await_true("its first end point", || server.read("seen") == "listen 10.1.0.91:1521\n.\n");
    await_true("its number", || !server.read("pid").is_empty());
    let made = server.path("run/made/door.conf");
    assert_eq!(fs::metadata(&made).unwrap().permissions().mode() & 0o777, 0o640, "as secret as its template");
    assert_eq!(server.reload(&first).unwrap(), Reload::Known);

    let mut second = listener(&server, "10.1.0.91 10.2.0.91");
    assert_eq!(server.reload(&second).unwrap(), Reload::Taken);
    let both = "listen 10.1.0.91:1521\nlisten 10.2.0.91:1521\n.\n";
    await_true("the second end point", || server.read("seen").ends_with(both));
    server.restart();
    assert_eq!(server.reload(&second).unwrap(), Reload::Known, "the next node knows what was read");

    // The next node sends a notification that was left pending.
    second.environment.insert("_CRS_PORT".into(), "1522".into());
    let reload =
        second.environment.insert("_CRS_END_POINTS_RELOAD".into(), "echo no such server; exit 3".into());
    let error = server.reload(&second).unwrap_err().to_string();
    assert!(error.ends_with("exit code 3 no such server"), "{error}");
    second.environment.insert("_CRS_END_POINTS_RELOAD".into(), reload.unwrap());
    assert_eq!(server.reload(&second).unwrap(), Reload::Taken);
    await_true("the other port", || server.read("seen").ends_with("listen 10.2.0.91:1522\n.\n"));

    second.environment.insert("_CRS_PORT".into(), "1523".into());
    second.environment.remove("_CRS_END_POINTS_RELOAD");
    assert_eq!(server.reload(&second).unwrap(), Reload::ByAStart);
    server.stop(&second).unwrap();
    server.start(&second).unwrap();
    await_true("what it was started anew for", || {
        server.read("seen").ends_with("listen 10.2.0.91:1523\n.\n")
    });
    assert_eq!(server.reload(&second).unwrap(), Reload::Known);
    server.stop(&second).unwrap();
}

fn wrong() {
    let server = Server::new();
    let request = listener(&server, "10.1.0.91");
    let configured = || {
        let mut resource = ResourceConfig::of(request.kind.clone());
        let own =
            request.environment.iter().filter_map(|(name, value)| Some((name.strip_prefix("_CRS_")?, value)));
        resource.attributes = own.map(|(name, value)| (name.to_owned(), value.clone())).collect();
        let group = GroupConfig { resources: [("door".into(), resource)].into(), ..GroupConfig::default() };
        server.unfit(&BTreeMap::from([("door#1".into(), group)]))
    };
    let problems = configured();
    assert!(
        matches!(&problems[..], [one] if one.contains("TSK-1345") && one.contains("No such file")),
        "{problems:?}"
    );
    let error = server.start(&request).unwrap_err().to_string();
    assert!(error.contains("door.conf.in: cannot be read: No such file"), "{error}");

    template(&server, "listen {{end_point}}\n");
    assert_eq!(configured(), [""; 0]);
    server.start(&request).unwrap();
    await_true("its end point", || server.read("seen").ends_with(".\n"));
    template(&server, "# mine\nlisten {{host}}\n");
    let problems = configured();
    assert!(matches!(&problems[..], [one] if one.contains("line 2 has `{{host}}`")), "{problems:?}");
    assert!(server.reload(&request).unwrap_err().to_string().contains("line 2 has `{{host}}`"));
    assert_eq!(server.read("run/made/door.conf"), "listen 10.1.0.91:1521\n");
    assert!(server.runs(&request));
    server.stop(&request).unwrap();
    assert!(!server.runs(&request));
}
