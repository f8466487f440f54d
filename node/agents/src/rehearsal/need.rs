//! The things that a start needs, and that a few system calls can check.

use std::{
    collections::BTreeMap,
    fs::{self, OpenOptions},
    io::{self, ErrorKind, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::{Arc, Weak},
};

use futures::future::join_all;
use nix::libc;
use tasuki_core::internal::rehearsal::{Account, Part, UnitProgram};
use tasuki_volume::device::isolated::run_isolated;
use tokio::{
    sync::Semaphore,
    task::spawn_blocking,
    time::{Instant, timeout_at},
};

use super::Objection;
use crate::preflight;

/// The most threads that checks occupy, including those that hang.
const MAX_THREADS: usize = 8;
/// The most symbolic links that are followed to find out whether a path leads to a disk.
const MAX_LINKS: usize = 8;

/// What the check of a need has learnt.
#[derive(Clone, Debug)]
pub(crate) enum Fact {
    Nothing,
    Account(Account),
    /// How full a file system is, and the owner of its root directory.
    Usage {
        percent: u8,
        uid: u32,
        /// `None` for root, and for a number without a name.
        user: Option<Account>,
    },
    /// The `ctime` of a program, in nanoseconds.
    ChangedAt(#[expect(dead_code, reason = "compared as text")] i128),
}

pub(crate) type Answer = Result<Fact, Objection>;

/// It may block. Its argument is the mount points of the disks that this server may run.
type Check = dyn Fn(&[PathBuf]) -> Answer + Send + Sync;

#[derive(Clone)]
pub(crate) struct Need {
    part: Part,
    /// Names it in a text. Needs with the same name are checked only once in a round.
    name: String,
    /// A resource that starts earlier could create it.
    pub(super) may_be_provided: bool,
    /// The resource's own start could create it, or do without it.
    pub(super) is_optional: bool,
    check: Arc<Check>,
}

impl Need {
    pub(crate) fn new(
        part: Part,
        name: String,
        check: impl Fn(&[PathBuf]) -> Answer + Send + Sync + 'static,
    ) -> Self {
        Self { part, name, may_be_provided: false, is_optional: false, check: Arc::new(check) }
    }

    pub(crate) fn providable(self) -> Self {
        Self { may_be_provided: true, ..self }
    }

    /// A need for a path, which is met if the path leads to one of the cluster's disks: only their owner could tell.
    pub(crate) fn at(
        part: Part,
        what: &str,
        path: &Path,
        check: impl Fn(&Path) -> Answer + Send + Sync + 'static,
    ) -> Self {
        let (name, path) = (format!("{what} {}", path.display()), path.to_owned());
        let check = move |mounts: &[PathBuf]| {
            if is_on_disk(&path, mounts) { Ok(Fact::Nothing) } else { check(&path) }
        };
        Self::new(part, name, check).providable()
    }

    pub(crate) fn user(user: &str) -> Self {
        let user = user.to_owned();
        Self::new(Part::Program, format!("the user {user}"), move |_| {
            preflight::account(&user).map(Fact::Account)
        })
    }

    /// The user that owns a disk's data on another server. It may be missing here, as a `DynamicUser=` is.
    pub(crate) fn data_owner(user: String) -> Self {
        Self::new(Part::Program, format!("the data's owner {user}"), move |_| {
            preflight::account(&user)
                .map(Fact::Account)
                .map_err(|it| it.unless("its service does without it"))
        })
    }

    pub(crate) fn working_directory(path: &Path) -> Self {
        Self::at(Part::Program, "the working directory", path, |path| match metadata(Part::Program, path)? {
            Some(found) if found.is_dir() => Ok(Fact::Nothing),
            _ => Err(Objection::failed(
                Part::Program,
                format!("there is no directory {}; create it, or correct `directory`", path.display()),
            )),
        })
    }

    pub(crate) fn environment_file(path: &Path) -> Self {
        Self::at(Part::Program, "the environment file", path, |path| {
            let missing =
                || format!("there is no file {}; create it, or correct `environment_file`", path.display());
            let found = metadata(Part::Program, path)?;
            found.map(|_| Fact::Nothing).ok_or_else(|| Objection::failed(Part::Program, missing()))
        })
    }

    pub(crate) fn agent(path: &Path) -> Self {
        Self { may_be_provided: false, ..Self::executable("agent", path) }
    }

    pub(crate) fn of_unit(program: &UnitProgram) -> Self {
        Self { is_optional: !program.must_exist, ..Self::executable("program", &program.path) }
    }

    fn executable(what: &'static str, path: &Path) -> Self {
        Self::at(Part::Program, &format!("the {what}"), path, move |path| {
            let shown = path.display();
            let text = match metadata(Part::Program, path)? {
                Some(found) if found.is_file() && found.mode() & 0o111 != 0 => {
                    let nanoseconds =
                        i128::from(found.ctime()) * 1_000_000_000 + i128::from(found.ctime_nsec());
                    return Ok(Fact::ChangedAt(nanoseconds));
                }
                Some(_) => format!("the {what} {shown} is not executable; `chmod +x {shown}`"),
                None => format!("there is no {what} {shown}; install the package that has it"),
            };
            Err(Objection::failed(Part::Program, text))
        })
    }

    /// A directory in which a start creates files.
    pub(crate) fn writable(directory: &Path) -> Self {
        let directory = directory.to_owned();
        Self::new(Part::Server, format!("the directory {}", directory.display()), move |_| {
            check_writable(Part::Server, &directory).map(|()| Fact::Nothing)
        })
    }
}

/// `None` if there is no such file.
pub(super) fn metadata(part: Part, path: &Path) -> Result<Option<fs::Metadata>, Objection> {
    match fs::metadata(path) {
        Ok(found) => Ok(Some(found)),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        Err(error) => Err(Objection::unknown(
            part,
            format!("{} cannot be examined: {error}; see the kernel's log", path.display()),
        )),
    }
}

/// Writes one byte to a file without a name. The free space that a file system reports ignores quotas and reserves.
pub(super) fn check_writable(part: Part, directory: &Path) -> Result<(), Objection> {
    let path = directory.to_owned();
    let write =
        move || OpenOptions::new().write(true).custom_flags(libc::O_TMPFILE).open(path)?.write_all(&[0]);
    let (problem, remedy) = match run_isolated(&[], write).and_then(|written| written).map_err(|it| it.kind())
    {
        Err(ErrorKind::ReadOnlyFilesystem) => {
            ("is on a read-only file system", "repair or remount that file system")
        }
        Err(ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
            ("is on a full file system", "free some space there")
        }
        Err(ErrorKind::PermissionDenied) => ("may not be written by Tasuki", "correct its permissions"),
        // Not every file system has such files.
        _ => return Ok(()),
    };
    Err(Objection::failed(part, format!("{} {problem}; {remedy}", directory.display())))
}

/// Whether a path is at or below one of `mounts`, also through links that dangle while the disk is elsewhere.
pub(super) fn is_on_disk(path: &Path, mounts: &[PathBuf]) -> bool {
    let through_link = |path: &PathBuf| {
        path.ancestors().find_map(|link| {
            let target = link.parent()?.join(fs::read_link(link).ok()?);
            Some(without_parent_steps(&target.join(path.strip_prefix(link).ok()?)))
        })
    };
    let mut path = path.to_owned();
    for _ in 0..MAX_LINKS {
        if mounts.iter().any(|mount| path.starts_with(mount)) {
            return true;
        }
        let Some(target) = through_link(&path) else { break };
        path = target;
    }
    false
}

fn without_parent_steps(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for step in path {
        if step == ".." {
            plain.pop();
        } else {
            plain.push(step);
        }
    }
    plain
}

/// One round's answers, by the names of their needs. `None` stands for a check that has not finished.
#[derive(Default)]
pub(super) struct Answers(BTreeMap<String, Option<Answer>>);

impl Answers {
    pub(super) fn of(&self, need: &Need) -> Answer {
        self.0.get(&need.name).cloned().flatten().unwrap_or_else(|| {
            let text = format!(
                "{} could not be checked in time; look for a high load or a drive that hangs",
                need.name
            );
            Err(Objection::unknown(need.part, text))
        })
    }
}

/// Checks needs off the runtime's threads. A check that hangs keeps its thread, and is not repeated until it returns.
pub(super) struct Checker {
    threads: Arc<Semaphore>,
    running: BTreeMap<String, Weak<()>>,
}

impl Default for Checker {
    fn default() -> Self {
        Self { threads: Arc::new(Semaphore::new(MAX_THREADS)), running: BTreeMap::new() }
    }
}

impl Checker {
    /// Checks those of `needs` that `answers` lacks.
    pub(super) async fn check(
        &mut self,
        needs: Vec<Need>,
        mounts: &Arc<[PathBuf]>,
        deadline: Instant,
        answers: &mut Answers,
    ) {
        self.running.retain(|_, token| token.strong_count() > 0);
        let mut checks = Vec::new();
        for Need { name, check, .. } in needs {
            if answers.0.contains_key(&name) || self.running.contains_key(&name) {
                continue;
            }
            let (token, threads, mounts) = (Arc::new(()), self.threads.clone(), mounts.clone());
            self.running.insert(name.clone(), Arc::downgrade(&token));
            let answer = async move {
                let thread = threads.acquire_owned().await.ok()?;
                let work = move || {
                    let _until_it_returns = (thread, token);
                    check(&mounts)
                };
                spawn_blocking(work).await.ok()
            };
            checks.push(async move { (name, timeout_at(deadline, answer).await.ok().flatten()) });
        }
        answers.0.extend(join_all(checks).await);
    }
}

/// Reads a small file of `/sys` or `/proc`.
pub(super) fn read_value(path: impl AsRef<Path>) -> io::Result<String> {
    Ok(fs::read_to_string(path)?.trim().to_owned())
}
