//! Plans a takeover, and carries it out. Each step can be repeated.

use std::{
    fs::{self, File},
    io,
    path::Path,
    time::Duration,
};

use tasuki_app::{AppError, error::Exit};
use tasuki_config::{Origin, parse_change, rewrite, to_toml};
use tasuki_core::{
    config::ClusterConfig,
    ids::ServerName,
    internal::takeover::{Questions, Stage, Step, Takeover, needs_copy},
    registry::state::{MonitorState, Target},
};
use tasuki_render::mirror::bytes;
use tasuki_rpc::client::{Client, Goal};
use tasuki_volume::device::DEVICE_DIRECTORY;
use tokio::time::{Instant, sleep};

use super::{
    REFUSED, coded,
    copy::{NewDisk, set_aside},
    refusal,
    request::Request,
    survey::Survey,
};
use crate::{
    Context, config,
    mirror::tables::progress_bar,
    wait::{ProgressLine, with_elapsed_time},
};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// A replica that has not connected after this long has a fault.
const CONNECT_PATIENCE: Duration = Duration::from_secs(30);
const CHECK_PATIENCE: Duration = Duration::from_secs(60);
const BECAUSE: &str = "tasuki group add";

pub(super) struct Steps<'a> {
    context: &'a Context,
    /// A request for what is already so succeeds.
    client: Client,
    request: &'a Request,
    pub stage: Stage,
    pub survey: Survey,
}

struct OpenedDisk<'a> {
    disk: NewDisk<'a>,
    needs_copy: bool,
}

impl<'a> Steps<'a> {
    /// Checks all that can be checked without a change.
    pub async fn plan(context: &'a Context, client: Client, request: &'a Request) -> Result<Self, AppError> {
        let takeover = &request.takeover;
        let taken =
            format!("the group {} exists already, with other resources; choose another name", takeover.group);
        let stage = takeover.stage(&config::current(&client).await?.0).ok_or_else(|| refusal(&[taken]))?;
        let mut steps =
            Self { context, client: client.idempotent(true), request, stage, survey: Survey::default() };
        let refused = |error| match error {
            AppError::Failed(why) => refusal(&[why]),
            other => other,
        };
        if stage == Stage::Complete {
            // An operator may have stopped it since.
            if steps.client.group_status(takeover.group.clone()).await?.target == Target::Offline {
                let group = &takeover.group;
                let why = format!("{group} has the service already, but is stopped");
                return Err(coded(
                    REFUSED,
                    &why,
                    &format!("start it with `tasuki group start {group}`"),
                    Exit::Refused,
                ));
            }
            return Ok(steps);
        }
        steps.text(Stage::Complete).await.map_err(refused)?;
        steps.survey = steps.take_survey(stage).await.map_err(refused)?;
        if !steps.survey.review.objections.is_empty() {
            return Err(refusal(&steps.survey.review.objections));
        }
        steps.push(Stage::Copied, true).await?;
        Ok(steps)
    }

    async fn take_survey(&self, stage: Stage) -> Result<Survey, AppError> {
        with_elapsed_time(
            self.context,
            "checking the servers",
            Survey::take(&self.client, self.request, stage),
        )
        .await
    }

    /// Fails if the plan no longer fits. The question and the first resync can each take hours.
    async fn check_again(&self, stage: Stage) -> Result<(), AppError> {
        let (takeover, now) = (&self.request.takeover, self.take_survey(stage).await?);
        if !now.review.objections.is_empty() {
            return Err(AppError::Failed(now.review.objections.join("; and ")));
        }
        let planned = self.list();
        match takeover
            .steps(stage, &now.servers, now.is_set_aside)
            .iter()
            .find(|step| !planned.contains(step))
        {
            Some(step) => {
                Err(AppError::Failed(format!("it now needs a further step: {}", self.sentence(*step))))
            }
            None => Ok(()),
        }
    }

    fn list(&self) -> Vec<Step<'_>> {
        self.request.takeover.steps(self.stage, &self.survey.servers, self.survey.is_set_aside)
    }

    pub fn describe(&self) -> Vec<String> {
        self.list().into_iter().map(|step| self.sentence(step)).collect()
    }

    fn sentence(&self, step: Step<'_>) -> String {
        let Takeover { group, server: here, unit, address, .. } = &self.request.takeover;
        match step {
            Step::CreateDisk(disk) if self.stage == Stage::New => {
                let servers = self.request.values.servers.join(" and ");
                format!(
                    "create the mirrored disk {}, which overwrites {} on {servers}",
                    self.request.takeover.volume(),
                    disk.data_area.display()
                )
            }
            Step::CreateDisk(_) => {
                format!(
                    "remove any unfinished copy from the mirrored disk {}",
                    self.request.takeover.volume()
                )
            }
            Step::ShutOff(server) => {
                let facts = self.survey.servers.iter().filter(|(name, _)| name == server);
                let others = facts.flat_map(|(_, facts)| &facts.unit.starters).filter(|it| *it != unit);
                let others: Vec<String> = others.map(|other| format!(", and disable {other}")).collect();
                let outage = if server == here { "; the service is down from here on" } else { "" };
                format!("stop and disable {unit} on {server}{}{outage}", others.concat())
            }
            Step::Copy => {
                format!(
                    "copy {} ({}) onto the disk",
                    self.survey.source.display(),
                    bytes(self.survey.source_bytes)
                )
            }
            Step::SetAside(disk) => {
                format!("rename {} to {}", disk.directory.display(), disk.set_aside().display())
            }
            Step::Start => {
                format!("start {unit} in the group {group}, with the virtual IP {address} and a health check")
            }
        }
    }

    /// `was_asked`: the operator has taken some time to confirm the plan.
    pub async fn run(&self, lock: &File, was_asked: bool) -> Result<(), AppError> {
        if was_asked && self.stage != Stage::Complete {
            self.check_again(self.stage).await?;
        }
        let (steps, mut opened) = (self.list(), None);
        for (number, step) in (1..).zip(&steps) {
            self.context.out.say(&format!("[{number}/{}] {}", steps.len(), self.sentence(*step)));
            let mut progress = ProgressLine::new(self.context.out.json);
            let done = async {
                match *step {
                    Step::CreateDisk(_) => {
                        opened = Some(self.create_disk(lock, &mut progress).await?);
                        progress.end();
                        self.check_again(Stage::Staging).await?;
                    }
                    Step::ShutOff(server) => self.shut_off(server).await?,
                    Step::Copy => match &opened {
                        Some(OpenedDisk { disk, needs_copy: true }) => self.copy(disk, &mut progress).await?,
                        _ => self.context.out.say("the disk has a finished copy already, which is kept"),
                    },
                    Step::SetAside(disk) => {
                        set_aside(&disk.directory, &disk.set_aside())
                            .map_err(|error| failed(&disk.directory, &error))?;
                    }
                    Step::Start => self.start(opened.take()).await?,
                }
                Ok::<_, AppError>(())
            };
            let done = done.await;
            progress.end();
            done?;
        }
        Ok(())
    }

    /// Returns when the disk is mounted here, up to date on both servers, and ready for the copy if it needs one.
    async fn create_disk<'l>(
        &self,
        lock: &'l File,
        progress: &mut ProgressLine,
    ) -> Result<OpenedDisk<'l>, AppError> {
        let takeover = &self.request.takeover;
        let Takeover { group, server: here, .. } = takeover;
        if self.stage == Stage::New {
            self.push(Stage::Staging, false).await?;
        }
        self.start_group().await?;
        self.await_replicas(progress).await?;
        if self.owner().await?.as_ref() != Some(here) {
            self.client.group_move(group.clone(), Some(here.clone()), false, BECAUSE.to_owned()).await?;
            self.await_goal(&Goal::Online { on: Some(here.clone()), not_on: None }).await?;
        }
        let (directory, device) = (
            takeover.staging_directory(),
            Path::new(DEVICE_DIRECTORY).join(self.request.takeover.volume().as_str()),
        );
        let prepared = async {
            let disk = NewDisk::open(&directory, &device, lock)?;
            let names = disk.names()?;
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            let needs_copy = needs_copy(&names, self.survey.is_set_aside).map_err(io::Error::other)?;
            if needs_copy {
                disk.prepare(self.survey.source_bytes).await?;
            }
            Ok(OpenedDisk { disk, needs_copy })
        };
        prepared.await.map_err(|error| failed(&directory, &error))
    }

    async fn await_replicas(&self, progress: &mut ProgressLine) -> Result<(), AppError> {
        let (volume, mut last_progress) = (self.request.takeover.volume(), Instant::now());
        loop {
            let found = self.client.mirror_status(Some(volume.clone())).await?;
            if found
                .iter()
                .any(|status| self.request.servers.iter().all(|server| status.good.contains(server)))
            {
                return Ok(());
            }
            if let Some(resync) =
                found.iter().flat_map(|it| &it.copies).find_map(|copy| copy.progress.as_ref())
            {
                progress.show(&format!("first resync {}", progress_bar(resync)));
                last_progress = Instant::now();
            }
            if last_progress.elapsed() >= CONNECT_PATIENCE {
                return Err(AppError::Failed(format!(
                    "{volume} is not resyncing; `tasuki mirror status` says why"
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn shut_off(&self, server: &ServerName) -> Result<(), AppError> {
        let name = &self.request.takeover.unit;
        let waiting = async {
            let mut unit = self.client.takeover_release(server.clone(), name.clone()).await?;
            // Only systemd's own timeout ends this, because the service may be saving its data.
            while unit.is_running {
                sleep(POLL_INTERVAL).await;
                unit = self.client.takeover_inspect(server.clone(), Some(self.unit_question())).await?.unit;
            }
            Ok(())
        };
        with_elapsed_time(self.context, &format!("waiting for {name} to stop"), waiting).await
    }

    async fn copy(&self, disk: &NewDisk<'_>, progress: &mut ProgressLine) -> Result<(), AppError> {
        let copied = disk.fill(&self.survey.source, self.survey.source_bytes, progress).await;
        copied.map_err(|error| AppError::Failed(error.to_string()))?;
        let Takeover { server, unit, .. } = &self.request.takeover;
        match self.client.takeover_inspect(server.clone(), Some(self.unit_question())).await?.unit.is_running
        {
            true => Err(AppError::Failed(format!("{unit} was started during the copy"))),
            false => Ok(()),
        }
    }

    async fn start(&self, opened: Option<OpenedDisk<'_>>) -> Result<(), AppError> {
        let takeover = &self.request.takeover;
        let directory = takeover.staging_directory();
        if let Some(OpenedDisk { disk, needs_copy }) = opened {
            if needs_copy {
                disk.commit().map_err(|error| failed(&directory, &error))?;
            }
            disk.finish().await.map_err(|error| failed(&directory, &error))?;
        }
        if self.stage != Stage::Complete {
            if takeover.disk.is_some() {
                // A running disk keeps its mount point. So the unit is added only after a stop that follows the new
                // mount point's push, even if someone starts the group in between.
                self.stop_group().await?;
                self.push(Stage::Copied, false).await?;
                self.stop_group().await?;
                let _it_may_be_busy = fs::remove_dir(directory);
            }
            self.push(Stage::Complete, false).await?;
        }
        self.start_group().await?;
        with_elapsed_time(self.context, "waiting for the health check", self.await_health_check()).await
    }

    async fn await_health_check(&self) -> Result<(), AppError> {
        let (name, began) = (self.request.takeover.health_check(), Instant::now());
        loop {
            let mut found = self.client.monitor_status(None).await?;
            found.retain(|monitor| monitor.name == name);
            // The operator may have removed it since an earlier run.
            let is_gone = found.is_empty() && self.stage == Stage::Complete;
            if is_gone || found.iter().any(|monitor| monitor.state == MonitorState::Normal) {
                return Ok(());
            }
            if began.elapsed() >= CHECK_PATIENCE {
                return Err(AppError::Failed(format!(
                    "its health check fails; see `tasuki monitor status {name}`"
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Placement prefers the group's first server, which is this one.
    async fn start_group(&self) -> Result<(), AppError> {
        self.client
            .unchecked()
            .group_start(self.request.takeover.group.clone(), None, BECAUSE.to_owned())
            .await?;
        self.await_goal(&Goal::Online { on: None, not_on: None }).await
    }

    async fn stop_group(&self) -> Result<(), AppError> {
        self.client.group_stop(self.request.takeover.group.clone(), false, BECAUSE.to_owned()).await?;
        self.await_goal(&Goal::Offline).await
    }

    /// The server that runs the group.
    pub async fn owner(&self) -> Result<Option<ServerName>, AppError> {
        Ok(self.client.group_status(self.request.takeover.group.clone()).await?.server)
    }

    async fn await_goal(&self, goal: &Goal) -> Result<(), AppError> {
        let (node, mut ignore) = (self.context.target_node(), |_: &_| {});
        let reached = node.until(&self.request.takeover.group, goal, &mut ignore);
        with_elapsed_time(self.context, "waiting for the group", reached).await.map(drop)
    }

    async fn push(&self, stage: Stage, is_dry_run: bool) -> Result<(), AppError> {
        self.client.config_push(self.text(stage).await?, BECAUSE.to_owned(), is_dry_run).await.map(drop)
    }

    /// The cluster's file with the group as it is at `stage`. Its revision line keeps the push from undoing another.
    async fn text(&self, stage: Stage) -> Result<String, AppError> {
        let Request { takeover, recipe, values, .. } = self.request;
        let (stored, text) = config::current(&self.client).await?;
        let parse = |text: &str| -> Result<ClusterConfig, AppError> {
            let loaded = parse_change(text, BECAUSE, Some(&stored)).map_err(|errors| {
                let problems: Vec<&str> = errors.problems().iter().map(|it| it.message.as_str()).collect();
                AppError::Failed(problems.join("; and "))
            });
            Ok(loaded?.config)
        };
        let before = parse(&text)?;
        if !matches!(takeover.stage(&before), Some(Stage::New | Stage::Staging | Stage::Copied)) {
            return Err(AppError::Failed(format!("someone has changed the group {}", takeover.group)));
        }
        let mut others = before.clone();
        takeover.remove_from(&mut others);
        let mut after = parse(&(to_toml(&others) + &recipe.sections(values)))?;
        takeover.restrict(
            &mut after,
            stage,
            &Vec::from_iter(self.survey.servers.iter().map(|(_, facts)| &facts.unit)),
        );
        let written =
            || Origin::of(&text).map_or_else(|| to_toml(&after), |origin| origin.mark(&to_toml(&after)));
        Ok(rewrite(&text, &before, &after).unwrap_or_else(written))
    }

    fn unit_question(&self) -> Questions {
        Questions { unit: self.request.takeover.unit.clone(), ..Questions::default() }
    }
}

pub(super) fn failed(path: &Path, error: &io::Error) -> AppError {
    AppError::Failed(format!("{}: {error}", path.display()))
}
