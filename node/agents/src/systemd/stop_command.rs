//! Has systemd run a unit's stop commands after a failure too (R47).
//!
//! systemd leaves out `ExecStop=` if the main process was killed, or if the start did not finish. A container or a kernel
//! service would then keep running. So the drop-in repeats each of those commands as an `ExecStopPost=`, which always runs,
//! behind a test that skips it after a clean stop.

/// The name under which the shell runs a repeated command. It tells those commands from the unit's own.
pub(super) const SHELL_NAME: &str = "tasuki-stop-after-failure";

/// One `ExecStop=` line, as systemd reports it: with specifiers resolved, and variables not.
#[derive(Clone, Debug, Default)]
pub(super) struct StopCommand {
    /// The program and its arguments.
    pub(super) words: Vec<String>,
    /// It has the prefix `-`.
    pub(super) may_fail: bool,
    /// systemd's names for its other prefixes.
    pub(super) flags: Vec<String>,
}

impl StopCommand {
    /// The `ExecStopPost=` line that runs this command if the unit has failed. The line's own failure is ignored, so that
    /// the later commands run, and a unit without a shell still stops cleanly.
    pub(super) fn after_failure(&self) -> String {
        let has_flag = |name: &str| self.flags.iter().any(|flag| flag == name);
        let privileges = [("privileged", "+"), ("no-setuid", "!"), ("ambient", "!!")];
        let prefix = privileges.iter().find(|(flag, _)| has_flag(flag)).map_or("", |(_, prefix)| prefix);
        let on_failure = if self.may_fail { " || true" } else { "" };
        let script = quoted(&format!(r#"[ "$$SERVICE_RESULT" = success ] || "$$@"{on_failure}"#));
        let dollar = if has_flag("no-env-expand") { "$$" } else { "$" };
        let words: Vec<String> = self.words.iter().map(|word| quoted(&word.replace('$', dollar))).collect();
        format!("ExecStopPost=-{prefix}/bin/sh -c {script} {SHELL_NAME} {}\n", words.join(" "))
    }
}

/// Quotes a word as `systemd.syntax(7)` describes, and escapes specifiers. Variables in it are still expanded.
fn quoted(word: &str) -> String {
    let escaped = word.chars().map(|letter| match letter {
        '"' | '\\' => format!("\\{letter}"),
        '%' => "%%".to_owned(),
        _ if letter.is_ascii_control() => format!("\\x{:02x}", u32::from(letter)),
        _ => letter.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(words: &[&str], may_fail: bool, flags: &[&str]) -> String {
        let owned = |all: &[&str]| all.iter().map(ToString::to_string).collect();
        StopCommand { words: owned(words), may_fail, flags: owned(flags) }.after_failure()
    }

    #[test]
    fn a_repeated_command_keeps_its_words_and_its_prefixes() {
        assert_eq!(
            line(&["/bin/halt", "$NAMES", "", "5% \"a\\b\"\n[Unit]"], false, &[]).trim_end(),
            r#"ExecStopPost=-/bin/sh -c "[ \"$$SERVICE_RESULT\" = success ] || \"$$@\"" tasuki-stop-after-failure "/bin/halt" "$NAMES" "" "5%% \"a\\b\"\x0a[Unit]""#
        );
        assert_eq!(
            line(&["/bin/halt", "$1"], true, &["ignore-failure", "privileged", "no-env-expand"]).trim_end(),
            r#"ExecStopPost=-+/bin/sh -c "[ \"$$SERVICE_RESULT\" = success ] || \"$$@\" || true" tasuki-stop-after-failure "/bin/halt" "$$1""#
        );
    }
}
