//! Reads input files within limits, and locates text in them.

use std::{
    fmt,
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
};

use serde::Serialize;

use crate::{
    ImportError,
    decode::{decode, with_lf},
};

/// The most bytes of one file, and of all included files together.
pub(crate) const MAX_BYTES: usize = 16 << 20;
/// The deepest nesting of elements, blocks or definitions.
pub(crate) const MAX_DEPTH: usize = 64;
const MAX_INCLUDES: usize = 256;

/// A place in the input.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Location {
    pub file: String,
    /// From 1; 0 means the whole file.
    pub line: usize,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => f.write_str(&self.file),
            line => write!(f, "{}:{line}", self.file),
        }
    }
}

/// A decoded input file.
#[derive(Clone, Debug)]
pub struct Source {
    pub(crate) name: String,
    /// Has no byte order mark, no CR and no NUL.
    pub(crate) text: String,
    pub(crate) path: PathBuf,
    line_starts: Vec<usize>,
}

impl Source {
    /// Reads a file or a pipe.
    ///
    /// # Errors
    /// If it cannot be read, is too large, or is not text in a known encoding.
    pub fn read(path: &Path) -> Result<Self, ImportError> {
        let name = path.display().to_string();
        let mut bytes = Vec::new();
        let read = File::open(path).and_then(|file| file.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes));
        if let Err(error) = read {
            let at = Location { file: name, line: 0 };
            return Err(ImportError::unreadable(at, error.to_string(), "check the path and its permissions"));
        }
        if bytes.len() > MAX_BYTES {
            let at = Location { file: name, line: bytes.split(|byte| *byte == b'\n').count() };
            return Err(ImportError::too_large(at, format!("the file exceeds {} MiB", MAX_BYTES >> 20)));
        }
        let text = with_lf(&name, &decode(&name, &bytes)?)?;
        Ok(Self { path: path.to_owned(), ..Self::from_text(&name, &text) })
    }

    pub(crate) fn from_text(name: &str, text: &str) -> Self {
        let text = text.replace("\r\n", "\n");
        let line_starts = std::iter::once(0).chain(text.match_indices('\n').map(|(at, _)| at + 1)).collect();
        Self { name: name.to_owned(), text, path: name.into(), line_starts }
    }

    pub(crate) fn line(&self, line: usize) -> Location {
        Location { file: self.name.clone(), line }
    }

    /// The line of a byte offset.
    pub(crate) fn at(&self, offset: usize) -> Location {
        self.line(self.line_starts.partition_point(|start| *start <= offset))
    }
}

/// Reads included files. Its limits cover a whole conversion, so they also end a cycle.
#[derive(Debug, Default)]
pub(crate) struct Includes {
    files: usize,
    bytes: usize,
}

impl Includes {
    /// The files that match a pattern, in alphabetical order. A relative pattern starts at the directory of
    /// `from`.
    pub(crate) fn read(
        &mut self,
        from: &Source,
        at: &Location,
        pattern: &str,
    ) -> Result<Vec<Source>, ImportError> {
        let malformed = |why: &str| ImportError::malformed(at.clone(), format!("include `{pattern}`: {why}"));
        let unreadable = |why: String| {
            let message = format!("include `{pattern}`: {why}");
            ImportError::unreadable(at.clone(), message, "check the path and its permissions")
        };
        if pattern.contains('{') {
            return Err(malformed("braces are not expanded; write one include for each alternative"));
        }
        let directory = from.path.parent().unwrap_or(Path::new("")).to_string_lossy();
        // In glob(3), `**` means `*`. This library would search every subdirectory.
        let mut plain: Vec<char> = pattern.chars().collect();
        plain.dedup_by(|a, b| (*a, *b) == ('*', '*'));
        let full = Path::new(&glob::Pattern::escape(&directory)).join(String::from_iter(plain));
        let options = glob::MatchOptions { require_literal_leading_dot: true, ..glob::MatchOptions::new() };
        let paths =
            glob::glob_with(&full.to_string_lossy(), options).map_err(|error| malformed(error.msg))?;
        let mut sources = Vec::new();
        for path in paths {
            let path = path.map_err(|error| unreadable(error.to_string()))?;
            self.files += 1;
            if self.files > MAX_INCLUDES {
                let message =
                    format!("more than {MAX_INCLUDES} files are included, or a file includes itself");
                return Err(ImportError::too_large(at.clone(), message));
            }
            if path.is_dir() {
                continue;
            }
            // Opening a pipe or a device could block for ever.
            if !path.is_file() {
                return Err(unreadable(format!("{} is not a regular file", path.display())));
            }
            let source = Source::read(&path).map_err(|error| error.also(at.clone(), "included here"))?;
            self.bytes += source.text.len();
            if self.bytes > MAX_BYTES {
                let message = format!("the included files exceed {} MiB", MAX_BYTES >> 20);
                return Err(ImportError::too_large(at.clone(), message));
            }
            sources.push(source);
        }
        Ok(sources)
    }
}
