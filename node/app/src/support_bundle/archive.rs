//! A streaming `.tar.gz` writer. A tar header contains the file's length, so the compressed content is
//! buffered until the file ends; header and content are separate gzip members. A log that grows or shrinks
//! meanwhile has the length that was read.

use std::io::{self, Write};

use flate2::{Compression, write::GzEncoder};
use tasuki_core::time::WallTime;

/// A file with more compressed content is split: `system.log`, `system.log.2`.
const MAX_COMPRESSED_BYTES: usize = 16 << 20;
/// Keeps a file's length within the header's size field.
const MAX_FILE_BYTES: u64 = 4 << 30;
const BLOCK_SIZE: usize = 512;
/// The size of the header's name field. A longer name goes in an entry before the header.
const NAME_FIELD_LEN: usize = 100;

/// The file name of a support bundle.
#[must_use]
pub fn name_of(cluster: &str, at: WallTime) -> String {
    let cluster: String =
        cluster.chars().map(|c| if c.is_ascii_alphanumeric() || c == '-' { c } else { '_' }).collect();
    let digits: String = at.to_string().chars().filter(|c| !":-".contains(*c)).take(15).collect();
    format!("tasuki-{cluster}-{digits}.tar.gz")
}

/// An archive that is being written.
pub struct Archive<W> {
    writer: W,
    /// The modification time of all files, in seconds.
    mtime: u64,
    max_buffered: usize,
    open: Option<OpenFile>,
}

/// The file being written.
struct OpenFile {
    name: String,
    part: usize,
    length: u64,
    content: GzEncoder<Vec<u8>>,
}

impl OpenFile {
    fn new(name: String, part: usize) -> Self {
        Self { name, part, length: 0, content: new_encoder() }
    }
}

fn new_encoder() -> GzEncoder<Vec<u8>> {
    GzEncoder::new(Vec::new(), Compression::fast())
}

impl<W: Write> Archive<W> {
    /// `at` is the modification time of all files.
    pub fn new(to: W, at: WallTime) -> Self {
        Self { writer: to, mtime: at.0 / 1000, max_buffered: MAX_COMPRESSED_BYTES, open: None }
    }

    pub fn writer(&mut self) -> &mut W {
        &mut self.writer
    }

    /// Appends to a file. A name that differs from the previous one begins a new file.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn add(&mut self, dir: &str, file: &str, data: &[u8]) -> io::Result<()> {
        let name = sanitised_path(&format!("{dir}/{file}"));
        let mut open = match self.open.take() {
            Some(open) if open.name == name => open,
            before => {
                self.close(before)?;
                OpenFile::new(name, 1)
            }
        };
        if open.content.get_ref().len() > self.max_buffered || open.length > MAX_FILE_BYTES {
            let (name, next) = (open.name.clone(), open.part + 1);
            self.close(Some(open))?;
            open = OpenFile::new(name, next);
        }
        open.content.write_all(data)?;
        open.length += data.len() as u64;
        self.open = Some(open);
        Ok(())
    }

    /// Writes the last file and the end-of-archive marker.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn finish(mut self) -> io::Result<W> {
        let last = self.open.take();
        self.close(last)?;
        let mut end = new_encoder();
        end.write_all(&[0; 2 * BLOCK_SIZE])?;
        self.writer.write_all(&end.finish()?)?;
        self.writer.flush()?;
        Ok(self.writer)
    }

    fn close(&mut self, open: Option<OpenFile>) -> io::Result<()> {
        let Some(OpenFile { mut name, part, length, mut content }) = open else { return Ok(()) };
        if part > 1 {
            name = format!("{name}.{part}");
        }
        let mut head = new_encoder();
        if name.len() > NAME_FIELD_LEN {
            // The GNU long name extension, which is widely supported.
            head.write_all(&header("././@LongLink", b'L', name.len() as u64 + 1, self.mtime))?;
            head.write_all(name.as_bytes())?;
            head.write_all(&[0])?;
            head.write_all(&padding(name.len() as u64 + 1))?;
        }
        head.write_all(&header(&name, b'0', length, self.mtime))?;
        content.write_all(&padding(length))?;
        self.writer.write_all(&head.finish()?)?;
        self.writer.write_all(&content.finish()?)
    }
}

/// Padding to the next block boundary.
fn padding(length: u64) -> Vec<u8> {
    let over = usize::try_from(length % BLOCK_SIZE as u64).unwrap_or_default();
    vec![0; (BLOCK_SIZE - over) % BLOCK_SIZE]
}

fn header(name: &str, kind: u8, length: u64, at: u64) -> [u8; BLOCK_SIZE] {
    let mut block = [0; BLOCK_SIZE];
    let mut put = |from: usize, text: &[u8]| block[from..from + text.len()].copy_from_slice(text);
    put(0, &name.as_bytes()[..name.len().min(NAME_FIELD_LEN)]);
    put(100, b"0000600\0");
    put(108, b"0000000\0");
    put(116, b"0000000\0");
    put(124, format!("{length:011o}\0").as_bytes());
    put(136, format!("{at:011o}\0").as_bytes());
    // The checksum is computed with spaces in its own field.
    put(148, b"        ");
    put(156, &[kind]);
    put(257, b"ustar  \0");
    let sum: u32 = block.iter().map(|byte| u32::from(*byte)).sum();
    block[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
    block
}

/// Sanitises an untrusted name, so that it cannot escape the extraction directory.
fn sanitised_path(name: &str) -> String {
    let parts = name.split('/').filter(|part| !matches!(*part, "" | "." | ".."));
    let parts: Vec<String> = parts.map(|part| part.replace(char::is_control, "_")).collect();
    parts.join("/")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::{collections::BTreeMap, fs, process::Command};

    use super::*;

    /// Extracts the archive with `tar`.
    fn opened(written: &[u8]) -> BTreeMap<String, Vec<u8>> {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("all.tar.gz");
        fs::write(&file, written).unwrap();
        let into = dir.path().join("into");
        fs::create_dir(&into).unwrap();
        let done = Command::new("tar").arg("-xzf").arg(&file).arg("-C").arg(&into).output().unwrap();
        assert!(done.status.success() && done.stderr.is_empty(), "{done:?}");
        let mut files = BTreeMap::new();
        let mut dirs = vec![into.clone()];
        while let Some(dir) = dirs.pop() {
            for entry in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
                if entry.is_dir() {
                    dirs.push(entry);
                } else {
                    let name = entry.strip_prefix(&into).unwrap().display().to_string();
                    files.insert(name, fs::read(entry).unwrap());
                }
            }
        }
        files
    }

    /// Incompressible data.
    fn noise(length: usize) -> Vec<u8> {
        let mut state = 0x9e37_79b9_u32;
        let mut next = || {
            state ^= state << 13;
            state ^= state >> 17;
            state ^= state << 5;
            state.to_le_bytes()[0]
        };
        (0..length).map(|_| next()).collect()
    }

    #[test]
    fn tar_finds_every_file_as_it_came() {
        let mut archive = Archive::new(Vec::new(), WallTime(1_795_309_323_004));
        let long = "so/long/a/name/".repeat(20) + "x.log";
        let noise = noise(200_000);
        archive.add("kiki", "empty", b"").unwrap();
        for piece in noise.chunks(1000) {
            archive.add("kiki", "log/noise", piece).unwrap();
        }
        archive.add("kiki", &long, &[b'x'; 512]).unwrap();
        archive.add("lala", "../../etc/./passwd\n", b"mine").unwrap();
        archive.add("lala", "log/ü", "ü\n".as_bytes()).unwrap();
        let files = opened(&archive.finish().unwrap());
        let names: Vec<&str> = files.keys().map(String::as_str).collect();
        let long = format!("kiki/{long}");
        assert_eq!(names, ["kiki/empty", "kiki/log/noise", &long, "lala/etc/passwd_", "lala/log/ü"]);
        assert_eq!(files["kiki/log/noise"], noise);
        assert_eq!((files["kiki/empty"].len(), files[&long].len()), (0, 512));
        assert_eq!(files["lala/log/ü"], "ü\n".as_bytes());
    }

    #[test]
    fn a_long_file_goes_on_in_another_and_nothing_is_lost() {
        let mut archive = Archive::new(Vec::new(), WallTime(0));
        archive.max_buffered = 50_000;
        let noise = noise(600_000);
        for piece in noise.chunks(5000) {
            archive.add("kiki", "log", piece).unwrap();
        }
        archive.add("kiki", "next", b"1").unwrap();
        let files = opened(&archive.finish().unwrap());
        assert!(files.len() > 3 && files["kiki/next"] == b"1", "{:?}", files.keys());
        let parts = (1..files.len())
            .map(|part| if part == 1 { "kiki/log".into() } else { format!("kiki/log.{part}") });
        assert_eq!(parts.flat_map(|name| files[&name].clone()).collect::<Vec<u8>>(), noise);
    }

    #[test]
    fn an_archive_of_nothing_is_one() {
        assert!(opened(&Archive::new(Vec::new(), WallTime(0)).finish().unwrap()).is_empty());
    }
}
