//! Golden text of the whole command-line help, so that every change shows in review.

use clap::{Command, CommandFactory as _};
use tasuki_cli::args::CommandLine;

use crate::support;

#[test]
fn help_of_every_command() {
    let mut root = CommandLine::command().term_width(100);
    root.build();
    walk(&mut root, "tasuki");
}

fn walk(command: &mut Command, path: &str) {
    let text = command.render_long_help().to_string();
    assert!(text.is_ascii(), "`man` does not show this everywhere: {text}");
    let text: Vec<&str> = text.lines().map(str::trim_end).collect();
    support::golden(&format!("help/{}.txt", path.replace(' ', "-")), &(text.join("\n") + "\n"));
    for verb in command.get_subcommands_mut().filter(|verb| !verb.is_hide_set()) {
        let path = format!("{path} {}", verb.get_name());
        walk(verb, &path);
    }
}

#[test]
fn the_overview_lists_every_command_once() {
    let mut root = CommandLine::command();
    let help = root.render_help().to_string();
    let rows = help.lines().take_while(|line| *line != "Options:");
    let names = rows.filter_map(|row| row.strip_prefix("  ")?.split(' ').next());
    let mut listed: Vec<&str> = names.filter(|name| !name.is_empty()).collect();
    let visible = root.get_subcommands().filter(|command| !command.is_hide_set());
    let mut all: Vec<&str> = visible.map(Command::get_name).collect();
    listed.sort_unstable();
    all.sort_unstable();
    assert_eq!(listed, all, "see TASKS in node/cli/src/args/overview.rs");
}
