//! Completes the command line of `tasuki group add` from the recipe, the cluster and this server.

use std::path::{Component, Path, PathBuf};

use tasuki_app::AppError;
use tasuki_config::internal::recipes::{Data, Disk, Recipe, Runs, Values};
use tasuki_core::{
    config::ClusterConfig,
    ids::ServerName,
    internal::takeover::{DataMove, Takeover},
};
use tasuki_rpc::client::Client;

use super::{AddArgs, survey};
use crate::{Context, config};

pub(super) struct Request {
    pub recipe: &'static Recipe,
    pub takeover: Takeover,
    pub values: Values,
    /// This server first.
    pub servers: Vec<ServerName>,
}

impl Request {
    pub async fn complete(context: &Context, client: &Client, arguments: &AddArgs) -> Result<Self, AppError> {
        let recipe = Recipe::named(&arguments.recipe).ok_or_else(|| invalid("there is no such recipe"))?;
        let (config, _) = config::current(client).await?;
        let here = client.cluster_status().await?.seen_from;
        let disk = data_move(context, recipe, arguments)?;
        let servers = servers(&config, &here, &arguments.standby, disk.is_some())?;
        let port = arguments.port.or(recipe.port).ok_or_else(|| invalid("this recipe needs --port"))?;
        let unit = unit(recipe, arguments)?;
        let (group, address) = (arguments.group.clone(), arguments.virtual_ip);
        let networks = &config.settings.networks;
        let public = networks.iter().find(|(_, network)| network.contains(address));
        // The replication avoids the clients' network if there is another.
        let other = networks.iter().find(|(_, network)| !network.contains(address)).or(public);
        let text = |path: &Path| path.display().to_string();
        let values = Values {
            group: group.clone(),
            servers: servers.iter().map(ToString::to_string).collect(),
            address: address.to_string(),
            port: port.to_string(),
            unit: unit.clone(),
            clients: public.map(|(_, it)| format!("{}/{}", it.subnet, it.prefix)).unwrap_or_default(),
            bindir: text(&survey::postgresql_programs()),
            network: other.map(|(name, _)| name.to_string()).unwrap_or_default(),
            disk: disk.as_ref().map(|disk| Disk {
                data: text(&disk.data_area),
                metadata: text(&disk.metadata_area),
                directory: text(&disk.directory),
                is_prepared: arguments.print,
            }),
        };
        let takeover = Takeover {
            group: group.as_str().into(),
            server: here,
            unit,
            address,
            port,
            disk,
            is_container: recipe.name == "container",
        };
        Ok(Self { recipe, takeover, values, servers })
    }

    pub fn sections_by_hand(&self) -> String {
        let Takeover { server, disk, .. } = &self.takeover;
        let reminder = disk.as_ref().map(|_| {
            format!(
                "# First put the data on {server}'s data area, as docs/services/recipes.md shows.\n\
                 # The other server's data area is overwritten.\n"
            )
        });
        reminder.unwrap_or_default() + &self.recipe.sections(&self.values)
    }
}

fn unit(recipe: &Recipe, arguments: &AddArgs) -> Result<String, AppError> {
    let Runs::Unit(names) = recipe.runs else {
        return match arguments.print {
            true => Ok(String::new()),
            false => Err(invalid(&format!(
                "{} is not one systemd unit, so it cannot be taken over; add --print, and follow docs/services/recipes.md",
                recipe.title
            ))),
        };
    };
    match &arguments.unit {
        Some(unit) => Ok(survey::canonical_name(format!("{}.service", unit.trim_end_matches(".service")))),
        None => survey::find_unit(names).ok_or_else(|| match names {
            [] => invalid("this recipe needs --unit"),
            _ => invalid(&format!(
                "not exactly one unit {} is running here; name yours with --unit",
                names.join(" or ")
            )),
        }),
    }
}

fn data_move(context: &Context, recipe: &Recipe, arguments: &AddArgs) -> Result<Option<DataMove>, AppError> {
    let Some(data_area) = &arguments.data_area else {
        return match recipe.data {
            Data::Optional => Ok(None),
            _ => Err(invalid("this recipe needs --data-area: a blank drive or partition on both servers")),
        };
    };
    let directory = match (&arguments.directory, recipe.data) {
        _ if recipe.runs == Runs::Replicated => return Err(invalid("this recipe needs no mirrored disk")),
        (Some(directory), _) => directory.as_path(),
        (None, Data::Database(directory)) => Path::new(directory),
        (None, _) => return Err(invalid("name the directory with the service's data with --directory")),
    };
    let own_file = context.options.data.join(format!("{}-disk.metadata", arguments.group));
    Ok(Some(DataMove {
        directory: plain(directory)?,
        data_area: plain(data_area)?,
        metadata_area: plain(arguments.metadata_area.as_ref().unwrap_or(&own_file))?,
        is_database: matches!(recipe.data, Data::Database(_)),
    }))
}

/// An absolute path without `..` or a final slash, which can be compared with others and written as TOML.
fn plain(path: &Path) -> Result<PathBuf, AppError> {
    let is_plain = path.is_absolute()
        && path.parent().is_some()
        && path.components().all(|part| part != Component::ParentDir);
    match is_plain && path.to_str().is_some() {
        true => Ok(path.components().collect()),
        false => Err(invalid(&format!(
            "{} must be an absolute path below /, in UTF-8 and without `..`",
            path.display()
        ))),
    }
}

fn servers(
    config: &ClusterConfig,
    here: &ServerName,
    standbys: &[String],
    has_disk: bool,
) -> Result<Vec<ServerName>, AppError> {
    let mut others: Vec<ServerName> = match standbys {
        [] => config.runners().into_iter().map(|(name, _)| name.clone()).collect(),
        named => named.iter().map(|name| name.as_str().into()).collect(),
    };
    others.retain(|server| server != here);
    if others.is_empty() {
        return Err(invalid("the group needs a second server; add one to the cluster, or correct --standby"));
    }
    if has_disk && others.len() > 1 {
        return Err(invalid(
            "this command puts a mirrored disk on two servers; name the other one with --standby, and add a third later",
        ));
    }
    Ok([vec![here.clone()], others].concat())
}

fn invalid(why: &str) -> AppError {
    AppError::Invalid(why.to_owned())
}
