//! Detects, creates and checks file systems.

use std::{
    fs::{self, File},
    io,
    os::{
        linux::fs::MetadataExt as _,
        unix::fs::{FileExt as _, FileTypeExt as _},
    },
    path::{Path, PathBuf},
};

use tasuki_core::internal::first_start::Signature;
use tasuki_storage::volume::{Area, binding};
use tokio::process::Command;

/// Maximum characters of a program's output that are shown.
const MAX_OUTPUT_CHARS: usize = 600;

/// The recognised content of a device or file; `None` also for a missing file. It only reads, even if another
/// process has the device open.
pub fn signature_of(path: &Path) -> io::Result<Option<Signature>> {
    match File::open(path) {
        Ok(file) => tasuki_storage::internal::signature_of(&Reading::new(file, path)?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Whether a device holds nothing but zeroes. False for one that is too large to read quickly.
pub fn is_blank(device: &Path) -> io::Result<bool> {
    binding::is_blank(&Reading::new(File::open(device)?, device)?)
}

/// Whether the program is installed that [`make`] needs.
pub fn can_make(name: &str) -> bool {
    is_installed(&format!("mkfs.{name}"))
}

pub fn is_installed(program: &str) -> bool {
    std::env::split_paths(&search_path()).any(|directory| directory.join(program).is_file())
}

fn search_path() -> String {
    format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default())
}

/// A read-only area.
#[derive(Debug)]
struct Reading {
    file: File,
    path: PathBuf,
    size: u64,
}

impl Reading {
    fn new(mut file: File, path: &Path) -> io::Result<Self> {
        // A device's size is found by seeking to its end.
        let size = io::Seek::seek(&mut file, io::SeekFrom::End(0))?;
        Ok(Self { file, path: path.to_owned(), size })
    }

    fn read_only_error() -> io::Error {
        io::Error::new(io::ErrorKind::PermissionDenied, "opened read-only")
    }
}

impl Area for Reading {
    fn place(&self) -> &Path {
        &self.path
    }

    fn size(&self) -> u64 {
        self.size
    }

    fn measure(&self) -> io::Result<u64> {
        Ok(self.size)
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(bytes, offset)
    }

    fn write_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        Err(Self::read_only_error())
    }

    fn flush(&self) -> io::Result<()> {
        Err(Self::read_only_error())
    }

    fn trim(&self, _: u64, _: u64) -> io::Result<()> {
        Err(Self::read_only_error())
    }

    fn zero(&self, _: u64, _: u64) -> io::Result<()> {
        Err(Self::read_only_error())
    }
}

/// An error message if the file system's blocks are smaller than the device's logical block size.
pub fn too_fine(device: &Path) -> Option<String> {
    let file = File::open(device).ok()?;
    let meta = file.metadata().ok().filter(|meta| meta.file_type().is_block_device())?;
    let (major, minor) = (nix::sys::stat::major(meta.st_rdev()), nix::sys::stat::minor(meta.st_rdev()));
    // A partition has its disk's block size.
    let size = ["queue", "../queue"].iter().find_map(|queue| {
        fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/{queue}/logical_block_size")).ok()
    });
    let least: u32 = size?.trim().parse().ok()?;
    let mut first = [0; 1088];
    file.read_exact_at(&mut first, 0).ok()?;
    let (blocks, remedy) = smallest_block(&first)?;
    let takes = format!("its file system has blocks of {blocks} bytes, but this disk needs at least {least}");
    let keep = "to keep it on a mirrored disk, set `sector_size = 512`";
    (blocks < least).then(|| format!("{takes}: {keep}; otherwise make it with `{remedy}{least}`"))
}

/// The file system's smallest I/O unit, from its superblock, and the `mkfs` option that sets it.
fn smallest_block(first: &[u8; 1088]) -> Option<(u32, &'static str)> {
    if first[1080..1082] == *b"\x53\xef" {
        let doubled = u32::from_le_bytes([first[1048], first[1049], first[1050], first[1051]]);
        return Some((1024_u32.checked_shl(doubled)?, "mkfs.ext4 -b "));
    }
    let sector = u16::from_be_bytes([first[102], first[103]]);
    first.starts_with(b"XFSB").then_some((sector.into(), "mkfs.xfs -s size="))
}

/// Creates a file system, overwriting any existing one. The device is not discarded first, which takes hours on some
/// drives.
pub async fn make(name: &str, device: &Path) -> Result<(), String> {
    let over: &[&str] = match name {
        "ext2" | "ext3" | "ext4" => &["-q", "-F", "-E", "nodiscard"],
        "xfs" | "btrfs" => &["-q", "-f", "-K"],
        "reiserfs" => &["-q", "-f", "-f"],
        _ => &["-q", "-f"],
    };
    let program = format!("mkfs.{name}");
    let (code, output) = run(&program, over, device).await?;
    if code == 0 { Ok(()) } else { Err(format!("{program} ended with exit code {code}: {output}")) }
}

/// The `fsck` of a file system, and its option for automatic repair. Others replay their journal when mounted.
pub fn checker(name: &str) -> Option<(String, &'static str)> {
    let option = match name {
        "ext2" | "ext3" | "ext4" => "-p",
        "reiserfs" => "-a",
        _ => return None,
    };
    Some((format!("fsck.{name}"), option))
}

/// Runs the file system's [`checker`], if it has one.
pub async fn check(name: &str, device: &Path) -> Result<(), String> {
    let Some((program, option)) = checker(name) else { return Ok(()) };
    let (code, output) = run(&program, &[option], device).await?;
    tracing::info!(device = %device.display(), %program, code, output, "the file system was checked");
    // 1: repaired. 2: repaired, and a remount would be needed if it were mounted.
    if code & !3 == 0 { Ok(()) } else { Err(format!("{program} ended with exit code {code}: {output}")) }
}

/// Runs a program on a device, and returns its exit code and the end of its output. Dropping the future kills
/// it.
async fn run(program: &str, arguments: &[&str], device: &Path) -> Result<(i32, String), String> {
    let output = crate::tool::output_of(
        Command::new(program).args(arguments).arg(device).env("PATH", search_path()).env("LC_ALL", "C"),
    )
    .await
    .map_err(|error| format!("{program} cannot be run: {error}"))?;
    let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.push_str(&String::from_utf8_lossy(&output.stderr));
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let text = lines.join("; ");
    let from = text.char_indices().rev().nth(MAX_OUTPUT_CHARS).map_or(0, |(at, _)| at);
    Ok((output.status.code().unwrap_or(-1), text[from..].to_owned()))
}
