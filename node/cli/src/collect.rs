//! `tasuki log collect`: writes a support bundle with the logs and state of every server.

use std::{
    ffi::OsString,
    fs::{self, File, OpenOptions},
    io::{self, IsTerminal as _, Write},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use clap::{Args, Subcommand};
use serde::Serialize;
use tasuki_app::{
    AppError,
    support_bundle::{
        BundleChunk, CollectRequest, MISSING,
        archive::{Archive, name_of},
    },
    wall_now,
};
use tasuki_core::ids::ServerName;
use tasuki_render::spans::since;
use tasuki_rpc::client::ResponseStream;

use super::{Context, history::Since, mirror::tables::bytes, wait::ProgressLine};

/// `tasuki log …`
#[derive(Debug, Subcommand)]
pub enum LogVerb {
    /// Collect logs, settings, state and recent decisions of all servers in one archive, without passwords
    Collect(CollectArgs),
}

/// `tasuki log collect`
#[derive(Debug, Args)]
pub struct CollectArgs {
    /// Output file or directory, or - for stdout (default: ./tasuki-CLUSTER-TIME.tar.gz)
    #[arg(long, short, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Only logs since WHEN: a duration before now, like 12h, or a time, like "2026-11-22 23:00" (UTC)
    #[arg(long, value_name = "WHEN", value_parser = since, default_value = "1d")]
    pub since: Since,
    /// Only this server (repeatable)
    #[arg(long, value_name = "SERVER")]
    pub server: Vec<String>,
}

/// Summary of a written archive.
#[derive(Serialize)]
struct ArchiveSummary {
    /// `None` for stdout.
    file: Option<PathBuf>,
    servers: Vec<ServerSummary>,
}

#[derive(Serialize)]
struct ServerSummary {
    server: ServerName,
    files: usize,
    /// Total size before compression.
    bytes: u64,
    /// Why this server's data is incomplete.
    missing: Option<String>,
}

pub(super) async fn perform(context: &Context, verb: LogVerb) -> Result<(), AppError> {
    let LogVerb::Collect(CollectArgs { output, since, server }) = verb;
    let servers = server.into_iter().map(ServerName::new).collect();
    let wanted = CollectRequest { since: since.begins(wall_now()), servers, here: false };
    collect(context, output, wanted).await
}

/// Writes the archive and reports its contents.
pub(super) async fn collect(
    context: &Context,
    output: Option<PathBuf>,
    wanted: CollectRequest,
) -> Result<(), AppError> {
    let client = context.connect().await?;
    if output.as_deref() == Some(Path::new("-")) {
        if io::stdout().is_terminal() {
            let text = "cannot write an archive to a terminal: name a file, or redirect stdout";
            return Err(AppError::Invalid(text.to_owned()));
        }
        let pieces = client.log_collect(wanted).await?;
        write(context, pieces, io::stdout().lock(), "stdout").await?;
        return Ok(());
    }
    let destination = match output {
        Some(file) if !file.is_dir() => file,
        dir => {
            let cluster = client.cluster_status().await?.cluster;
            dir.unwrap_or_default().join(name_of(&cluster, wall_now()))
        }
    };
    // Write to a temporary name, so that a partial archive is never mistaken for a complete one.
    let mut draft = OsString::from(".");
    draft.push(
        destination
            .file_name()
            .ok_or_else(|| AppError::Invalid(format!("{} is not a file", destination.display())))?,
    );
    draft.push(".new");
    let draft = destination.with_file_name(draft);
    let failed = |error: io::Error| AppError::File(format!("{}: {error}", destination.display()));
    let pieces = client.log_collect(wanted).await?;
    let open = || -> io::Result<File> {
        if let Err(error) = fs::remove_file(&draft)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(error);
        }
        OpenOptions::new().write(true).create_new(true).mode(0o600).open(&draft)
    };
    let file = open().map_err(failed)?;
    let written = write(context, pieces, file, &destination.display().to_string()).await;
    let done = written.and_then(|servers| fs::rename(&draft, &destination).map(|()| servers).map_err(failed));
    if done.is_err() {
        let _left = fs::remove_file(&draft);
    }
    let collected = ArchiveSummary { file: Some(destination), servers: done? };
    context.out.show(&collected, |ArchiveSummary { file, .. }| {
        file.as_ref().map_or_else(String::new, |file| file.display().to_string())
    })
}

async fn write(
    context: &Context,
    mut pieces: ResponseStream<BundleChunk>,
    to: impl Write,
    destination: &str,
) -> Result<Vec<ServerSummary>, AppError> {
    let failed = |error: io::Error| AppError::File(format!("{destination}: {error}"));
    let mut archive = Archive::new(to, wall_now());
    let mut line = ProgressLine::new(context.out.json);
    let (mut servers, mut last): (Vec<ServerSummary>, String) = (Vec::new(), String::new());
    while let Some(piece) = pieces.more().await? {
        archive.add(piece.server.as_str(), &piece.file, &piece.data).map_err(failed)?;
        if servers.last().is_none_or(|of| of.server != piece.server) {
            line.end();
            servers.last().into_iter().for_each(|of| context.out.say(&of.to_string()));
            servers.push(ServerSummary { server: piece.server, files: 0, bytes: 0, missing: None });
            last.clear();
        }
        let Some(of) = servers.last_mut() else { continue };
        of.bytes += piece.data.len() as u64;
        if piece.file == MISSING {
            let why = String::from_utf8_lossy(&piece.data);
            let missing = of.missing.get_or_insert_default();
            let between = if missing.is_empty() { "" } else { "; " };
            missing.push_str(&format!("{between}{}", why.trim_end().replace('\n', "; ")));
        } else if piece.file != last {
            of.files += 1;
            line.show(&format!("{of}  {}", piece.file));
            last = piece.file;
        }
    }
    line.end();
    servers.last().into_iter().for_each(|of| context.out.say(&of.to_string()));
    archive.finish().map_err(failed)?;
    Ok(servers)
}

impl std::fmt::Display for ServerSummary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { server, files, missing, .. } = self;
        match (files, missing) {
            (0, Some(why)) => write!(f, "{server}: {why}"),
            (_, Some(why)) => write!(f, "{server}: {files} files, {}; {why}", bytes(self.bytes)),
            (_, None) => write!(f, "{server}: {files} files, {}", bytes(self.bytes)),
        }
    }
}
