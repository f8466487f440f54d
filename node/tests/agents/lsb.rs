//! An init script on Debian's LSB functions, on a machine that seems to run systemd.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use nix::mount::{MntFlags, MsFlags, mount, umount2};

use crate::{
    Test,
    environment::{Server, order},
};

pub const TESTS: &[Test] = &[("an_init_script_starts_its_daemon_itself_under_systemd", life)];

const FUNCTIONS: &str = "/lib/lsb/init-functions.d/40-systemd";
/// `systemctl` is a function, so that a redirection is recorded and reaches no systemd.
const SCRIPT: &str = r#"#!/bin/sh
systemctl() { echo "$*" >> /run/systemctl.log; }
. /lib/lsb/init-functions
case $1 in
start) start-stop-daemon --start --background --make-pidfile --pidfile /run/thing.pid --exec /bin/sleep -- 1234 ;;
stop) start-stop-daemon --stop --oknodo --remove-pidfile --pidfile /run/thing.pid ;;
status) status_of_proc -p /run/thing.pid /bin/sleep thing ;;
esac
"#;

/// An empty directory over `path`, until it is dropped.
struct Covered(&'static str);

impl Covered {
    fn new(path: &'static str) -> Self {
        mount(Some("tmpfs"), path, Some("tmpfs"), MsFlags::empty(), Some("mode=755")).unwrap();
        Self(path)
    }
}

impl Drop for Covered {
    fn drop(&mut self) {
        let _ = umount2(self.0, MntFlags::MNT_DETACH);
    }
}

fn life() {
    if !Path::new(FUNCTIONS).exists() {
        println!("skipped, because {FUNCTIONS} is not installed");
        return;
    }
    let _covered = ["/run", "/etc/init.d"].map(Covered::new);
    fs::create_dir_all("/run/systemd/system").unwrap();
    fs::write("/etc/init.d/thing", SCRIPT).unwrap();
    fs::set_permissions("/etc/init.d/thing", fs::Permissions::from_mode(0o755)).unwrap();
    let mut server = Server::new();
    let request = order("lsb:thing", &[]);

    server.start(&request).unwrap();
    server.restart();
    assert!(server.runs(&request), "the next node finds it");
    assert!(Path::new("/run/thing.pid").exists());
    server.stop(&request).unwrap();
    assert!(!Path::new("/run/thing.pid").exists());
    assert_eq!((server.running(), server.remarks(&request)), (0, Vec::new()));
    let calls = fs::read_to_string("/run/systemctl.log").unwrap();
    assert!(calls.lines().all(|call| call.contains(" show ")), "{calls}");
}
