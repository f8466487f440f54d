//! Generates the file that gives a listener its addresses: before its start, and again when they change.
//!
//! The content that each program last loaded is kept in the runtime directory. If a node stops or is
//! interrupted before it has reloaded the program, the next one does so.

use std::{
    collections::BTreeMap,
    fs::{self, File, Metadata},
    io::{self, Read as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use tasuki_actors::ports::{AgentError, Reload, ResourceRequest};
use tasuki_core::{
    config::{ExecConfig, ResourceConfig},
    group::end_points::{EndPointsFile, check, fill},
    ids::ResourceName,
    internal::rehearsal::Part,
};
use tasuki_files::internal::{AtomicFile, Durability};
use tasuki_system::{
    exec::{CheckProgram, run_check},
    layout::Layout,
};
use tokio::task::spawn_blocking;

use super::{
    exec::failed,
    rehearsal::{
        Candidate, Objection,
        need::{Fact, Need},
    },
};

/// Maximum template size in bytes.
const MAX_TEMPLATE_BYTES: u64 = 1 << 20;
/// Timeout of the reload command.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct EndPoints {
    /// The directory with the content that each program last loaded.
    loaded_dir: PathBuf,
    base: PathBuf,
}

impl EndPoints {
    pub(super) fn new(layout: &Layout) -> Self {
        Self { loaded_dir: layout.run_dir().join("end-points"), base: layout.data_dir().to_owned() }
    }

    /// Writes the program's file, if it has one.
    pub(super) async fn before_start(&self, request: &ResourceRequest) -> Result<(), AgentError> {
        let Some(file) = EndPointsFile::told(&request.environment) else { return Ok(()) };
        // Another server may have a valid template.
        let text = self.write(file, request).await.map_err(AgentError::Unfit)?;
        self.record_loaded(request, text).await
    }

    /// Rewrites the file of a running program, and reloads the program if the content has changed.
    pub(super) async fn reload(
        &self,
        request: &ResourceRequest,
        exec: &ExecConfig,
    ) -> Result<Reload, AgentError> {
        let Some(file) = EndPointsFile::told(&request.environment) else { return Ok(Reload::NotTaken) };
        let reload = file.reload.clone();
        let text = self.write(file, request).await.map_err(AgentError::Failed)?;
        let read = self.record_path(request);
        let before = blocking(move || fs::read_to_string(read)).await;
        if before.is_ok_and(|before| before == text) {
            return Ok(Reload::Known);
        }
        let Some(line) = reload else { return Ok(Reload::ByAStart) };
        let command = ["/bin/sh".to_owned(), "-c".to_owned(), line];
        let environment: BTreeMap<String, String> = request
            .environment
            .iter()
            .chain(&exec.environment)
            .map(|(n, v)| (n.clone(), v.clone()))
            .collect();
        let program = CheckProgram {
            command: &command,
            user: exec.user.as_deref(),
            directory: exec.directory.as_deref(),
            nice: 0,
            limit: RELOAD_TIMEOUT,
            environment: &environment,
        };
        let seen = run_check(program, &self.base, ()).await.map_err(failed)?;
        if seen.code != 0 {
            let why = format!("its end_points_reload: exit code {} {}", seen.code, seen.first_line);
            return Err(AgentError::Failed(why.trim_end().to_owned()));
        }
        self.record_loaded(request, text).await.map(|()| Reload::Taken)
    }

    /// Renders the template, writes the file if it differs, and returns the content.
    async fn write(&self, file: EndPointsFile, request: &ResourceRequest) -> Result<String, String> {
        let environment = request.environment.clone();
        let made = blocking(move || {
            let (template, like) = read(&file.template)?;
            let text = fill(&template, &environment).map_err(|fault| file_error(&file.template, &fault))?;
            let path = Path::new(&file.file);
            if fs::read_to_string(path).is_ok_and(|before| before == text) {
                return Ok(text);
            }
            let written = write_atomically(path, &text, &like);
            written.map_err(|error| file_error(&file.file, &format!("cannot be written: {error}")))?;
            Ok(text)
        });
        made.await.map_err(|error: io::Error| error.to_string())
    }

    fn record_path(&self, request: &ResourceRequest) -> PathBuf {
        self.loaded_dir.join(format!("{}.{}", request.group, request.resource))
    }

    async fn record_loaded(&self, request: &ResourceRequest, text: String) -> Result<(), AgentError> {
        let (dir, path) = (self.loaded_dir.clone(), self.record_path(request));
        let kept = blocking(move || fs::create_dir_all(dir).and_then(|()| fs::write(path, text))).await;
        kept.map_err(super::record_error)
    }
}

/// Validates a resource's template on this server before the resource runs. Returns the problem, if any.
pub(super) async fn check_template(name: &ResourceName, resource: &ResourceConfig) -> Option<String> {
    let file = EndPointsFile::of(resource)?;
    let (name, resource) = (name.clone(), resource.clone());
    blocking(move || validate(&file, &name, &resource)).await.err().map(|error| error.to_string())
}

/// [`check_template`], for a rehearsal.
pub(super) fn template_need(candidate: &Candidate<'_>) -> Option<Need> {
    let resource = candidate.config.resources.get(candidate.name)?;
    let (file, name, resource) = (EndPointsFile::of(resource)?, candidate.name.clone(), resource.clone());
    let (what, template) = (format!("the template for {} at", file.file), PathBuf::from(&file.template));
    Some(Need::at(Part::Program, &what, &template, move |_| {
        let objection = |error| Objection::failed(Part::Program, format!("{error}; correct the template"));
        validate(&file, &name, &resource).map(|()| Fact::Nothing).map_err(objection)
    }))
}

fn validate(file: &EndPointsFile, name: &ResourceName, resource: &ResourceConfig) -> io::Result<()> {
    let (template, _) = read(&file.template)?;
    check(&template, name, resource).map_err(|fault| file_error(&file.template, &fault))
}

/// Keeps file access off the async threads: a template may be on a hung disk.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    spawn_blocking(work).await.unwrap_or_else(|_| Err(io::Error::other("the node is shutting down")))
}

fn file_error(path: &str, why: &dyn std::fmt::Display) -> io::Error {
    io::Error::other(format!("TSK-1345: {path}: {why}"))
}

fn read(template: &str) -> io::Result<(String, Metadata)> {
    let unreadable = |error: io::Error| file_error(template, &format!("cannot be read: {error}"));
    // Opening anything but a regular file, such as a FIFO, could block.
    let is_file = fs::metadata(template).map_err(unreadable)?.is_file();
    if !is_file {
        return Err(file_error(template, &"is not a regular file"));
    }
    let file = File::open(template).map_err(unreadable)?;
    let like = file.metadata().map_err(unreadable)?;
    let mut text = String::new();
    file.take(MAX_TEMPLATE_BYTES + 1).read_to_string(&mut text).map_err(unreadable)?;
    if text.len() as u64 > MAX_TEMPLATE_BYTES {
        return Err(file_error(template, &"is longer than 1 MiB"));
    }
    Ok((text, like))
}

/// Replaces the file atomically, with the template's owner and mode.
fn write_atomically(path: &Path, text: &str, like: &Metadata) -> io::Result<()> {
    let name = path.file_name().ok_or_else(|| io::Error::other("not a file path"))?;
    let dir = path.parent().ok_or_else(|| io::Error::other("not a file path"))?;
    // A directory under /run does not survive a reboot.
    fs::create_dir_all(dir)?;
    AtomicFile::new(path)
        .via(dir.join(format!(".{}.tasuki", name.to_string_lossy())))
        .durability(Durability::OldOrNew)
        .owner(like.uid(), like.gid())
        .mode(like.mode() & 0o777)
        .write(text.as_bytes())
}
