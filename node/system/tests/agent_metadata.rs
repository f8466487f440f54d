//! The metadata of the installed OCF and fence agents: Debian's `resource-agents` and `fence-agents`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use tasuki_system::{agent_metadata::parse, fence::checked::metadata};

fn entries(dir: &Path) -> Vec<PathBuf> {
    let mut all: Vec<PathBuf> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    // Hidden files are shell libraries.
    all.retain(|path| !path.file_name().unwrap().to_string_lossy().starts_with('.'));
    all.sort();
    all
}

fn is_installed(path: &str) -> bool {
    let installed = Path::new(path).exists();
    if !installed {
        println!("skipped, because {path} is not installed");
    }
    installed
}

#[test]
fn every_ocf_agent_has_metadata() {
    const AGENTS: &str = "/usr/lib/ocf/resource.d/heartbeat";
    if !is_installed(AGENTS) {
        return;
    }
    let agents = entries(Path::new(AGENTS));
    assert!(agents.len() > 100, "{agents:?}");
    for agent in agents {
        let mut command = Command::new(&agent);
        command.arg("meta-data").env("OCF_ROOT", "/usr/lib/ocf").env("HA_LOGFACILITY", "none");
        let printed = command.stdin(Stdio::null()).output().unwrap().stdout;
        let read = parse(&String::from_utf8_lossy(&printed)).unwrap_or_else(|why| panic!("{agent:?}: {why}"));
        assert!(read.actions.contains("monitor") && !read.about.is_empty(), "{agent:?}: {read:?}");
    }
}

#[tokio::test]
async fn every_fence_agent_has_metadata_that_tells_its_kind() {
    if !is_installed("/usr/sbin/fence_ipmilan") {
        return;
    }
    let (mut fabric, mut registers, mut without_status) = (Vec::new(), Vec::new(), Vec::new());
    for agent in entries(Path::new("/usr/sbin")) {
        let name = agent.file_name().unwrap().to_string_lossy().into_owned();
        // An interactive command, and two programs of Pacemaker.
        let is_agent = |name: &&str| !["ack_manual", "legacy", "watchdog"].contains(name);
        let Some(name) = name.strip_prefix("fence_").filter(is_agent) else { continue };
        let read =
            metadata(&agent, Duration::from_secs(60)).await.unwrap().unwrap_or_else(|| panic!("{name}"));
        assert!(!read.parameters.is_empty(), "{name}");
        fabric.extend(read.fabric.then(|| name.to_owned()));
        registers.extend(read.registers.then(|| name.to_owned()));
        without_status.extend((!read.actions.contains("status")).then(|| name.to_owned()));
    }
    assert_eq!(fabric, ["brocade", "cisco_mds", "compute", "ifmib", "mpath", "sanbox2", "scsi"]);
    assert_eq!(registers, ["mpath", "scsi"]);
    assert_eq!(without_status, ["heuristics_ping", "kdump", "ovh", "rcd_serial"]);
}
