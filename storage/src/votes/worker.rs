//! One thread for each voting file, running one operation at a time. After a timeout nothing more runs until
//! that operation has returned and the file has been read back (R18).

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError, mpsc},
    time::{Duration, Instant},
};

use tasuki_core::ids::Lineage;
use tokio::sync::oneshot;

use super::{error::VoteError, file::VotingFile};

/// The thread runs ahead of ordinary programs, because a tie-break waits for it while the lease runs out.
const NICE: i32 = -15;

type Work = Box<dyn FnOnce(&mut Option<VotingFile>) + Send>;

struct Job {
    deadline: Instant,
    work: Work,
}

/// The operation in progress.
#[derive(Clone, Copy)]
struct Running {
    since: Instant,
    deadline: Instant,
}

/// One voting file with its thread, which ends once the last handle is dropped and its I/O has returned.
pub struct Worker {
    path: PathBuf,
    jobs: mpsc::Sender<Job>,
    running: Arc<Mutex<Option<Running>>>,
}

impl Worker {
    /// Starts the thread.
    ///
    /// # Errors
    /// When the thread cannot be started.
    pub fn start(path: &Path) -> Result<Self, VoteError> {
        let (jobs, queue) = mpsc::channel::<Job>();
        let running: Arc<Mutex<Option<Running>>> = Arc::default();
        let shared = running.clone();
        let set = move |now| *shared.lock().unwrap_or_else(PoisonError::into_inner) = now;
        let thread = std::thread::Builder::new().name("voting-file".into()).spawn(move || {
            let _as_far_as_permitted = rustix::process::setpriority_process(None, NICE);
            let mut file = None;
            for job in queue {
                let since = Instant::now();
                // The caller has timed out, so the operation must not start.
                if since > job.deadline {
                    continue;
                }
                set(Some(Running { since, deadline: job.deadline }));
                (job.work)(&mut file);
                if Instant::now() > job.deadline {
                    file = None; // reopening reads back its outcome
                }
                set(None);
            }
        });
        match thread {
            Ok(_) => Ok(Self { path: path.to_owned(), jobs, running }),
            Err(source) => Err(VoteError::Io { what: "start a thread for", path: path.to_owned(), source }),
        }
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The age of the current operation, if it is past its deadline.
    #[must_use]
    pub fn stuck(&self) -> Option<Duration> {
        let running = (*self.running.lock().unwrap_or_else(PoisonError::into_inner))?;
        (Instant::now() > running.deadline).then(|| running.since.elapsed())
    }

    /// Runs one operation, opening the file first if necessary.
    ///
    /// # Errors
    /// When the file fails, is invalid, or times out. After a timeout the operation may still take effect,
    /// and no other runs before it.
    pub async fn call<T: Send + 'static>(
        &self,
        (lineage, slot): (&Lineage, u32),
        within: Duration,
        operation: impl FnOnce(&mut VotingFile) -> Result<T, VoteError> + Send + 'static,
    ) -> Result<T, VoteError> {
        if let Some(since) = self.stuck() {
            return Err(self.stuck_error(since));
        }
        let (answer, answered) = oneshot::channel();
        let (path, lineage) = (self.path.clone(), lineage.clone());
        let work = Box::new(move |file: &mut Option<VotingFile>| {
            // Reopen a file that has been initialised again.
            let opened = match file.take().filter(|open| open.is_current().is_ok()) {
                Some(open) => Ok(open),
                None => VotingFile::open(&path, &lineage, slot),
            };
            let result = opened.and_then(|mut open| {
                let result = operation(&mut open)?;
                *file = Some(open); // one that failed is opened again
                Ok(result)
            });
            let _ = answer.send(result); // the caller may have timed out
        });
        let job = Job { deadline: Instant::now() + within, work };
        if self.jobs.send(job).is_err() {
            return Err(self.stuck_error(Duration::ZERO));
        }
        match tokio::time::timeout(within, answered).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) | Err(_) => Err(self.stuck_error(within)),
        }
    }

    fn stuck_error(&self, since: Duration) -> VoteError {
        VoteError::Stuck { path: self.path.clone(), seconds: since.as_secs() }
    }
}
