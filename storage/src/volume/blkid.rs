//! Asks `blkid` for the signatures that [`Content`] does not know, such as those of ZFS, F2FS and bcache.

use std::{
    io,
    path::Path,
    process::{Command, Output, Stdio},
};

use tasuki_core::internal::first_start::Signature;

use super::{Area, Content};

/// The second is for a `PATH` without the administrator's directories.
const PROGRAMS: [&str; 2] = ["blkid", "/sbin/blkid"];
/// The exit codes of `blkid -p` for an area without a signature, and for one with several.
const NOTHING_FOUND: i32 = 2;
const AMBIVALENT: i32 = 8;

/// Describes the content that would be lost if the area were overwritten. `None` if it has no signature that [`Content`]
/// or `blkid` knows. A server without `blkid` relies on [`Content`] alone.
///
/// # Errors
/// If the area cannot be read, or `blkid` is installed and fails.
pub fn describe_content(area: &dyn Area) -> io::Result<Option<String>> {
    match Content::of(area)? {
        Some(content) => Ok(Some(content.to_string())),
        None => Ok(ask_blkid(area.place())?.map(|signature| signature.description)),
    }
}

/// As [`describe_content`], and with the type of a file system. `blkid` has the last word on that, because an external
/// journal, or a member of a RAID that keeps its metadata at the end, begins like a file system too.
///
/// # Errors
/// As [`describe_content`].
pub fn signature_of(area: &dyn Area) -> io::Result<Option<Signature>> {
    let built_in = Content::of(area)?.map(|content| Signature {
        file_system: content.file_system().map(str::to_owned),
        description: content.to_string(),
    });
    match built_in {
        Some(other) if other.file_system.is_none() => Ok(Some(other)),
        _ => Ok(ask_blkid(area.place())?.or(built_in)),
    }
}

fn ask_blkid(path: &Path) -> io::Result<Option<Signature>> {
    let Some(output) = probe(path)? else { return Ok(None) };
    let complaint = String::from_utf8_lossy(&output.stderr);
    if !has_examined(output.status.code(), &complaint) {
        return Err(io::Error::other(format!("blkid has failed ({}): {}", output.status, complaint.trim())));
    }
    Ok(describe(output.status.code(), &String::from_utf8_lossy(&output.stdout)))
}

/// `blkid` has the same exit code for an area without a signature and for one that it cannot open.
fn has_examined(exit_code: Option<i32>, complaint: &str) -> bool {
    matches!(exit_code, Some(0 | AMBIVALENT)) || exit_code == Some(NOTHING_FOUND) && complaint.is_empty()
}

fn probe(path: &Path) -> io::Result<Option<Output>> {
    for program in PROGRAMS {
        let mut command = Command::new(program);
        match command.args(["-p", "-o", "export", "--"]).arg(path).stdin(Stdio::null()).output() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            output => return output.map(Some),
        }
    }
    Ok(None)
}

/// `blkid` succeeds for a blank partition too, with the `PART_ENTRY_` keys that describe its place.
fn describe(exit_code: Option<i32>, output: &str) -> Option<Signature> {
    let value = |key: &str| output.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    let file_system = value("TYPE").filter(|_| value("USAGE") == Some("filesystem"));
    let description = match (value("TYPE"), value("PTTYPE")) {
        (Some(kind), _) if file_system.is_some() => format!("a file system ({kind})"),
        (Some(kind), _) => format!("data of the type {kind}"),
        (None, Some(kind)) => format!("a partition table ({kind})"),
        (None, None) if exit_code == Some(AMBIVALENT) => {
            "several signatures, which `wipefs` lists".to_owned()
        }
        (None, None) => return None,
    };
    Some(Signature { file_system: file_system.map(str::to_owned), description })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blkid_that_fails_or_is_killed_has_not_found_the_area_blank() {
        assert!(
            has_examined(Some(2), "") && has_examined(Some(0), "") && has_examined(Some(8), "ambivalent")
        );
        assert!(!has_examined(Some(2), "blkid: error: /dev/sdb: Permission denied"));
        assert!(!has_examined(Some(4), "") && !has_examined(None, ""));
    }

    #[test]
    fn every_signature_counts_but_a_blank_partition_does_not() {
        for (exit_code, output, expected) in [
            (0, "DEVNAME=/dev/sdb\nSEC_TYPE=x\nTYPE=f2fs\nUSAGE=filesystem\n", Some("a file system (f2fs)")),
            (0, "DEVNAME=/dev/sdb\nTYPE=bcache\nUSAGE=other\n", Some("data of the type bcache")),
            (0, "DEVNAME=/dev/sdb\nPTTYPE=sun\n", Some("a partition table (sun)")),
            (8, "", Some("several signatures, which `wipefs` lists")),
            (0, "DEVNAME=/dev/sdb1\nPART_ENTRY_SCHEME=dos\nPART_ENTRY_TYPE=0x83\n", None),
            (2, "", None),
        ] {
            let found = describe(Some(exit_code), output);
            assert_eq!(found.as_ref().map(|found| found.description.as_str()), expected, "{output}");
            assert_eq!(found.and_then(|found| found.file_system).is_some(), output.contains("f2fs"));
        }
    }
}
