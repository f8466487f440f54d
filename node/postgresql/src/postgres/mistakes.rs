//! Keeps a mistake in the operator's configuration files from blocking the settings of the replication.
//! [`tasuki_core::internal::postgresql_mistakes`] has the rules.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    path::{Path, PathBuf},
};

use postgres_protocol::escape::escape_literal;
use serde::Deserialize;
use tasuki_core::internal::postgresql_mistakes::{
    Include, disable, disabled_lines, first_marked_line, includes,
};

use super::{
    Postgres,
    configuration::{AUTO_FILE, MAIN_FILE, SETTINGS_FILE},
};
use crate::{
    Result,
    connection::{Connection, first, json},
    fail, files,
};

/// Keeps the disabled lines of postgresql.auto.conf, whose comments `ALTER SYSTEM` drops. It is in the data directory too,
/// because such a line may hold a password.
const DISABLED_AUTO_FILE: &str = "postgresql.auto.conf.disabled";
/// PostgreSQL reports unknown names only once there is no syntax error, and each pass corrects one file.
const MAX_PASSES: usize = 20;

/// The first file with lines that block a reload, or null. The view reads the files anew. It shows nothing as applied only
/// if the whole reload would be ignored.
const MISTAKES: &str = "WITH entries AS (SELECT * FROM pg_file_settings)
    SELECT coalesce((SELECT json_build_object('file', sourcefile, 'lines', json_agg(sourceline),
            'lacks_include', bool_or(error LIKE 'could not open%'))
        FROM entries WHERE error IS NOT NULL AND error <> 'setting could not be applied' AND sourcefile IS NOT NULL
            AND NOT EXISTS (SELECT FROM entries WHERE applied)
        GROUP BY sourcefile ORDER BY min(seqno) LIMIT 1), 'null')";

#[derive(Debug, PartialEq, Deserialize)]
struct Mistakes {
    file: PathBuf,
    lines: BTreeSet<usize>,
    lacks_include: bool,
}

impl Postgres<'_> {
    pub fn is_reload_blocked(&mut self) -> Result<bool> {
        Ok(self.value::<Option<Mistakes>>(MISTAKES)?.is_some())
    }

    /// Disables the lines that would make the running server ignore a reload. Only for a change that the replication
    /// needs: until then, the operator may still be editing.
    pub(super) fn unblock_reload(&mut self) -> Result<()> {
        for _ in 0..MAX_PASSES {
            let Some(mistakes) = self.value::<Option<Mistakes>>(MISTAKES)? else { return Ok(()) };
            if let Err(why) = self.disable_lines(&mistakes) {
                let (line, file) = (mistakes.lines.first().unwrap_or(&0), mistakes.file.display());
                return match why {
                    crate::Error::Io(_) | crate::Error::Failed(_) => fail(format!(
                        "PostgreSQL ignores every reload until you correct line {line} of {file}, \
                         which Tasuki cannot disable: {why} (TSK-1962)"
                    )),
                    why => Err(why),
                };
            }
        }
        fail("PostgreSQL ignores every reload until you correct the errors in pg_file_settings (TSK-1962)")
    }

    /// Changes nothing if somebody edits the file meanwhile, because the numbers may then be those of other lines.
    fn disable_lines(&mut self, mistakes: &Mistakes) -> Result<()> {
        if mistakes.file.ends_with(SETTINGS_FILE) {
            return fail("it comes from `parameters` in the cluster's file");
        }
        let path = fs::canonicalize(&mistakes.file)?;
        // Replacing the file needs only the right to write its directory, and would get around its own permissions.
        File::options().append(true).open(&path)?;
        let text = files::read(&path)?.unwrap_or_default();
        let running = self.settings_no_longer_found(mistakes)?;
        if self.value::<Option<Mistakes>>(MISTAKES)?.as_ref() != Some(mistakes)
            || files::read(&path)?.as_ref() != Some(&text)
        {
            return Ok(());
        }
        // For a syntax error in an unterminated last line, PostgreSQL names the line before.
        if !text.ends_with('\n') {
            return Ok(files::write(&path, &format!("{text}\n")).map(drop)?);
        }
        let corrected = disable(&text, &mistakes.lines, &running);
        if mistakes.file.ends_with(AUTO_FILE) {
            self.save_disabled_lines(&corrected)?;
        }
        Ok(files::write(&path, &corrected).map(drop)?)
    }

    fn save_disabled_lines(&self, corrected: &str) -> Result<()> {
        let file = self.parameters.data.join(DISABLED_AUTO_FILE);
        let saved = files::read(&file)?.unwrap_or_default();
        let new = disabled_lines(corrected).filter(|line| !saved.lines().any(|old| old == *line));
        let text: String = saved.lines().chain(new).flat_map(|line| [line, "\n"]).collect();
        Ok(files::write(&file, &text).map(drop)?)
    }

    /// The running values that came from the file with the mistakes, or from one that it can no longer include, and that a
    /// reload would not find there again. An earlier line with the same name does not replace one that is now a mistake.
    fn settings_no_longer_found(&mut self, mistakes: &Mistakes) -> Result<Vec<(String, String)>> {
        let (file, lacks_include) =
            (escape_literal(&mistakes.file.to_string_lossy()), mistakes.lacks_include);
        let lines = mistakes.lines.iter().map(usize::to_string).collect::<Vec<_>>().join(",");
        let query = format!(
            "WITH entries AS (SELECT * FROM pg_file_settings WHERE name IS NOT NULL)
             SELECT coalesce(json_agg(json_build_array(name, reset_val) ORDER BY name), '[]') FROM pg_settings running
             WHERE source = 'configuration file'
                 AND (sourcefile = {file} AND sourceline = ANY ('{{{lines}}}') OR NOT EXISTS (SELECT FROM entries
                     WHERE sourcefile = running.sourcefile AND lower(name) = lower(running.name)))
                 AND (sourcefile = {file} OR {lacks_include} AND sourcefile NOT LIKE '%/{AUTO_FILE}'
                     AND NOT EXISTS (SELECT FROM entries WHERE sourcefile = running.sourcefile))"
        );
        // An idle session reads the files only at its next query, so it may have missed the last good reload. A new one has
        // the postmaster's values.
        let rows = match Connection::open_with_server_settings(self.parameters)
            .and_then(|mut it| it.query(&query))
        {
            Ok(rows) => rows,
            Err(_) => self.query(&query)?,
        };
        let running: Vec<(String, String)> = json(first(&rows))?;
        Ok(running.into_iter().map(|(name, value)| (name, files::bytewise(&value))).collect())
    }

    /// Says where Tasuki has disabled a line, for as long as its marks are in the files. It quotes no line, because that may
    /// hold a password.
    pub fn disabled_line(&self) -> Option<String> {
        let main = self.parameters.config_directory.join(MAIN_FILE);
        let (mut unread, mut seen) =
            (vec![self.parameters.data.join(DISABLED_AUTO_FILE), main], BTreeSet::new());
        while let Some(file) = unread.pop() {
            if !fs::canonicalize(&file).is_ok_and(|real| seen.insert(real)) {
                continue;
            }
            let text = files::read(&file).ok().flatten().unwrap_or_default();
            if let Some(line) = first_marked_line(&text) {
                return Some(format!("Tasuki has disabled a mistake at line {line} of {}", file.display()));
            }
            unread.extend(includes(&text).flat_map(|include| included_files(&file, include)));
        }
        None
    }
}

fn included_files(parent: &Path, include: Include<'_>) -> Vec<PathBuf> {
    let beside_parent = |path: &str| parent.parent().unwrap_or(parent).join(path);
    match include {
        Include::File(path) => vec![beside_parent(path)],
        Include::Directory(path) => {
            let directory = beside_parent(path);
            let names = files::names(&directory).into_iter();
            let is_read = |name: &String| !name.starts_with('.') && name.strip_suffix(".conf").is_some();
            names.filter(is_read).map(|name| directory.join(name)).collect()
        }
    }
}
