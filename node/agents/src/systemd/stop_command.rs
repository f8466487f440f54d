//! Has systemd run a unit's stop commands however the unit ends (R47).
//!
//! systemd leaves out `ExecStop=` if the main process was killed, or if the start did not finish. A container or a kernel
//! service would then keep running. So the drop-in repeats each of those commands as an `ExecStopPost=`, which always runs.
//!
//! `$SERVICE_RESULT` does not say whether `ExecStop=` has run: an interrupted start can count as a success, and a clean stop
//! as a failure. Instead, an added last `ExecStop=` writes the unit's invocation id to a file, which the repeats read.

use std::path::Path;

/// The name under which the shell runs the added commands. It tells them from the unit's own.
pub(super) const SHELL_NAME: &str = "tasuki-ensures-stop";
/// The scripts get the file as their first argument. systemd turns `$$` into `$`.
const RECORD_STOP: &str = r#"echo "$$INVOCATION_ID" >"$$1""#;
const RUN_UNLESS_STOPPED: &str = concat!(
    r#"read -r stopped 2>/dev/null <"$$1"; shift; "#,
    r#"[ "$$stopped" = "$$INVOCATION_ID" ] || [ "$$SERVICE_RESULT" = exec-condition ] || "$$@""#
);

/// One `ExecStop=` or `ExecStopPost=` line, as systemd reports it: with specifiers resolved, and variables not.
#[derive(Clone, Debug, Default)]
pub(super) struct StopCommand {
    pub(super) program: String,
    /// The first is the program's name.
    pub(super) arguments: Vec<String>,
    /// It has the prefix `-`.
    pub(super) may_fail: bool,
    /// systemd's names for its other prefixes. `None` if this version of systemd does not report them.
    pub(super) flags: Option<Vec<String>>,
}

/// A unit's own stop commands, without those that the drop-in adds.
#[derive(Clone, Debug, Default)]
pub(super) struct StopCommands {
    pub(super) stop: Vec<StopCommand>,
    pub(super) stop_post: Vec<StopCommand>,
}

impl StopCommands {
    /// The lines for the drop-in's `[Service]` section. `marker` is the file that says which invocation has stopped.
    ///
    /// systemd ignores a failure of an added line, so that the later commands run, and a unit without a shell still stops.
    pub(super) fn settings(&self, marker: &Path) -> String {
        if self.stop.is_empty() {
            return String::new();
        }
        let marker = quoted(&marker.display().to_string().replace('$', "$$"));
        let shell = |script: &str| format!("/bin/sh -c {} {SHELL_NAME} {marker}", quoted(script));
        let mut lines = vec![format!("ExecStop=-+{}", shell(RECORD_STOP))];
        // The unit's own `ExecStopPost=` must follow the repeats: it may fail while the container runs, which would end the
        // list. It is moved only if none of its prefixes is lost.
        let is_moved =
            !self.stop_post.is_empty() && self.stop_post.iter().all(|command| command.flags.is_some());
        lines.extend(is_moved.then(|| "ExecStopPost=".to_owned()));
        for command in &self.stop {
            let script = format!("{RUN_UNLESS_STOPPED}{}", if command.may_fail { " || true" } else { "" });
            let words = command.words([&command.program].into_iter().chain(command.arguments.iter().skip(1)));
            lines.push(format!("ExecStopPost=-{}{} {words}", command.privileges(), shell(&script)));
        }
        for command in self.stop_post.iter().filter(|_| is_moved) {
            let prefixes = format!("{}{}@", if command.may_fail { "-" } else { "" }, command.privileges());
            let program = quoted(&format!("{prefixes}{}", command.program));
            lines.push(format!("ExecStopPost={program} {}", command.words(&command.arguments)));
        }
        lines.join("\n") + "\n"
    }
}

impl StopCommand {
    fn has_flag(&self, name: &str) -> bool {
        self.flags.iter().flatten().any(|flag| flag == name)
    }

    fn privileges(&self) -> &'static str {
        let prefixes = [("privileged", "+"), ("no-setuid", "!"), ("ambient", "!!")];
        prefixes.into_iter().find(|(flag, _)| self.has_flag(flag)).map_or("", |(_, prefix)| prefix)
    }

    /// Writes words of this command so that systemd expands the same variables in them.
    fn words<'a>(&self, words: impl IntoIterator<Item = &'a String>) -> String {
        let dollar = if self.has_flag("no-env-expand") { "$$" } else { "$" };
        words.into_iter().map(|word| quoted(&word.replace('$', dollar))).collect::<Vec<_>>().join(" ")
    }
}

/// Whether a command with these arguments is one that the drop-in adds.
pub(super) fn is_added(arguments: &[String]) -> bool {
    arguments.iter().any(|word| word == SHELL_NAME)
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

    fn command(arguments: &[&str], may_fail: bool, flags: Option<&[&str]>) -> StopCommand {
        let owned = |all: &[&str]| all.iter().map(ToString::to_string).collect();
        StopCommand {
            program: "/bin/halt".into(),
            arguments: owned(arguments),
            may_fail,
            flags: flags.map(owned),
        }
    }

    /// Without the line that writes the marker, and with the repeats' script abbreviated.
    fn lines(stop: Vec<StopCommand>, stop_post: Vec<StopCommand>) -> Vec<String> {
        let script = quoted(RUN_UNLESS_STOPPED);
        let text = StopCommands { stop, stop_post }.settings(Path::new("/marker"));
        text.lines().skip(1).map(|line| line.replace(&script[..script.len() - 1], "\"SCRIPT")).collect()
    }

    #[test]
    fn a_repeated_command_keeps_its_words_and_its_prefixes() {
        let stop = vec![
            command(&["halt", "$NAMES", "", "5% \"a\\b\"\n[Unit]"], false, None),
            command(&["halt", "$1"], true, Some(&["ignore-failure", "privileged", "no-env-expand"])),
        ];
        assert_eq!(
            lines(stop, Vec::new()),
            [
                r#"ExecStopPost=-/bin/sh -c "SCRIPT" tasuki-ensures-stop "/marker" "/bin/halt" "$NAMES" "" "5%% \"a\\b\"\x0a[Unit]""#,
                r#"ExecStopPost=-+/bin/sh -c "SCRIPT || true" tasuki-ensures-stop "/marker" "/bin/halt" "$$1""#
            ]
        );
    }

    #[test]
    fn the_units_own_last_commands_follow_the_repeats_if_their_prefixes_are_known() {
        let stop = || vec![command(&["halt"], false, None)];
        let repeat = r#"ExecStopPost=-/bin/sh -c "SCRIPT" tasuki-ensures-stop "/marker" "/bin/halt""#;
        let own = command(&["name", "rm"], true, Some(&["no-setuid"]));
        assert_eq!(
            lines(stop(), vec![own.clone()]),
            ["ExecStopPost=", repeat, r#"ExecStopPost="-!@/bin/halt" "name" "rm""#]
        );
        assert_eq!(lines(stop(), vec![command(&["rm"], false, None)]), [repeat]);
        assert_eq!(
            StopCommands { stop: Vec::new(), stop_post: vec![own] }.settings(Path::new("/marker")),
            ""
        );
    }
}
