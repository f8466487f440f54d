//! The NFS recipe of `docs/services/recipes.md`, on two virtual machines with systemd and the kernel's NFS server.
//! The client is a network namespace of kiki, the machine that survives.

use std::{
    fs,
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use tasuki_tests::{
    hosts::program,
    process::succeeded,
    tutorial::Page,
    vm::{Kit, Machine, RunningVm, VmImage, find_program},
};

const SECTION: &str = "## NFS by hand";
const MODULES: [&str; 8] = ["nfsd", "nfsv4", "nbd", "loop", "fuse", "bridge", "veth", "autofs4"];
const INSTALLED: [&str; 9] = [
    "nfs-kernel-server",
    "resource-agents",
    "iproute2",
    "procps",
    "kmod",
    "e2fsprogs",
    "/etc/nfs.conf",
    "/etc/exports",
    "/etc/idmapd.conf",
];
/// The longest wait for a condition, under software emulation.
const LIMIT: Duration = Duration::from_secs(600);

const CLUSTER: &str = r#"
network = [
    { name = "public", subnet = "10.1.0.0/24", use = "public" },
    { name = "interconnect", subnet = "192.168.0.0/24", use = "interconnect" },
]
server = [
    { name = "kiki", addresses = { public = "10.1.0.85", interconnect = "192.168.0.1" } },
    { name = "lala", addresses = { public = "10.1.0.86", interconnect = "192.168.0.2" } },
]
heartbeat = [{ kind = "lan", network = "interconnect" }, { kind = "lan", network = "public" }]

[cluster]
name = "nfs"
detect = "20s"
voting_file = "/dev/vda"
"#;

const BOTH_REPLICAS_ARE_GOOD: &str =
    r#"tasuki mirror status --json | tr -d ' \n' | grep -q '"good":\[[^]]*,'"#;

/// Appends ascending numbers to one open, locked file, and ends at the first error. Linux fails a write with EIO if the
/// lock was lost.
const WRITER: &str = "
cat > writer <<'END'
exec 3>> /mnt/numbers
flock 3
for number in $(seq 100000); do
    echo $number | dd conv=fsync status=none >&3
    echo $number >> /run/acknowledged
    sleep 1
done
END
touch /run/acknowledged
systemd-run --unit writer sh -e /root/writer";

/// Runs a shell script. The error has its output.
fn run(machine: &mut RunningVm, script: &str) -> Result<String, String> {
    let from = machine.lines().len();
    machine.order(&format!("{script}\n.")).unwrap();
    let (end, status) = machine.until(from, "MARK status", 1).unwrap_or_else(|error| panic!("{error}"));
    let lines = machine.lines();
    let output: Vec<_> = lines[from..end].iter().filter_map(|line| line.strip_prefix("OUTPUT ")).collect();
    if status == "0" { Ok(output.join("\n")) } else { Err(output.join("\n")) }
}

fn fail(machine: &mut RunningVm, script: &str, output: &str) -> ! {
    let logs = run(machine, "tasuki status || true; journalctl -n 80").unwrap_or_else(|logs| logs);
    panic!("{script}\n{output}\n{logs}");
}

fn must(machine: &mut RunningVm, script: &str) -> String {
    let output = run(machine, script).unwrap_or_else(|output| fail(machine, script, &output));
    println!("{script}\n{output}");
    output
}

/// Repeats a script until it succeeds.
fn until(machine: &mut RunningVm, script: &str) -> String {
    let began = Instant::now();
    loop {
        match run(machine, script) {
            Ok(output) => return output,
            Err(output) if began.elapsed() > LIMIT => fail(machine, script, &output),
            Err(_) => thread::sleep(Duration::from_secs(3)),
        }
    }
}

/// Waits until the writer has had further numbers acknowledged.
fn await_writes(client: &mut RunningVm) {
    let wanted = must(client, "wc -l < /run/acknowledged").parse::<u32>().unwrap() + 3;
    until(client, &format!("grep -qx {wanted} /run/acknowledged || ! systemctl is-active writer"));
    must(client, "systemctl is-active writer");
}

/// The error says why this host cannot run the machines.
fn images(dir: &Path) -> Result<[VmImage; 2], String> {
    if !nix::unistd::getuid().is_root() {
        return Err("it needs root".to_owned());
    }
    if find_program("rpc.nfsd").is_none() || !Path::new("/usr/lib/ocf/resource.d/heartbeat").exists() {
        return Err("nfs-kernel-server or resource-agents is not installed".to_owned());
    }
    let kit = Kit::with(Path::new(env!("CARGO_TARGET_TMPDIR")), "vm-nfs", &MODULES)?;
    let blank = |name: &str, mebibytes: u64| {
        fs::File::create(dir.join(name)).unwrap().set_len(mebibytes << 20).unwrap();
        dir.join(name)
    };
    let (vote, roots) = (blank("vote", 2), ["root-0", "root-1"].map(|name| dir.join(name)));
    let mut make = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("vm/debian.sh"));
    succeeded(&make.arg(&roots[0]).arg(program().unwrap()).args(INSTALLED).output().unwrap()).unwrap();
    succeeded(&Command::new("cp").args(&roots).output().unwrap()).unwrap();
    Ok([0, 1].map(|at| {
        let machine = Machine {
            scenario: "nfs".to_owned(),
            programs: Vec::new(),
            files: vec![("cluster.toml".into(), CLUSTER.into()), ("as-init".into(), String::new())],
            disks: vec![vote.clone(), roots[at].clone(), blank(&format!("data-{at}"), 32)],
            cut: None,
        };
        kit.packed(&machine, at, dir).unwrap()
    }))
}

#[test]
fn recipe_nfs_keeps_a_clients_writes_and_lock_through_a_switchover_and_a_power_loss() {
    let dir = tempfile::tempdir().unwrap();
    let images = match images(dir.path()) {
        Ok(images) => images,
        Err(why) => return eprintln!("skipped, because {why}"),
    };
    let page = Page::read("services/recipes.md");
    let block = |index| page.nth_block(SECTION, "sh", index);
    let (mut kiki, mut lala) = (images[0].boot("kiki").unwrap(), images[1].boot("lala").unwrap());
    for machine in [&kiki, &lala] {
        machine.until(0, "MARK up", 1).unwrap_or_else(|error| panic!("{error}"));
    }
    must(&mut kiki, "tasuki cluster init --server kiki --config cluster.toml; systemctl start tasuki");
    let token = until(&mut kiki, "tasuki cluster token --server lala | grep -om1 'tasuki1[^ ]*'");
    must(&mut lala, &format!("tasuki cluster join 192.168.0.1 --token {token} --server lala"));
    must(&mut lala, "systemctl start tasuki");

    must(&mut kiki, &block(0));
    must(&mut lala, &block(0));
    must(&mut kiki, &block(1));
    let sections = must(&mut kiki, &block(2));
    until(&mut kiki, "tasuki config show > new.toml");
    must(&mut kiki, &format!("cat >> new.toml <<'END'\n{sections}\nEND\ntasuki config push new.toml"));
    until(&mut kiki, "ip address | grep -q 10.1.0.91");
    must(&mut kiki, &format!("nsenter --net=/run/netns/client sh -e <<'END'\n{}END", block(3)));
    must(&mut kiki, WRITER);
    await_writes(&mut kiki);

    until(&mut kiki, BOTH_REPLICAS_ARE_GOOD);
    must(&mut kiki, "tasuki group move share --to lala --no-wait");
    until(&mut lala, "ip address | grep -q 10.1.0.91");
    await_writes(&mut kiki);

    until(&mut kiki, BOTH_REPLICAS_ARE_GOOD);
    drop(lala.cut());
    await_writes(&mut kiki);
    // The file is read from the mirrored disk, because the client has it in its cache.
    must(&mut kiki, "systemctl stop writer");
    must(&mut kiki, "head -n $(wc -l < /run/acknowledged) /srv/nfs/share/numbers | cmp - /run/acknowledged");
}
