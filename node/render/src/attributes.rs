//! The attributes of servers.

use tasuki_app::status::ServerStatus;

use crate::table::{Cell, table};

/// A table with a row for each attribute of each server, after a blank line; empty if there are none.
#[must_use]
pub fn attributes(servers: &[ServerStatus], color: bool) -> String {
    let mut rows: Vec<Vec<Cell>> = Vec::new();
    for server in servers {
        for (name, value) in &server.attributes {
            rows.push(vec![server.name.as_str().into(), name.as_str().into(), value.as_str().into()]);
        }
    }
    if rows.is_empty() {
        return String::new();
    }
    format!("\n{}", table(&["SERVER", "ATTRIBUTE", "VALUE"], &rows, color))
}
