//! Debian's OCF agents on lab servers: validation before a push, stop at lease expiry, and switchover.

use std::{
    fs, io,
    net::IpAddr,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::{Command, Output},
};

use nix::sys::signal::Signal;
use tasuki_tests::{
    hosts::{Cluster, ClusterOptions, SERVERS, await_some, shared_disk::SharedDisk},
    needs::{missing_for_agents, missing_program, skips},
    network::{Lab, Network},
};

const ADDRESS: &str = "10.77.0.240";
const TYPE: &str = "ocf:heartbeat:IPaddr2";

fn holders(cluster: &Cluster) -> Vec<usize> {
    let address: IpAddr = ADDRESS.parse().unwrap();
    let has = |server: &usize| {
        let shown = cluster.lab().run(*server, &["ip", "-o", "addr", "show", "dev", "public"]).unwrap();
        String::from_utf8_lossy(&shown.stdout).contains(&format!("{address}/"))
    };
    (0..SERVERS.len()).filter(has).collect()
}

fn add(cluster: &Cluster, address: &str) -> Output {
    let given = [address, "parameters.cidr_netmask=24", "parameters.nic=public", "check_interval=1s"];
    let mut args = vec!["resource", "add", "vip", "--type", TYPE];
    args.extend(given.iter().flat_map(|given| ["--attr", given]));
    cluster.tasuki(0, &args).unwrap()
}

#[test]
fn r36_an_agents_address_is_taken_over_once_the_guard_has_had_it_dropped() {
    if skips(Lab::impossible().or_else(|| missing_for_agents(&["IPaddr2"]))) {
        return;
    }
    let cluster = Cluster::prepare(ClusterOptions::new().unwrap()).unwrap().form().unwrap();
    cluster.await_whole().unwrap();

    let refused = add(&cluster, &format!("parameters.ipp={ADDRESS}"));
    let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
    println!("{stderr}");
    assert!(!refused.status.success());
    assert!(
        stderr.contains("did you mean `ip`?") && stderr.contains("parameter `ip` is missing"),
        "{stderr}"
    );
    let refused = add(&cluster, "parameters.ip=10.77.0.888");
    let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
    println!("{stderr}");
    assert!(!refused.status.success() && stderr.contains("IP address [10.77.0.888] not valid"), "{stderr}");
    let shown = cluster.tasuki(0, &["type", "show", TYPE]).unwrap();
    let shown = String::from_utf8_lossy(&shown.stdout).into_owned();
    assert!(shown.contains("parameters.cidr_netmask") && shown.contains("check_interval"), "{shown}");

    let added = add(&cluster, &format!("parameters.ip={ADDRESS}"));
    assert!(added.status.success(), "{}", String::from_utf8_lossy(&added.stderr));
    let one = |not: Option<usize>| {
        await_some("server with the address", || {
            let holders = holders(&cluster);
            assert!(holders.len() < 2, "{holders:?} have it at once\n{}", cluster.last_words(20));
            Ok(holders.first().copied().filter(|holder| Some(*holder) != not))
        })
        .unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(20)))
    };
    let first = one(None);
    cluster.lab().cut(first, &Network::ALL).unwrap();
    let next = one(Some(first));
    println!("from {} to {}", SERVERS[first], SERVERS[next]);
    cluster.lab().heal(first, &Network::ALL).unwrap();

    // The address is removed externally; its agent notices, and it is restored.
    cluster.lab().run(next, &["ip", "addr", "del", &format!("{ADDRESS}/24"), "dev", "public"]).unwrap();
    one(None);
}

/// A disk with a web page and a database directory.
fn disk(dir: &Path) -> io::Result<SharedDisk> {
    let disk = SharedDisk::new(256 << 20)?;
    let content = dir.join("content");
    fs::create_dir_all(content.join("db"))?;
    fs::write(content.join("index.html"), "from the disk")?;
    let made = Command::new("mkfs.ext4").args(["-q", "-F", "-d"]).arg(content).arg(disk.path()).output()?;
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    Ok(disk)
}

/// `Filesystem`, `mysql` and `nginx`; the latter two keep all their files on the disk.
fn stack(dir: &Path, device: &Path) -> String {
    let (dir, device) = (dir.display(), device.display());
    format!(
        r#"
[[group.resource]]
name = "files"
type = "ocf:heartbeat:Filesystem"
parameters = {{ device = "{device}", directory = "{dir}/mnt", fstype = "ext4" }}

[[group.resource]]
name = "db"
type = "ocf:heartbeat:mysql"
check_interval = "1s"

[group.resource.parameters]
config = "{dir}/my.cnf"
datadir = "{dir}/mnt/db"
pid = "{dir}/mnt/run/pid"
socket = "{dir}/mnt/run/socket"
log = "{dir}/mnt/db/error.err"
enable_creation = true

[[group.resource]]
name = "pages"
type = "ocf:heartbeat:nginx"
parameters = {{ configfile = "{dir}/nginx.conf" }}
check_interval = "1s"
"#
    )
}

#[test]
fn a_database_and_a_page_that_agents_run_move_with_the_disk_that_an_agent_mounts() {
    let agents = || missing_for_agents(&["Filesystem", "mysql", "nginx"]);
    if skips(
        Lab::impossible()
            .or_else(agents)
            .or_else(|| missing_program(&["mkfs.ext4", "mountpoint", "mysql", "curl"])),
    ) {
        return;
    }
    let dir = tempfile::Builder::new().prefix("tasuki-agents-").tempdir().unwrap();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let disk = match disk(dir.path()) {
        Ok(disk) => disk,
        Err(why) => {
            println!("skipped, because there is no loop device: {why}");
            return;
        }
    };
    let path = |name: &str| dir.path().join(name).display().to_string();
    let (outlet, mount, socket) = (path("outlet"), path("mnt"), path("mnt/run/socket"));
    // No server fails here, so none is fenced.
    fs::write(&outlet, "#!/bin/sh\n[ \"$1\" = status ]\n").unwrap();
    fs::set_permissions(&outlet, fs::Permissions::from_mode(0o755)).unwrap();
    fs::write(path("my.cnf"), "[mysqld]\nskip-networking\ninnodb_log_file_size=8M\n").unwrap();
    let nginx = format!(
        "pid {mount}/nginx.pid;\nerror_log {mount}/nginx.log;\nevents {{}}\nhttp {{ access_log off; server {{ \
         listen 8088; root {mount}; }} }}\n"
    );
    fs::write(path("nginx.conf"), nginx).unwrap();

    let mut make = ClusterOptions::new().unwrap();
    make.cluster = format!(
        "fence = \"outlet\"\n\n[[fence]]\nname = \"outlet\"\nkind = \"script\"\nprogram = \"{outlet}\"\n"
    );
    make.group = stack(dir.path(), disk.path());
    let cluster = Cluster::start(make).unwrap_or_else(|error| panic!("{error}"));
    let stdout_of = |server: usize, args: &[&str]| {
        let done = cluster.lab().run(server, args).unwrap();
        done.status.success().then(|| String::from_utf8(done.stdout).unwrap().trim().to_owned())
    };
    let sql = |server: usize, text: &str| stdout_of(server, &["mysql", "-S", &socket, "-N", "-e", text]);
    let page = |server: usize| stdout_of(server, &["curl", "-s", "http://127.0.0.1:8088/"]);
    let first = cluster.active_and_leader().unwrap().0;
    assert_eq!(page(first).as_deref(), Some("from the disk"));
    assert!(sql(first, "create database d; create table d.t (n int); insert into d.t values (7)").is_some());

    // Kill the database and its supervisor; the agent notices.
    let running = |server: usize, program: &str| cluster.lab().processes(server, &[program]).unwrap();
    for program in ["mysqld_safe", "mariadbd"] {
        let found = running(first, program);
        assert!(!found.is_empty(), "no {program}");
        found.iter().for_each(|one| one.signal(Signal::SIGKILL).unwrap());
    }
    let again = await_some("the database again", || Ok(sql(first, "select n from d.t")));
    assert_eq!(again.unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(40))), "7");

    let next = (first + 1) % SERVERS.len();
    cluster.move_to(next).unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(40)));
    assert_eq!(sql(next, "select n from d.t").as_deref(), Some("7"));
    assert_eq!(page(next).as_deref(), Some("from the disk"));
    assert_eq!((running(first, "mariadbd"), stdout_of(first, &["mountpoint", &mount])), (Vec::new(), None));
}
