//! Warnings about monitors that cannot work, or that harm the service they check.

use tasuki_core::config::{ClusterConfig, MonitorKind};

use crate::{
    draft::{Draft, MonitorDraft},
    problem::{Code, Problem},
    source::Reading,
};

const MYSQL_PORT: i64 = 3306;

/// MySQL and MariaDB block a host that has left their handshake `max_connect_errors` times.
pub(super) fn tcp_at_mysql(reading: &Reading, draft: &Draft) -> Vec<Problem> {
    let warning = |monitor: &MonitorDraft| {
        let Some(MonitorKind::Look(what)) = monitor.kind() else { return None };
        if what.name.as_str() != "tcp" || what.number("port") != Some(MYSQL_PORT) {
            return None;
        }
        let message = format!(
            "monitor {} connects to MySQL's port without logging in, so the database may block this host",
            monitor.label()
        );
        let problem = reading
            .problem(Code::BlockedByMysql, monitor.parts.probe_spans.get("port")?, message)
            .found("type = \"tcp\" at port 3306")
            .expected("a check that completes MySQL's handshake")
            .remedy("use type = \"mysql\", which needs no `user`");
        Some(problem)
    };
    draft.monitors.iter().filter_map(warning).collect()
}

/// Warns of monitors whose `password_file` or `ca` is missing on this machine.
#[must_use]
pub fn monitor_file_warnings(config: &ClusterConfig) -> Vec<Problem> {
    let mut warnings = Vec::new();
    for (name, monitor) in &config.monitors {
        let MonitorKind::Look(what) = &monitor.kind else { continue };
        for key in ["password_file", "ca"] {
            // A file that this user may not see can still exist.
            let missing = what.path(key).filter(|file| matches!(file.try_exists(), Ok(false)));
            warnings.extend(missing.map(|file| {
                let message = format!("the `{key}` of monitor {name} does not exist on this machine");
                Problem::without_location(Code::MonitorFileMissing, "", message)
                    .found(format!("no {}", file.display()))
                    .expected("a file on every server that runs the monitor")
                    .remedy(format!("create it on those servers, or correct `{key}`"))
            }));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{Loaded, parse, to_toml};

    fn load(keys: &str) -> Loaded {
        let sample = include_str!("../../tests/three_servers.toml");
        let monitor =
            "[[monitor]]\nname = \"db\"\naddress = \"10.1.0.88\"\nrecovery = { target = \"database\" }";
        parse(&format!("{sample}\n{monitor}\n{keys}\n"), "file").unwrap()
    }

    #[test]
    fn a_tcp_monitor_at_the_port_of_mysql_is_a_warning() {
        let warns = |keys| load(keys).warnings.iter().any(|warning| warning.code == Code::BlockedByMysql);
        let keys =
            ["type = \"tcp\"\nport = 3306", "type = \"tcp\"\nport = 22", "type = \"mysql\"\nport = 3306"];
        assert_eq!(keys.map(warns), [true, false, false]);
    }

    #[test]
    fn a_missing_password_file_is_a_warning() {
        let count = |file: &str| {
            let keys = format!("type = \"mysql\"\nuser = \"watch\"\npassword_file = \"{file}\"");
            monitor_file_warnings(&load(&keys).config).len()
        };
        assert_eq!(["/etc/passwd", "/nowhere/password"].map(count), [0, 1]);
    }

    #[test]
    fn on_degraded_is_stored_only_if_it_is_not_the_default() {
        let config = |keys: &str| load(&format!("type = \"mysql\"\n{keys}")).config;
        assert_eq!(config("on_degraded = \"alert\""), config(""));
        let strict = config("on_degraded = \"fail\"");
        assert!(strict.monitors[&"db".into()].kind.fails_when_degraded());
        assert_eq!(parse(&to_toml(&strict), "again").unwrap().config, strict);
    }
}
