//! Tests the web manager in a real browser, driven by a script in `tests/web`. `TASUKI_SCREENSHOTS=DIR` keeps
//! the screenshots.

use std::{
    env, fs,
    io::{self, BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use crate::process::{python, succeeded};

/// Chromium's certificate store, below its home directory.
const CERTIFICATE_STORE: &str = ".pki/nssdb";

/// A browser, and the Python that drives it.
#[derive(Debug)]
pub struct Browser {
    program: PathBuf,
    python: PathBuf,
    /// Holds the certificate store.
    home: tempfile::TempDir,
}

fn scripts() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("web")
}

impl Browser {
    /// Finds the installed tools, or prints why they are missing. `kept` has the Python environments.
    #[must_use]
    pub fn find(kept: &Path) -> Option<Self> {
        let all = || {
            let (program, home) = (installed()?, tempfile::tempdir()?);
            let browser = Self { program, python: python(&kept.join("web-python"), &scripts())?, home };
            fs::create_dir_all(browser.home.path().join(CERTIFICATE_STORE))?;
            let created = browser.certutil(&["-N", "--empty-password"]);
            created
                .map_err(|error| io::Error::other(format!("certutil (package libnss3-tools): {error}")))?;
            Ok::<_, io::Error>(browser)
        };
        all()
            .map_err(|error| {
                let why = error.to_string();
                println!(
                    "skipped, because no browser can be driven here: {}",
                    why.lines().last().unwrap_or_default()
                );
            })
            .ok()
    }

    /// Trusts the CA of the server with this data directory. The browser checks every certificate.
    pub fn trust(&self, data: &Path) -> io::Result<()> {
        let authority = data.join("identity/ca.pem");
        self.certutil(&["-A", "-t", "C,,", "-n", "cluster", "-i", &authority.to_string_lossy()])
    }

    fn certutil(&self, args: &[&str]) -> io::Result<()> {
        let store = format!("sql:{}", self.home.path().join(CERTIFICATE_STORE).display());
        succeeded(&Command::new("certutil").args(["-d", &store]).args(args).output()?).map(drop)
    }

    /// Runs a script with a login link, a screenshot directory and `more` as arguments. `begin` builds the
    /// command, which may run on another machine; `heard` receives each output line. Fails if the script
    /// fails.
    pub fn look(
        &self,
        script: &str,
        (link, screenshots): (&str, &Path),
        more: &[String],
        begin: impl FnOnce(&Path) -> io::Result<Command>,
        mut heard: impl FnMut(&str, &mut Child),
    ) -> io::Result<()> {
        let screenshots =
            env::var_os("TASUKI_SCREENSHOTS").map_or_else(|| screenshots.to_owned(), PathBuf::from);
        let mut command = begin(&self.python)?;
        command.env("HOME", self.home.path()).env_remove("XDG_DATA_HOME");
        command.arg("-B").arg(scripts().join(script)).arg(&self.program).arg(link.trim()).arg(screenshots);
        let mut browsing = command.args(more).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let stdout = browsing.stdout.take().ok_or_else(|| io::Error::other("it cannot be heard"))?;
        let mut last = String::new();
        for line in BufReader::new(stdout).lines() {
            last = line?;
            println!("    {last}");
            heard(&last, &mut browsing);
        }
        match browsing.wait()?.success() && last == "all was seen" {
            true => Ok(()),
            false => Err(io::Error::other(format!("{script} was not content; it said last: {last}"))),
        }
    }
}

fn installed() -> io::Result<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let dirs = env::split_paths(&path);
    let mut found =
        dirs.flat_map(|candidate| ["chromium", "chromium-browser"].map(|name| candidate.join(name)));
    found
        .find(|candidate| candidate.is_file())
        .ok_or_else(|| io::Error::other("there is no Chromium (package chromium)"))
}
