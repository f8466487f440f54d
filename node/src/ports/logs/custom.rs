//! Adds application logs and command output to a support bundle, as listed in each server's
//! `/etc/tasuki/collect.toml`.

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use serde::Deserialize;
use tasuki_app::support_bundle::{FileChunk, MISSING};
use tasuki_core::time::WallTime;
use tokio::{
    fs::File,
    io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncSeekExt as _, BufReader},
    time::{Instant, timeout_at},
};

use super::{LOG_WITHIN, PIECE, REPORT_WITHIN, Reader, SendResult, named_secrets, start};

pub(super) const CONFIG_PATH: &str = "/etc/tasuki/collect.toml";
const MIB: u64 = 1 << 20;
/// Compressed logs are decompressed, so that their passwords can be masked.
const PACKED: [(&str, &str); 4] = [("gz", "gzip"), ("xz", "xz"), ("bz2", "bzip2"), ("zst", "zstd")];

/// The content of `collect.toml`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct CollectConfig {
    /// Glob patterns.
    files: Vec<String>,
    /// Command lines for `sh`, by name.
    commands: BTreeMap<String, String>,
    /// Size limit per file in MiB; the end of the file is kept.
    most_mib: u64,
    /// Total size limit in MiB.
    together_mib: u64,
}

impl Default for CollectConfig {
    fn default() -> Self {
        Self { files: Vec::new(), commands: BTreeMap::new(), most_mib: 32, together_mib: 512 }
    }
}

/// A missing file means an empty configuration; an invalid one is an error.
fn load(place: &Path) -> Result<CollectConfig, String> {
    let failed = |why: &dyn std::fmt::Display| format!("{}: {why}", place.display());
    let about = match fs::metadata(place) {
        Ok(about) => about,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(CollectConfig::default()),
        Err(error) => return Err(failed(&error)),
    };
    // Its commands run with this process's privileges.
    let is_ours = [0, nix::unistd::geteuid().as_raw()].contains(&about.uid());
    if !is_ours || about.mode() & 0o022 != 0 {
        return Err(failed(&"others may write to it, so it is ignored; `chown root` and `chmod 644` it"));
    }
    let text = fs::read_to_string(place).map_err(|error| failed(&error))?;
    toml::from_str(&text).map_err(|error| failed(&error.to_string().trim_end()))
}

/// The remaining size budget, and the items that could not be collected.
struct Collector<'a> {
    to: &'a Reader,
    most: u64,
    left: u64,
    missing: Vec<String>,
}

/// Collects everything listed in the file `place`.
pub(super) async fn all(place: &Path, since: WallTime, to: &Reader) -> SendResult {
    let (chosen, missing) = match load(place) {
        Ok(chosen) => (chosen, Vec::new()),
        Err(why) => (CollectConfig::default(), vec![why]),
    };
    let (most, left) = (chosen.most_mib.saturating_mul(MIB), chosen.together_mib.saturating_mul(MIB));
    let mut taking = Collector { to, most, left, missing };
    for pattern in &chosen.files {
        match found(pattern) {
            Ok(files) if files.is_empty() => taking.missing.push(format!("{pattern}: there is no such file")),
            Ok(files) => {
                for file in files {
                    taking.file(&file, since).await?;
                }
            }
            Err(why) => taking.missing.push(format!("{pattern}: {why}")),
        }
    }
    for (name, line) in &chosen.commands {
        if name.is_empty() || name.contains('/') || name.starts_with('.') {
            taking.missing.push(format!("{name:?} is not a valid name for a command's output"));
            continue;
        }
        let to = format!("chosen/commands/{name}.txt");
        taking.command(&to, name, &["sh", "-c", line], false).await?;
    }
    if taking.missing.is_empty() {
        return Ok(());
    }
    let data = (taking.missing.join("\n") + "\n").into_bytes();
    to.send(FileChunk { file: MISSING.to_owned(), data }).await
}

impl Collector<'_> {
    /// Collects the end of a file, if it was modified since `since`.
    async fn file(&mut self, file: &Path, since: WallTime) -> SendResult {
        let shown = file.display().to_string();
        let about = match fs::metadata(file) {
            Ok(about) => about,
            Err(error) => return self.miss(&shown, &error),
        };
        // A pipe or a device may have no end.
        if !about.is_file() {
            return self.miss(&shown, &"not a regular file");
        }
        let written = u64::try_from(about.mtime()).unwrap_or(0).saturating_add(1).saturating_mul(1000);
        if written < since.0 {
            return Ok(());
        }
        let name = format!("chosen{shown}");
        let ending = file.extension().and_then(|ending| ending.to_str()).unwrap_or_default();
        if let Some((_, program)) = PACKED.iter().find(|(packed, _)| *packed == ending) {
            let name = name.trim_end_matches(ending).trim_end_matches('.').to_owned();
            return self.command(&name, &shown, &[program, "-dc", &shown], true).await;
        }
        let most = self.most.min(self.left);
        let opened = async {
            let mut open = File::open(file).await?;
            let before = about.len().saturating_sub(most);
            open.seek(io::SeekFrom::Start(before)).await?;
            io::Result::Ok((open, before))
        };
        match opened.await {
            Ok((open, before)) => {
                if before > 0 {
                    self.missing.push(format!("{shown}: truncated, the first {before} bytes are omitted"));
                }
                let read = self.read(&name, open, most, LOG_WITHIN).await?;
                read.map_or_else(|why| self.miss(&shown, &why), |_more| Ok(()))
            }
            Err(error) => self.miss(&shown, &error),
        }
    }

    /// Collects a program's stdout and stderr.
    async fn command(&mut self, name: &str, shown: &str, words: &[&str], is_log: bool) -> SendResult {
        let within = if is_log { LOG_WITHIN } else { REPORT_WITHIN };
        let until = Instant::now() + within;
        let (mut group, printed) = match start(words) {
            Ok(started) => started,
            Err(error) => return self.miss(shown, &format!("{} cannot be run: {error}", words[0])),
        };
        let most = self.most.min(self.left);
        match self.read(name, printed, most, within).await? {
            Err(why) => return self.miss(shown, &why),
            Ok(true) => return self.miss(shown, &format!("truncated after {most} bytes")),
            Ok(false) => {}
        }
        match timeout_at(until, group.wait()).await {
            Ok(Ok(status)) if !status.success() => self.miss(shown, &status),
            _ => Ok(()),
        }
    }

    fn miss(&mut self, what: &str, why: &dyn std::fmt::Display) -> SendResult {
        self.missing.push(format!("{what}: {why}"));
        Ok(())
    }

    /// Copies up to `most` bytes line by line, masking passwords. Returns whether there is more, or why the
    /// rest is missing.
    async fn read(
        &mut self,
        name: &str,
        from: impl AsyncRead + Unpin,
        most: u64,
        within: std::time::Duration,
    ) -> Result<Result<bool, String>, tokio::sync::mpsc::error::SendError<FileChunk>> {
        let until = Instant::now() + within;
        let mut from = BufReader::with_capacity(PIECE, from);
        let (mut data, mut left) = (Vec::with_capacity(PIECE), most);
        let ended = loop {
            let mut line = Vec::new();
            // An overlong line is split.
            let mut part = (&mut from).take(left.min(PIECE as u64));
            match timeout_at(until, part.read_until(b'\n', &mut line)).await {
                Ok(Ok(0)) => break Ok(left == 0),
                Ok(Ok(length)) => left -= length as u64,
                Ok(Err(error)) => break Err(format!("the rest cannot be read: {error}")),
                Err(_) => break Err("the rest is missing: it took too long".to_owned()),
            }
            data.extend(named_secrets::masked(&line));
            if data.len() >= PIECE {
                let data = std::mem::replace(&mut data, Vec::with_capacity(PIECE));
                self.to.send(FileChunk { file: name.to_owned(), data }).await?;
            }
        };
        self.left = self.left.saturating_sub(most - left);
        self.to.send(FileChunk { file: name.to_owned(), data }).await?;
        // The input may have ended exactly at the limit.
        let more = matches!(ended, Ok(true)) && timeout_at(until, from.fill_buf()).await.is_ok_and(is_some);
        Ok(ended.map(|_| more))
    }
}

fn is_some(found: io::Result<&[u8]>) -> bool {
    found.is_ok_and(|found| !found.is_empty())
}

/// Expands a glob pattern, sorted. `*` and `?` match within one path component.
fn found(pattern: &str) -> Result<Vec<PathBuf>, String> {
    let Some(names) = pattern.strip_prefix('/') else {
        return Err("it has to begin with a /".to_owned());
    };
    let mut places = vec![PathBuf::from("/")];
    for name in names.split('/').filter(|name| !name.is_empty()) {
        if matches!(name, "." | ".." | "**") {
            return Err(format!("{name} is not supported: name each directory, or use *"));
        }
        let mut next = Vec::new();
        for place in places {
            if !name.contains(['*', '?']) {
                next.push(place.join(name));
                continue;
            }
            // A missing directory matches nothing.
            let mut there: Vec<_> = fs::read_dir(&place).into_iter().flatten().flatten().collect();
            there.retain(|entry| {
                let entry = entry.file_name();
                let entry = entry.as_encoded_bytes();
                entry.starts_with(b".") == name.starts_with('.') && fits(name.as_bytes(), entry)
            });
            next.extend(there.into_iter().map(|entry| entry.path()));
        }
        places = next;
    }
    places.retain(|place| place.exists());
    places.sort();
    Ok(places)
}

fn fits(pattern: &[u8], name: &[u8]) -> bool {
    match (pattern.split_first(), name.split_first()) {
        (None, None) => true,
        (Some((b'*', rest)), _) => (0..=name.len()).any(|taken| fits(rest, &name[taken..])),
        (Some((b'?', pattern)), Some((_, name))) => fits(pattern, name),
        (Some((letter, pattern)), Some((there, name))) => letter == there && fits(pattern, name),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::os::unix::fs::PermissionsExt as _;

    use tokio::sync::mpsc;

    use super::*;

    /// All collected files.
    async fn taken(place: &Path, since: WallTime) -> BTreeMap<String, String> {
        let (to, mut pieces) = mpsc::channel(2);
        let (place, mut files) = (place.to_owned(), BTreeMap::<String, String>::new());
        let reading = tokio::spawn(async move { all(&place, since, &to).await.is_ok() });
        while let Some(FileChunk { file, data }) = pieces.recv().await {
            files.entry(file).or_default().push_str(&String::from_utf8(data).unwrap());
        }
        assert!(reading.await.unwrap());
        files
    }

    #[tokio::test]
    async fn logs_by_pattern_and_what_commands_print_go_along_without_passwords() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        let here = folder.path().display().to_string();
        fs::create_dir(at("app")).unwrap();
        fs::write(at("app/a.log"), "one\npassword=hunter2 two\n").unwrap();
        fs::write(at("app/b.log"), "x".repeat(3 << 20) + "the end\n").unwrap();
        fs::write(at("app/c.txt"), "not asked for\n").unwrap();
        let place = at("collect.toml");
        let text = format!(
            "files = [\"{here}/*/?.log\", \"{here}/none/*.log\", \"{here}/app\", \"app/*\"]\nmost_mib = 1\n\
             [commands]\nsessions = \"echo token=abc; echo wrong >&2; exit 3\"\nendless = \"yes\"\n"
        );
        fs::write(&place, text).unwrap();
        fs::set_permissions(&place, fs::Permissions::from_mode(0o644)).unwrap();
        let files = taken(&place, WallTime(0)).await;
        assert_eq!(files[&format!("chosen{here}/app/a.log")], "one\npassword=*** two\n");
        let long = &files[&format!("chosen{here}/app/b.log")];
        assert!(long.len() == 1 << 20 && long.ends_with("the end\n"));
        assert_eq!(files["chosen/commands/sessions.txt"], "token=***\nwrong\n");
        assert_eq!(files["chosen/commands/endless.txt"].len(), 1 << 20);
        let missing = &files[MISSING];
        for line in [
            "/b.log: truncated, the first 2097160 bytes are omitted",
            "/none/*.log: there is no such file",
            "/app: not a regular file",
            "app/*: it has to begin with a /",
            "sessions: exit status: 3",
            "endless: truncated after 1048576 bytes",
        ] {
            assert!(missing.contains(line), "{line}: {missing}");
        }
        assert_eq!((files.len(), missing.lines().count()), (5, 6), "{missing}");

        // A start time in the future selects nothing.
        let later = tasuki_system::clock::wall().0 + 366 * 86_400_000;
        assert!(!taken(&place, WallTime(later)).await.keys().any(|file| file.ends_with(".log")));
    }

    #[tokio::test]
    async fn a_file_that_others_may_change_runs_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let place = folder.path().join("collect.toml");
        assert!(taken(&place, WallTime(0)).await.is_empty(), "nobody has to have one");
        fs::write(&place, "[commands]\nx = \"echo x\"\n").unwrap();
        fs::set_permissions(&place, fs::Permissions::from_mode(0o666)).unwrap();
        let files = taken(&place, WallTime(0)).await;
        assert!(files.len() == 1 && files[MISSING].contains("others may write to it"), "{files:?}");
        fs::set_permissions(&place, fs::Permissions::from_mode(0o600)).unwrap();
        fs::write(&place, "file = []\n").unwrap();
        let files = taken(&place, WallTime(0)).await;
        assert!(files[MISSING].contains("unknown field `file`"), "{files:?}");
    }

    #[tokio::test]
    async fn packed_logs_are_unpacked() {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("a.log.1");
        fs::write(&log, "secret: abc\n").unwrap();
        assert!(std::process::Command::new("gzip").arg(&log).status().unwrap().success());
        let place = folder.path().join("collect.toml");
        fs::write(&place, format!("files = [\"{}/*\"]\n", folder.path().display())).unwrap();
        fs::set_permissions(&place, fs::Permissions::from_mode(0o600)).unwrap();
        let files = taken(&place, WallTime(0)).await;
        assert_eq!(files[&format!("chosen{}", log.display())], "secret: ***\n");
    }
}
