//! Operator commands for mirrored disks on a running pair: adding a disk over existing data, resyncing equal
//! replicas, and compression. Also tests third-party NBD clients with the cluster's certificates.

use std::{
    fs, io,
    io::Write as _,
    os::unix::fs::FileExt as _,
    path::Path,
    process::{Command, Output, Stdio},
    time::Duration,
};

use serde_json::Value;
use tasuki_tests::{
    hosts::{
        GROUP, NAMES, await_some, await_true,
        export::{EXPORT_PORT, certificate, qemu},
        mirrored::{DISK, MirroredCluster},
        witness::Witness,
    },
    network::Network,
};

/// Long enough for a loaded host; timing is not under test.
const DETECT: Duration = Duration::from_secs(4);
/// Near the end of the disk, where its small file system has no data.
const FREE: u64 = 30 << 20;

/// Unwraps, printing multi-line errors verbatim.
fn done<T>(outcome: io::Result<T>) -> T {
    outcome.unwrap_or_else(|error| panic!("{error}"))
}

fn is_there(program: &str) -> bool {
    let there = Command::new("which").arg(program).output().is_ok_and(|found| found.status.success());
    if !there {
        println!("skipped in part, because {program} is missing");
    }
    there
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&*output.stdout, &*output.stderr].concat()).into_owned()
}

#[test]
fn operator_commands_on_mirrored_disks_work_as_described() {
    if let Some(why) = MirroredCluster::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let ledger = tasuki_tests::ledger::program();
    let service = |mount: &Path| Ok(format!("{ledger} {}", mount.join("ledger").display()));
    let keys = format!("export_port = {EXPORT_PORT}");
    let stage = done(MirroredCluster::form_with(DETECT, 32, &keys, |_| Ok(()), service));
    let _witness = Witness::join(&stage.cluster).unwrap();
    done(stage.await_whole());
    let active = done(stage.active());
    nothing_differs(&stage, active);
    by_other_names(&stage, active);
    others_use_it(&stage, active);
    memory(&stage, "before the load");
    load(&stage, active);
    memory(&stage, "after the load");
    presses(&stage);
    create(&stage);
}

/// A resync of equal replicas needs confirmation, and is refused without it.
fn nothing_differs(stage: &MirroredCluster, active: usize) {
    let (ok, printed) = done(stage.said(active, &["mirror", "rebuild", DISK]));
    assert!(!ok && printed.contains("TSK-1817") && printed.contains("--full"), "{printed}");
    if !is_there("script") {
        return;
    }
    let program = &stage.cluster.make().program;
    let data = stage.cluster.data(active);
    let command_line = format!("{} --data {} mirror rebuild {DISK}", program.display(), data.display());
    let answered = |answer: &str| {
        let mut command = stage.cluster.lab().command(active, "script").unwrap();
        command.args(["-qec", &command_line, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        // Keep stdin open: end of file would count as an answer.
        let mut input = child.stdin.take().unwrap();
        input.write_all(answer.as_bytes()).unwrap();
        let ended = await_some("the end of the command", || child.try_wait());
        let ended = done(stage.told(ended));
        drop(input);
        (ended.success(), text(&child.wait_with_output().unwrap()))
    };
    let (ok, printed) = answered("n\n");
    assert!(!ok && printed.contains("do not differ. Copy everything anyway?"), "{printed}");
    assert!(printed.contains("TSK-1817"), "{printed}");
    let (ok, printed) = answered("y\n");
    assert!(ok && printed.contains("do not differ. Copy everything anyway?"), "{printed}");
    done(stage.await_whole());
}

/// The same through the CLUSTERPRO commands, called and parsed as its users' scripts do.
fn by_other_names(stage: &MirroredCluster, active: usize) {
    let commands = stage.areas.path().join("commands").display().to_string();
    let (ok, printed) = done(stage.said(active, &["faces", "install", &commands]));
    assert!(ok && printed.contains("clpmdctrl"), "{printed}");
    let path = format!("PATH={commands}:/usr/bin:/bin");
    let data = format!("TASUKI_DATA={}", stage.cluster.data(active).display());
    let typed = |line: &str| {
        let output = stage.cluster.lab().run(active, &["env", &path, &data, "sh", "-c", line]).unwrap();
        println!("$ {line}\n{}", text(&output).trim_end());
        (output.status.code(), text(&output))
    };
    let joined = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(typed("clpmdstat -l"), (Some(0), format!(" <{DISK}>\n")));
    let whole = |status: &str| {
        status.starts_with(" Mirror Status: Normal\n") && joined(status).ends_with("Mirror Color GREEN GREEN")
    };
    let (code, status) = typed(&format!("clpmdstat -m {DISK}"));
    assert!(code == Some(0) && whole(&status) && joined(&status).contains(&format!("{DISK} kiki lala")));
    assert_eq!(typed(&format!("clpmdstat --mirror {DISK}")), (Some(0), status));

    let good = format!("every replica of {DISK} is up to date\n");
    let wait = format!("clpmdctrl --rwait {DISK} -timeout 120 -rcancel");
    assert_eq!(typed(&format!("clpmdctrl --rwait {DISK}")), (Some(0), good), "nothing is begun");
    let (code, printed) = typed(&format!("clpmdctrl --recovery {DISK}"));
    assert!(code != Some(0) && printed.contains("TSK-1817"), "{printed}");
    let (own, other) = (NAMES[active], NAMES[1 - active]);
    for all in [format!("clpmdctrl --force {DISK}"), format!("yes | clpmdctrl -f {own} {DISK}")] {
        assert_eq!(typed(&all), (Some(0), format!("{DISK} is resyncing from {own} to {other}\n")));
        assert_eq!(typed(&wait).0, Some(0));
    }
    let (code, printed) = typed(&format!("clpmdctrl -f nobody {DISK}"));
    assert!(code != Some(0) && printed.contains("is not up to date"), "{printed}");
    let (code, printed) = typed(&format!("clpmdctrl --break {DISK}"));
    assert!(code != Some(0) && printed.contains("no resync or verification is running"), "{printed}");
    let (code, printed) = typed(&format!("clpmdctrl --resize {DISK}"));
    assert!(code != Some(0) && printed.contains("TSK-1864"), "no area has grown: {printed}");
    let (code, printed) = typed("clpmdctrl -r none");
    assert!(code != Some(0) && printed.contains("none"), "{printed}");

    // Without the peer its replica is unknown, and the command does not hang.
    done(stage.told(stage.cluster.power_off(1 - active)));
    let gone = || Ok(joined(&typed(&format!("clpmdstat -m {DISK}")).1).contains("GRAY"));
    done(stage.told(await_true("the copy that is not known", gone)));
    assert_ne!(typed(&format!("clpmdctrl --rwait {DISK} -timeout 1 -rcancel")).0, Some(0));
    done(stage.told(stage.cluster.power_on(1 - active)));
    assert_eq!(typed(&wait).0, Some(0), "what was written meanwhile is copied by itself");
    done(stage.await_whole());
    assert!(whole(&typed(&format!("clpmdstat -m {DISK}")).1));
}

/// NBD over TLS, from the other server: libnbd's programs, and QEMU's. The disk is mounted, so the export is
/// read-only.
fn others_use_it(stage: &MirroredCluster, active: usize) {
    let dir = done(certificate(&stage.cluster, active, "admin"));
    let keys = dir.display().to_string();
    let other = 1 - active;
    let address_of = |server: usize| Network::Interconnect.address(server);
    let uri = |server: usize, scheme: &str| {
        format!("{scheme}://{}:{EXPORT_PORT}/{DISK}?tls-certificates={keys}", address_of(server))
    };
    let run = |args: &[&str]| {
        let output = stage.cluster.lab().run(other, args).unwrap();
        (output.status.success(), text(&output))
    };
    if is_there("nbdinfo") {
        let (ok, printed) = run(&["nbdinfo", &uri(active, "nbds")]);
        assert!(ok && printed.contains("export-size: 33554432") && printed.contains("with TLS"), "{printed}");
        assert!(printed.contains("is_read_only: true"), "{printed}");
        assert!(!run(&["nbdinfo", &uri(active, "nbd")]).0, "nothing is told without TLS");
        assert!(!run(&["nbdinfo", &uri(other, "nbds")]).0, "it is where the disk is open, and nowhere else");
        fs::rename(dir.join("client-cert.pem"), dir.join("hidden")).unwrap();
        assert!(!run(&["nbdinfo", &uri(active, "nbds")]).0, "without a certificate nobody comes in");
        fs::rename(dir.join("hidden"), dir.join("client-cert.pem")).unwrap();
        let reads_only = done(certificate(&stage.cluster, active, "viewer")).display().to_string();
        let uri = format!("nbds://{}:{EXPORT_PORT}/{DISK}?tls-certificates={reads_only}", address_of(active));
        assert!(!run(&["nbdinfo", &uri]).0, "a viewer may not read past the file system");
    }
    if is_there("qemu-io") {
        let of_qemu = |argv: &[&str]| {
            let output = done(qemu(&stage.cluster, active, DISK, &dir, argv));
            (output.status.success(), text(&output))
        };
        let (ok, printed) = of_qemu(&["qemu-img", "info"]);
        assert!(ok && printed.contains("33554432 bytes"), "{printed}");
        let (ok, printed) = of_qemu(&["qemu-io", "-r", "-c", &format!("read {FREE} 64k")]);
        assert!(ok && printed.contains("read 65536"), "{printed}");
        let (ok, printed) = of_qemu(&["qemu-io", "-c", &format!("write -f -P 0x5a {FREE} 64k")]);
        assert!(!ok && !printed.contains("wrote"), "{printed}");
        for (server, name) in NAMES.iter().enumerate().take(2) {
            let mut there = [0; 65536];
            let area = fs::File::open(stage.place(server, "data")).unwrap();
            area.read_exact_at(&mut there, FREE).unwrap();
            assert!(there != [0x5a; 65536], "the refused write is on the replica of {name}");
        }
    }
    if is_there("nbddump") {
        let (ok, printed) = run(&["nbddump", "--length=4096", &uri(active, "nbds")]);
        assert!(ok && printed.contains("53 ef"), "ext4's magic number is missing: {printed}");
    }
    match python() {
        Some(python) => {
            let script = format!(
                "import nbd\nh = nbd.NBD()\nh.set_uri_allow_local_file(True)\nh.connect_uri('{}')\n\
                 print(h.get_size(), h.get_tls_negotiated(), h.can_multi_conn())",
                uri(active, "nbds")
            );
            let (ok, printed) = run(&[python, "-c", &script]);
            assert!(ok && printed.contains("33554432 True True"), "{printed}");
        }
        None => println!("skipped in part, because libnbd's Python module is missing"),
    }
}

/// A Python that has libnbd; `nbdsh` just uses the first on the path.
fn python() -> Option<&'static str> {
    ["python3", "/usr/bin/python3"].into_iter().find(|python| {
        Command::new(python).args(["-c", "import nbd"]).output().is_ok_and(|it| it.status.success())
    })
}

/// The bytes that a server has sent to its peer so far.
fn sent(stage: &MirroredCluster, server: usize) -> u64 {
    let table = text(&stage.cluster.lab().run(server, &["cat", "/proc/net/dev"]).unwrap());
    let line = table.lines().find_map(|line| line.trim().strip_prefix("interconnect:"));
    line.and_then(|line| line.split_whitespace().nth(8)?.parse().ok()).unwrap()
}

/// Compression applies from the next opening after it is enabled.
fn presses(stage: &MirroredCluster) {
    const BYTES: u64 = 6_000_000;
    let write = |name: &str| {
        let active = done(stage.active());
        let before = sent(stage, active);
        done(stage.on_disk(active, &format!("yes tasuki | head -c {BYTES} >{name}; sync -f .")));
        sent(stage, active) - before
    };
    let plain = write("plain");
    let active = done(stage.active());
    let (ok, printed) = done(stage.said(active, &["resource", "modify", DISK, "--attr", "compression=lz4"]));
    assert!(ok, "{printed}");
    done(stage.await_whole());
    done(stage.told(stage.cluster.move_to(1 - active)));
    done(stage.await_whole());
    let pressed = write("pressed");
    println!("{BYTES} bytes of text: {plain} bytes to the other server, with lz4 {pressed}");
    assert!(plain > BYTES && pressed < BYTES / 2);
    let same = done(stage.on_disk(1 - active, "cmp plain pressed && echo equal"));
    assert_eq!(same, "equal\n");
}

/// A second disk over areas that hold a file system is refused, unless the overwrite is confirmed.
fn create(stage: &MirroredCluster) {
    const NEW: &str = "second";
    let active = done(stage.active());
    for server in 0..2 {
        let data = stage.place(server, "data2");
        fs::File::create(&data).unwrap().set_len(16 << 20).unwrap();
        let kept = stage.areas.path().join("kept");
        fs::create_dir_all(&kept).unwrap();
        fs::write(kept.join("needed"), "somebody needs it\n").unwrap();
        let made = Command::new("mkfs.ext4").args(["-q", "-F", "-d"]).arg(&kept).arg(&data).status().unwrap();
        assert!(made.success());
    }
    let area_path = |server: usize, what: &str| stage.place(server, what).display().to_string();
    let own = |server: usize| {
        let (data, meta) = (area_path(server, "data2"), area_path(server, "meta2"));
        format!("{} = {{ data = \"{data}\", metadata = \"{meta}\" }}", NAMES[server])
    };
    let (data, meta) = (area_path(0, "data2"), area_path(0, "meta2"));
    let per_server = format!("per_server={{ {}, {} }}", own(0), own(1));
    let dir = stage.areas.path().join("mnt2");
    let mount = format!("mount={}", dir.display());
    let once = "on_start_failure={ retries = 0, failovers = 0, final = \"none\" }";
    let areas = ["--data-area", &data, "--metadata-area", &meta];
    let args =
        [&["mirror", "create", NEW, "--group", GROUP][..], &areas, &[&per_server, &mount, once]].concat();
    let disk = || {
        let (ok, printed) = stage.said(active, &["mirror", "status", NEW, "--json"])?;
        Ok::<Value, io::Error>(if ok {
            serde_json::from_str(&printed).unwrap_or_default()
        } else {
            Value::Null
        })
    };
    let (ok, printed) = done(stage.said(active, &[&args[..], &["--dry-run"]].concat()));
    assert!(ok && done(disk())[0].is_null(), "it was only tried: {printed}");
    let (ok, printed) = done(stage.said(active, &args));
    assert!(ok, "{printed}");
    // A resource added to a running group starts when the group is started.
    let (ok, printed) = done(stage.said(active, &["group", "stop", GROUP]));
    assert!(ok, "{printed}");
    let (ok, printed) = done(stage.said(active, &["group", "start", GROUP, "--no-wait"]));
    assert!(ok, "{printed}");
    let refused = || {
        let (_, shown) = stage.said(active, &["group", "status", GROUP])?;
        let (_, explained) = stage.said(active, &["explain", GROUP])?;
        let all = shown + &explained;
        Ok(all.contains("TSK-1811") && all.contains("ext4"))
    };
    done(stage.told(await_true("a word on the data that is there", refused)));
    for server in 0..2 {
        let show = ["-R", "cat /needed"];
        let there = Command::new("debugfs").args(show).arg(stage.place(server, "data2")).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&there.stdout), "somebody needs it\n", "it is as it was");
    }
    let (ok, printed) = done(stage.said(active, &["group", "stop", GROUP, "--no-wait"]));
    assert!(ok, "{printed}");
    // Its replicas take a moment to reopen, so allow retries.
    let again = "on_start_failure={ retries = 1000, failovers = 1, final = \"none\" }";
    let args = ["resource", "modify", NEW, "--attr", "initial_mkfs=force", "--attr", again];
    let (ok, printed) = done(stage.said(active, &args));
    assert!(ok, "{printed}");
    let starts = || Ok(stage.said(active, &["group", "start", GROUP])?.0);
    done(stage.told(await_true("the group with its new disk", starts)));
    let good = || Ok(disk()?[0]["good"].as_array().is_some_and(|good| good.len() == 2));
    done(stage.told(await_true("both copies of the new disk", good)));
    done(stage.await_whole());
    let active = done(stage.active());
    let there = stage.cluster.lab().run(active, &["ls", &dir.display().to_string()]).unwrap();
    assert_eq!(text(&there), "lost+found\n", "it is a new file system");
    let (ok, printed) = done(stage.said(active, &["mirror", "detail", NEW]));
    assert!(ok && printed.contains("up to date   kiki, lala"), "{printed}");
    println!("{printed}");
}

/// Many large concurrent writes, to measure memory use.
fn load(stage: &MirroredCluster, active: usize) {
    if is_there("fio") {
        let job = "--rw=write --bs=1M --iodepth=64 --ioengine=libaio --direct=1 --size=16m --loops=8";
        let script = format!("fio --name=load {job} --filename=load >/dev/null; rm load; sync -f .");
        done(stage.told(stage.on_disk(active, &script)));
    }
}

/// Reports the memory use of the mirror processes.
fn memory(stage: &MirroredCluster, when: &str) {
    for (server, name) in NAMES.iter().enumerate().take(2) {
        let pid = done(stage.cluster.mirror_process(server)).pid;
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let of = |key: &str| {
            status.lines().find_map(|line| line.strip_prefix(key)).unwrap_or("?").trim().to_owned()
        };
        println!("{when}, the mirror process of {name}: {} now, at most {}", of("VmRSS:"), of("VmHWM:"));
    }
}
