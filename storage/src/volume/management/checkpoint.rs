//! Records the superblock's sequence number in a file on another drive (R50). A snapshot that restores both areas of a
//! replica leaves them consistent with each other, so only something outside them can show that they are old.
//!
//! The file is written after the superblock, so no crash makes it newer.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use tasuki_files::internal::AtomicFile;

use super::{Management, lock};

#[derive(Debug)]
pub(super) struct Checkpoint {
    path: PathBuf,
    recorded: Option<u64>,
}

impl Management {
    /// Whether the file has recorded a later superblock of this area. A missing or unreadable file proves nothing.
    #[must_use]
    pub fn is_older_than_checkpoint(&self, path: &Path) -> bool {
        let text = fs::read_to_string(path).unwrap_or_default();
        let recorded = text.strip_prefix(&self.checkpoint_prefix()).and_then(|rest| rest.trim().parse().ok());
        recorded.is_some_and(|recorded: u64| recorded > lock(&self.head).sequence)
    }

    /// Chooses the file for [`Self::update_checkpoint`].
    pub fn set_checkpoint_file(&self, path: PathBuf) {
        *lock(&self.checkpoint) = Some(Checkpoint { path, recorded: None });
    }

    /// Records the present sequence number durably, unless it is recorded already.
    ///
    /// # Errors
    /// If the file cannot be written. It then keeps an earlier number.
    pub fn update_checkpoint(&self) -> io::Result<()> {
        let (mut checkpoint, sequence) = (lock(&self.checkpoint), lock(&self.head).sequence);
        let Some(Checkpoint { path, recorded }) =
            checkpoint.as_mut().filter(|it| it.recorded != Some(sequence))
        else {
            return Ok(());
        };
        fs::create_dir_all(path.parent().unwrap_or(Path::new(".")))?;
        AtomicFile::new(path).write(format!("{}{sequence}\n", self.checkpoint_prefix()).as_bytes())?;
        *recorded = Some(sequence);
        Ok(())
    }

    fn checkpoint_prefix(&self) -> String {
        format!("{:032x} ", u128::from_be_bytes(self.id.0))
    }
}
