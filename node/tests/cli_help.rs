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
