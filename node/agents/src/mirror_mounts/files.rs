//! Maps byte ranges of a disk to file names on ext2, ext3 and ext4, using e2fsprogs.
//!
//! The disk is only read. Its journal may be ahead of its metadata, so both are copied with `e2image`, and
//! the journal is replayed in the copy before the lookup.

use std::{
    collections::BTreeSet,
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt as _, FileExt as _},
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use async_trait::async_trait;
use tasuki_app::mirrors::{FileFinder, FileSearch, FilesFound};
use tasuki_volume::device::isolated::run_isolated;
use tokio::{process::Command, task::spawn_blocking, time::timeout};

/// Overall timeout.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for syncing a mounted file system, which may wait for the other replica.
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum blocks looked up; more are sampled at equal intervals.
const MAX_BLOCKS: u64 = 2000;
/// Maximum bytes read to skip empty blocks.
const MAX_READ_BYTES: u64 = 1 << 30;
/// Maximum files listed.
const MAX_FILES: usize = 1000;
/// The journal's inode, and the first inode that is not reserved.
const JOURNAL_INODE: u64 = 8;
const FIRST_UNRESERVED_INODE: u64 = 11;
/// Numbers the metadata images, one per lookup.
static LOOKS: AtomicU64 = AtomicU64::new(0);

/// Finds files with e2fsprogs.
pub struct ExtFiles;

#[async_trait]
impl FileFinder for ExtFiles {
    async fn find(&self, search: FileSearch, scratch: &Path) -> FilesFound {
        if !["ext2", "ext3", "ext4"].contains(&search.filesystem.as_str()) {
            let note = format!("files can be listed on ext2, ext3 and ext4, not on {}", search.filesystem);
            return FilesFound { note, ..FilesFound::default() };
        }
        let result = timeout(SEARCH_TIMEOUT, find_files(&search, scratch)).await;
        result
            .unwrap_or_else(|_| Err(format!("the files were not found within {SEARCH_TIMEOUT:?}")))
            .unwrap_or_else(|note| FilesFound {
                note: format!("the files are not known: {note}"),
                ..FilesFound::default()
            })
    }
}

/// A metadata image, removed on drop.
struct Tables(PathBuf);

impl Drop for Tables {
    fn drop(&mut self) {
        let _it_may_not_be_there = fs::remove_file(&self.0);
    }
}

async fn find_files(search: &FileSearch, scratch: &Path) -> Result<FilesFound, String> {
    if let Some(mount) = search.mounted.clone() {
        let synced = spawn_blocking(move || {
            run_isolated(&[], move || {
                let dir = File::open(mount)?;
                rustix::fs::syncfs(&dir).map_err(io::Error::from)
            })
        });
        // If the sync fails, only the newest files are missing.
        let _or_not = timeout(SYNC_TIMEOUT, synced).await;
    }
    let number = LOOKS.fetch_add(1, Ordering::Relaxed);
    let tables = Tables(scratch.join(format!("looking-{}-{number}.img", std::process::id())));
    let made = DirBuilder::new().recursive(true).mode(0o700).create(scratch);
    made.map_err(|error| format!("{}: {error}", scratch.display()))?;
    run("e2image", &["-r".as_ref(), search.data.as_os_str(), tables.0.as_os_str()]).await?;
    // e2fsck exits with 1 after replaying a journal.
    let replay_args = ["-E".as_ref(), "journal_only".as_ref(), "-y".as_ref(), tables.0.as_os_str()];
    let _or_there_was_none = run("e2fsck", &replay_args).await;
    let size = block_size(&tables.0).map_err(|error| format!("its superblock: {error}"))?;
    let (data, ranges) = (search.data.clone(), search.places.clone());
    let chosen = spawn_blocking(move || {
        let area = File::open(&data)?;
        let mut block = vec![0; usize::try_from(size).unwrap_or_default()];
        Ok::<_, io::Error>(blocks_of(&ranges, size, |number| {
            area.read_exact_at(&mut block, *number * size).is_ok() && block.iter().any(|byte| *byte != 0)
        }))
    });
    let chosen = chosen.await.map_err(|error| error.to_string())?;
    let (blocks, every) = chosen.map_err(|error| format!("{}: {error}", search.data.display()))?;
    let block_numbers: Vec<String> = blocks.iter().map(u64::to_string).collect();
    let answer = debugfs(&tables.0, &format!("icheck {}", block_numbers.join(" "))).await?;
    let inodes = parse_inodes(&answer);
    let files: BTreeSet<u64> =
        inodes.iter().copied().filter(|inode| *inode == 2 || *inode >= FIRST_UNRESERVED_INODE).collect();
    let block_numbers: Vec<String> = files.iter().take(MAX_FILES).map(u64::to_string).collect();
    let names = if block_numbers.is_empty() {
        String::new()
    } else {
        debugfs(&tables.0, &format!("ncheck {}", block_numbers.join(" "))).await?
    };
    let mut notes = Vec::new();
    if every > 1 {
        notes.push(format!("one block in {every} was sampled"));
    }
    if files.len() > MAX_FILES {
        notes.push(format!("{} files in all", files.len()));
    }
    if inodes.contains(&JOURNAL_INODE) {
        notes.push("the journal of the file system too".to_owned());
    }
    Ok(FilesFound { files: parse_names(&names), note: notes.join("; ") })
}

/// The blocks to look up, and the sampling interval. Empty blocks are skipped: after a crash, all recently
/// active regions count as different, far more than actually differ.
fn blocks_of(ranges: &[(u64, u64)], size: u64, is_filled: impl FnMut(&u64) -> bool) -> (Vec<u64>, u64) {
    let runs = ranges.iter().map(|(offset, length)| (offset / size, (offset + length).div_ceil(size)));
    let all = runs.clone().map(|(first, end)| end - first).sum::<u64>();
    let blocks = runs.flat_map(|(first, end)| first..end);
    let thinned = |blocks: &mut dyn Iterator<Item = u64>, all: u64| {
        let every = all.div_ceil(MAX_BLOCKS).max(1);
        (blocks.step_by(usize::try_from(every).unwrap_or(usize::MAX)).collect(), every)
    };
    if all <= MAX_BLOCKS || all.saturating_mul(size) > MAX_READ_BYTES {
        return thinned(&mut { blocks }, all);
    }
    let filled: Vec<u64> = blocks.filter(is_filled).collect();
    let all = filled.len() as u64;
    thinned(&mut filled.into_iter(), all)
}

fn block_size(image: &Path) -> io::Result<u64> {
    let mut bytes = [0; 4];
    File::open(image)?.read_exact_at(&mut bytes, 1024 + 24)?;
    let log = u32::from_le_bytes(bytes);
    let size = 1024_u64.checked_shl(log).filter(|size| (1024..=65536).contains(size));
    size.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "invalid block size"))
}

/// `icheck` prints one line per block, with its inode if it has one.
fn parse_inodes(answer: &str) -> BTreeSet<u64> {
    answer.lines().filter_map(|line| line.split_once('\t')?.1.trim().parse().ok()).collect()
}

/// `ncheck` prints one line per inode and name.
fn parse_names(answer: &str) -> Vec<String> {
    let lines = answer.lines().filter_map(|line| line.split_once('\t'));
    let names = lines.filter(|(inode, _)| inode.trim().parse::<u64>().is_ok());
    let names: BTreeSet<String> = names.map(|(_, name)| name.trim().replacen("//", "/", 1)).collect();
    names.into_iter().collect()
}

async fn debugfs(image: &Path, request: &str) -> Result<String, String> {
    run("debugfs", &["-R".as_ref(), request.as_ref(), image.as_os_str()]).await
}

async fn run(program: &str, arguments: &[&std::ffi::OsStr]) -> Result<String, String> {
    let done = crate::tool::output_of(Command::new(program).args(arguments).env("LC_ALL", "C"))
        .await
        .map_err(|error| format!("{program} (of e2fsprogs): {error}"))?;
    if !done.status.success() {
        return Err(format!("{program}: {}", String::from_utf8_lossy(&done.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&done.stdout).into_owned())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn tool_output_is_parsed() {
        let blocks = "Block\tInode number\n1537\t12\n1538\t<block not found>\n9\t8\n";
        assert_eq!(parse_inodes(blocks), BTreeSet::from([8, 12]));
        let names = "Inode\tPathname\n12\t//kiki.txt\n13\t/dir/a name\n";
        assert_eq!(parse_names(names), ["/dir/a name", "/kiki.txt"]);
    }

    #[test]
    fn many_blocks_are_sampled_at_equal_distances() {
        let all = |_: &u64| true;
        assert_eq!(blocks_of(&[(0, 8192), (40960, 1)], 4096, all), (vec![0, 1, 10], 1));
        for length in [1 << 28, 1 << 31] {
            let (blocks, every) = blocks_of(&[(0, length)], 4096, all);
            assert!(blocks.len() as u64 <= MAX_BLOCKS && every > 1 && blocks[1] == every, "{every}");
        }
        let few = |block: &u64| block % 1000 == 7;
        assert_eq!(blocks_of(&[(0, 10_000 * 4096)], 4096, few), ((7..10_000).step_by(1000).collect(), 1));
    }

    #[tokio::test]
    async fn the_files_of_an_image_are_found_by_their_places() {
        let dir = tempfile::tempdir().unwrap();
        let image = dir.path().join("disk");
        File::create(&image).unwrap().set_len(8 << 20).unwrap();
        let source = dir.path().join("content");
        fs::create_dir_all(source.join("sub")).unwrap();
        fs::write(source.join("sub/wanted"), vec![0x77; 20_000]).unwrap();
        fs::write(source.join("other"), vec![0x66; 20_000]).unwrap();
        let made = std::process::Command::new("mkfs.ext4")
            .args(["-q", "-F", "-b", "4096", "-d"])
            .args([&source, &image])
            .output();
        let Some(made) = made.ok().filter(|made| made.status.success()) else {
            println!("skipped, because mkfs.ext4 is missing or cannot fill an image");
            return;
        };
        drop(made);
        let bytes = fs::read(&image).unwrap();
        let at = bytes.windows(4096).step_by(4096).position(|block| block == [0x77; 4096]).unwrap();
        let places = vec![(at as u64 * 4096, 4096)];
        let search = FileSearch { data: image.clone(), filesystem: "ext4".into(), mounted: None, places };
        let found = ExtFiles.find(search, &dir.path().join("scratch")).await;
        assert_eq!(found, FilesFound { files: vec!["/sub/wanted".into()], note: String::new() });
        assert_eq!(fs::read(&image).unwrap(), bytes, "the disk is only read");
        assert_eq!(fs::read_dir(dir.path().join("scratch")).unwrap().count(), 0, "nothing is left");
    }
}
