//! `clplogcmd`, which resource scripts call: writes a line to syslog and to the resource's output.

use std::{env, os::unix::net::UnixDatagram, path::Path};

use tasuki_app::AppError;
use tasuki_system::{confinement::MARK, sanitise::harmless};

use super::parser::CommandSpec;
use crate::Context;

const WRITE: CommandSpec = CommandSpec {
    command: "clplogcmd",
    flags: &["-m=", "-l=", "-i=", "--syslog", "--alert", "--mail", "--trap"],
    instead: &[],
};
/// The syslog socket.
const SYSLOG_SOCKET: &str = "/dev/log";
/// The syslog facility `daemon`.
const LOG_DAEMON: u8 = 3 << 3;

pub(super) fn write(context: &Context, args: &[String]) -> Result<(), AppError> {
    let given = WRITE.read_options(args)?;
    let Some(text) = given.value("-m") else {
        return Err(AppError::Invalid("clplogcmd needs -m and a message".to_owned()));
    };
    let (level, severity) = match given.value("-l").unwrap_or("INFO").to_uppercase().as_str() {
        "ERR" | "ERROR" => ("ERROR", 3),
        "WARN" | "WARNING" => ("WARN", 4),
        "INFO" => ("INFO", 6),
        other => return Err(AppError::Invalid(format!("clplogcmd -l takes INFO, WARN or ERR, not {other}"))),
    };
    let text = harmless(text, false);
    // A resource's output is stored by its server, and readable from any server.
    let in_script = env::var_os(MARK).is_some();
    if in_script {
        eprintln!("{level} {text}");
    }
    let sent = send(Path::new(SYSLOG_SOCKET), LOG_DAEMON | severity, &text);
    match sent {
        // A container may have no syslog.
        Err(error) if !in_script => Err(AppError::File(format!("{SYSLOG_SOCKET}: {error}"))),
        _ if given.has("--mail") || given.has("--trap") => Err(AppError::Failed(
            "the message was logged, but clplogcmd sends neither mail nor SNMP traps".to_owned(),
        )),
        _ => context.out.text("Command succeeded."),
    }
}

fn send(log: &Path, priority: u8, text: &str) -> std::io::Result<usize> {
    let text = text.replace('\n', " ");
    UnixDatagram::unbound()?.send_to(format!("<{priority}>clplogcmd: {text}").as_bytes(), log)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_line_comes_to_the_log_with_its_weight() {
        let dir = tempfile::tempdir().unwrap();
        let socket_path = dir.path().join("log");
        let log = UnixDatagram::bind(&socket_path).unwrap();
        send(&socket_path, LOG_DAEMON | 4, "disk\nnearly full").unwrap();
        let mut heard = [0; 100];
        let length = log.recv(&mut heard).unwrap();
        assert_eq!(&heard[..length], b"<28>clplogcmd: disk nearly full");
    }
}
