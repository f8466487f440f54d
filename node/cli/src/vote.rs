//! `tasuki vote list | check | add | remove | replace`

use std::path::{Path, PathBuf};

use clap::Subcommand;
use tasuki_app::{AppError, votes::VoteView};

use super::{
    Context,
    args::EditOptions,
    config::show_push,
    output::{Cell, Style, table},
};
/// `tasuki vote …`
#[derive(Debug, Subcommand)]
pub enum VoteVerb {
    /// List the voting files as the connected server sees them
    #[command(visible_alias = "status")]
    List,
    /// Check the voting files from every server, and show their heartbeat blocks
    Check,
    /// Initialise voting files and add them to the configuration
    Add {
        /// Devices or files, at the same path on every server
        #[arg(required = true)]
        files: Vec<PathBuf>,
        /// Overwrite existing data, even another cluster's voting file
        #[arg(long)]
        force: bool,
        /// Dry-run option.
        #[command(flatten)]
        edit: EditOptions,
    },
    /// Remove voting files from the configuration
    Remove {
        /// Voting files
        #[arg(required = true)]
        files: Vec<PathBuf>,
        /// Proceed even if this leaves two servers without a tie-break
        #[arg(long)]
        yes: bool,
        /// Dry-run option.
        #[command(flatten)]
        edit: EditOptions,
    },
    /// Replace a voting file with another
    Replace {
        /// The voting file to remove
        old: PathBuf,
        /// The new voting file
        new: PathBuf,
        /// Overwrite existing data, even another cluster's voting file
        #[arg(long)]
        force: bool,
        /// Dry-run option.
        #[command(flatten)]
        edit: EditOptions,
    },
}

pub(super) async fn perform(context: &Context, verb: VoteVerb) -> Result<(), AppError> {
    let client = context.connect().await?;
    let push = match verb {
        VoteVerb::List => {
            return context.out.show(&client.vote_list().await?, |files| list(files, context.out.color));
        }
        VoteVerb::Check => {
            return context.out.show(&client.vote_check().await?, |files| check(files, context.out.color));
        }
        VoteVerb::Add { files, force, edit } => {
            client.unchecked().vote_add(absolute_paths(&files), force, edit.dry_run).await?
        }
        VoteVerb::Remove { files, yes, edit } => {
            client.unchecked().vote_remove(absolute_paths(&files), yes, edit.dry_run).await?
        }
        VoteVerb::Replace { old, new, force, edit } => {
            client
                .unchecked()
                .vote_replace(absolute_path(&old), absolute_path(&new), force, edit.dry_run)
                .await?
        }
    };
    show_push(context, &push)
}

/// Resolves a relative path against the current directory.
fn absolute_path(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

fn absolute_paths(paths: &[PathBuf]) -> Vec<PathBuf> {
    paths.iter().map(|path| absolute_path(path)).collect()
}

fn state_cell(file: &VoteView) -> Cell {
    match (file.online, file.lost) {
        (true, _) => Cell::new("ONLINE", Style::Good),
        (false, true) => Cell::new("LOST", Style::Bad),
        (false, false) => Cell::new("OFFLINE", Style::Bad),
    }
}

fn format_latency(file: &VoteView) -> String {
    if file.online { format!("{:.1} ms", Millis(file.latency_micros).value()) } else { "-".to_owned() }
}

struct Millis(u64);

impl Millis {
    fn value(&self) -> f64 {
        std::time::Duration::from_micros(self.0).as_secs_f64() * 1000.0
    }
}

fn format_last_access(file: &VoteView) -> String {
    file.last_millis.map_or_else(|| "never".to_owned(), |millis| format!("{millis} ms ago"))
}

/// Renders one row per voting file, as one server sees it.
#[must_use]
pub fn list(files: &[VoteView], color: bool) -> String {
    let rows: Vec<Vec<Cell>> = files
        .iter()
        .map(|file| {
            vec![
                file.number.to_string().into(),
                state_cell(file),
                file.id.as_str().into(),
                file.path.display().to_string().into(),
                format_latency(file).into(),
                format_last_access(file).into(),
                file.problem.as_str().into(),
            ]
        })
        .collect();
    let heading = ["#", "STATE", "FILE ID", "PATH", "LATENCY", "LAST I/O", "PROBLEM"];
    table(&heading, &rows, color)
}

/// Renders one row per voting file and server.
#[must_use]
pub fn check(files: &[VoteView], color: bool) -> String {
    let blocks = |file: &VoteView| {
        let blocks = file.blocks.iter();
        let each = blocks.map(|b| format!("{}:{}/{}", b.server, b.incarnation.0, b.sequence));
        each.collect::<Vec<_>>().join(" ")
    };
    let rows: Vec<Vec<Cell>> = files
        .iter()
        .map(|file| {
            vec![
                file.server.as_ref().map(|server| server.to_string()).unwrap_or_default().into(),
                file.number.to_string().into(),
                state_cell(file),
                file.id.as_str().into(),
                file.path.display().to_string().into(),
                format_latency(file).into(),
                format_last_access(file).into(),
                blocks(file).into(),
                file.problem.as_str().into(),
            ]
        })
        .collect();
    let heading = ["SERVER", "#", "STATE", "FILE ID", "PATH", "LATENCY", "LAST I/O", "BLOCKS", "PROBLEM"];
    table(&heading, &rows, color)
}
