//! The `disk` probe: checks that a disk responds, bypassing the page cache.

use std::{
    collections::hash_map::RandomState,
    fs::{File, OpenOptions},
    hash::BuildHasher as _,
    io::{self, SeekFrom},
    os::unix::fs::{FileExt as _, FileTypeExt as _, OpenOptionsExt as _},
    time::Duration,
};

use nix::libc::{O_DIRECT, O_NONBLOCK};
use tasuki_core::{
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
    types::{AttributeKind, BuiltIn, Preset},
};
use tasuki_system::scsi;

use crate::{
    rights::Rights,
    slots::BlockingSlots,
    sockets,
    table::{ProbeType, key},
};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "disk",
    doc: "a disk responds; while a request hangs, no further one is sent",
    keys: &[
        BuiltIn {
            required: true,
            ..key("device", AttributeKind::Path, "The block device, or a file on the file system to check.")
        },
        BuiltIn {
            default: Preset::Text(METHOD_READ),
            ..key(
                "method",
                AttributeKind::Word(&[METHOD_READ, METHOD_TEST_UNIT_READY]),
                "Whether to read 4 KiB at a random offset, bypassing the cache, or to send SCSI TEST UNIT READY",
            )
        },
    ],
    check: |_| Ok(()),
    rights: Rights::Node,
    run: |order, places| Box::pin(run_probe(order, places)),
};

const METHOD_READ: &str = "read";
const METHOD_TEST_UNIT_READY: &str = "tur";

/// `O_DIRECT` needs whole blocks and an aligned buffer.
#[repr(align(4096))]
struct Block([u8; BLOCK_SIZE]);

const BLOCK_SIZE: usize = 4096;

async fn run_probe(request: ProbeRequest, slots: BlockingSlots) -> Result<ProbeOutput, ProbeError> {
    let (device, limit) = (request.what.text("device").to_owned(), request.limit);
    let ready = request.what.text("method") == METHOD_TEST_UNIT_READY;
    let what = format!("{} {device}", if ready { "querying" } else { "reading" });
    let result = slots.run(&what, limit, move || match ready {
        true => test_unit_ready(&device, limit),
        false => read_random_block(&device).map_err(classify),
    });
    result.await?.map(|()| ProbeOutput::default()).map_err(|error| error.in_step(&what))
}

/// A path that can never be read directly is a mistake in the configuration, not a failed disk.
fn classify(error: io::Error) -> ProbeError {
    match error.kind() {
        io::ErrorKind::InvalidInput => ProbeError::NotRun(error.to_string()),
        _ => sockets::classify(&error),
    }
}

fn test_unit_ready(device: &str, limit: Duration) -> Result<(), ProbeError> {
    let disk = OpenOptions::new().read(true).custom_flags(O_NONBLOCK).open(device);
    scsi::ready(disk.map_err(classify)?, limit).map_err(ProbeError::Failed)
}

fn read_random_block(device: &str) -> io::Result<()> {
    let disk = OpenOptions::new().read(true).custom_flags(O_DIRECT | O_NONBLOCK).open(device)?;
    let kind = disk.metadata()?.file_type();
    if !kind.is_block_device() && !kind.is_file() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is neither a disk nor a file"));
    }
    let offset = random_offset(length(&disk)?).ok_or_else(|| io::Error::other("it is empty"))?;
    let mut block = Block([0; BLOCK_SIZE]);
    match disk.read_at(&mut block.0, offset) {
        Ok(0) => Err(io::Error::other(format!("no data at byte {offset}"))),
        Ok(_) => Ok(()),
        Err(error) => Err(io::Error::new(error.kind(), format!("{error}, at byte {offset}"))),
    }
}

/// A block device's metadata has no size, so this seeks to the end.
fn length(mut disk: &File) -> io::Result<u64> {
    io::Seek::seek(&mut disk, SeekFrom::End(0))
}

/// The offset of a random block within `length` bytes.
fn random_offset(length: u64) -> Option<u64> {
    let block = BLOCK_SIZE as u64;
    let any = RandomState::new().hash_one(length);
    any.checked_rem(length.div_ceil(block)).map(|number| number * block)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::{collections::BTreeSet, fs, path::Path, process::Command};

    use nix::{
        sys::signal::{Signal, kill},
        unistd::{Pid, geteuid},
    };

    use super::*;
    use crate::{
        dialogue::mock::{LIMIT, SHORT, settings, text},
        table,
    };

    async fn seen(device: &Path, method: &str, limit: Duration, slots: &BlockingSlots) -> Result<(), String> {
        let own = [("device", text(device.to_str().unwrap())), ("method", text(method))];
        let request = settings("disk", &own, limit);
        table::probe_in_process(request, slots.clone()).await.map(drop).map_err(|error| error.to_string())
    }

    fn run(program: &str, arguments: &[&str]) -> Result<String, String> {
        let ended = Command::new(program).args(arguments).output().map_err(|error| error.to_string())?;
        let to_text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        if ended.status.success() { Ok(to_text(&ended.stdout)) } else { Err(to_text(&ended.stderr)) }
    }

    /// A loop device, detached on drop.
    struct Loop(String);

    impl Loop {
        fn new(file: &Path) -> Option<Self> {
            let file = file.to_str().unwrap();
            match run("losetup", &["--find", "--show", file]) {
                Ok(device) => Some(Self(device)),
                Err(why) => {
                    println!("skipped, because there are no loop devices here: {why}");
                    None
                }
            }
        }
    }

    impl Drop for Loop {
        fn drop(&mut self) {
            let _it_says_so_itself = run("losetup", &["--detach", &self.0]);
        }
    }

    #[test]
    fn every_block_has_its_turn() {
        let offsets: BTreeSet<u64> = (0..200).filter_map(|_| random_offset(3 * 4096 + 512)).collect();
        assert_eq!(offsets, [0, 4096, 8192, 12288].into());
        assert_eq!(random_offset(0), None);
    }

    #[tokio::test]
    async fn a_disk_is_well_until_it_loses_what_it_had() {
        let dir = tempfile::tempdir_in("/var/tmp").unwrap();
        let (data, slots) = (dir.path().join("data"), BlockingSlots::default());
        fs::write(&data, vec![7; 1 << 20]).unwrap();
        assert_eq!(seen(&data, METHOD_READ, LIMIT, &slots).await, Ok(()), "a file will do");
        let Some(device) = Loop::new(&data) else { return };
        let device = Path::new(&device.0);
        assert_eq!(seen(device, METHOD_READ, LIMIT, &slots).await, Ok(()));
        let why = seen(device, METHOD_TEST_UNIT_READY, LIMIT, &slots).await.unwrap_err();
        assert_eq!(
            why,
            format!("querying {}: not a SCSI disk: it does not accept SCSI commands", device.display())
        );
        File::options().write(true).open(&data).unwrap().set_len(0).unwrap();
        let why = seen(device, METHOD_READ, LIMIT, &slots).await.unwrap_err();
        assert!(why.contains("Input/output error (os error 5), at byte "), "{why}");
    }

    #[tokio::test]
    async fn a_path_that_is_no_disk_is_reported() {
        let dir = tempfile::tempdir_in("/var/tmp").unwrap();
        let (gone, empty, pipe) =
            (dir.path().join("gone"), dir.path().join("empty"), dir.path().join("pipe"));
        fs::write(&empty, "").unwrap();
        nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
        for (device, why) in [(&gone, "No such file"), (&empty, "it is empty"), (&pipe, "")] {
            let error = seen(device, METHOD_READ, LIMIT, &BlockingSlots::default()).await.unwrap_err();
            assert!(error.starts_with(&format!("reading {}: {why}", device.display())), "{error}");
        }
        let classified = |path: &Path| read_random_block(path.to_str().unwrap()).map_err(classify);
        assert!(matches!(classified(&gone), Err(ProbeError::Failed(_))));
        assert!(matches!(classified(&pipe), Err(ProbeError::NotRun(_))));
    }

    /// Reads from a FUSE file system whose server is stopped: no signal interrupts that.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_disk_that_hangs_is_noticed_and_not_read_again_until_it_is_back() {
        let dir = tempfile::tempdir_in("/var/tmp").unwrap();
        let path = |name: &str| dir.path().join(name).display().to_string();
        let (image, mount) = (path("image"), path("mount"));
        File::create(&image).unwrap().set_len(16 << 20).unwrap();
        fs::create_dir(&mount).unwrap();
        let made = run("mkfs.ext4", &["-q", &image]);
        let missing = run("fuse2fs", &["-V"]).err().filter(|why| why.contains("os error 2"));
        if let Some(why) = made.err().or(missing) {
            return println!(
                "skipped, because no file system can be made that hangs (package fuse2fs): {why}"
            );
        }
        if !geteuid().is_root() {
            return println!("skipped, because only root mounts file systems here");
        }
        let mut server = Command::new("fuse2fs").args(["-f", &image, &mount]).spawn().unwrap();
        let began = std::time::Instant::now();
        while run("mountpoint", &["-q", &mount]).is_err() {
            assert!(began.elapsed() < LIMIT && server.try_wait().unwrap().is_none(), "it does not mount");
            tokio::time::sleep(SHORT / 10).await;
        }
        let file = Path::new(&mount).join("file");
        fs::write(&file, vec![7; 1 << 20]).unwrap();
        let (pid, slots) = (Pid::from_raw(server.id().try_into().unwrap()), BlockingSlots::default());
        let first = seen(&file, METHOD_READ, LIMIT, &slots).await;

        kill(pid, Signal::SIGSTOP).unwrap();
        // Threads stop one by one, and the server may answer until the last has.
        let stopped = |thread: fs::DirEntry| {
            fs::read_to_string(thread.path().join("stat")).is_ok_and(|stat| stat.contains(") T "))
        };
        while !fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten().all(stopped) {
            tokio::time::sleep(SHORT / 100).await;
        }
        let late = seen(&file, METHOD_READ, SHORT, &slots).await;
        let again = seen(&file, METHOD_READ, SHORT, &slots).await;
        let hanging = slots.count();
        kill(pid, Signal::SIGCONT).unwrap();
        let back = seen(&file, METHOD_READ, LIMIT, &slots).await;
        let unmounted = run("umount", &[&mount]);
        let _it_ends_with_its_mount = server.wait();

        assert_eq!((first, back, unmounted), (Ok(()), Ok(()), Ok(String::new())));
        assert_eq!(late, Err(format!("reading {} took longer than {SHORT:?}", file.display())));
        assert!(again.unwrap_err().ends_with("and has not returned"));
        assert_eq!(hanging, 1);
    }
}
