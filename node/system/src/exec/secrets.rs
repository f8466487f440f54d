//! The secrets that a program was given. Its output passes through [`ProgramSecrets::mask`] before it becomes part of an
//! error or a result, which the cluster stores, shows and sends.

use std::{cmp::Reverse, collections::BTreeMap, fmt, path::Path, time::Duration};

use tasuki_core::config::{ENVIRONMENT_FILE, HIDDEN, is_secret, passwords_in};
use tokio::{task::spawn_blocking, time::timeout};

use super::environment_file;
use crate::sanitise::harmless;

/// Masking a shorter value, or one of [`SWITCHES`], would make any text unreadable.
const MIN_LENGTH: usize = 4;
const SWITCHES: [&str; 3] = ["true", "false", "none"];
/// How long a start or stop waits for an `environment_file` whose disk may hang.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Longest first, because one may contain another.
#[derive(Clone, Default)]
pub(super) struct ProgramSecrets(Vec<String>);

impl ProgramSecrets {
    /// Reads the `environment_file`, so it may block on a disk.
    pub(super) fn read(command: &[String], environment: &BTreeMap<String, String>) -> Self {
        let file = environment.get(ENVIRONMENT_FILE).map(|file| environment_file::read(Path::new(file)));
        // The program does not start with a file that cannot be read.
        Self::of(
            command,
            environment.clone().into_iter().chain(file.and_then(Result::ok).unwrap_or_default()),
        )
    }

    /// Like [`ProgramSecrets::read`], for a thread of the runtime.
    pub(super) async fn read_async(command: &[String], environment: &BTreeMap<String, String>) -> Self {
        if environment.contains_key(ENVIRONMENT_FILE) {
            let (command, environment) = (command.to_vec(), environment.clone());
            if let Ok(Ok(read)) =
                timeout(READ_TIMEOUT, spawn_blocking(move || Self::read(&command, &environment))).await
            {
                return read;
            }
        }
        Self::of(command, environment.clone())
    }

    fn of(command: &[String], variables: impl IntoIterator<Item = (String, String)>) -> Self {
        let mut values = passwords_in(command);
        for (name, value) in variables {
            let names_a_file = value.starts_with('/') && name.to_lowercase().ends_with("file");
            if is_secret(&name) && !names_a_file {
                values.push(value);
            } else if value.contains("://") {
                values.extend(passwords_in(&[value]));
            }
        }
        // An error has only the last lines of the output.
        let lines = values.iter().flat_map(|value| value.lines()).map(str::trim);
        let mut lines: Vec<String> = lines
            .filter(|line| line.len() >= MIN_LENGTH && !SWITCHES.contains(line))
            .map(str::to_owned)
            .collect();
        lines.sort_by_key(|line| Reverse(line.len()));
        Self(lines)
    }

    /// The text of a program's output, without these secrets and without terminal controls.
    pub(super) fn mask(&self, output: &[u8]) -> String {
        let text = String::from_utf8_lossy(output).into_owned();
        harmless(&self.0.iter().fold(text, |text, secret| text.replace(secret, HIDDEN)), false)
    }
}

impl fmt::Debug for ProgramSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HIDDEN)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn passwords_from_variables_files_urls_and_arguments_are_masked() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "API_TOKEN=from-file\nREGION=north\n").unwrap();
        let variables = [
            (ENVIRONMENT_FILE, file.path().to_str().unwrap()),
            ("DB_PASSWORD", "from-variable"),
            ("DATABASE", "postgres://app:from-url@db/app"),
            ("PGPASSFILE", "/etc/pgpass"),
            ("PASSIVE", "true"),
        ];
        let environment = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let command = ["sh", "-c", "app --password=from-script --port=5432"].map(str::to_owned);
        let printed = b"from-file from-variable from-url from-script north /etc/pgpass true 5432";
        assert_eq!(
            ProgramSecrets::read(&command, &environment).mask(printed),
            "*** *** *** *** north /etc/pgpass true 5432"
        );
    }
}
