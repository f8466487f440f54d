//! Plans a takeover, and carries it out. Each step can be repeated.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use futures::future::try_join_all;
use tasuki_app::AppError;
use tasuki_config::{Origin, parse_change, rewrite, to_toml};
use tasuki_core::{
    config::{ClusterConfig, ResourceKind, Value},
    ids::{MonitorName, ServerName, VolumeName},
    internal::takeover::{DataMove, Questions, ServerFacts, Stage, Takeover, needs_copy, old_data},
    registry::state::MonitorState,
    types::SYSTEMD,
};
use tasuki_render::mirror::bytes;
use tasuki_rpc::client::{Client, Goal};
use tasuki_volume::device::DEVICE_DIRECTORY;
use tokio::time::{Instant, sleep};

use super::{
    copy::{Staging, set_aside},
    refusal,
    request::Request,
    survey,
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

/// One step, in the order in which they run. The service is down from `Release` on its own server to `Start`.
#[derive(Clone, Copy)]
enum Step<'a> {
    CreateDisk(&'a DataMove),
    Release(&'a ServerName),
    Copy,
    SetAside(&'a DataMove),
    Start,
}

/// How much of the group a configuration has.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    /// Only the disk, at the staging directory.
    Staging,
    /// All that the servers accept while the unit is enabled.
    WithoutUnit,
    Whole,
}

pub(super) struct Steps<'a> {
    context: &'a Context,
    /// A request for what is already so succeeds.
    client: Client,
    request: &'a Request,
    pub stage: Stage,
    pub warnings: Vec<String>,
    servers: Vec<(ServerName, ServerFacts)>,
    /// The directory with the old data, and its size.
    source: PathBuf,
    source_bytes: u64,
}

impl<'a> Steps<'a> {
    /// Checks all that can be checked without a change.
    pub async fn plan(context: &'a Context, client: Client, request: &'a Request) -> Result<Self, AppError> {
        let takeover = &request.takeover;
        let taken =
            format!("the group {} exists already, with other resources; choose another name", takeover.group);
        let stage = takeover.stage(&config::current(&client).await?.0).ok_or_else(|| refusal(&[taken]))?;
        let (client, servers, warnings) = (client.idempotent(true), Vec::new(), Vec::new());
        let mut steps = Self {
            context,
            client,
            request,
            stage,
            warnings,
            servers,
            source: PathBuf::new(),
            source_bytes: 0,
        };
        if stage != Stage::Complete {
            steps.text(Extent::Whole).await?;
            with_elapsed_time(context, "checking the servers", steps.review()).await?;
            steps.push(Extent::WithoutUnit, true).await?;
        }
        Ok(steps)
    }

    async fn review(&mut self) -> Result<(), AppError> {
        let Request { takeover, recipe, servers, .. } = self.request;
        let mut questions = self.unit_question();
        questions.configuration = recipe.configuration.iter().map(PathBuf::from).collect();
        let mut local = survey::service(takeover);
        if let Some(disk) = &takeover.disk {
            let found = |path: &Path| survey::found_at(path).map_err(|error| failed(path, &error));
            let source = old_data(disk, self.stage, found(&disk.directory)?, found(&disk.set_aside())?);
            self.source = source.map_err(|why| refusal(&[why]))?;
            let (facts, users) =
                survey::examine(&self.source).map_err(|error| failed(&self.source, &error))?;
            (self.source_bytes, local.old_data) = (facts.bytes, Some(facts));
            (questions.users, questions.directories) = (users, vec![disk.directory.clone()]);
            if self.stage == Stage::New {
                questions.areas = vec![disk.data_area.clone(), disk.metadata_area.clone()];
            }
        }
        let ask = |server: &ServerName| {
            // Two servers that probe an address at once would take each other for its holder.
            let probes = *server == takeover.server && self.stage != Stage::Copied;
            let addresses = Vec::from_iter(probes.then_some(takeover.address));
            self.client.takeover_inspect(server.clone(), Some(Questions { addresses, ..questions.clone() }))
        };
        self.servers = servers.iter().cloned().zip(try_join_all(servers.iter().map(ask)).await?).collect();
        let review = takeover.review(self.stage, &local, &self.servers);
        self.warnings = review.warnings;
        if review.objections.is_empty() { Ok(()) } else { Err(refusal(&review.objections)) }
    }

    fn list(&self) -> Vec<Step<'_>> {
        let disk =
            self.request.takeover.disk.as_ref().filter(|_| matches!(self.stage, Stage::New | Stage::Staging));
        // This server comes last, so a failure on another one leaves the service running.
        let holders = self.servers.iter().rev().filter(|(_, facts)| !facts.unit.is_released());
        let mut steps = Vec::from_iter(disk.map(Step::CreateDisk));
        steps.extend(holders.map(|(server, _)| Step::Release(server)));
        steps.extend(disk.map(|_| Step::Copy));
        steps.extend(disk.filter(|disk| disk.directory == self.source).map(Step::SetAside));
        steps.push(Step::Start);
        steps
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
                    self.volume(),
                    disk.data_area.display()
                )
            }
            Step::CreateDisk(_) => {
                format!("remove any unfinished copy from the mirrored disk {}", self.volume())
            }
            Step::Release(server) => {
                let facts = self.servers.iter().filter(|(name, _)| name == server);
                let others = facts.flat_map(|(_, facts)| &facts.unit.starters).filter(|it| *it != unit);
                let others: Vec<String> = others.map(|other| format!(", and disable {other}")).collect();
                let outage = if server == here { "; the service is down from here on" } else { "" };
                format!("stop and disable {unit} on {server}{}{outage}", others.concat())
            }
            Step::Copy => {
                format!("copy {} ({}) onto the disk", self.source.display(), bytes(self.source_bytes))
            }
            Step::SetAside(disk) => {
                format!("rename {} to {}", disk.directory.display(), disk.set_aside().display())
            }
            Step::Start => {
                format!("start {unit} in the group {group}, with the virtual IP {address} and a health check")
            }
        }
    }

    pub async fn run(&self, lock: &File) -> Result<(), AppError> {
        let (steps, mut staging) = (self.list(), None);
        for (number, step) in (1..).zip(&steps) {
            self.context.out.say(&format!("[{number}/{}] {}", steps.len(), self.sentence(*step)));
            let mut progress = ProgressLine::new(self.context.out.json);
            let done = async {
                match *step {
                    Step::CreateDisk(disk) => staging = self.create_disk(disk, lock, &mut progress).await?,
                    Step::Release(server) => self.release(server).await?,
                    Step::Copy => match &staging {
                        Some(staging) => self.copy(staging, &mut progress).await?,
                        None => self.context.out.say("the disk has a finished copy already, which is kept"),
                    },
                    Step::SetAside(disk) => {
                        set_aside(&disk.directory, &disk.set_aside())
                            .map_err(|error| failed(&disk.directory, &error))?;
                    }
                    Step::Start => self.start(staging.take()).await?,
                }
                Ok::<_, AppError>(())
            };
            let done = done.await;
            progress.end();
            done?;
        }
        Ok(())
    }

    /// Returns when the disk is empty, mounted here, and up to date on both servers; `None` if it needs no copy.
    async fn create_disk<'l>(
        &self,
        disk: &DataMove,
        lock: &'l File,
        progress: &mut ProgressLine,
    ) -> Result<Option<Staging<'l>>, AppError> {
        let takeover = &self.request.takeover;
        let Takeover { group, server: here, .. } = takeover;
        if self.stage == Stage::New {
            self.push(Extent::Staging, false).await?;
        }
        self.start_group().await?;
        self.await_replicas(progress).await?;
        if self.owner().await?.as_ref() != Some(here) {
            self.client.group_move(group.clone(), Some(here.clone()), false, BECAUSE.to_owned()).await?;
            self.await_goal(&Goal::Online { on: Some(here.clone()), not_on: None }).await?;
        }
        let (directory, device) =
            (takeover.staging_directory(), Path::new(DEVICE_DIRECTORY).join(self.volume().as_str()));
        let prepared = async {
            let staging = Staging::open(&directory, &device, lock)?;
            if !needs_copy(staging.content()?, self.source != disk.directory).map_err(io::Error::other)? {
                return Ok(None);
            }
            staging.prepare(self.source_bytes).await.map(|()| Some(staging))
        };
        prepared.await.map_err(|error| failed(&directory, &error))
    }

    async fn await_replicas(&self, progress: &mut ProgressLine) -> Result<(), AppError> {
        let (volume, mut last_progress) = (self.volume(), Instant::now());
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

    async fn release(&self, server: &ServerName) -> Result<(), AppError> {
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

    async fn copy(&self, staging: &Staging<'_>, progress: &mut ProgressLine) -> Result<(), AppError> {
        let copied = staging.fill(&self.source, self.source_bytes, progress).await;
        copied.map_err(|error| AppError::Failed(error.to_string()))?;
        let Takeover { server, unit, .. } = &self.request.takeover;
        match self.client.takeover_inspect(server.clone(), Some(self.unit_question())).await?.unit.is_running
        {
            true => Err(AppError::Failed(format!("{unit} was started during the copy"))),
            false => Ok(()),
        }
    }

    async fn start(&self, staging: Option<Staging<'_>>) -> Result<(), AppError> {
        let takeover = &self.request.takeover;
        let directory = takeover.staging_directory();
        staging.map_or(Ok(()), Staging::finish).map_err(|error| failed(&directory, &error))?;
        if self.stage != Stage::Complete {
            if takeover.disk.is_some() {
                // A running disk keeps its mount point. So the unit is added only after a stop that follows the new
                // mount point's push, even if someone starts the group in between.
                self.stop_group().await?;
                self.push(Extent::WithoutUnit, false).await?;
                self.stop_group().await?;
                let _it_may_be_busy = fs::remove_dir(directory);
            }
            self.push(Extent::Whole, false).await?;
        }
        self.start_group().await?;
        with_elapsed_time(self.context, "waiting for the health check", self.await_health_check()).await
    }

    async fn await_health_check(&self) -> Result<(), AppError> {
        let (name, began) =
            (MonitorName::new(format!("{}-answers", self.request.takeover.group)), Instant::now());
        loop {
            let mut found = self.client.monitor_status(None).await?;
            found.retain(|monitor| monitor.name == name);
            // The operator may have removed it since an earlier run.
            if found.iter().all(|monitor| monitor.state == MonitorState::Normal) {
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

    async fn push(&self, extent: Extent, is_dry_run: bool) -> Result<(), AppError> {
        self.client.config_push(self.text(extent).await?, BECAUSE.to_owned(), is_dry_run).await.map(drop)
    }

    /// The cluster's file with this much of the group. Its revision line keeps the push from undoing another.
    async fn text(&self, extent: Extent) -> Result<String, AppError> {
        let Request { takeover, recipe, values, .. } = self.request;
        let (stored, text) = config::current(&self.client).await?;
        let parse = |text: &str| match parse_change(text, BECAUSE, Some(&stored)) {
            Ok(loaded) => Ok(loaded.config),
            Err(errors) => {
                Err(refusal(&Vec::from_iter(errors.problems().iter().map(|it| it.message.clone()))))
            }
        };
        let before = parse(&text)?;
        let mut others = before.clone();
        match takeover.stage(&before) {
            Some(Stage::New | Stage::Staging | Stage::Copied) => others.groups.remove(&takeover.group),
            _ => return Err(AppError::Failed(format!("someone has changed the group {}", takeover.group))),
        };
        others.monitors.retain(|_, monitor| {
            monitor.target.as_ref().is_none_or(|it| it.as_str() != self.volume().as_str())
        });
        let mut after = parse(&(to_toml(&others) + &recipe.sections(values)))?;
        self.restrict(&mut after, extent);
        let written =
            || Origin::of(&text).map_or_else(|| to_toml(&after), |origin| origin.mark(&to_toml(&after)));
        Ok(rewrite(&text, &before, &after).unwrap_or_else(written))
    }

    /// Removes what lies beyond `extent`, and gives the unit at least its own timeouts.
    fn restrict(&self, config: &mut ClusterConfig, extent: Extent) {
        let takeover = &self.request.takeover;
        if extent != Extent::Whole {
            config.monitors.remove(&MonitorName::new(format!("{}-answers", takeover.group)));
        }
        let Some(group) = config.groups.get_mut(&takeover.group) else { return };
        let units = || self.servers.iter().map(|(_, facts)| &facts.unit);
        let timeouts = [
            ("start_timeout", units().filter_map(|unit| unit.start_timeout).max()),
            ("stop_timeout", units().filter_map(|unit| unit.stop_timeout).max()),
        ];
        group.resources.retain(|_, member| match &mut member.kind {
            ResourceKind::MirrorDisk(disk) => {
                if extent == Extent::Staging {
                    disk.mount = Some(takeover.staging_directory());
                }
                true
            }
            ResourceKind::Typed(unit) if unit.name.as_str() == SYSTEMD => {
                for (key, own) in timeouts {
                    if let Some(own) = own.filter(|own| *own > unit.time(key)) {
                        unit.values.insert(key.to_owned(), Value::Duration(own.as_secs() * 1000));
                    }
                }
                extent == Extent::Whole
            }
            _ => extent != Extent::Staging,
        });
    }

    fn unit_question(&self) -> Questions {
        Questions { unit: self.request.takeover.unit.clone(), ..Questions::default() }
    }

    fn volume(&self) -> VolumeName {
        VolumeName::new(format!("{}-disk", self.request.takeover.group))
    }
}

fn failed(path: &Path, error: &io::Error) -> AppError {
    AppError::Failed(format!("{}: {error}", path.display()))
}
