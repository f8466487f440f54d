//! Finds the LVM thin pool under a block device, and asks the device mapper whether it is full.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use super::discard::{disk_and_below, sysfs_directory_of};

/// The second is for a `PATH` without the administrator's directories.
const PROGRAMS: [&str; 2] = ["dmsetup", "/sbin/dmsetup"];

pub(super) fn is_thin_pool(device: &Path) -> bool {
    fs::read_to_string(device.join("dm/uuid")).is_ok_and(|id| id.trim_end().ends_with("-tpool"))
}

/// Both the device and its pool are directories in sysfs.
pub(super) fn pool_under(device: &Path) -> Option<PathBuf> {
    match disk_and_below(device)?.1.as_slice() {
        [one] if is_thin_pool(one) => Some(one.clone()),
        [one] => pool_under(one),
        _ => None,
    }
}

/// The name of the thin pool under a block device, if the kernel says that it can allocate nothing. Blocks.
#[must_use]
pub fn full_thin_pool_under(device: &Path) -> Option<String> {
    let pool = pool_under(&sysfs_directory_of(&fs::metadata(device).ok()?)?)?;
    let name = fs::read_to_string(pool.join("dm/name")).ok()?.trim_end().to_owned();
    // With `--noflush`, the request does not wait for a commit of the pool's metadata.
    let status = PROGRAMS.iter().find_map(|program| {
        Command::new(program).args(["status", "--noflush", "--", &name]).stdin(Stdio::null()).output().ok()
    })?;
    is_full(&String::from_utf8_lossy(&status.stdout)).then_some(name)
}

/// A pool changes its mode only when an allocation has failed, so the count of data blocks matters too. It is read-only
/// when its metadata is full.
fn is_full(status: &str) -> bool {
    let fields: Vec<&str> = status.split_whitespace().collect();
    let [_, _, "thin-pool", _, _, data_blocks, _, mode, ..] = fields[..] else { return false };
    matches!(mode, "out_of_data_space" | "ro")
        || data_blocks.split_once('/').is_some_and(|(used, all)| used == all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_is_full_only_if_its_status_says_so() {
        let is_full_at = |data_blocks: &str, mode: &str| {
            is_full(&format!(
                "0 131072 thin-pool 1 24/1024 {data_blocks} - {mode} discard_passdown queue_if_no_space - 256 \n"
            ))
        };
        assert!(!is_full_at("1023/1024", "rw"));
        assert!(is_full_at("1024/1024", "rw") && is_full_at("1024/1024", "out_of_data_space"));
        assert!(is_full_at("10/1024", "ro"));
        assert!(!is_full("") && !is_full("0 131072 linear \n"));
    }
}
