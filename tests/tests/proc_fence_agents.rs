//! Debian's fence agents, configured as the manual shows, against a simulated management controller for each server.

use std::{
    fs,
    net::SocketAddr,
    os::unix::fs::{PermissionsExt, symlink},
    path::Path,
    process::{Command, Output},
    time::Duration,
};

use nix::sys::signal::{Signal, kill};
use tasuki_tests::{
    client::{Client, Pace},
    hosts::{GROUP, LIMIT, await_some, program},
    needs::{missing_for_agents, skips},
    process::{Trio, succeeded, web},
};

const AGENT: &str = "/usr/sbin/fence_ipmilan";
/// The management controllers of kiki and lala in the manual.
const CONTROLLERS: [&str; 2] = ["10.1.9.85", "10.1.9.86"];

/// Replaces ipmitool. `ADDRESS.guard`, next to it, holds the pid from which all of that server's processes descend.
const IPMITOOL: &str = r#"#!/bin/sh
cd "$(dirname "$0")" || exit 1
for word; do
    [ "$action" = -H ] && address=$word
    action=$word
done
echo "$action $address" >> ipmitool.log
guard=$(cat "$address.guard") || exit 1
of() {
    echo "$1"
    for child in $(cat /proc/"$1"/task/*/children 2>/dev/null); do of "$child"; done
}
case $action in
off) kill -9 $(of "$guard") 2>/dev/null; touch "$address.off" ;;
status) [ -e "$address.off" ] && echo "Chassis Power is off" || echo "Chassis Power is on" ;;
*) exit 1 ;;
esac
"#;

fn is_installed(path: &str) -> bool {
    let installed = Path::new(path).exists();
    if !installed {
        println!("skipped, because {path} is not installed");
    }
    installed
}

/// Three servers, of which kiki and lala are fenced by `device`, a `[[fence]]` named `ipmi`.
fn config(trio: &Trio, device: &str) -> String {
    let mut config = trio.subnet.config("ours", &web(trio.subnet).unwrap());
    for server in ["kiki", "lala"] {
        let name = format!("name = \"{server}\"\n");
        config = config.replace(&name, &format!("{name}fence = \"ipmi\"\n"));
    }
    format!("{config}\n[[fence]]\n{device}")
}

/// The manual's device, with the simulated ipmitool.
fn manual(trio: &Trio) -> String {
    let ipmitool = trio.file("ipmitool", IPMITOOL).unwrap();
    fs::set_permissions(&ipmitool, fs::Permissions::from_mode(0o755)).unwrap();
    let device = include_str!("../../docs/install/fencing.md").split("[[fence]]\n").nth(1).unwrap();
    assert!(device.contains("parameters = { "), "{device}");
    device.replace("parameters = { ", &format!("parameters = {{ ipmitool_path = \"{ipmitool}\", "))
}

/// The same with kiki's controller as `ip`, with which the agent powers kiki off whatever the target is.
fn with_one_address(device: &str) -> String {
    device.replace("port_as_ip = 1", &format!("ip = \"{}\"", CONTROLLERS[0]))
}

fn connect_controllers(trio: &Trio) {
    for (server, address) in trio.servers.iter().zip(CONTROLLERS) {
        trio.file(&format!("{address}.guard"), &server.guard().unwrap().to_string()).unwrap();
    }
}

fn powered_off(trio: &Trio) -> Vec<String> {
    let log = fs::read_to_string(trio.folder().join("ipmitool.log")).unwrap_or_default();
    log.lines().filter_map(|line| line.strip_prefix("off ")).map(str::to_owned).collect()
}

/// Runs a command on mimi.
fn run(trio: &Trio, args: &[&str]) -> Output {
    trio.servers[2].tasuki(args).unwrap()
}

/// Runs a command whose last argument is a file with `config`.
fn run_with(trio: &Trio, args: &[&str], config: &str) -> Output {
    let file = trio.file("changed.toml", config).unwrap();
    run(trio, &[args, &[file.as_str()]].concat())
}

fn fails_with(output: &Output, parts: &[&str]) {
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && parts.iter().all(|part| text.contains(part)),
        "{parts:?}: {output:?}"
    );
}

fn await_fencing(trio: &Trio, server: &str, wanted: &str) {
    await_some(&format!("{server}: {wanted}"), || {
        Ok(succeeded(&run(trio, &["fence", "status", server]))?.contains(wanted).then_some(()))
    })
    .unwrap();
}

#[test]
fn r36_the_manuals_ipmi_device_powers_off_the_hung_server_and_no_other() {
    if !is_installed(AGENT) {
        return;
    }
    let mut trio = Trio::new().unwrap();
    let device = manual(&trio);
    let text = config(&trio, &device);
    trio.found_all(&text).unwrap();
    connect_controllers(&trio);
    succeeded(&run(&trio, &["fence", "test", "ipmi"])).unwrap();
    let pushed = run_with(&trio, &["config", "push"], &config(&trio, &with_one_address(&device)));
    fails_with(&pushed, &["TSK-1033", "port_as_ip"]);

    // The test reaches every controller.
    fs::remove_file(trio.folder().join(format!("{}.guard", CONTROLLERS[1]))).unwrap();
    fails_with(&run(&trio, &["fence", "test", "ipmi"]), &["TSK-1736", CONTROLLERS[1]]);
    connect_controllers(&trio);

    succeeded(&run(&trio, &["group", "move", GROUP, "--to", "lala"])).unwrap();
    let pace = Pace { every: Duration::from_millis(20), ..Pace::default() };
    let client = Client::start_here(SocketAddr::new(trio.subnet.floating(), 8080), pace).unwrap();
    client.wait_for(LIMIT, |answer| answer.server == "lala").unwrap();
    kill(trio.servers[1].guard().unwrap(), Signal::SIGSTOP).unwrap();
    kill(trio.servers[1].node().unwrap(), Signal::SIGSTOP).unwrap();
    client.wait_for(LIMIT, |answer| answer.server != "lala").expect("another server answers");
    await_fencing(&trio, "lala", "confirmed by ipmi");
    assert_eq!(powered_off(&trio), [CONTROLLERS[1]]);
}

#[test]
fn r36_a_stored_device_that_would_power_off_the_wrong_server_is_not_run() {
    if !is_installed(AGENT) {
        return;
    }
    let mut trio = Trio::new().unwrap();
    // The agent is installed only after the configuration has been stored.
    let agent = trio.folder().join("fence_ipmilan");
    let device = with_one_address(&manual(&trio)).replace("fence_ipmilan", agent.to_str().unwrap());
    let text = config(&trio, &device);
    trio.found_all(&text).unwrap();
    connect_controllers(&trio);
    symlink(AGENT, &agent).unwrap();

    fails_with(&run(&trio, &["fence", "test", "ipmi"]), &["TSK-1033", "port_as_ip"]);
    let pushed = succeeded(&run_with(&trio, &["config", "push"], &text)).unwrap();
    assert_eq!(pushed.matches("warning[TSK-1033]").count(), 1, "{pushed}");
    succeeded(&run(&trio, &["fence", "now", "lala", "--yes"])).unwrap();
    await_fencing(&trio, "lala", "TSK-1033");
    assert_eq!(powered_off(&trio), [""; 0]);
}

#[test]
fn unusable_devices_are_refused_before_there_is_a_cluster() {
    if !is_installed(AGENT) {
        return;
    }
    let trio = Trio::new().unwrap();
    let check = |device: &str| run_with(&trio, &["config", "check"], &config(&trio, device));
    let device = manual(&trio);
    let file = trio.file("changed.toml", &config(&trio, &device)).unwrap();
    let without_sbin = Command::new(program().unwrap())
        .args(["config", "check", &file])
        .env("PATH", "/usr/bin:/bin")
        .output();
    let accepted = succeeded(&without_sbin.unwrap()).unwrap();
    assert!(!accepted.contains("fencing device"), "{accepted}");
    let wrong = config(&trio, &with_one_address(&device));
    fails_with(&run_with(&trio, &["cluster", "init", "--server", "mimi", "--config"], &wrong), &["TSK-1033"]);
    for (agent, parameters, parts) in [
        ("ipmilan", "ip = \"a\"", ["TSK-1033", "the same machine"]),
        ("ipmilan", "port_as_ip = 1", ["TSK-1067", "controller of kiki is missing"]),
        ("apc_snmp", "", ["TSK-1067", "`ip` is missing"]),
        ("apc_snmp", "ipaddr = \"a\", pcmk_host_map = \"kiki:1\"", ["TSK-1033", "ports = { kiki = \"1\" }"]),
        ("cisco_mds", "ip = \"a\"", ["TSK-1067", "fabric = true"]),
        ("scsi", "", ["TSK-1033", "kind = \"reservation\""]),
        ("kdump", "", ["TSK-1033", "no `status` action"]),
    ] {
        let device = format!(
            "name = \"ipmi\"\nkind = \"agent\"\nprogram = \"/usr/sbin/fence_{agent}\"\nparameters = {{ {parameters} }}\n"
        );
        fails_with(&check(&device), &parts);
    }
}

#[test]
fn ocf_values_that_contradict_the_metadata_are_warnings() {
    if skips(missing_for_agents(&["Filesystem"])) {
        return;
    }
    let mut trio = Trio::new().unwrap();
    let text = trio.subnet.config("ours", &web(trio.subnet).unwrap());
    trio.found_all(&text).unwrap();
    // Only lala checks the group, and mimi gets the push.
    let push = |parameters: &str| {
        let group = format!(
            "\n[[group]]\nname = \"files\"\nservers = [\"lala\"]\n\n[[group.resource]]\nname = \"scratch\"\n\
             type = \"ocf:heartbeat:Filesystem\"\nparameters = {{ device = \"tmpfs\", fstype = \"tmpfs\", {parameters} }}\n"
        );
        run_with(&trio, &["config", "push", "--dry-run"], &format!("{text}{group}"))
    };
    let pushed =
        succeeded(&push("directory = \"/srv/scratch\", force_unmount = \"safe\", trace_ra = 0")).unwrap();
    assert!(pushed.contains("warning[TSK-1034]") && pushed.contains("`force_unmount` is `safe`"), "{pushed}");
    assert!(!pushed.contains("trace_ra"), "{pushed}");
    fails_with(&push("directry = \"/srv/scratch\""), &["TSK-1080", "`directory` is missing", "did you mean"]);
}
