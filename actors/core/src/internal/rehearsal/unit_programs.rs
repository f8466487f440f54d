//! Which programs the start of a systemd unit needs.
//!
//! This is no shell. It recognizes only a `sh -c` line that ends with `exec /absolute/path`, as packages write it.

use std::path::{Path, PathBuf};

const SHELLS: [&str; 3] = ["sh", "bash", "dash"];
/// These create at most the files that their arguments name.
const PLAIN_TOOLS: [&str; 8] = ["chmod", "chown", "install", "mkdir", "rm", "sleep", "test", "touch"];
/// Packages fill these directories, and a unit's own commands hardly ever do.
const PACKAGE_DIRECTORIES: [&str; 7] =
    ["/bin", "/sbin", "/lib", "/usr/bin", "/usr/sbin", "/usr/lib", "/usr/libexec"];

/// One `ExecStartPre=` or `ExecStart=` line, as systemd reports it: without prefixes, and with specifiers resolved.
#[derive(Clone, Debug)]
pub struct UnitCommand {
    pub program: String,
    /// The first is the program's name.
    pub arguments: Vec<String>,
    /// The start succeeds although this command fails.
    pub may_fail: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnitProgram {
    pub path: PathBuf,
    /// Otherwise an earlier step may create it, or may test for it and do without it.
    pub must_exist: bool,
}

/// The programs that these commands run, which are in the order of a start.
#[must_use]
pub fn unit_programs(commands: &[UnitCommand]) -> Vec<UnitProgram> {
    let (mut programs, mut earlier) = (Vec::<UnitProgram>::new(), EarlierSteps::default());
    for command in commands {
        let mut add = |path: &str, must_exist| {
            let path = PathBuf::from(path);
            if !command.may_fail && path.is_absolute() && programs.iter().all(|known| known.path != path) {
                programs.push(UnitProgram { path, must_exist });
            }
        };
        add(&command.program, !earlier.may_provide(&command.program));
        if let Some((before, program)) = shell_line(command).and_then(final_exec) {
            earlier.words.extend(words(before));
            earlier.are_opaque |= !before.is_empty();
            add(program, !earlier.may_provide(program) && !may_end_well(before));
        }
        earlier.words.extend(command.arguments.iter().skip(1).flat_map(|argument| words(argument)));
        earlier.are_opaque |= !PLAIN_TOOLS.contains(&file_name(&command.program));
    }
    programs
}

#[derive(Default)]
struct EarlierSteps<'a> {
    words: Vec<&'a str>,
    /// One of them may create files that it does not name.
    are_opaque: bool,
}

impl EarlierSteps<'_> {
    fn may_provide(&self, program: &str) -> bool {
        let (path, name) = (Path::new(program), file_name(program));
        let names = |wanted: &Path| self.words.iter().any(|word| Path::new(word) == wanted);
        let is_packaged = PACKAGE_DIRECTORIES.iter().any(|directory| path.starts_with(directory));
        names(path)
            || path.parent().is_some_and(names) && self.words.iter().any(|word| file_name(word) == name)
            || self.are_opaque && !is_packaged
    }
}

fn shell_line(command: &UnitCommand) -> Option<&str> {
    let arguments = command.arguments.get(1..).filter(|_| SHELLS.contains(&file_name(&command.program)))?;
    let (options, rest) = arguments.split_at(arguments.iter().position(|word| !word.starts_with('-'))?);
    let has_line = options.iter().any(|option| !option.starts_with("--") && option.contains('c'));
    rest.first().filter(|_| has_line).map(String::as_str)
}

/// If the line's last command is `exec` with a literal path: the text before that command, and the path.
fn final_exec(line: &str) -> Option<(&str, &str)> {
    let line = line.trim_end_matches([';', ' ']);
    let (mut quote, mut is_escaped, mut start) = (None, false, 0);
    for (index, letter) in line.char_indices() {
        match (quote, letter) {
            _ if is_escaped => is_escaped = false,
            (None | Some('"' | '`'), '\\') => is_escaped = true,
            (Some(open), _) if open == letter => quote = None,
            (None, '\'' | '"' | '`') => quote = Some(letter),
            (None, '#') => return None,
            (None, ';') => start = index + 1,
            (None, '&') if line.get(..index)?.ends_with('&') => start = index + 1,
            _ => {}
        }
    }
    let (before, last) = line.split_at(start);
    let program = last.trim_start().strip_prefix("exec ")?.split_whitespace().next()?;
    let program = program.trim_matches(['"', '\'']);
    let is_in_subshell = last.matches(')').count() > last.matches('(').count();
    (!is_in_subshell && program.chars().all(is_plain)).then_some((before, program))
}

/// Whether these shell commands may run another program instead, or exit with success.
fn may_end_well(commands: &str) -> bool {
    let words: Vec<&str> = words(commands).collect();
    words.windows(2).any(|pair| match pair {
        ["exec", next] => next.parse::<u8>().is_err(), // `exec 2>&1` only redirects
        ["exit", code] => !code.parse::<u8>().is_ok_and(|code| code > 0),
        _ => false,
    }) || matches!(words.last(), Some(&("exit" | "exec")))
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter| !is_plain(letter)).filter(|word| !word.is_empty())
}

/// Whether neither systemd nor a shell gives the letter a meaning.
fn is_plain(letter: char) -> bool {
    letter.is_alphanumeric() || "/._-+@".contains(letter)
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(words: &[&str]) -> UnitCommand {
        let (program, arguments) = (words[0].trim_start_matches('-'), words.iter().map(ToString::to_string));
        UnitCommand { program: program.into(), arguments: arguments.collect(), may_fail: program != words[0] }
    }

    /// A program that need not exist ends with `?`.
    fn needed(commands: &[&[&str]]) -> String {
        let programs = unit_programs(&commands.iter().copied().map(command).collect::<Vec<_>>());
        let shown =
            |it: &UnitProgram| format!("{}{}", it.path.display(), if it.must_exist { "" } else { "?" });
        programs.iter().map(shown).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_shell_line_needs_the_program_that_it_plainly_ends_with() {
        for (line, expected) in [
            (
                "set -f; [ ! -e /usr/bin/recover ] && AT= ||   AT=`/usr/bin/recover; true`; [ $? -eq 0 ] || exit 1;   \
                 exec /usr/sbin/db $OPTIONS $AT",
                "/usr/sbin/db",
            ),
            ("exec /opt/db -c 'a; b' $(cat /etc/options) 2>&1;", "/opt/db"),
            ("exec 2>&1; cd /srv && exec \"/usr/sbin/db\"", "/usr/sbin/db"),
            ("/opt/unpack; exec /opt/db", "/opt/db?"),
            ("[ -x /usr/sbin/db ] && exec /usr/sbin/db", "/usr/sbin/db?"),
            ("[ -x /usr/sbin/new ] && exec /usr/sbin/new; exec /usr/sbin/db", "/usr/sbin/db?"),
            ("[ -e /etc/db ] || exit 0; exec /usr/sbin/db", "/usr/sbin/db?"),
            ("[ -e /etc/db ] && exit; exec /usr/sbin/db", "/usr/sbin/db?"),
            ("other || exec /usr/sbin/db", ""),
            ("other || (cd /; exec /usr/sbin/db -f)", ""),
            ("if true; then cd /; exec /usr/sbin/db; fi", ""),
            ("echo 'a; exec /usr/sbin/db '", ""),
            ("echo a\\; exec /usr/sbin/db", ""),
            ("other # ; exec /usr/sbin/db", ""),
            ("exec /usr/lib/db/${VERSION}/db", ""),
            ("exec db", ""),
        ] {
            assert_eq!(needed(&[&["/bin/sh", "-c", line]]), format!("/bin/sh {expected}").trim(), "{line}");
        }
        assert_eq!(needed(&[&["/bin/bash", "-e", "-uc", "exec /opt/db"]]), "/bin/bash /opt/db");
        assert_eq!(needed(&[&["/usr/bin/docker", "-c", "exec /opt/db"]]), "/usr/bin/docker");
    }

    #[test]
    fn a_program_after_other_commands_must_exist_unless_they_may_create_it() {
        assert_eq!(needed(&[&["/opt/prepare"], &["/usr/sbin/db"]]), "/opt/prepare /usr/sbin/db");
        assert_eq!(needed(&[&["/opt/prepare"], &["/opt/db"]]), "/opt/prepare /opt/db?");
        assert_eq!(needed(&[&["/opt/db", "--check"], &["/opt/db"]]), "/opt/db");
        assert_eq!(needed(&[&["/bin/mkdir", "/run/db"], &["/opt/db"]]), "/bin/mkdir /opt/db");
        assert_eq!(
            needed(&[&["/bin/ln", "/opt/2/db", "/usr/sbin/db"], &["/usr/sbin/db"]]),
            "/bin/ln /usr/sbin/db?"
        );
        assert_eq!(
            needed(&[&["/bin/cp", "/opt/db", "/usr/sbin/"], &["/usr/sbin/db"]]),
            "/bin/cp /usr/sbin/db?"
        );
        assert_eq!(
            needed(&[&["-/opt/prepare"], &["-/bin/sh", "-c", "exec /opt/x"], &["/opt/db"]]),
            "/opt/db?"
        );
    }
}
