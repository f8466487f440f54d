//! `clpcfctrl`.

use std::{
    fs::OpenOptions,
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use tasuki_app::{
    AppError,
    config::{Push, PushResult, ServerPush},
    input,
};
use tasuki_core::config::{ClusterConfig, HeartbeatPath, ServerConfig};

use super::{parser::CommandSpec, unsupported};
use crate::{Context, config};

const DELIVER: CommandSpec = CommandSpec {
    command: "clpcfctrl",
    flags: &["--push", "--pull", "-l", "-w", "-x=", "--force"],
    instead: &[
        ("--nocheck", "omit it: every server always validates a configuration"),
        ("-p", "omit it: the port is in the configuration"),
        ("--dpush", "`tasuki config push FILE` applies a configuration file"),
        ("--compat", "`tasuki config check FILE` validates a configuration file"),
    ],
};
/// The accepted file names in the `-x` directory.
const CONFIG_FILE_NAMES: [&str; 3] = ["clp.conf", "clf.conf", "cluster.toml"];

pub(super) async fn perform(context: &Context, args: &[String]) -> Result<(), AppError> {
    let given = DELIVER.read_options(args)?;
    let verb = given.one_of("clpcfctrl", &["--push", "--pull"])?;
    let Some(dir) = given.value("-x").map(Path::new) else {
        return Err(unsupported(
            &format!("clpcfctrl {verb} without -x"),
            "floppy disks are not supported: name the file's directory with -x DIR",
        ));
    };
    if verb == "--pull" {
        return pull(context, &dir.join(CONFIG_FILE_NAMES[0]), given.has("--force")).await;
    }
    let file = find_config_file(dir)?;
    let loaded = config::load_for_node(context, &file).await?;
    // Like the original command, this never prompts.
    let push = config::push_file(context, &file, false, true).await?;
    context.out.show(&push, |push| render_push(&loaded.config, push))
}

fn find_config_file(dir: &Path) -> Result<PathBuf, AppError> {
    let found = CONFIG_FILE_NAMES.iter().map(|name| dir.join(name)).find(|file| file.is_file());
    let file = found.ok_or_else(|| {
        AppError::File(format!("{} has no {}", dir.display(), CONFIG_FILE_NAMES.join(", no ")))
    })?;
    let text = input::read(&file, input::MAX_CONFIG_MIB)
        .map_err(|error| AppError::File(format!("{}: {error}", file.display())))?;
    let begins = text.iter().find(|byte| !byte.is_ascii_whitespace() && !matches!(byte, 0xef | 0xbb | 0xbf));
    if begins == Some(&b'<') {
        return Err(unsupported(
            &format!("{} (the XML of CLUSTERPRO)", file.display()),
            "write it as docs/migrate/from-clusterpro.md shows; nothing was changed",
        ));
    }
    Ok(file)
}

fn render_push(config: &ClusterConfig, push: &Push) -> String {
    let line = |to: &ServerPush| {
        let server = config.servers.get(&to.server);
        let address =
            server.and_then(|server| address(config, server)).unwrap_or_else(|| to.server.to_string());
        match to.result {
            PushResult::Applied | PushResult::Checked => {
                format!("file delivery to server {address} success.")
            }
            _ => format!("file delivery to server {address} later: {}", to.detail),
        }
    };
    let lines: Vec<String> = push.servers.iter().map(line).collect();
    format!("\n{}\n\nsuccess.(code:0)", lines.join("\n"))
}

/// The address on the network of the first heartbeat.
fn address(config: &ClusterConfig, server: &ServerConfig) -> Option<String> {
    let first = config.settings.heartbeats.iter().find_map(|heartbeat| match heartbeat {
        HeartbeatPath::Lan { network } => server.addresses.get(network),
        _ => None,
    });
    first.or(server.addresses.values().next()).map(ToString::to_string)
}

async fn pull(context: &Context, file: &Path, over: bool) -> Result<(), AppError> {
    let text = context.connect().await?.config_show().await?.text;
    let mut how = OpenOptions::new();
    how.write(true).create(over).truncate(over).create_new(!over).mode(0o600);
    let written = how.open(file).and_then(|mut open| open.write_all(text.as_bytes()));
    written.map_err(|error| AppError::File(format!("{}: {error}", file.display())))?;
    context.out.show(&file, |file| format!("{} is the configuration\n\nsuccess.(code:0)", file.display()))
}
