//! Output of the command line: data to stdout, messages to stderr, and table layout.

use std::{
    io::{self, IsTerminal as _, Write as _},
    process::ExitCode,
};

use serde::Serialize;
use serde_json::{Value, json};
use tasuki_app::{AppError, error::Problem};
use tasuki_config::MOST_SHOWN;
use tasuki_core::internal::bidi::escaped_json;
pub use tasuki_render::table::{Cell, Style, table};
use tasuki_system::sanitise::{harmless, without_terminal_controls};

use super::args::{Color, Options};

pub(crate) const NOTHING_TO_DO: &str = "nothing to do: already in the requested state";

/// Output settings.
#[derive(Clone, Copy, Debug)]
pub struct Output {
    /// JSON instead of tables.
    pub json: bool,
    /// Colours on stdout.
    pub color: bool,
    color_errors: bool,
    idempotent: bool,
}

impl Output {
    /// Resolves `--json` and `--color` for the current terminal.
    #[must_use]
    pub fn new(json: bool, color: Color) -> Self {
        let wanted = |terminal: bool| match color {
            Color::Always => true,
            Color::Never => false,
            Color::Auto => terminal && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty()),
        };
        Self {
            json,
            color: !json && wanted(io::stdout().is_terminal()),
            color_errors: wanted(io::stderr().is_terminal()),
            idempotent: false,
        }
    }

    /// Like [`Output::new`], for commands that change something.
    pub(crate) fn of(options: &Options) -> Self {
        Self { idempotent: options.idempotent, ..Self::new(options.json, options.color) }
    }

    pub(crate) fn is_idempotent(&self) -> bool {
        self.idempotent
    }

    /// Like [`Output::show`], for the result of a change. With `--idempotent` it tells whether there was one.
    pub(crate) fn outcome<T: Serialize>(
        &self,
        changed: bool,
        value: &T,
        human: impl FnOnce(&T) -> String,
    ) -> Result<(), AppError> {
        if !self.idempotent {
            return self.show(value, human);
        }
        self.show(&with_changed(value, changed), |_| match changed {
            true => human(value),
            false => NOTHING_TO_DO.to_owned(),
        })
    }

    /// Prints a value as JSON, or as the text that `human` renders.
    ///
    /// # Errors
    /// When stdout cannot be written.
    pub fn show<T: Serialize>(&self, value: &T, human: impl FnOnce(&T) -> String) -> Result<(), AppError> {
        if self.json {
            let text = serde_json::to_string_pretty(value)
                .map_err(|error| AppError::Failed(format!("cannot print JSON: {error}")))?;
            exactly(&escaped_json(&text))
        } else {
            self.text(&human(value))
        }
    }

    /// As [`Output::show`], but one line: for streams.
    ///
    /// # Errors
    /// When stdout cannot be written.
    pub fn line<T: Serialize>(&self, value: &T, human: impl FnOnce(&T) -> String) -> Result<(), AppError> {
        if self.json {
            let text = serde_json::to_string(value)
                .map_err(|error| AppError::Failed(format!("cannot print JSON: {error}")))?;
            exactly(&escaped_json(&text))
        } else {
            self.text(&human(value))
        }
    }

    /// Prints text and a newline. Terminal control sequences are neutralised, because much of the text is
    /// untrusted.
    ///
    /// # Errors
    /// When stdout cannot be written.
    pub fn text(&self, text: &str) -> Result<(), AppError> {
        exactly(&harmless(text, self.color))
    }

    /// Like [`Output::text`], for the content of a file. Redirected, it keeps its bidirectional controls, because it may be
    /// pushed again.
    pub(crate) fn file(&self, text: &str) -> Result<(), AppError> {
        if io::stdout().is_terminal() {
            self.text(text)
        } else {
            exactly(&without_terminal_controls(text, self.color))
        }
    }

    /// Prints a message to stderr, except with `--json`.
    pub fn say(&self, text: &str) {
        if !self.json {
            eprintln!("{}", harmless(text, self.color_errors));
        }
    }

    /// Prints an error and returns its exit code.
    pub fn fail(&self, error: &AppError) -> ExitCode {
        if self.json {
            eprintln!("{}", escaped_json(&error_json(error).to_string()));
        } else {
            eprintln!("{}", harmless(&error_text(error, self.color_errors), self.color_errors));
        }
        ExitCode::from(error.exit() as u8)
    }
}

/// A result as a JSON object with the key `changed`. A result that is no object goes under `result`.
pub(crate) fn with_changed(value: &impl Serialize, changed: bool) -> Value {
    let mut object = match json!(value) {
        object @ Value::Object(_) => object,
        other => json!({ "result": other }),
    };
    object["changed"] = changed.into();
    object
}

/// Prints text unfiltered, with one final newline.
///
/// # Errors
/// When stdout cannot be written.
pub fn exactly(text: &str) -> Result<(), AppError> {
    let mut out = io::stdout().lock();
    let written = out.write_all(text.trim_end_matches('\n').as_bytes()).and_then(|()| out.write_all(b"\n"));
    match written.and_then(|()| out.flush()) {
        // The reader has closed the pipe (`| head`), which is not an error.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
        other => other.map_err(|error| AppError::File(format!("stdout: {error}"))),
    }
}

fn error_json(error: &AppError) -> Value {
    let mut value = json!({
        "code": error.code(),
        "message": error.to_string(),
        "remedy": error.remedy(),
    });
    if let AppError::Config(problems) = error {
        value["problems"] = json!(problems);
    }
    value
}

/// Renders the first few problems, each followed by an empty line, and the number of the rest.
#[must_use]
pub fn problems_text(problems: &[Problem]) -> String {
    let mut text = String::new();
    for problem in problems.iter().take(MOST_SHOWN) {
        text.push_str(&problem.rendered);
        text.push_str("\n\n");
    }
    match problems.len().saturating_sub(MOST_SHOWN) {
        0 => {}
        more => text.push_str(&format!("… and {more} more, which --json prints\n\n")),
    }
    text
}

/// Renders an error: any configuration problems, then code, message and remedy.
#[must_use]
pub fn error_text(error: &AppError, color: bool) -> String {
    let mut text = String::new();
    if let AppError::Config(problems) = error {
        text.push_str(&problems_text(problems));
    }
    let label = Style::Bad.paint(&format!("error[{}]", error.code()), color);
    text.push_str(&format!("{label}: {error}\n  remedy: {}", error.remedy()));
    text
}
