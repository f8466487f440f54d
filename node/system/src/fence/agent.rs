//! Runs a ClusterLabs fence agent, which reads one `name=value` per line from standard input. Exit code 0 is
//! success, 1 is failure, and 2 from `status` or `monitor` means off.

use std::{collections::BTreeMap, fmt::Write, path::Path, time::Duration};

use tasuki_core::config::is_secret;

use super::{
    FenceError, find_program,
    run::{ProgramExit, Run},
};

/// One fence agent and one of the servers that it can fence.
#[derive(Clone, Copy)]
pub struct Agent<'a> {
    /// Its program: a name, or a path.
    pub program: &'a Path,
    /// Its parameters besides the action and the port.
    pub parameters: &'a BTreeMap<String, String>,
    /// The server's name in the cluster.
    pub target: &'a str,
    /// Its name at the device: a plug, a domain.
    pub port: &'a str,
}

impl Agent<'_> {
    pub(super) async fn call(&self, action: &str, limit: Duration) -> Result<ProgramExit, FenceError> {
        let program = find_program(self.program)?;
        let secrets = self.parameters.iter().filter(|(name, _)| is_secret(name));
        let run = Run {
            program: &program,
            arguments: &[],
            input: self.input(action),
            environment: &BTreeMap::new(),
            secrets: secrets.map(|(_, value)| value.as_str()).collect(),
            what: self.describe(action),
        };
        run.run_to_completion(limit).await
    }

    /// The agent's input. The last of two equal names wins. `port` is older agents' name for `plug`.
    fn input(&self, action: &str) -> String {
        let mut text = String::new();
        for (name, value) in self.parameters {
            let _ = writeln!(text, "{name}={value}"); // cannot fail
        }
        let (target, port) = (self.target, self.port);
        let _ = write!(text, "action={action}\nnodename={target}\nplug={port}\nport={port}\n");
        text
    }

    pub(super) fn describe(&self, action: &str) -> String {
        format!("{} ({action} {})", self.program.display(), self.port)
    }
}
