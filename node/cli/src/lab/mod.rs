//! `tasuki lab`: a test cluster on this machine. It has three servers, each with its guard and its own data
//! directory, on loopback addresses, and a small HTTP service. It needs no privileges: any user may bind
//! loopback addresses, and without cgroups processes are tracked by a mark in their environment.
//!
//! ```text
//!   tasuki lab (up.rs) ──── children: guard kiki, guard lala, guard mimi ── node, programs
//!     │  form.rs      runs init and join, as an operator would
//!     │  service.rs   polls the service; screen.rs shows it
//!     ▲
//!     └─ lab.sock ── tasuki lab kill | start | cut | heal (control.rs, verbs.rs)
//!                      power.rs   kills all processes of a server at once
//!                      links.rs  the file of cut links that a node reads
//! ```
//!
//! The guards and everything below them are the real product. The lab does not restart a server that exited
//! by itself, because that would hide the failure.

mod addresses;
mod control;
mod directory;
mod error;
mod form;
mod links;
mod power;
mod screen;
mod service;
mod state;
mod up;
mod verbs;

use std::{path::Path, process::ExitCode};

use tasuki_app::AppError;

pub use self::error::LabError;
use self::{control::Request, screen::Screen, up::Hints};
use crate::{
    args::{LabArgs, LabVerb, Options},
    output::Output,
};

/// Runs `tasuki lab …`.
pub fn run(options: &Options, arguments: LabArgs) -> ExitCode {
    let out = Output::of(options);
    match perform(out, arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => out.fail(&error),
    }
}

fn perform(out: Output, arguments: LabArgs) -> Result<(), AppError> {
    let LabArgs { dir, keep, verb } = arguments;
    let directory = directory::choose(dir.as_deref())?;
    let ask = |request| verbs::request(&directory, out, &request);
    match verb {
        None | Some(LabVerb::Up) => {
            Ok(up::run(&directory, keep, &mut Screen::new(out), &hints(dir.as_deref()))?)
        }
        Some(LabVerb::Kill { server }) => ask(Request::Kill { server }),
        Some(LabVerb::Start { server }) => ask(Request::Start { server }),
        Some(LabVerb::Cut { server, network }) => ask(Request::Cut { server, network }),
        Some(LabVerb::Heal { server }) => ask(Request::Heal { server }),
        Some(LabVerb::Status) => verbs::status(&directory, out),
        Some(LabVerb::Down) => verbs::down(&directory, out),
    }
}

/// Uses the name by which this program was invoked, because it may not be on the `PATH`.
fn hints(dir: Option<&Path>) -> Hints {
    let program = std::env::args().next().unwrap_or_else(|| "tasuki".to_owned());
    let lab = dir.map_or_else(|| "lab".to_owned(), |dir| format!("lab --dir {}", dir.display()));
    Hints { program, lab }
}
