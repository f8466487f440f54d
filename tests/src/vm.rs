//! Emulated QEMU virtual machines, for behaviour that needs its own kernel, above all a reset. See
//! `tests/vm/README.md`.

mod live;
mod pair;
mod switch;
mod watch;

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::AtomicBool,
    thread,
    time::{Duration, Instant},
};

use nix::fcntl::{Flock, FlockArg};

pub use self::{
    live::{RunningVm, VmImage},
    switch::Switch,
    watch::{VmExit, VmRecording},
};

use self::watch::LIMIT;
use crate::hosts::programs;

/// The non-standard tools needed to build and boot.
const NEEDED: [&str; 7] =
    ["qemu-system-x86_64", "busybox", "cpio", "depmod", "modprobe", "dpkg-deb", "apt-get"];
/// The timeout for waiting on a concurrent build.
const BUILDING: Duration = Duration::from_secs(120);

/// The boot files, built once.
#[derive(Clone, Debug)]
pub struct Kit {
    dir: PathBuf,
}

/// The specification of a virtual machine.
#[derive(Clone, Debug)]
pub struct Machine {
    /// The scenario that runs in it.
    pub scenario: String,
    /// Programs in its `/bin`, with the libraries that they need.
    pub programs: Vec<PathBuf>,
    /// Files in its `/`: name and content.
    pub files: Vec<(String, String)>,
    /// Its disk images, in order.
    pub disks: Vec<PathBuf>,
    /// Cuts the power once this many console lines have started with this prefix.
    pub cut: Option<(String, usize)>,
}

impl Kit {
    /// Finds or builds the kit, in `TASUKI_VM_DIR` or else in `base_dir`. The error says why this host cannot
    /// run virtual machines.
    pub fn new(base_dir: &Path) -> Result<Self, String> {
        Self::with(base_dir, "vm", &[])
    }

    /// Like [`Kit::new`], in a separate directory and with extra kernel modules.
    pub fn with(base_dir: &Path, name: &str, modules: &[&str]) -> Result<Self, String> {
        Self::of_release(base_dir, name, "", modules)
    }

    /// Like [`Kit::new`], with a kernel that has ublk, which Debian 12's own lacks.
    pub fn with_ublk(base_dir: &Path) -> Result<Self, String> {
        Self::of_release(base_dir, "vm-ublk", "bookworm-backports", &["ublk_drv"])
    }

    /// An empty `release` is the host's release of Debian.
    fn of_release(base_dir: &Path, name: &str, release: &str, modules: &[&str]) -> Result<Self, String> {
        let missing: Vec<&str> = NEEDED.into_iter().filter(|name| find_program(name).is_none()).collect();
        if !missing.is_empty() {
            return Err(format!("{} missing", missing.join(", ")));
        }
        let dir =
            std::env::var_os("TASUKI_VM_DIR").map_or_else(|| base_dir.to_owned(), PathBuf::from).join(name);
        fs::create_dir_all(&dir).map_err(|error| error.to_string())?;
        let kit = Self { dir };
        kit.build(release, modules)?;
        Ok(kit)
    }

    /// Builds under a lock, because test binaries run concurrently.
    fn build(&self, release: &str, modules: &[&str]) -> Result<(), String> {
        let error = |error: io::Error| error.to_string();
        let mut file = fs::File::create(self.dir.join("lock")).map_err(error)?;
        let end = Instant::now() + BUILDING;
        let _lock = loop {
            match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
                Ok(lock) => break lock,
                Err(_) if Instant::now() >= end => {
                    return Err("somebody else has been building for too long".into());
                }
                Err((again, _)) => file = again,
            }
            thread::sleep(Duration::from_millis(100));
        };
        if self.dir.join("made-2").exists() {
            return Ok(());
        }
        let mut build = Command::new("sh");
        build.arg(scripts().join("build.sh")).arg(&self.dir).arg(release).args(modules);
        let built = build.output().map_err(error)?;
        if built.status.success() {
            return Ok(());
        }
        let stderr = String::from_utf8_lossy(&built.stderr);
        Err(format!("the kernel cannot be had: {}", stderr.lines().last().unwrap_or_default()))
    }

    /// Boots a machine with Tasuki and a scenario, and records it until it ends. Fails if it neither resets
    /// nor finishes.
    pub fn run(&self, scenario: &str) -> Result<VmRecording, String> {
        let programs = programs().map_err(|error| error.to_string())?;
        self.run_machine(&Machine {
            scenario: scenario.to_owned(),
            programs,
            files: Vec::new(),
            disks: Vec::new(),
            cut: None,
        })
    }

    /// Like [`Kit::run`], for the given machine.
    pub fn run_machine(&self, machine: &Machine) -> Result<VmRecording, String> {
        self.run_and_tell(machine, &mut |_, _| {})
    }

    /// Like [`Kit::run_machine`], and reports each console line with its time as it appears.
    pub fn run_and_tell(
        &self,
        machine: &Machine,
        on_line: &mut dyn FnMut(Duration, &str),
    ) -> Result<VmRecording, String> {
        let dir = tempfile::tempdir().map_err(|error| error.to_string())?;
        let first = self.pack(machine, dir.path())?;
        let began = Instant::now();
        let child = self.boot(&first, &machine.disks, &[]).map_err(|error| error.to_string())?;
        watch::watch(child, began, LIMIT, machine.cut.as_ref(), &AtomicBool::new(false), on_line)
    }

    /// Like [`Kit::run_machine`], but the guest clock skips idle time, so long waits are quick. The machine
    /// has no network, because its clock is not the host's.
    pub fn run_ahead(&self, machine: &Machine) -> Result<VmRecording, String> {
        let dir = tempfile::tempdir().map_err(|error| error.to_string())?;
        let first = self.pack(machine, dir.path())?;
        let ahead = ["-icount", "shift=1,sleep=off", "-rtc", "clock=vm"].map(ToOwned::to_owned);
        let began = Instant::now();
        let child = self.boot(&first, &machine.disks, &ahead).map_err(|error| error.to_string())?;
        watch::watch(child, began, LIMIT * 4, None, &AtomicBool::new(false), &mut |_, _| {})
    }

    /// Packs a machine's initramfs into this directory.
    fn pack(&self, machine: &Machine, dir: &Path) -> Result<PathBuf, String> {
        let error = |error: io::Error| error.to_string();
        let scenario = &machine.scenario;
        let inside = dir.join("scenario");
        fs::create_dir(&inside).map_err(error)?;
        for file in fs::read_dir(scripts().join("scenarios")).map_err(error)? {
            let file = file.map_err(error)?;
            let name = file.file_name();
            let name = if name == *format!("{scenario}.sh") { "scenario.sh".into() } else { name };
            fs::copy(file.path(), inside.join(name)).map_err(error)?;
        }
        for (name, text) in &machine.files {
            fs::write(inside.join(name), text).map_err(error)?;
        }
        let first = dir.join("initrd");
        let packed = Command::new("sh")
            .arg(scripts().join("pack.sh"))
            .args([&self.dir, &inside, &first])
            .args(&machine.programs)
            .output()
            .map_err(error)?;
        match packed.status.success() {
            true => Ok(first),
            false => Err(format!("pack.sh: {}", String::from_utf8_lossy(&packed.stderr))),
        }
    }

    /// Starts QEMU with extra arguments.
    fn boot(&self, first: &Path, disks: &[PathBuf], more: &[String]) -> io::Result<Child> {
        self.command(first, disks, more).stdin(Stdio::null()).spawn()
    }

    fn command(&self, first: &Path, disks: &[PathBuf], more: &[String]) -> Command {
        // A power loss drops the guest's unwritten data but not the host's cache, which two machines with one
        // disk share. Each of them would lock the image.
        let disks = disks.iter().map(|disk| {
            let file = format!("file.driver=file,file.filename={},file.locking=off", disk.display());
            format!("{file},if=virtio,format=raw,cache=unsafe")
        });
        let mut qemu = Command::new("qemu-system-x86_64");
        qemu.args(disks.flat_map(|disk| ["-drive".to_owned(), disk]))
            // A reset ends QEMU. So does a power-off, but the scenario announces that first.
            .arg("-no-reboot")
            .args(["-accel", "tcg", "-machine", "q35", "-cpu", "max,cx16=off", "-smp", "1"])
            .args(["-m", "768"])
            .args(["-nodefaults", "-display", "none", "-monitor", "none", "-serial", "stdio"])
            .args(more)
            .arg("-kernel")
            .arg(self.dir.join("vmlinuz"))
            .arg("-initrd")
            .arg(first)
            .args(["-append", "console=ttyS0 quiet panic=-1 mitigations=off cryptomgr.notests"])
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit());
        qemu
    }
}

fn scripts() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("vm")
}

/// The path of a program in `PATH` or in the administrator's directories.
#[must_use]
pub fn find_program(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let more = ["/usr/sbin", "/sbin"].map(PathBuf::from);
    std::env::split_paths(&path).chain(more).map(|dir| dir.join(program)).find(|file| file.exists())
}

// Former names.
#[doc(hidden)]
pub use self::{RunningVm as Live, VmExit as Ended, VmImage as Packed, VmRecording as Seen};
