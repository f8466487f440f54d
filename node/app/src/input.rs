//! Reads a file that an operator names. A pipe or a device has no length, so the limit applies while reading.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

/// The limit for a configuration or a part of one.
pub const MAX_CONFIG_MIB: u64 = 4;
/// The limit for a backup or a saved state, which holds a whole registry with its earlier configurations.
pub const MAX_REGISTRY_MIB: u64 = 512;

/// # Errors
/// The file cannot be read, or exceeds the limit.
pub fn read(file: &Path, max_mib: u64) -> io::Result<Vec<u8>> {
    let (mut limited, mut bytes) = (File::open(file)?.take((max_mib << 20) + 1), Vec::new());
    limited.read_to_end(&mut bytes)?;
    if limited.limit() == 0 {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it has more than {max_mib} MiB")));
    }
    Ok(bytes)
}

/// # Errors
/// As for [`read`], or the file is not UTF-8.
pub fn read_text(file: &Path, max_mib: u64) -> io::Result<String> {
    String::from_utf8(read(file, max_mib)?).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}
