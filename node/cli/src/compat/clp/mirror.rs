//! `clpmdstat` and `clpmdctrl`.

use std::{process::ExitCode, time::Duration};

use tasuki_app::{
    AppError,
    mirrors::{CopyStatus, VolumeStatus},
};
use tasuki_core::{ids::VolumeName, mirror::Colour};

use super::{
    parser::{CommandSpec, ParsedArgs},
    unsupported,
};
use crate::{
    Context,
    args::WaitOptions,
    mirror::{self, MirrorVerb},
};

const STATUS: CommandSpec = CommandSpec {
    command: "clpmdstat",
    flags: &["-l|--list", "-m|--mirror=", "-d|--detail="],
    instead: &[
        ("-c", "`tasuki mirror detail DISK` shows its areas"),
        ("--connect", "`tasuki mirror detail DISK` shows its areas"),
        ("-a", "`tasuki mirror detail DISK` shows the primary"),
        ("--active", "`tasuki mirror detail DISK` shows the primary"),
        ("-p", "`tasuki mirror detail DISK` shows all available statistics"),
        ("--perf", "`tasuki mirror detail DISK` shows all available statistics"),
    ],
};
const CONTROL: CommandSpec = CommandSpec {
    command: "clpmdctrl",
    flags: &[
        "-r|--recovery=",
        "-f|--force=",
        "-b|--break=",
        "--resize=",
        "--rwait|-w=",
        "-timeout=",
        "-rcancel",
    ],
    instead: &[
        ("-a", USE_GROUP_HINT),
        ("--active", USE_GROUP_HINT),
        ("-d", USE_GROUP_HINT),
        ("--deactive", USE_GROUP_HINT),
        ("-nomount", USE_GROUP_HINT),
        ("--sync", "omit it: a write is acknowledged when every up-to-date replica has it"),
        ("--nosync", "omit it: a write is acknowledged when every up-to-date replica has it"),
        ("--getreplace", "`tasuki mirror detail DISK` shows whether a replica is new"),
        ("--mdcswitch", "the networks of mirrors are in the configuration: `use = \"mirror\"`"),
        ("--compress", "omit it: replication is never compressed"),
    ],
};
const USE_GROUP_HINT: &str = "a disk opens and closes with its group: `clpgrp -s GROUP`, `clpgrp -t GROUP`";
/// Width of a replica's column.
const COLUMN_WIDTH: usize = 15;

pub(super) async fn status(context: &Context, args: &[String]) -> Result<(), AppError> {
    let given = STATUS.read(args)?;
    let client = context.connect().await?;
    if given.one_of("clpmdstat", &["-l", "-m", "-d"])? == "-l" {
        return context.out.show(&client.mirror_status(None).await?, |volumes| {
            let names = volumes.iter().map(|volume| format!(" <{}>", volume.name));
            names.collect::<Vec<_>>().join("\n")
        });
    }
    let name = given.value("-m").or(given.value("-d")).map(VolumeName::new);
    context.out.show(&client.mirror_status(name).await?, |volumes| {
        volumes.iter().map(render_status).collect::<Vec<_>>().join("\n\n")
    })
}

fn render_status(volume: &VolumeStatus) -> String {
    let row = |name: &str, cell: fn(&CopyStatus) -> String| {
        let cells: String =
            volume.copies.iter().map(|copy| format!(" {:<COLUMN_WIDTH$}", cell(copy))).collect();
        format!(" {name:<COLUMN_WIDTH$}{cells}").trim_end().to_owned()
    };
    let mut lines = vec![
        format!(" Mirror Status: {}", overall_status(volume)),
        String::new(),
        row(volume.name.as_str(), |copy| copy.server.to_string()),
        format!(" {}", "-".repeat(COLUMN_WIDTH + volume.copies.len() * (COLUMN_WIDTH + 1))),
        row("Mirror Color", |copy| colour_name(copy.colour).to_owned()),
    ];
    if volume.copies.iter().any(|copy| copy.progress.is_some()) {
        lines.push(row("Recovery", |copy| match &copy.progress {
            Some(progress) => format!("{}%", progress.done.saturating_mul(100) / progress.total.max(1)),
            None => "-".to_owned(),
        }));
    }
    lines.join("\n")
}

/// The colour names that scripts match.
fn colour_name(colour_name: Colour) -> &'static str {
    match colour_name {
        Colour::Green => "GREEN",
        Colour::Yellow => "YELLOW",
        Colour::Red => "RED",
        Colour::Grey => "GRAY",
    }
}

/// The overall status of all replicas.
fn overall_status(volume: &VolumeStatus) -> &'static str {
    let any = |colour: Colour| volume.copies.iter().any(|copy| copy.colour == colour);
    if volume.size == 0 {
        return "No Construction";
    }
    // Such replicas are yellow, but do not recover by themselves.
    if !volume.different.is_empty() {
        return "Abnormal";
    }
    let worst = [(Colour::Yellow, "Recovering"), (Colour::Red, "Abnormal"), (Colour::Grey, "Uncertain")];
    worst.into_iter().find(|(colour, _)| any(*colour)).map_or("Normal", |(_, label)| label)
}

/// The positional arguments: the disk comes last, optionally after the source server.
struct DiskArgs {
    volume: String,
    source: Option<String>,
}

pub(super) async fn control(context: &Context, args: &[String]) -> Result<ExitCode, AppError> {
    let given = CONTROL.read(args)?;
    let verb = given.one_of("clpmdctrl", &["-r", "-f", "-b", "--resize", "--rwait"])?;
    if let Some(size) = given.value("--resize").filter(|_| !given.rest.is_empty()) {
        let remedy = "omit the size: the disk grows as far as the areas of all its replicas allow";
        return Err(unsupported(&format!("clpmdctrl --resize {size}"), remedy));
    }
    given.at_most("clpmdctrl", usize::from(verb == "-f"))?;
    let mut names = given.value(verb).into_iter().chain(given.rest.iter().map(String::as_str));
    let volume = names.next_back().unwrap_or_default().to_owned();
    let disk = DiskArgs { volume, source: names.next_back().map(str::to_owned) };
    let verb = match verb {
        "-r" => return mirror::begin_rebuild(context, disk.volume, false).await,
        "-f" => {
            ensure_source_up_to_date(context, &disk).await?;
            // Up-to-date replicas are copied too; data that only one replica has is never overwritten.
            return mirror::begin_rebuild(context, disk.volume, true).await;
        }
        "--rwait" => return wait(context, &given, disk.volume).await,
        "-b" => MirrorVerb::Stop { volume: disk.volume },
        _ => MirrorVerb::Resize { volume: disk.volume },
    };
    mirror::perform(context, verb).await
}

/// Refuses a source server whose replica is not up to date.
async fn ensure_source_up_to_date(
    context: &Context,
    DiskArgs { volume, source: before }: &DiskArgs,
) -> Result<(), AppError> {
    let Some(source) = before else { return Ok(()) };
    let name = VolumeName::new(volume.as_str());
    let found = context.connect().await?.mirror_status(Some(name)).await?;
    match found.first() {
        Some(disk) if !disk.good.iter().any(|good| good.as_str() == source) => {
            Err(AppError::Invalid(format!(
                "the replica of {volume} on {source} is not up to date, so it cannot be the source; `tasuki mirror \
                 force {volume} --server {source}` uses it anyway"
            )))
        }
        _ => Ok(()),
    }
}

/// Waits without starting a resync. With `-rcancel`, the resync is stopped after `-timeout` seconds.
async fn wait(context: &Context, given: &ParsedArgs, volume: String) -> Result<ExitCode, AppError> {
    let seconds = given.value("-timeout").map(str::parse).transpose();
    let seconds = seconds.map_err(|_| AppError::Invalid("clpmdctrl -timeout takes seconds".to_owned()))?;
    let timeout = seconds.map(Duration::from_secs);
    let waited =
        mirror::wait_until_up_to_date(context, &volume, WaitOptions { no_wait: false, wait: true, timeout })
            .await;
    if matches!(waited, Err(AppError::TookTooLong(_))) && given.has("-rcancel") {
        // The exit code is that of the wait, which has timed out.
        let _ = mirror::perform(context, MirrorVerb::Stop { volume }).await?;
    }
    waited
}
