//! Reads the kernel's text files.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

/// Enough for a process's `stat` in one read.
const USUAL_BYTES: usize = 1024;

/// Replaces invalid UTF-8. Paths may have any encoding, and the kernel cuts a process's name after 15 bytes, even within
/// a character.
pub(crate) fn read(path: impl AsRef<Path>) -> io::Result<String> {
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    // `File::read_to_end` would first ask for the size, which is always 0.
    File::open(path)?.take(u64::MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Whether `mountinfo` has a mount at `path`.
pub(crate) fn lists_mount(mountinfo: &str, path: &str) -> bool {
    let escaped =
        path.replace('\\', r"\134").replace(' ', r"\040").replace('\t', r"\011").replace('\n', r"\012");
    mountinfo.lines().any(|mount| mount.split(' ').nth(4) == Some(&escaped))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_mount_with_a_space_is_found_beside_one_in_latin_1() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, b"36 1 8:1 / /media/caf\xe9 rw\n37 1 8:2 / /srv/my\\040data rw\n").unwrap();
        let found = ["/srv/my data", "/srv/my", r"/srv/my\040data"]
            .map(|path| lists_mount(&read(&file).unwrap(), path));
        assert_eq!(found, [true, false, false]);
    }
}
