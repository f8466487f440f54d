//! Detects commands that start a program through another service manager. Such a program is not Tasuki's
//! child and runs in another cgroup, so an isolated server could not stop it (`docs/errors/TSK-1027.md`).

/// A command that starts a program through another service manager.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handover {
    /// The relevant words, such as `systemctl start`.
    pub command: String,
    /// The other service manager.
    pub to: &'static str,
}

/// The subcommands that start a service in most service managers.
const START_SUBCOMMANDS: &[&str] = &["start", "restart", "force-restart", "condrestart", "try-restart"];

/// Clients of service managers: the program, its subcommands that start something, and the manager's name.
const SERVICE_MANAGERS: &[(&str, &[&str], &str)] = &[
    ("systemctl", &["start", "restart", "try-restart", "reload-or-restart", "isolate", "enable"], "systemd"),
    ("systemd-run", &[], "systemd"),
    ("service", START_SUBCOMMANDS, "the init system"),
    ("rc-service", START_SUBCOMMANDS, "the init system"),
    ("invoke-rc.d", START_SUBCOMMANDS, "the init system"),
    ("initctl", START_SUBCOMMANDS, "the init system"),
    ("pg_ctlcluster", START_SUBCOMMANDS, "systemd"),
    ("supervisorctl", &["start", "restart", "update", "add"], "supervisord"),
    ("sv", &["start", "restart", "up"], "runit"),
    ("docker", &["run", "start", "restart", "up"], "the container engine"),
    ("docker-compose", &["run", "start", "restart", "up"], "the container engine"),
    ("nerdctl", &["run", "start", "restart", "up"], "the container engine"),
    ("podman", &["run", "start", "restart", "up"], "the container engine"),
    ("podman-compose", &["run", "start", "restart", "up"], "the container engine"),
    ("virsh", &["start", "create", "restore"], "libvirt"),
    ("machinectl", &["start"], "systemd"),
];

/// Subcommands that start nothing, whatever follows them.
const NON_STARTING_SUBCOMMANDS: &[&str] = &[
    "build", "cp", "down", "exec", "inspect", "kill", "load", "logs", "network", "ps", "pull", "reload",
    "rm", "status", "stop", "volume", "wait",
];

/// Options that keep the program in the caller's cgroup.
const KEEP_CGROUP_OPTIONS: &[&str] = &["--skip-systemctl-redirect", "--cgroups=split", "--cgroups=disabled"];

/// Programs that run another program: their short options that take a value, and the number of arguments
/// before the wrapped program.
const WRAPPERS: &[(&str, &str, usize)] = &[
    ("sudo", "ugpCDhrtTR", 0),
    ("doas", "uC", 0),
    ("env", "uC", 0),
    ("runuser", "ugG", 0),
    ("nice", "n", 0),
    ("ionice", "cn", 0),
    ("nohup", "", 0),
    ("setsid", "", 0),
    ("timeout", "ks", 1),
    ("chrt", "", 1),
    ("stdbuf", "ioe", 0),
    ("exec", "a", 0),
    ("command", "", 0),
    ("time", "fo", 0),
];

/// Programs that take a script after `-c`.
const SHELLS: &[&str] = &["sh", "bash", "dash", "ash", "ksh", "zsh", "su", "runuser"];

/// Shell keywords that can precede a command.
const COMMAND_PREFIX_KEYWORDS: &[&str] = &["if", "then", "else", "elif", "while", "until", "do", "!", "{"];

/// Detects a handover from the command's words, also inside `sh -c '…'` and after wrappers such as `sudo` and
/// `env`. Reports only certain cases.
#[must_use]
pub fn hands_over(command: &[String]) -> Option<Handover> {
    let argv: Vec<&str> = command.iter().map(String::as_str).collect();
    find_handover(&argv)
}

fn find_handover(argv: &[&str]) -> Option<Handover> {
    let (program, arguments) = argv.split_first()?;
    if COMMAND_PREFIX_KEYWORDS.contains(program) || is_assignment(program) {
        return find_handover(arguments);
    }
    let name = program.rsplit('/').next().unwrap_or_default();
    if SHELLS.contains(&name)
        && let Some(script) = script_argument(arguments)
    {
        return split_commands(script).iter().find_map(|command| hands_over(command));
    }
    if let Some((_, valued, positions)) = WRAPPERS.iter().find(|(wrapper, ..)| *wrapper == name) {
        return find_handover(skip_options(arguments, valued).get(*positions..)?);
    }
    let is_script =
        program.contains("/init.d/") && arguments.first().is_some_and(|arg| START_SUBCOMMANDS.contains(arg));
    if is_script {
        let command = format!("{program} {}", arguments[0]);
        return Some(Handover { command, to: "the init system" });
    }
    let (_, begins, to) = SERVICE_MANAGERS.iter().find(|(manager, ..)| *manager == name)?;
    let keeps_cgroup = |option: &str| KEEP_CGROUP_OPTIONS.contains(&option);
    if arguments.iter().any(|arg| keeps_cgroup(arg))
        || arguments.windows(2).any(|pair| keeps_cgroup(&pair.join("=")))
    {
        return None;
    }
    let found = arguments
        .iter()
        .take_while(|arg| !NON_STARTING_SUBCOMMANDS.contains(arg))
        .find(|arg| begins.contains(arg) && (**arg != "enable" || arguments.contains(&"--now")));
    match found {
        Some(arg) => Some(Handover { command: format!("{name} {arg}"), to }),
        None => begins.is_empty().then(|| Handover { command: name.to_owned(), to }),
    }
}

fn is_assignment(word: &str) -> bool {
    let name = word.split_once('=').map(|(name, _)| name);
    name.is_some_and(|name| {
        !name.is_empty() && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
    })
}

/// The argument of `-c`, which may be combined with other options.
fn script_argument<'a>(arguments: &[&'a str]) -> Option<&'a str> {
    let given = |arg: &str| arg.starts_with('-') && !arg.starts_with("--") && arg.ends_with('c');
    let at = arguments.iter().position(|arg| given(arg) || *arg == "--command")?;
    arguments.get(at + 1).copied()
}

fn skip_options<'a, 'b>(mut arguments: &'a [&'b str], valued: &str) -> &'a [&'b str] {
    while let Some(option) = arguments.first().filter(|option| option.starts_with('-')) {
        let has_value =
            !option.starts_with("--") && option.len() == 2 && option.ends_with(|last| valued.contains(last));
        arguments = arguments.get(1 + usize::from(has_value)..).unwrap_or_default();
        if *option == "--" {
            break;
        }
    }
    arguments
}

/// Splits a script into simple commands, including those in `$(…)`.
fn split_commands(script: &str) -> Vec<Vec<String>> {
    let mut commands = vec![Vec::new()];
    let (mut word, mut begun, mut quote) = (String::new(), false, None);
    let mut letters = script.chars().peekable();
    while let Some(letter) = letters.next() {
        match (quote, letter) {
            (Some(open), _) if letter == open => quote = None,
            (Some('"') | None, '\\') => word.extend(letters.next()),
            (Some(_), _) => word.push(letter),
            (None, '\'' | '"') => (quote, begun) = (Some(letter), true),
            (None, '#') if !begun => while letters.next_if(|letter| *letter != '\n').is_some() {},
            (None, ' ' | '\t' | '\n' | ';' | '&' | '|' | '(' | ')' | '`') => {
                let ended = std::mem::take(&mut word);
                if begun && let Some(command) = commands.last_mut() {
                    command.push(ended);
                }
                begun = false;
                if !matches!(letter, ' ' | '\t') {
                    commands.push(Vec::new());
                }
            }
            (None, _) => (begun, _) = (true, word.push(letter)),
        }
    }
    if begun && let Some(command) = commands.last_mut() {
        command.push(word);
    }
    commands.retain(|command| !command.is_empty());
    commands
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn found(line: &str) -> Option<String> {
        hands_over(&shell_words::split(line).unwrap()).map(|handover| handover.command)
    }

    #[test]
    fn a_handover_in_a_script_is_named() {
        for (line, named) in [
            ("systemctl start mysqld", "systemctl start"),
            ("/usr/bin/systemctl --no-block restart mysqld", "systemctl restart"),
            ("systemctl enable --now mysqld", "systemctl enable"),
            ("service mysqld start", "service start"),
            ("/etc/init.d/mysql start", "/etc/init.d/mysql start"),
            ("rc-service mysql start", "rc-service start"),
            ("pg_ctlcluster 15 main start", "pg_ctlcluster start"),
            ("supervisorctl start app", "supervisorctl start"),
            ("initctl start app", "initctl start"),
            ("docker run -d --name db postgres", "docker run"),
            ("docker -H unix:///x start db", "docker start"),
            ("docker compose -f /srv/app.yml up -d", "docker up"),
            ("podman start db", "podman start"),
            ("systemd-run --unit=x /bin/app", "systemd-run"),
            ("sudo -u root systemctl start mysqld", "systemctl start"),
            ("env -i PATH=/bin systemctl start mysqld", "systemctl start"),
            ("nohup timeout -k 5 60 systemctl start mysqld", "systemctl start"),
            ("sh -c 'systemctl start mysqld'", "systemctl start"),
            ("bash -lc 'mkdir -p /run/x && LANG=C sudo systemctl start mysqld || exit 1'", "systemctl start"),
            ("su - root -c \"if true; then service mysqld start; fi\"", "service start"),
            ("sh -c 'sh -c \"systemctl start mysqld\"'", "systemctl start"),
            ("sh -c 'echo $(systemctl start mysqld)'", "systemctl start"),
        ] {
            assert_eq!(found(line).as_deref(), Some(named), "{line}");
        }
    }

    #[test]
    fn handover_lookalikes_are_accepted() {
        for line in [
            "/usr/sbin/mysqld --user=mysql",
            "systemctl reload nginx",
            "systemctl stop mysqld",
            "systemctl enable mysqld",
            "systemctl is-active mysqld",
            "service mysqld status",
            "docker exec db start",
            "docker stop db",
            "podman run --cgroups=split --name db postgres",
            "podman run --cgroups split --name db postgres",
            "pg_ctlcluster --skip-systemctl-redirect 15 main start",
            "/usr/local/bin/service-app start",
            "/opt/app/bin/ctl start",
            "sh -c 'echo systemctl start mysqld'",
            "sh -c \"echo 'x; systemctl start mysqld'\"",
            "sh -c 'exec app # systemctl start mysqld'",
            "sh /srv/start.sh systemctl start",
            "env",
            "sh -c",
            "sudo -u",
            "timeout 5",
        ] {
            assert_eq!(found(line), None, "{line}");
        }
    }
}
