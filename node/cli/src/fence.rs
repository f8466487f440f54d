//! `tasuki fence list | status | test | now | confirm | lift`

use clap::{Arg, ArgAction, Subcommand};
use serde::Serialize;
use tasuki_app::{
    AppError,
    error::Exit,
    fences::{DeviceView, FencingView},
};
use tasuki_core::ids::{FenceName, Revision, ServerName};
use tasuki_rpc::client::Client;

use super::{
    Context,
    output::{Cell, Style, table},
};
/// `tasuki fence …`
#[derive(Debug, Subcommand)]
pub enum FenceVerb {
    /// List the fencing devices, without their secrets
    List,
    /// Show each server's fencing devices and the state of its last fencing
    Status {
        /// Only this server
        server: Option<String>,
    },
    /// Test that a device responds to the connected server; changes nothing
    Test {
        /// The device
        device: String,
    },
    /// Fence a server now, even if it is responding
    Now {
        /// The server
        server: String,
        /// Confirm that everything on that server is cut off
        #[arg(long)]
        yes: bool,
    },
    /// Confirm manually that a server is off, so that its groups can start elsewhere
    #[command(arg = accept_loss_flag())]
    Confirm {
        /// The server
        server: String,
        /// Confirm that you have verified that it is powered off
        #[arg(long)]
        yes: bool,
    },
    /// Unfence a server manually, so that it can get a lease again
    Lift {
        /// The server
        server: String,
    },
}

/// The id of `--accept-loss`.
pub(crate) const ACCEPT_LOSS: &str = "accept-loss";

fn accept_loss_flag() -> Arg {
    Arg::new(ACCEPT_LOSS)
        .long(ACCEPT_LOSS)
        .action(ArgAction::SetTrue)
        .help("On the last of two servers: continue although the other may have newer data")
}

#[derive(Serialize)]
struct FenceResult {
    server: String,
    revision: Revision,
}

/// The result of a device test.
#[derive(Serialize)]
struct DeviceTestResult {
    device: String,
    answers: bool,
    error: String,
}

pub(super) async fn perform(context: &Context, verb: FenceVerb, accepts_loss: bool) -> Result<(), AppError> {
    let client = context.connect().await?.accepting_loss(accepts_loss);
    let name = |server: &String| ServerName::new(server.as_str());
    let (revision, server, done) = match verb {
        FenceVerb::List => {
            return context.out.show(&client.fence_list().await?, |devices| list(devices, context.out.color));
        }
        FenceVerb::Status { server } => {
            let servers = client.fence_status(server.map(ServerName::new)).await?;
            return context.out.show(&servers, |servers| status(servers, context.out.color));
        }
        FenceVerb::Test { device } => return test(context, &client, device).await,
        FenceVerb::Now { server, yes } => {
            let revision = client.unchecked().fence_now(name(&server), yes).await?;
            (revision, server, "will be fenced; `tasuki fence status` shows the progress")
        }
        FenceVerb::Confirm { server, yes } => {
            let revision = client.fence_confirm(name(&server), yes).await?;
            (revision, server, "is confirmed off: its groups will start elsewhere")
        }
        FenceVerb::Lift { server } => {
            (client.fence_lift(name(&server)).await?, server, "is no longer fenced")
        }
    };
    let changed = FenceResult { server, revision };
    context.show_outcome(&changed, |changed| {
        format!("{} {done} (revision {})", changed.server, changed.revision)
    })
}

async fn test(context: &Context, client: &Client, device: String) -> Result<(), AppError> {
    let Some(error) = client.fence_test(FenceName::new(device.as_str())).await? else {
        let tested = DeviceTestResult { device, answers: true, error: String::new() };
        return context.out.show(&tested, |tested| format!("{} answers", tested.device));
    };
    Err(AppError::Coded {
        code: "TSK-1736".to_owned(),
        message: format!("fencing device {device} failed its test: {error}"),
        remedy: "correct its [[fence]], or its program on this server".into(),
        exit: Exit::Failed,
    })
}

/// Renders one row per device.
#[must_use]
pub fn list(devices: &[DeviceView], color: bool) -> String {
    if devices.is_empty() {
        return "no fencing devices are configured".to_owned();
    }
    let rows: Vec<Vec<Cell>> = devices
        .iter()
        .map(|device| {
            let servers = device.servers.iter().map(|server| server.as_str()).collect::<Vec<_>>().join(" ");
            vec![
                device.name.as_str().into(),
                device.kind.as_str().into(),
                if device.proves_off { "yes" } else { "no" }.into(),
                servers.into(),
                device.what.as_str().into(),
                device.comment.as_str().into(),
            ]
        })
        .collect();
    table(&["DEVICE", "KIND", "PROVES OFF", "FENCES", "VIA", "COMMENT"], &rows, color)
}

/// Renders one row per server, followed by the recorded fencing attempts.
#[must_use]
pub fn status(servers: &[FencingView], color: bool) -> String {
    let join_names = |names: &[tasuki_core::ids::FenceName], between: &str| {
        names.iter().map(|name| name.as_str()).collect::<Vec<_>>().join(between)
    };
    let rows: Vec<Vec<Cell>> = servers
        .iter()
        .map(|server| {
            let levels: Vec<String> = server.levels.iter().map(|level| join_names(level, "+")).collect();
            let (state, style) = match server.state.as_str() {
                "none" => ("-".to_owned(), Style::Plain),
                "confirmed" if server.by.is_empty() => ("confirmed by an operator".to_owned(), Style::Warn),
                "confirmed" => (format!("confirmed by {}", join_names(&server.by, "+")), Style::Warn),
                "lifted" => ("lifted".to_owned(), Style::Plain),
                other => (other.to_owned(), Style::Bad),
            };
            vec![
                server.server.as_str().into(),
                if levels.is_empty() { "-".to_owned() } else { levels.join(", then ") }.into(),
                Cell::new(state, style),
                server.because.as_str().into(),
            ]
        })
        .collect();
    let mut text = table(&["SERVER", "DEVICES", "FENCING", "REASON"], &rows, color);
    for server in servers.iter().filter(|server| !server.tries.is_empty()) {
        text += &format!("\nattempts for {}:\n", server.server);
        for one in &server.tries {
            let outcome = one.error.as_deref().unwrap_or("confirmed");
            text += &format!("  {}  {}: {outcome}\n", one.at, one.device);
        }
    }
    text
}
