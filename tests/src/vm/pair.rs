//! Two linked virtual machines with shared disks, recorded on one clock.

use std::{
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Instant,
};

use super::{
    Kit, Machine, VmRecording,
    switch::plug_path,
    watch::{LIMIT, watch},
};

/// QEMU's arguments for one end of the link, whose sockets are in `plugs`.
pub(super) fn link_args(plugs: &Path, number: usize) -> Vec<String> {
    card_args(&plug_path(plugs, number), &plug_path(plugs, 1 - number), number)
}

/// QEMU's arguments for a network card that receives on the socket `mine`, and sends to `other`.
pub(super) fn card_args(mine: &Path, other: &Path, number: usize) -> Vec<String> {
    let (mine, other) = (mine.display(), other.display());
    let netdev = format!("dgram,id=n,local.type=unix,local.path={mine},remote.type=unix,remote.path={other}");
    let card = format!("virtio-net-pci,netdev=n,mac=52:54:00:00:00:0{number}");
    vec!["-netdev".to_owned(), netdev, "-device".to_owned(), card]
}

impl Kit {
    /// Boots two machines, each with its number in a file `me`, and records them until the first one ends.
    /// Both use the first machine's disks.
    pub fn run_pair(
        &self,
        scenario: &str,
        programs: &[PathBuf],
        disks: &[PathBuf],
    ) -> Result<[VmRecording; 2], String> {
        let dir = tempfile::tempdir().map_err(|error| error.to_string())?;
        let began = Instant::now();
        let over = AtomicBool::new(false);
        let machine = |number: usize| {
            let own = dir.path().join(number.to_string());
            std::fs::create_dir(&own).map_err(|error| error.to_string())?;
            let machine = Machine {
                scenario: scenario.to_owned(),
                programs: programs.to_vec(),
                files: vec![("me".to_owned(), format!("{number}\n"))],
                disks: disks.to_vec(),
                cut: None,
            };
            let first = self.pack(&machine, &own)?;
            Ok::<_, String>((first, link_args(dir.path(), number)))
        };
        let made = [machine(0)?, machine(1)?];
        let boot = |number: usize| {
            let (first, more) = &made[number];
            self.boot(first, disks, more).map_err(|error| error.to_string())
        };
        thread::scope(|scope| {
            let second = boot(1)?;
            let second = scope.spawn(|| watch(second, began, LIMIT, None, &over, &mut |_, _| {}));
            let first = boot(0)
                .and_then(|first| watch(first, began, LIMIT, None, &AtomicBool::new(false), &mut |_, _| {}));
            over.store(true, Ordering::Relaxed);
            let second =
                second.join().map_err(|_| "whoever watched the second machine panicked".to_owned())?;
            match (first, second) {
                (Ok(first), Ok(second)) => Ok([first, second]),
                (Err(error), Ok(second)) => Err(format!("{error}\nthe other machine:\n{}", second.console())),
                (_, Err(error)) => Err(error),
            }
        })
    }
}
