//! The secrets that a program was given.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Duration,
};

use tasuki_core::{
    config::{ENVIRONMENT_FILE, passwords_in},
    secrets::{SecretValues, secrets_in_variable},
};
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};

use super::{Launcher, environment_file};
use crate::captured::CapturedOutput;

/// How long a caller waits for an `environment_file` whose disk may hang.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
const WITHHELD: &str = "(withheld: its environment_file has not been read)";

/// Unknown until the program's `environment_file` is read. Clones share them.
#[derive(Clone, Debug)]
pub(super) struct ProgramSecrets(Arc<OnceLock<SecretValues>>);

impl Default for ProgramSecrets {
    fn default() -> Self {
        Self(Arc::new(SecretValues::default().into()))
    }
}

impl ProgramSecrets {
    /// Reads the `environment_file`, so it may block on a disk.
    pub(super) fn read(command: &[String], environment: &BTreeMap<String, String>) -> Self {
        Self(Arc::new(find(command, environment).into()))
    }

    /// Like [`ProgramSecrets::read`], for a thread of the runtime. A slow read goes on in the background.
    pub(super) async fn read_async(command: &[String], environment: &BTreeMap<String, String>) -> Self {
        if !environment.contains_key(ENVIRONMENT_FILE) {
            return Self::read(command, environment);
        }
        let secrets = Self(Arc::default());
        let (shared, command, environment) = (secrets.0.clone(), command.to_vec(), environment.clone());
        let reading = spawn_blocking(move || shared.set(find(&command, &environment)));
        let _withheld_until_it_ends = timeout(READ_TIMEOUT, reading).await;
        secrets
    }

    pub(super) fn mask(&self, output: &CapturedOutput) -> String {
        self.0.get().map_or_else(|| WITHHELD.to_owned(), |secrets| output.masked(secrets))
    }
}

fn find(command: &[String], environment: &BTreeMap<String, String>) -> SecretValues {
    // The program does not start with a file that cannot be read.
    let in_file = environment.get(ENVIRONMENT_FILE).and_then(|file| read_file(Path::new(file)).ok());
    let given = environment.iter().flat_map(|(name, value)| secrets_in_variable(name, value));
    given.chain(passwords_in(command)).chain(in_file.unwrap_or_default()).collect()
}

fn read_file(file: &Path) -> Result<Vec<String>, String> {
    Ok(environment_file::read(file)?
        .iter()
        .flat_map(|(name, value)| secrets_in_variable(name, value))
        .collect())
}

impl Launcher {
    /// The secrets that an `environment_file` holds now.
    ///
    /// # Errors
    /// If it is invalid, or cannot be read within a second.
    pub async fn secrets_in_file(file: PathBuf) -> Result<Vec<String>, String> {
        /// Bounds the threads that requests for logs can lose to a hung disk.
        static READERS: Semaphore = Semaphore::const_new(8);
        let late = format!("environment_file {} takes too long to read", file.display());
        let reading = async {
            let permit = READERS.acquire().await.ok()?;
            let read = move || {
                let _until_the_read_ends = permit;
                read_file(&file)
            };
            spawn_blocking(read).await.ok()
        };
        timeout(READ_TIMEOUT, reading).await.ok().flatten().ok_or(late)?
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[tokio::test]
    async fn output_is_withheld_until_a_slow_file_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("slow");
        nix::unistd::mkfifo(&file, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let environment = [(ENVIRONMENT_FILE.to_owned(), file.display().to_string())].into();
        let secrets = ProgramSecrets::read_async(&[], &environment).await;
        let mut output = CapturedOutput::head(100);
        output.append(b"not hunter2");
        let early = secrets.mask(&output);
        std::fs::write(&file, "PASSWORD=hunter2").unwrap();
        secrets.0.wait();
        assert_eq!([early, secrets.mask(&output)], [WITHHELD, "not ***"]);
    }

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
        let printed = "from-file from-variable from-url from-script north /etc/pgpass true 5432";
        assert_eq!(find(&command, &environment).mask(printed), "*** *** *** *** north /etc/pgpass true 5432");
    }
}
