//! Adds servers to, and removes them from, the configuration of a running cluster.

use std::{collections::BTreeMap, net::IpAddr};

use tasuki_core::{
    config::{ClusterConfig, Role, ServerConfig, WEB_GROUP, removal::RemovalBlocker, web_address},
    ids::{NetworkName, ServerName},
};
use toml_edit::DocumentMut;

use crate::{
    parse_unnumbered,
    problem::{Code, ConfigErrors, Problem},
    write::to_toml,
};

/// A server that is about to be added.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewServer {
    /// Its name.
    pub name: String,
    /// Free text.
    pub comment: String,
    /// Its address on each network.
    pub addresses: BTreeMap<NetworkName, IpAddr>,
    /// Its failure domain.
    pub domain: Option<String>,
}

impl NewServer {
    /// Like [`edit_server_add`], with the default fencing device, which only the `text` of `config` has.
    ///
    /// # Errors
    /// The result is invalid.
    pub fn add_to(&self, config: &ClusterConfig, text: &str) -> Result<ClusterConfig, ConfigErrors> {
        let file = text.parse::<DocumentMut>().ok();
        add(config, self, file.as_ref().and_then(|file| file.get("cluster")?.get("fence")?.as_str()))
    }
}

/// Adds a server, with a number above all others and no fencing device.
///
/// # Errors
/// The result is invalid.
pub fn edit_server_add(config: &ClusterConfig, new: &NewServer) -> Result<ClusterConfig, ConfigErrors> {
    add(config, new, None)
}

fn add(config: &ClusterConfig, new: &NewServer, fence: Option<&str>) -> Result<ClusterConfig, ConfigErrors> {
    let source = "server add";
    let name = ServerName::new(new.name.as_str());
    if config.servers.contains_key(&name) {
        let problem =
            Problem::without_location(Code::DuplicateName, source, format!("server {name} already exists"))
                .found(format!("`{name}`"))
                .expected("a unique name")
                .remedy(format!(
                    "choose another name, or replace its machine with `tasuki server replace {name}`"
                ));
        return Err(ConfigErrors::one(problem));
    }
    let server = ServerConfig {
        attributes: Default::default(),
        number: config.next_number(),
        comment: new.comment.clone(),
        addresses: new.addresses.clone(),
        role: Role::Server,
        domain: new.domain.clone(),
        fencing: fence.into_iter().map(|device| vec![device.into()]).collect(),
    };
    let mut edited = config.clone();
    // The web manager's group may run on every server.
    if let Some(web) =
        edited.groups.get_mut(&WEB_GROUP.into()).filter(|web| web_address(WEB_GROUP, web).is_some())
    {
        web.servers.push(name.clone());
    }
    edited.servers.insert(name, server);
    Ok(parse_unnumbered(&to_toml(&edited), source, config)?.config)
}

/// Removes a server and every reference to it.
///
/// # Errors
/// The server is still in use, or the result is invalid.
pub fn edit_server_remove(config: &ClusterConfig, gone: &ServerName) -> Result<ClusterConfig, ConfigErrors> {
    let source = "server remove";
    let edited =
        config.without_server(gone).map_err(|needs| ConfigErrors::one(still_in_use(gone, &needs)))?;
    Ok(parse_unnumbered(&to_toml(&edited), source, config)?.config)
}

fn still_in_use(server: &ServerName, needs: &[RemovalBlocker]) -> Problem {
    let all: Vec<String> = needs.iter().map(ToString::to_string).collect();
    Problem::without_location(Code::StillNeeded, "server remove", format!("server {server} is still in use"))
        .found(all.join("; "))
        .expected("nothing that depends on it")
        .remedy(
            "assign these to other servers or remove them, push the configuration, then remove the server",
        )
}
