//! Rehearsals: what each sabotage makes a server report, and that a healthy server reports nothing.

use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::Path,
    time::{Duration, Instant},
};

use tasuki_actors::ports::ResourceRequest;
use tasuki_core::{
    config::ClusterConfig,
    internal::rehearsal::{Finding, Rehearsal, Subject},
};

use crate::{
    Test,
    environment::{Server, has, order, run},
};

pub const TESTS: &[Test] = &[
    ("rehearsal_finds_a_missing_user_or_directory_but_not_one_on_a_disk", programs),
    ("rehearsal_finds_a_missing_interface_and_a_foreign_address", addresses),
    ("rehearsal_finds_a_full_or_read_only_directory_and_waits_for_no_frozen_one", directories),
    ("rehearsal_finds_an_unusable_shared_disk_and_measures_a_mounted_one", shared_disk),
    ("rehearsal_finds_a_missing_area_of_a_mirrored_disk", mirrored_disk),
    ("rehearsal_finds_an_agent_that_is_missing_or_refuses", agents),
    ("rehearsal_validates_only_a_few_agents_in_a_round", rationed),
    ("rehearsal_runs_the_ready_command", ready),
];

const HEAD: &str = r#"
cluster = { name = "lab" }
network = [{ name = "public", subnet = "10.77.0.0/24", use = ["public", "interconnect"] }]
heartbeat = [{ kind = "lan", network = "public" }]
server = [{ name = "kiki", addresses = { public = "10.77.0.1" } }]
[[group]]
name = "web"
servers = ["kiki"]
"#;
const ADDRESS: &str = "name = 'ip'\ntype = 'floating_ip'\naddress = '10.77.0.50'";
const NOTHING: [&str; 0] = [];

/// Validates while the file `refuse` is absent, and otherwise exits with the code in it.
const AGENT: &str = r#"
case $1 in
meta-data) echo '<resource-agent name="thing"><parameters/><actions/></resource-agent>' ;;
validate-all)
    echo "$OCF_RESOURCE_INSTANCE" >> "$OCF_RESKEY_dir/validated"
    [ ! -e "$OCF_RESKEY_dir/refuse" ] || { echo "ERROR: no licence in process $$"; exit "$(cat "$OCF_RESKEY_dir/refuse")"; } ;;
start) touch "$OCF_RESKEY_dir/up" ;;
stop) rm "$OCF_RESKEY_dir/up" ;;
monitor) [ -e "$OCF_RESKEY_dir/up" ] || exit 7 ;;
esac"#;

/// A group with these members. `@` stands for the server's directory.
fn config(server: &Server, members: &[&str]) -> ClusterConfig {
    config_after(HEAD, server, members)
}

fn config_after(head: &str, server: &Server, members: &[&str]) -> ClusterConfig {
    let members: String = members.iter().map(|keys| format!("[[group.resource]]\n{keys}\n")).collect();
    let text = head.to_owned() + &members.replace('@', &server.path("").display().to_string());
    tasuki_config::parse(&text, "test").unwrap_or_else(|errors| panic!("{errors}")).config
}

fn request(config: &ClusterConfig, name: &str) -> ResourceRequest {
    let kind = config.groups[&"web".into()].resources[&name.into()].kind.clone();
    ResourceRequest { resource: name.into(), kind, ..order("script", &[]) }
}

/// Each finding without its remedy.
fn lines(server: &Server, rehearsal: &Rehearsal) -> Vec<String> {
    let directory = server.path("").display().to_string();
    let line = |finding: &Finding| {
        let subject = if let Subject::Resource(name) = &finding.subject { name.as_str() } else { "server" };
        let (what, _remedy) = finding.text.split_once("; ").unwrap();
        format!("{:?} {subject}: {}", finding.outcome, what.replace(&directory, "@"))
    };
    rehearsal.findings.iter().map(line).collect()
}

fn found(server: &Server, config: &ClusterConfig) -> Vec<String> {
    lines(server, &server.rehearse(config))
}

/// Runs a command when it is dropped, also after a failure.
struct Finally(&'static str, String);

impl Drop for Finally {
    fn drop(&mut self) {
        let _ = std::process::Command::new(self.0).args(self.1.split(' ')).output();
    }
}

fn mount(options: &str, at: &Path) -> Finally {
    fs::create_dir_all(at).unwrap();
    run("mount", &format!("{options} {}", at.display()));
    Finally("umount", format!("--lazy {}", at.display()))
}

/// A loop device with an empty file system; `None` if this machine cannot make one.
fn device(server: &Server) -> Option<(String, Finally)> {
    has("Dummy", &["/sbin/mkfs.ext4", "/dev/loop-control"]).then(|| {
        let image = server.path("image");
        fs::File::create(&image).unwrap().set_len(16 << 20).unwrap();
        run("mkfs.ext4", &format!("-q {}", image.display()));
        let device = run("losetup", &format!("-f --show {}", image.display())).trim().to_owned();
        (device.clone(), Finally("losetup", format!("-d {device}")))
    })
}

fn programs() {
    let server = Server::new();
    let program = |keys: &str| format!("name = 'app'\ntype = 'exec'\nstart = '/bin/true'\n{keys}");
    let app = program("user = 'no-such-user'\ndirectory = '@app'\nenvironment_file = '@app/env'");
    assert_eq!(
        found(&server, &config(&server, &[&app, ADDRESS])),
        [
            "Failed app: there is no directory @app",
            "Failed app: there is no file @app/env",
            "Failed app: there is no user no-such-user"
        ]
    );

    let app = program("user = 'nobody'\ndirectory = '@app'\ndepends_on = ['first']");
    let first = "name = 'first'\ntype = 'exec'\nstart = '/bin/true'";
    assert_eq!(found(&server, &config(&server, &[&app, first])), ["Unknown app: there is no directory @app"]);
    fs::create_dir(server.path("app")).unwrap();
    assert_eq!(server.rehearse(&config(&server, &[&app, first])), Rehearsal::default());

    let disk = "name = 'data'\ntype = 'disk'\ndevice = '/dev/no-such-disk'\nmount = '@mnt'";
    symlink("app/../mnt/deep", server.path("link")).unwrap();
    for directory in ["@mnt/app", "@link/app"] {
        let app = program(&format!("user = 'root'\ndirectory = '{directory}'"));
        let rehearsal = server.rehearse(&config(&server, &[&app, disk]));
        assert_eq!(lines(&server, &rehearsal), ["Failed data: /dev/no-such-disk does not exist"]);
        assert_eq!(rehearsal.accounts[&"app".into()].uid, 0);
    }
}

fn addresses() {
    let server = Server::new();
    let good = config(&server, &[ADDRESS]);
    assert_eq!(found(&server, &good), NOTHING);
    server.start(&request(&good, "ip")).unwrap();
    assert_eq!(found(&server, &good), NOTHING);
    server.stop(&request(&good, "ip")).unwrap();

    run("ip", "addr add 10.77.0.50/24 dev d0");
    assert_eq!(found(&server, &good), ["Failed ip: 10.77.0.50 is configured on d0, but not by Tasuki"]);
    run("ip", "addr flush dev d0");
    assert_eq!(found(&server, &good), ["Failed ip: no interface is in the subnet of 10.77.0.50/24"]);
    run("ip", "addr add 10.77.0.1/24 dev d0");
    run("ip", "link set d0 down");
    assert_eq!(found(&server, &good), ["Unknown ip: interface d0 is down"]);
    run("ip", "link set d0 up");
}

fn directories() {
    let server = Server::new();
    let config = config(&server, &["name = 'app'\ntype = 'exec'\nstart = '/bin/true'"]);
    let data = server.path("data");
    let small = mount("-t tmpfs -o size=64k none", &data);
    assert_eq!(found(&server, &config), NOTHING);
    fs::write(data.join("big"), vec![1; 1 << 20]).unwrap_err();
    assert_eq!(found(&server, &config), ["Failed server: @data is on a full file system"]);
    run("mount", &format!("-o remount,ro {}", data.display()));
    assert_eq!(found(&server, &config), ["Failed server: @data is on a read-only file system"]);
    drop(small);

    let Some((device, _attached)) = device(&server) else { return };
    let _mounted = mount(&device, &data);
    run("fsfreeze", &format!("--freeze {}", data.display()));
    let _frozen = Finally("fsfreeze", format!("--unfreeze {}", data.display()));
    let unknown = ["Unknown server: the directory @data could not be checked in time"];
    assert_eq!(found(&server, &config), unknown);
    let began = Instant::now();
    assert_eq!(found(&server, &config), unknown);
    assert!(began.elapsed() < Duration::from_secs(3), "no second thread waits");
}

fn shared_disk() {
    let server = Server::new();
    let Some((device, _attached)) = device(&server) else { return };
    let disk = format!("name = 'data'\ntype = 'disk'\ndevice = '{device}'\nmount = '@srv/mnt'");
    let config = config(&server, &[&disk]);
    assert_eq!(server.rehearse(&config), Rehearsal::default());
    assert!(!server.path("srv").exists());

    fs::write(server.path("srv"), "").unwrap();
    assert_eq!(found(&server, &config), ["Failed data: @srv is not a directory"]);
    fs::remove_file(server.path("srv")).unwrap();
    let read_only = mount("-t tmpfs -o ro none", &server.path("srv"));
    assert_eq!(
        found(&server, &config),
        ["Failed data: the mount point @srv/mnt cannot be created: @srv is on a read-only file system"]
    );
    drop(read_only);
    let other = mount("-t tmpfs other", &server.path("srv/mnt"));
    assert_eq!(found(&server, &config), ["Failed data: other is mounted at @srv/mnt already"]);
    drop(other);
    run("blockdev", &format!("--setro {device}"));
    let when_read_only = found(&server, &config);
    run("blockdev", &format!("--setrw {device}"));
    assert_eq!(when_read_only, [format!("Failed data: {device} is read-only")]);

    server.start(&request(&config, "data")).unwrap();
    fs::write(server.path("srv/mnt/big"), vec![1; 8 << 20]).unwrap();
    let rehearsal = server.rehearse(&config);
    let df = run("df", &format!("--output=pcent {}", server.path("srv/mnt").display()));
    server.stop(&request(&config, "data")).unwrap();
    assert_eq!(lines(&server, &rehearsal), NOTHING);
    assert_eq!(format!("{}%", rehearsal.usage[&"data".into()]), df.lines().last().unwrap().trim());
    assert_eq!(server.rehearse(&config), Rehearsal::default());
}

fn mirrored_disk() {
    if !has("Dummy", &["/sbin/fsck.ext4", "/dev/loop-control", "/dev/fuse"]) {
        return;
    }
    let server = Server::new();
    let disk = "name = 'md'\ntype = 'mirror_disk'\ndata = '@md.data'\nmetadata = '@md.meta'\nmount = '@mnt'";
    let lala = "}, { name = 'lala', addresses = { public = '10.77.0.2' } }]\n[[group]]";
    let head = HEAD.replace("}]\n[[group]]", lala).replace("[\"kiki\"]", "['kiki', 'lala']");
    let config = config_after(&head, &server, &[disk]);
    assert_eq!(
        found(&server, &config),
        [
            "Failed md: the data area @md.data does not exist",
            "Unknown md: the metadata area @md.meta does not exist"
        ]
    );
    fs::write(server.path("md.data"), "data").unwrap();
    fs::write(server.path("md.meta"), "metadata").unwrap();
    assert_eq!(found(&server, &config), NOTHING);

    run("mount", "--bind -o nodev /dev/fuse /dev/fuse");
    let _no_fuse = Finally("umount", "/dev/fuse".to_owned());
    let has_another_backend =
        ["/sys/module/nbd", "/dev/ublk-control"].iter().any(|it| Path::new(it).exists());
    let without_fuse = found(&server, &config).concat();
    assert!(
        has_another_backend || without_fuse.starts_with("Failed md: the kernel cannot"),
        "{without_fuse}"
    );
}

fn agent(name: &str) -> String {
    format!("name = '{name}'\ntype = 'ocf:test:thing'\nparameters = {{ dir = '@' }}")
}

fn agents() {
    if !has("Dummy", &[]) {
        return;
    }
    let server = Server::new();
    let (alone, behind) = (config(&server, &[&agent("db")]), config(&server, &[&agent("db"), ADDRESS]));
    assert_eq!(found(&server, &alone), ["Failed db: there is no agent /usr/lib/ocf/resource.d/test/thing"]);
    server.agent("thing", AGENT);
    assert_eq!(found(&server, &alone), NOTHING);

    fs::write(server.path("refuse"), "5").unwrap();
    let refused = found(&server, &behind);
    assert!(refused[0].starts_with("Failed db: its agent refuses it") && refused[0].contains("no licence"));

    // It may only miss the group's address.
    fs::write(server.path("refuse"), "6").unwrap();
    assert!(found(&server, &behind)[0].starts_with("Unknown db"));
    assert!(found(&server, &alone)[0].starts_with("Failed db"));
    server.start(&request(&behind, "db")).unwrap();
    assert!(found(&server, &behind)[0].starts_with("Failed db"));
    fs::remove_file(server.path("refuse")).unwrap();
    assert_eq!(found(&server, &behind), NOTHING);
    server.stop(&request(&behind, "db")).unwrap();

    fs::set_permissions("/usr/lib/ocf/resource.d/test/thing", fs::Permissions::from_mode(0o644)).unwrap();
    assert!(found(&server, &alone)[0].ends_with("is not executable"));
}

fn rationed() {
    if !has("Dummy", &[]) {
        return;
    }
    let server = Server::new();
    server.agent("thing", AGENT);
    let members: Vec<String> = (0..10).map(|number| agent(&format!("db{number}"))).collect();
    let config = config(&server, &members.iter().map(String::as_str).collect::<Vec<_>>());
    let round = || {
        fs::write(server.path("validated"), "").unwrap();
        let findings = server.rehearse(&config).findings.len();
        (server.read("validated").lines().count(), findings)
    };
    assert_eq!([round(), round()], [(10, 0), (4, 0)]);
    server.agent("thing", AGENT);
    fs::write(server.path("refuse"), "5").unwrap();
    assert_eq!(
        [round(), round()],
        [(10, 10), (4, 10)],
        "a new agent is asked at once, and the answers are kept"
    );
    fs::remove_file(server.path("refuse")).unwrap();
    assert_eq!([round(), round()], [(4, 6), (10, 0)]);
}

fn ready() {
    let server = Server::new();
    let says = "echo \"$(id -un) $_CRS_NAME $DB_PASSWORD\"; echo more";
    server.script(
        "ready",
        &format!("cd $(dirname $0); [ ! -e hang ] || sleep 60; [ -e licence ] && exit; {says}; exit 3"),
    );
    let app = "name = 'app'\ntype = 'exec'\nstart = '/bin/true'\nuser = 'nobody'\nready = '@ready'\n\
               environment = { DB_PASSWORD = 'hunter2' }";
    let config = config(&server, &[app, &format!("{ADDRESS}\nready = 'false'")]);
    let of_address = "Failed ip: its `ready` command ends with exit code 1";
    assert_eq!(found(&server, &config), ["Failed app: its `ready` command says: nobody app ***", of_address]);
    fs::write(server.path("licence"), "").unwrap();
    assert_eq!(found(&server, &config), [of_address]);
    fs::write(server.path("hang"), "").unwrap();
    assert_eq!(
        found(&server, &config),
        ["Unknown app: its `ready` command did not finish in time", of_address]
    );
}
