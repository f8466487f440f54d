//! The list of commands in `tasuki --help`. clap has only one heading for subcommands, so a template lists them.

use std::fmt::Write as _;

use clap::Command;

/// A heading and its commands.
type Task = (&'static str, &'static [&'static str]);

pub(super) const TASKS: &[Task] = &[
    (
        "Daily operation",
        &[
            "status", "check", "group", "resource", "mirror", "server", "config", "incident", "alert",
            "explain", "plan", "history",
        ],
    ),
    ("Setup", &["lab", "cluster", "single", "import", "type", "pool", "completion", "manual"]),
    ("Databases and backups", &["postgresql", "registry"]),
    ("Quorum and fencing", &["fence", "witness", "vote"]),
    ("Monitoring and diagnosis", &["monitor", "event", "drill", "log", "replay", "stack", "profile"]),
    ("Access", &["web", "keys"]),
    ("Coordination of programs", &["lock", "crew"]),
    ("Compatibility", &["watch-database", "faces"]),
];

/// clap does not wrap a template, so the list fits the usual terminal.
const LINE_COLUMNS: usize = 80;
const NAME_COLUMNS: usize = 15;

pub(super) trait GroupedHelp {
    fn group_commands(self, tasks: &[Task]) -> Self;
}

impl GroupedHelp for Command {
    fn group_commands(self, tasks: &[Task]) -> Self {
        let (header, literal) = (*self.get_styles().get_header(), *self.get_styles().get_literal());
        let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
        for (heading, names) in tasks {
            let _ = writeln!(text, "\n{header}{heading}:{header:#}");
            for command in names.iter().filter_map(|name| self.find_subcommand(name)) {
                let name = command.get_name();
                let _ = writeln!(text, "  {literal}{name:NAME_COLUMNS$}{literal:#}{}", summary(command));
            }
        }
        self.help_template(format!("{text}\n{header}Options:{header:#}\n{{options}}{{after-help}}"))
    }
}

/// The description and aliases, wrapped for the second column.
fn summary(command: &Command) -> String {
    let mut about = command.get_about().map(ToString::to_string).unwrap_or_default();
    about.extend(command.get_visible_aliases().map(|alias| format!(" [alias: {alias}]")));
    let indent = 2 + NAME_COLUMNS;
    let mut lines: Vec<String> = Vec::new();
    for word in about.split_whitespace() {
        match lines.last_mut().filter(|line| indent + line.len() + word.len() < LINE_COLUMNS) {
            Some(line) => line.extend([" ", word]),
            None => lines.push(format!(" {word}")),
        }
    }
    lines.join(&format!("\n{:indent$}", ""))
}
