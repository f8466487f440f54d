//! Fast consistency checks of the sources, the documents and the registry format.

#![allow(clippy::unwrap_used)]

mod error_pages;
mod imports;
mod manual;
mod nothing_left_out;
mod procedures;
mod promises;
mod public_paths;
mod registry_names;
mod safety_rules;
mod script_templates;
mod workspace;
mod workspace_edges;
