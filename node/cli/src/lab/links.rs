//! Cuts and restores a lab server's links, through a file that its node polls.

use std::{fs, io};

use tasuki_files::internal::{AtomicFile, Durability};

use super::{error::LabError, state::Lab};

/// Cuts a server's link to one network, or to all. Earlier cuts remain.
pub(super) fn cut(lab: &Lab, server: &str, network: Option<&str>) -> Result<(), LabError> {
    let mut networks = cut_networks(lab, server);
    let network = network.unwrap_or("*").to_owned();
    if !networks.contains(&network) {
        networks.push(network);
    }
    let text: String = networks.iter().map(|network| format!("* {network}\n")).collect();
    let path = lab.cuts_path(server);
    // The node must not read a partial file.
    AtomicFile::new(&path)
        .via(path.with_extension("cuts.new"))
        .durability(Durability::None)
        .write(text.as_bytes())
        .map_err(LabError::io(format!("writing {}", path.display())))
}

/// Restores all links of a server; returns whether any was cut.
pub(super) fn heal(lab: &Lab, server: &str) -> Result<bool, LabError> {
    let path = lab.cuts_path(server);
    match fs::remove_file(&path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(LabError::io(format!("removing {}", path.display()))(error)),
    }
}

/// The networks on which a server is cut off; `*` is all of them.
pub(super) fn cut_networks(lab: &Lab, server: &str) -> Vec<String> {
    let text = fs::read_to_string(lab.cuts_path(server)).unwrap_or_default();
    text.lines().filter_map(|line| Some(line.strip_prefix("* ")?.to_owned())).collect()
}
