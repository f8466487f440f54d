//! `tasuki manual`: generates the man pages from the same text as `--help`.

use std::{fs, path::Path};

use clap::CommandFactory as _;
use clap_mangen::Man;
use tasuki_app::AppError;

use super::args::CommandLine;

/// The man section for administration commands.
const SECTION: &str = "8";

/// Writes one page per command into a directory.
pub(super) fn perform(dir: &Path) -> Result<(), AppError> {
    let failed = |error| AppError::File(format!("{}: {error}", dir.display()));
    fs::create_dir_all(dir).map_err(failed)?;
    let mut all = CommandLine::command().disable_help_subcommand(true);
    all.build();
    write(all, dir).map_err(failed)
}

fn write(command: clap::Command, dir: &Path) -> std::io::Result<()> {
    for verb in command.get_subcommands().filter(|verb| !verb.is_hide_set()) {
        write(verb.clone(), dir)?;
    }
    // The help text is used unchanged, although it has no final full stops.
    let page = Man::new(command)
        .section(SECTION)
        .source(concat!("Tasuki ", env!("CARGO_PKG_VERSION")))
        .manual("Tasuki");
    let mut text = Vec::new();
    page.render(&mut text)?;
    fs::write(dir.join(page.get_filename()), text)
}
