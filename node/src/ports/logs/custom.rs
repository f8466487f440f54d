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

use super::{CHUNK_BYTES, LOG_TIMEOUT, REPORT_TIMEOUT, Reader, SendResult, named_secrets, start};

pub(super) const CONFIG_PATH: &str = "/etc/tasuki/collect.toml";
const MIB: u64 = 1 << 20;
/// Compressed logs are decompressed, so that their passwords can be masked.
const DECOMPRESSORS: [(&str, &str); 4] = [("gz", "gzip"), ("xz", "xz"), ("bz2", "bzip2"), ("zst", "zstd")];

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
fn load(config_path: &Path) -> Result<CollectConfig, String> {
    let failed = |why: &dyn std::fmt::Display| format!("{}: {why}", config_path.display());
    let about = match fs::metadata(config_path) {
        Ok(about) => about,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(CollectConfig::default()),
        Err(error) => return Err(failed(&error)),
    };
    // Its commands run with this process's privileges.
    let is_ours = [0, nix::unistd::geteuid().as_raw()].contains(&about.uid());
    if !is_ours || about.mode() & 0o022 != 0 {
        return Err(failed(&"others may write to it, so it is ignored; `chown root` and `chmod 644` it"));
    }
    let text = fs::read_to_string(config_path).map_err(|error| failed(&error))?;
    toml::from_str(&text).map_err(|error| failed(&error.to_string().trim_end()))
}

/// The remaining size budget, and the items that could not be collected.
struct Collector<'a> {
    sink: &'a Reader,
    max_file_bytes: u64,
    remaining_bytes: u64,
    missing: Vec<String>,
}

/// Collects everything listed in the file `config_path`.
pub(super) async fn collect_all(config_path: &Path, since: WallTime, to: &Reader) -> SendResult {
    let (chosen, missing) = match load(config_path) {
        Ok(chosen) => (chosen, Vec::new()),
        Err(why) => (CollectConfig::default(), vec![why]),
    };
    let (most, left) = (chosen.most_mib.saturating_mul(MIB), chosen.together_mib.saturating_mul(MIB));
    let mut taking = Collector { sink: to, max_file_bytes: most, remaining_bytes: left, missing };
    for pattern in &chosen.files {
        match expand_glob(pattern) {
            Ok(files) if files.is_empty() => taking.missing.push(format!("{pattern}: there is no such file")),
            Ok(files) => {
                for file in files {
                    taking.collect_file(&file, since).await?;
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
        taking.collect_command(&to, name, &["sh", "-c", line], false).await?;
    }
    if taking.missing.is_empty() {
        return Ok(());
    }
    let data = (taking.missing.join("\n") + "\n").into_bytes();
    to.send(FileChunk { file: MISSING.to_owned(), data }).await
}

impl Collector<'_> {
    /// Collects the end of a file, if it was modified since `since`.
    async fn collect_file(&mut self, collect_file: &Path, since: WallTime) -> SendResult {
        let shown = collect_file.display().to_string();
        let about = match fs::metadata(collect_file) {
            Ok(about) => about,
            Err(error) => return self.record_missing(&shown, &error),
        };
        // A pipe or a device may have no end.
        if !about.is_file() {
            return self.record_missing(&shown, &"not a regular file");
        }
        let written = u64::try_from(about.mtime()).unwrap_or(0).saturating_add(1).saturating_mul(1000);
        if written < since.0 {
            return Ok(());
        }
        let name = format!("chosen{shown}");
        let ending = collect_file.extension().and_then(|ending| ending.to_str()).unwrap_or_default();
        if let Some((_, program)) = DECOMPRESSORS.iter().find(|(packed, _)| *packed == ending) {
            let name = name.trim_end_matches(ending).trim_end_matches('.').to_owned();
            return self.collect_command(&name, &shown, &[program, "-dc", &shown], true).await;
        }
        let most = self.max_file_bytes.min(self.remaining_bytes);
        let opened = async {
            let mut open = File::open(collect_file).await?;
            let before = about.len().saturating_sub(most);
            open.seek(io::SeekFrom::Start(before)).await?;
            io::Result::Ok((open, before))
        };
        match opened.await {
            Ok((open, before)) => {
                if before > 0 {
                    self.missing.push(format!("{shown}: truncated, the first {before} bytes are omitted"));
                }
                let read = self.copy_masked(&name, open, most, LOG_TIMEOUT).await?;
                read.map_or_else(|why| self.record_missing(&shown, &why), |_more| Ok(()))
            }
            Err(error) => self.record_missing(&shown, &error),
        }
    }

    /// Collects a program's stdout and stderr.
    async fn collect_command(&mut self, name: &str, shown: &str, argv: &[&str], is_log: bool) -> SendResult {
        let within = if is_log { LOG_TIMEOUT } else { REPORT_TIMEOUT };
        let until = Instant::now() + within;
        let (mut group, printed) = match start(argv) {
            Ok(started) => started,
            Err(error) => return self.record_missing(shown, &format!("{} cannot be run: {error}", argv[0])),
        };
        let most = self.max_file_bytes.min(self.remaining_bytes);
        match self.copy_masked(name, printed, most, within).await? {
            Err(why) => return self.record_missing(shown, &why),
            Ok(true) => return self.record_missing(shown, &format!("truncated after {most} bytes")),
            Ok(false) => {}
        }
        match timeout_at(until, group.wait()).await {
            Ok(Ok(status)) if !status.success() => self.record_missing(shown, &status),
            _ => Ok(()),
        }
    }

    fn record_missing(&mut self, what: &str, why: &dyn std::fmt::Display) -> SendResult {
        self.missing.push(format!("{what}: {why}"));
        Ok(())
    }

    /// Copies up to `most` bytes line by line, masking passwords. Returns whether there is more, or why the
    /// rest is missing.
    async fn copy_masked(
        &mut self,
        name: &str,
        from: impl AsyncRead + Unpin,
        most: u64,
        within: std::time::Duration,
    ) -> Result<Result<bool, String>, tokio::sync::mpsc::error::SendError<FileChunk>> {
        let until = Instant::now() + within;
        let mut from = BufReader::with_capacity(CHUNK_BYTES, from);
        let (mut data, mut left) = (Vec::with_capacity(CHUNK_BYTES), most);
        let ended = loop {
            let mut line = Vec::new();
            // An overlong line is split.
            let mut part = (&mut from).take(left.min(CHUNK_BYTES as u64));
            match timeout_at(until, part.read_until(b'\n', &mut line)).await {
                Ok(Ok(0)) => break Ok(left == 0),
                Ok(Ok(length)) => left -= length as u64,
                Ok(Err(error)) => break Err(format!("the rest cannot be read: {error}")),
                Err(_) => break Err("the rest is missing: it took too long".to_owned()),
            }
            data.extend(named_secrets::masked(&line));
            if data.len() >= CHUNK_BYTES {
                let data = std::mem::replace(&mut data, Vec::with_capacity(CHUNK_BYTES));
                self.sink.send(FileChunk { file: name.to_owned(), data }).await?;
            }
        };
        self.remaining_bytes = self.remaining_bytes.saturating_sub(most - left);
        self.sink.send(FileChunk { file: name.to_owned(), data }).await?;
        // The input may have ended exactly at the limit.
        let more = matches!(ended, Ok(true)) && timeout_at(until, from.fill_buf()).await.is_ok_and(has_data);
        Ok(ended.map(|_| more))
    }
}

fn has_data(found: io::Result<&[u8]>) -> bool {
    found.is_ok_and(|found| !found.is_empty())
}

/// Expands a glob pattern, sorted. `*` and `?` match within one path component.
fn expand_glob(pattern: &str) -> Result<Vec<PathBuf>, String> {
    let Some(names) = pattern.strip_prefix('/') else {
        return Err("it has to begin with a /".to_owned());
    };
    let mut paths = vec![PathBuf::from("/")];
    for name in names.split('/').filter(|name| !name.is_empty()) {
        if matches!(name, "." | ".." | "**") {
            return Err(format!("{name} is not supported: name each directory, or use *"));
        }
        let mut next = Vec::new();
        for path in paths {
            if !name.contains(['*', '?']) {
                next.push(path.join(name));
                continue;
            }
            // A missing directory matches nothing.
            let mut there: Vec<_> = fs::read_dir(&path).into_iter().flatten().flatten().collect();
            there.retain(|entry| {
                let entry = entry.file_name();
                let entry = entry.as_encoded_bytes();
                entry.starts_with(b".") == name.starts_with('.') && glob_matches(name.as_bytes(), entry)
            });
            next.extend(there.into_iter().map(|entry| entry.path()));
        }
        paths = next;
    }
    paths.retain(|path| path.exists());
    paths.sort();
    Ok(paths)
}

fn glob_matches(pattern: &[u8], name: &[u8]) -> bool {
    match (pattern.split_first(), name.split_first()) {
        (None, None) => true,
        (Some((b'*', rest)), _) => (0..=name.len()).any(|taken| glob_matches(rest, &name[taken..])),
        (Some((b'?', pattern)), Some((_, name))) => glob_matches(pattern, name),
        (Some((letter, pattern)), Some((there, name))) => letter == there && glob_matches(pattern, name),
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
    async fn taken(config_path: &Path, since: WallTime) -> BTreeMap<String, String> {
        let (to, mut pieces) = mpsc::channel(2);
        let (config_path, mut files) = (config_path.to_owned(), BTreeMap::<String, String>::new());
        let reading = tokio::spawn(async move { collect_all(&config_path, since, &to).await.is_ok() });
        while let Some(FileChunk { file, data }) = pieces.recv().await {
            files.entry(file).or_default().push_str(&String::from_utf8(data).unwrap());
        }
        assert!(reading.await.unwrap());
        files
    }

    #[tokio::test]
    async fn logs_by_pattern_and_what_commands_print_go_along_without_passwords() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let here = dir.path().display().to_string();
        fs::create_dir(at("app")).unwrap();
        fs::write(at("app/a.log"), "one\npassword=hunter2 two\n").unwrap();
        fs::write(at("app/b.log"), "x".repeat(3 << 20) + "the end\n").unwrap();
        fs::write(at("app/c.txt"), "not asked for\n").unwrap();
        let config_path = at("collect.toml");
        let text = format!(
            "files = [\"{here}/*/?.log\", \"{here}/none/*.log\", \"{here}/app\", \"app/*\"]\nmost_mib = 1\n\
             [commands]\nsessions = \"echo token=abc; echo wrong >&2; exit 3\"\nendless = \"yes\"\n"
        );
        fs::write(&config_path, text).unwrap();
        fs::set_permissions(&config_path, fs::Permissions::from_mode(0o644)).unwrap();
        let files = taken(&config_path, WallTime(0)).await;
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
        assert!(!taken(&config_path, WallTime(later)).await.keys().any(|file| file.ends_with(".log")));
    }

    #[tokio::test]
    async fn a_file_that_others_may_change_runs_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let config_path = dir.path().join("collect.toml");
        assert!(taken(&config_path, WallTime(0)).await.is_empty(), "nobody has to have one");
        fs::write(&config_path, "[commands]\nx = \"echo x\"\n").unwrap();
        fs::set_permissions(&config_path, fs::Permissions::from_mode(0o666)).unwrap();
        let files = taken(&config_path, WallTime(0)).await;
        assert!(files.len() == 1 && files[MISSING].contains("others may write to it"), "{files:?}");
        fs::set_permissions(&config_path, fs::Permissions::from_mode(0o600)).unwrap();
        fs::write(&config_path, "file = []\n").unwrap();
        let files = taken(&config_path, WallTime(0)).await;
        assert!(files[MISSING].contains("unknown field `file`"), "{files:?}");
    }

    #[tokio::test]
    async fn packed_logs_are_unpacked() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("a.log.1");
        fs::write(&log, "secret: abc\n").unwrap();
        assert!(std::process::Command::new("gzip").arg(&log).status().unwrap().success());
        let config_path = dir.path().join("collect.toml");
        fs::write(&config_path, format!("files = [\"{}/*\"]\n", dir.path().display())).unwrap();
        fs::set_permissions(&config_path, fs::Permissions::from_mode(0o600)).unwrap();
        let files = taken(&config_path, WallTime(0)).await;
        assert_eq!(files[&format!("chosen{}", log.display())], "secret: ***\n");
    }
}
