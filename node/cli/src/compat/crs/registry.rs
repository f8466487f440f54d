//! `ocrconfig`, `ocrcheck` and `ocrdump`: the cluster registry, and with `-local` that of this server.

use std::{
    fs::OpenOptions, io::Write as _, os::unix::fs::OpenOptionsExt as _, path::PathBuf, process::ExitCode,
};

use tasuki_app::{
    AppError,
    local::{
        backups::{Kind, kept},
        registry::{Backup, LocalRegistry},
    },
    wall_now,
};
use tasuki_identity::Identity;

use super::{
    parser::{CommandSpec, ParsedArgs},
    unsupported,
};
use crate::{
    Context, backup,
    local::{self, LocalVerb},
    registry::render_item,
};

const CONFIG_SPEC: CommandSpec = CommandSpec {
    command: "ocrconfig",
    flags: &[
        "-local",
        "-showbackup?",
        "-manualbackup",
        "-export=",
        "-import=",
        "-restore=",
        "-s=",
        "-y|--yes",
    ],
    instead: &[
        ("-add", "every server has a copy of the registry: `tasuki server add` adds a server"),
        ("-delete", "every server has a copy of the registry: `tasuki server remove` removes a server"),
        ("-replace", "a server that lost its copy restores it automatically"),
        ("-repair", "a server that lost its copy restores it automatically"),
        ("-upgrade", "the feature level rises automatically with the members: docs/operate/upgrade.md"),
        ("-downgrade", "`tasuki registry hold-level` keeps a downgrade possible: docs/operate/upgrade.md"),
        ("-backuploc", "`ocrconfig -export FILE` writes a backup wherever you like"),
    ],
};

const CHECK_SPEC: CommandSpec = CommandSpec {
    command: "ocrcheck",
    flags: &["-local"],
    instead: &[("-config", "`tasuki registry local show` shows the local registry's location")],
};

const DUMP_SPEC: CommandSpec = CommandSpec {
    command: "ocrdump",
    flags: &["-local", "-stdout", "-keyname=", "-backupfile="],
    instead: &[("-xml", "`tasuki registry list --json` gives machine-readable output")],
};

/// Oracle's key for the profile.
const PROFILE_KEY: &str = "SYSTEM.GPnP.profiles";
/// Oracle's default output file for `ocrdump`.
const DUMP_FILE: &str = "OCRDUMPFILE";

pub(super) async fn config(context: &Context, args: &[String]) -> Result<ExitCode, AppError> {
    let given = CONFIG_SPEC.read_options(args)?;
    let verbs = ["-showbackup", "-manualbackup", "-export", "-import", "-restore"];
    let verb = given.one_of("ocrconfig", &verbs)?;
    let file = given.value(verb).map(PathBuf::from);
    match (verb, file, given.has("-local")) {
        ("-showbackup", _, true) => local::perform(context, LocalVerb::List)?,
        ("-manualbackup", _, true) => local::perform(context, LocalVerb::Backup)?,
        ("-import" | "-restore", Some(file), true) => local::perform(context, LocalVerb::Restore { file })?,
        (_, _, true) => {
            return Err(AppError::Invalid(format!(
                "ocrconfig -local does not know {verb}: -manualbackup makes a backup"
            )));
        }
        ("-showbackup", ..) => show(context, &given)?,
        ("-manualbackup", ..) => {
            backup::create_stored(context).await?;
            show(context, &given)?;
        }
        ("-export", file, _) => backup::create(context, file).await?,
        (_, Some(file), _) => backup::restore(context, &file, false, given.has("-y")).await?,
        (_, None, _) => return Err(AppError::Invalid(format!("ocrconfig {verb} needs a file"))),
    }
    Ok(ExitCode::SUCCESS)
}

/// Lists this server's backups, newest first.
fn show(context: &Context, given: &ParsedArgs) -> Result<(), AppError> {
    let only = given.value("-showbackup");
    let kind = match only {
        None => None,
        Some(name) => {
            Some([Kind::Auto, Kind::Manual].into_iter().find(|kind| kind.word() == name).ok_or_else(
                || AppError::Invalid(format!("ocrconfig -showbackup takes auto or manual, not {name}")),
            )?)
        }
    };
    let all = kept(&context.options.data)?;
    let wanted = all.into_iter().filter(|one| kind.is_none_or(|kind| one.kind == kind));
    let lines: Vec<Backup> = wanted
        .map(|one| {
            let at: String = one.origin.at.to_string().chars().take(19).collect();
            Backup { host: one.origin.server, at: at.replace('-', "/").replace('T', " "), path: one.path }
        })
        .collect();
    context.out.show(&lines, |lines| lines.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))
}

pub(super) async fn check(context: &Context, args: &[String]) -> Result<ExitCode, AppError> {
    if CHECK_SPEC.read(args)?.has("-local") {
        local::perform(context, LocalVerb::Check)?;
        return Ok(ExitCode::SUCCESS);
    }
    let status = context.connect().await?.cluster_status().await?;
    context.out.show(&status, |status| {
        let (revision, server) = (status.revision, &status.seen_from);
        let (checked, whole) = match status.confirmed {
            true => ("a majority of its copies confirms it", "succeeded"),
            false => ("no majority of its copies can be reached", "failed"),
        };
        format!(
            "Status of the cluster registry, as {server} has it:\n\trevision {revision}; {checked}\n\n\
             \tCluster registry integrity check {whole}"
        )
    })?;
    Ok(if status.confirmed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Whether a key is the profile's, or its parent.
fn is_profile_key(key: &str) -> bool {
    [PROFILE_KEY, "SYSTEM.GPnP"].iter().any(|known| known.eq_ignore_ascii_case(key))
}

pub(super) async fn dump(context: &Context, args: &[String]) -> Result<ExitCode, AppError> {
    let given = DUMP_SPEC.read(args)?;
    given.at_most("ocrdump", usize::from(!given.has("-stdout")))?;
    let below = given.value("-keyname").unwrap_or_default();
    let wants_profile = is_profile_key(below);
    let is_whole_file = given.has("-backupfile") || given.has("-local") && !wants_profile;
    if is_whole_file {
        if given.has("-keyname") || !given.rest.is_empty() {
            let remedy = "omit the key and the file: this dump is always whole, and goes to standard output";
            return Err(unsupported(&format!("ocrdump {}", args.join(" ")), remedy));
        }
        match given.value("-backupfile") {
            Some(file) => backup::dump(context, file.as_ref())?,
            None => local::perform(context, LocalVerb::Dump)?,
        }
        return Ok(ExitCode::SUCCESS);
    }
    let (mut sections, profile) = if given.has("-local") {
        let data = &context.options.data;
        (Vec::new(), LocalRegistry::open(data, Identity::load(data)?.server(), wall_now())?.profile())
    } else {
        let client = context.connect().await?;
        let items = if wants_profile { Vec::new() } else { client.registry_list(below.to_owned()).await?.0 };
        let profile = if wants_profile || below.is_empty() { client.profile_show().await? } else { None };
        (items.iter().map(render_item).collect(), profile)
    };
    sections.extend(profile.map(|profile| format!("[{PROFILE_KEY}]\n{}", profile.trim_end())));
    if sections.is_empty() {
        return Err(AppError::Invalid(format!(
            "there is no key {below}; `tasuki registry list` shows the keys"
        )));
    }
    let text = sections.join("\n\n");
    if given.has("-stdout") {
        context.out.text(&text)?;
    } else {
        let path = PathBuf::from(given.rest.first().map_or(DUMP_FILE, String::as_str));
        // Mode 0600: an administrator's dump includes passwords.
        let made = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        let written = made.and_then(|mut file| writeln!(file, "{text}"));
        written.map_err(|error| AppError::File(format!("{}: {error}", path.display())))?;
        context.out.say(&format!("the registry is in {}", path.display()));
    }
    Ok(ExitCode::SUCCESS)
}
