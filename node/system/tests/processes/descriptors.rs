//! Programs while the node is short of file descriptors.

use std::{fs, time::Duration};

use rustix::process::{Resource as Limit, Rlimit, getrlimit, setrlimit};
use tasuki_system::{clock, confinement::Part, exec::ProgramStatus, process::ProcessId};

use crate::{
    Test,
    programs::Resource,
    support::{LONG, ServerDirs, config, each_confinement, eventually},
};

pub const TESTS: &[Test] = &[
    ("a_shortage_of_descriptors_neither_invents_nor_hides_an_exit", descriptor_shortage),
    ("the_exit_of_a_child_is_seen_without_a_descriptor", exit_of_a_child),
    ("a_resource_with_more_processes_than_free_descriptors_is_killed", many_processes),
];

/// Leaves this process few descriptors, until it is dropped.
struct DescriptorShortage {
    limit: Rlimit,
    _used: Vec<fs::File>,
}

impl DescriptorShortage {
    fn leaving(spare: usize) -> Self {
        let limit = getrlimit(Limit::Nofile);
        setrlimit(Limit::Nofile, Rlimit { current: Some(512), ..limit }).unwrap();
        let mut used: Vec<_> = std::iter::from_fn(|| fs::File::open("/dev/null").ok()).collect();
        used.truncate(used.len() - spare);
        Self { limit, _used: used }
    }
}

impl Drop for DescriptorShortage {
    fn drop(&mut self) {
        setrlimit(Limit::Nofile, self.limit).unwrap();
    }
}

fn descriptor_shortage() {
    // With one thread, the watch of a program begins only at the next `await`.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let _entered = runtime.enter();
    for (marked, spare) in [(false, 0), (false, 1), (true, 0), (true, 1)] {
        let dirs = ServerDirs::new(marked);
        let resource = Resource::new(config(&dirs.script("serve.sh", "exec sleep 1111"), false));
        drop(resource.start(&dirs.launcher()).unwrap());
        let (next, pid) = (dirs.launcher(), eventually("its process", || resource.members(&dirs).pop()));
        let adopt = || match next.probe(resource.program()).ok()? {
            ProgramStatus::Running(Some(ended)) => Some(ended),
            _ => panic!("a running program counts as stopped"),
        };
        let adopted_before = adopt().unwrap();
        let _shortage = DescriptorShortage::leaving(spare);
        let mut watches: Vec<_> = adopt().into_iter().chain([adopted_before]).collect();
        for ended in &mut watches {
            let reported = runtime.block_on(tokio::time::timeout(Duration::from_millis(200), ended));
            assert!(reported.is_err(), "with {spare} descriptors left: {reported:?}");
        }
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::SIGKILL).unwrap();
        for ended in watches {
            runtime.block_on(tokio::time::timeout(LONG, ended)).unwrap().unwrap();
        }
    }
}

fn exit_of_a_child() {
    let mut child = std::process::Command::new("sleep").arg("1111").spawn().unwrap();
    let id = ProcessId::of(child.id().cast_signed()).unwrap();
    let _shortage = DescriptorShortage::leaving(0);
    let was_alive = id.is_alive();
    child.kill().unwrap();
    eventually("its exit", || (!id.is_alive()).then_some(()));
    assert!(was_alive && child.wait().is_ok(), "its status is left to its parent");
}

fn many_processes() {
    each_confinement(|marked| {
        let dirs = ServerDirs::new(marked);
        let resource = Resource::new(config(&dirs.script("start.sh", &"sleep 1111 &\n".repeat(20)), true));
        resource.start(&dirs.launcher()).unwrap();
        let cell = dirs.confinement().cell(&resource.group, &resource.resource, Part::Main);
        let shortage = DescriptorShortage::leaving(8);
        cell.kill_and_wait(clock::now() + LONG).unwrap();
        drop(shortage);
        assert!(resource.members(&dirs).is_empty());
    });
}
