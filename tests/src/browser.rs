//! Tests the web manager in a real browser, driven by a script in `tests/web`. `TASUKI_SCREENSHOTS=DIR` keeps
//! the screenshots.

use std::{
    env, fs,
    io::{self, BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use crate::process::succeeded;

/// A package that bundles axe-core, the accessibility checker.
const AXE: &str = "axe-playwright-python==0.1.8";

/// A browser, and the Python that drives it.
#[derive(Debug)]
pub struct Browser {
    program: PathBuf,
    python: PathBuf,
}

fn scripts() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("web")
}

impl Browser {
    /// Finds the installed tools, or prints why they are missing. Downloads are slow, so they are cached in
    /// `kept`.
    #[must_use]
    pub fn find(kept: &Path) -> Option<Self> {
        let both =
            || Ok::<_, io::Error>(Self { program: installed()?, python: python(&kept.join("web-python"))? });
        both()
            .map_err(|error| {
                let why = error.to_string();
                println!(
                    "skipped, because no browser can be driven here: {}",
                    why.lines().last().unwrap_or_default()
                );
            })
            .ok()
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

/// Python with Playwright, and with axe-core if available.
fn python(venv: &Path) -> io::Result<PathBuf> {
    let requirements = scripts().join("requirements.txt");
    let wanted = fs::read_to_string(&requirements)?;
    let (python, ready) = (venv.join("bin/python"), venv.join("requirements.txt"));
    let pip = |args: &[&str]| {
        let quietly = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--retries", "1"];
        succeeded(&Command::new(&python).args(quietly).args(args).output()?)
    };
    if fs::read_to_string(&ready).ok().as_ref() != Some(&wanted) {
        succeeded(&Command::new("python3").args(["-m", "venv", "--clear"]).arg(venv).output()?)?;
        pip(&["-r", &requirements.to_string_lossy()])?;
        fs::write(&ready, &wanted)?;
    }
    let has_axe =
        Command::new(&python).args(["-c", "import axe_playwright_python"]).output()?.status.success();
    // Playwright, its dependency, is already installed.
    if !has_axe && let Err(error) = pip(&["--no-deps", AXE]) {
        println!("    axe-core cannot be fetched: {error}");
    }
    Ok(python)
}
