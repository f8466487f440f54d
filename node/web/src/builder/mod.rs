//! `/config/build`: a step-by-step configuration editor. The file's text is the only state and is sent with
//! every request, so any server can continue an edit.
//!
//! | file | purpose |
//! |---|---|
//! | `steps.rs` | the steps, in order |
//! | `services.rs` | templates of whole services |
//! | `draft.rs` | applies fields and buttons to the text |
//! | `agents.rs` | fields for the parameters of OCF agents |
//! | `notes.rs` | errors and warnings, by field and line |
//! | `scripts.rs` | script templates and script files |
//! | `form.rs`, `field.rs` | rendering |
//! | `push.rs` | on a cluster: diff, dry run and push |
//! | `standalone.rs` | without a cluster: `tasuki config build` |

mod agents;
mod draft;
mod field;
mod form;
mod notes;
pub mod push;
pub(crate) mod scripts;
mod services;
pub mod standalone;
mod steps;

use axum::{
    body::Body,
    http::{HeaderValue, Response, StatusCode, header},
};

use super::{build_response, static_file};

const STYLE: &str = include_str!("build.css");
const SCRIPT: &str = include_str!("build.js");

/// Enough for the largest configuration that the registry stores.
pub const LARGEST_FORM: usize = 1 << 20;

/// Serves `build.css` or `build.js`.
pub fn asset(name: &str) -> Response<Body> {
    match name {
        "build.css" => static_file("text/css; charset=utf-8", STYLE),
        _ => static_file("text/javascript; charset=utf-8", SCRIPT),
    }
}

/// Serves the text as a download.
fn as_download(text: &str) -> Response<Body> {
    let mut response =
        build_response(StatusCode::OK, "application/toml; charset=utf-8", Body::from(text.to_owned()));
    let name = HeaderValue::from_static("attachment; filename=\"cluster.toml\"");
    response.headers_mut().insert(header::CONTENT_DISPOSITION, name);
    response
}

fn digest(text: &str) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    digest.as_ref().iter().take(8).map(|byte| format!("{byte:02x}")).collect()
}

// Former names.
#[doc(hidden)]
pub use self::{push as deliver, standalone as alone};
