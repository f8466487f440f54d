//! Runs third-party client programs, for protocols that no probe speaks itself. Secrets such as passwords go
//! to their standard input, where other users cannot see them.

use std::{
    ffi::OsString,
    io::{self, Read as _, Write as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use tasuki_core::monitor::ProbeError;

use crate::slots::BlockingSlots;

/// Maximum bytes of output that are read.
const MAX_OUTPUT_BYTES: u64 = 1 << 16;
/// A client is killed this long after its timeout, which has been reported by then.
const KILL_GRACE: Duration = Duration::from_secs(1);

/// One invocation of a client program.
pub(crate) struct Client {
    /// A name, or a path.
    pub(crate) program: PathBuf,
    /// The package that provides it, for the message when it is missing.
    pub(crate) package: &'static str,
    pub(crate) arguments: Vec<String>,
    pub(crate) environment: Vec<(&'static str, OsString)>,
    /// Its standard input.
    pub(crate) input: String,
}

/// A client's exit status and output.
pub(crate) struct ClientOutput {
    pub(crate) success: bool,
    /// Its standard output.
    pub(crate) stdout: String,
}

impl Client {
    /// Runs it to completion. `what` names it in the timeout message, and is its key in [`BlockingSlots`].
    pub(crate) async fn run(
        self,
        what: &str,
        slots: &BlockingSlots,
        limit: Duration,
    ) -> Result<ClientOutput, ProbeError> {
        let name = self.program.display().to_string();
        slots
            .run(what, limit, move || self.run_blocking(limit + KILL_GRACE))
            .await?
            .map_err(|why| ProbeError::NotRun(format!("{name} cannot be run: {why}")))
    }

    /// Runs it under `timeout`, which kills it and its children even if this process has died.
    fn run_blocking(self, limit: Duration) -> Result<ClientOutput, String> {
        let mut command = Command::new("timeout");
        command.args(["--signal=KILL", &format!("{}s", limit.as_secs_f64())]).arg(&self.program);
        command.args(&self.arguments).envs(self.environment).current_dir(Path::new("/"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let failed = |error: io::Error| error.to_string();
        let mut child = command.spawn().map_err(failed)?;
        if let Some(mut input) = child.stdin.take() {
            let _it_need_not_read_all = input.write_all(self.input.as_bytes());
        }
        let mut stdout = Vec::new();
        if let Some(output) = child.stdout.take() {
            output.take(MAX_OUTPUT_BYTES).read_to_end(&mut stdout).map_err(failed)?;
        }
        let ended = child.wait().map_err(failed)?;
        match ended.code() {
            Some(126 | 127) if stdout.is_empty() => {
                Err(format!("it is not installed (package {})", self.package))
            }
            _ => Ok(ClientOutput {
                success: ended.success(),
                stdout: String::from_utf8_lossy(&stdout).into_owned(),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::dialogue::mock::{LIMIT, SHORT};

    async fn run(
        program: &str,
        script: &str,
        limit: Duration,
        slots: &BlockingSlots,
    ) -> Result<ClientOutput, ProbeError> {
        let client = Client {
            program: program.into(),
            package: "dash",
            arguments: vec!["-c".to_owned(), script.to_owned()],
            environment: vec![("SECRET", "none".into())],
            input: "pencil\n".to_owned(),
        };
        client.run(script, slots, limit).await
    }

    #[tokio::test]
    async fn it_reads_the_configured_data_and_no_more_than_needed() {
        let slots = BlockingSlots::default();
        let ended = run("sh", "read word; echo $word $SECRET; exit 3", LIMIT, &slots).await.unwrap();
        assert_eq!((ended.success, ended.stdout.as_str()), (false, "pencil none\n"));
        let endless = run("sh", "exec yes", LIMIT, &slots).await.unwrap();
        assert_eq!(endless.stdout.len() as u64, MAX_OUTPUT_BYTES);
        let Err(why) = run("/nowhere/sh", "", LIMIT, &slots).await else { panic!("it is not there") };
        assert_eq!(why.to_string(), "/nowhere/sh cannot be run: it is not installed (package dash)");
    }

    #[tokio::test]
    async fn one_that_hangs_is_ended_with_what_it_has_started() {
        let slots = BlockingSlots::default();
        let script = "sleep 1000 & wait";
        let Err(why) = run("sh", script, SHORT, &slots).await else { panic!("it does not end by itself") };
        assert_eq!(why.to_string(), format!("{script} took longer than {SHORT:?}"));
        // The pipe stays open, and the slot taken, while any of its processes runs.
        assert_eq!(slots.count(), 1);
        let began = std::time::Instant::now();
        while slots.count() > 0 {
            assert!(began.elapsed() < LIMIT);
            tokio::time::sleep(SHORT / 10).await;
        }
    }
}
