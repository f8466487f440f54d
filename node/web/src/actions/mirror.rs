//! Actions on the replicas of a mirrored disk: resync, verify, repair, resize and force.

use async_trait::async_trait;
use tasuki_app::{
    App, AppError, Caller, Role,
    mirrors::{
        CONFIRM, CopyStatus, MirrorRequest, VolumeStatus, already_in_sync, needs_repair, not_open,
        phrase_to_force,
    },
};
use tasuki_core::{
    ids::{GroupName, ServerName, VolumeName},
    mirror::{DiskState, LinkState},
};
use tasuki_render::mirror::bytes;

use super::{ActionFields, ActionPreview, ConfirmOptions, WebAction, render_effects, shell_quote};
use crate::{language::t, page::PageContext, requests::quoted};

pub struct MirrorAction {
    volume: VolumeName,
    operation: MirrorOperation,
}

enum MirrorOperation {
    Order(MirrorRequest),
    /// Declares this server's replica up to date, whatever the others contain.
    Force(ServerName),
}

/// The effects of an action, and its risks.
type EffectsAndRisks = (Vec<String>, Vec<String>);

impl MirrorAction {
    pub(super) fn parse(does: &str, given: &ActionFields<'_>) -> Result<Option<Self>, AppError> {
        let server = given.field("server").map(ServerName::new);
        let has_flag = |name: &str| given.field(name).is_some();
        let does = match does {
            "rebuild" => {
                let discard = has_flag("discard");
                if discard {
                    given.required("server")?;
                }
                MirrorOperation::Order(MirrorRequest::Rebuild { server, full: has_flag("full"), discard })
            }
            "verify" => MirrorOperation::Order(MirrorRequest::Verify { server, repair: false }),
            "repair" => {
                let from = given.required("server")?.into();
                MirrorOperation::Order(MirrorRequest::Repair { server: None, from })
            }
            "stop" => MirrorOperation::Order(MirrorRequest::Stop),
            "pause" => MirrorOperation::Order(MirrorRequest::Pause),
            "resume" => MirrorOperation::Order(MirrorRequest::Resume),
            "resize" => MirrorOperation::Order(MirrorRequest::Resize),
            "force" => MirrorOperation::Force(given.required("server")?.into()),
            _ => return Ok(None),
        };
        Ok(Some(Self { volume: given.required("disk")?.into(), operation: does }))
    }

    fn effects_and_risks(
        &self,
        disk: &VolumeStatus,
        open: Option<&ServerName>,
    ) -> Result<EffectsAndRisks, AppError> {
        let request = match &self.operation {
            MirrorOperation::Force(server) => return Ok(force_effects(disk, server)),
            MirrorOperation::Order(request) => request,
        };
        let open = open.ok_or_else(|| not_open(&self.volume, &disk.group))?;
        let (name, group) = (&disk.name, &disk.group);
        let others = || disk.copies.iter().filter(|copy| copy.server != *open);
        let chosen = |only: &Option<ServerName>| {
            others().filter(|copy| only.as_ref().is_none_or(|only| copy.server == *only)).collect::<Vec<_>>()
        };
        let comparison = |only: &Option<ServerName>| {
            let good = chosen(only).into_iter().filter(|copy| disk.good.contains(&copy.server));
            let servers: Vec<&str> = good.map(|copy| copy.server.as_str()).collect();
            t!(
                "All of {name} is read on {open} and {others} and compared. {group} keeps running, with slower I/O.",
                name,
                open,
                others = servers.join(", "),
                group
            )
        };
        Ok(match request {
            MirrorRequest::Rebuild { server, full, discard } => {
                let mut copies = chosen(server);
                copies.retain(|copy| *full || *discard || !disk.good.contains(&copy.server));
                let catches_up =
                    !copies.is_empty() && copies.iter().all(|copy| !disk.good.contains(&copy.server));
                if !discard && !catches_up && !disk.different.is_empty() {
                    return Err(needs_repair(&self.volume));
                }
                if copies.is_empty() {
                    return Err(already_in_sync(&self.volume));
                }
                let effects =
                    copies.iter().flat_map(|copy| resync_effects(disk, copy, open, *full, *discard));
                let effects = effects.chain([t!("{group} keeps running, with slower I/O.", group)]);
                (effects.collect(), copies.iter().map(|copy| resync_risk(disk, copy, open)).collect())
            }
            MirrorRequest::Verify { server, .. } => {
                let unchanged = t!("Nothing is changed. The disk's page shows the result.").to_owned();
                (vec![comparison(server), unchanged], Vec::new())
            }
            MirrorRequest::Repair { server, from } => (
                vec![
                    comparison(server),
                    t!(
                        "The blocks that differ on another replica are saved as an image under saved/ in the data directory of {open}.",
                        open
                    ),
                    t!(
                        "Then they are overwritten with the data of {from}. All replicas stay up to date.",
                        from
                    ),
                ],
                vec![t!(
                    "If the corrupt data is on {from}, all replicas will have it, and only the image keeps the right data.",
                    from
                )],
            ),
            MirrorRequest::Stop => interruption_effects(
                disk,
                open,
                t!("stops; the remaining blocks stay marked and can be copied later"),
            ),
            MirrorRequest::Pause => interruption_effects(disk, open, t!("pauses until it is resumed")),
            MirrorRequest::Resume => {
                (vec![t!("The paused operation continues where it stopped.").to_owned()], Vec::new())
            }
            MirrorRequest::Resize | MirrorRequest::Mend => (
                vec![
                    t!(
                        "{name} grows from {size} to the smallest data area of the connected servers. {group} keeps running.",
                        name,
                        size = bytes(disk.size),
                        group
                    ),
                    t!("Then grow the file system manually: resize2fs for ext4, xfs_growfs for XFS.")
                        .to_owned(),
                ],
                Vec::new(),
            ),
        })
    }
}

/// Describes the resync of one replica.
fn resync_effects(
    disk: &VolumeStatus,
    copy: &CopyStatus,
    open: &ServerName,
    full: bool,
    discard: bool,
) -> Vec<String> {
    let server = &copy.server;
    let failed = copy.here.as_ref().is_some_and(|here| here.disk == DiskState::Failed);
    if discard {
        return vec![
            t!(
                "{server} first saves its replica as an image under saved/ in its data directory. If that fails, nothing is overwritten.",
                server
            ),
            t!(
                "Then the changes that only {server} has are overwritten with the data of {open}.",
                server,
                open
            ),
        ];
    }
    vec![match copy.dirty {
        _ if full || failed => {
            t!(
                "The whole volume ({size}) is copied from {open} to {server}.",
                open,
                server,
                size = bytes(disk.size)
            )
        }
        Some(lacks) if lacks > 0 => {
            t!(
                "The blocks that {server} lacks ({size}) are copied from {open}.",
                server,
                open,
                size = bytes(lacks)
            )
        }
        _ => t!("The blocks that {server} lacks are copied from {open}.", server, open),
    }]
}

/// The risk while a replica is being resynced.
fn resync_risk(disk: &VolumeStatus, copy: &CopyStatus, open: &ServerName) -> String {
    let (server, group) = (&copy.server, &disk.group);
    if copy.here.as_ref().is_some_and(|here| here.problem.starts_with("TSK-1832")) {
        return t!(
            "{path} on {server} may have other data, which will be destroyed.",
            server,
            path = copy.data.display()
        );
    }
    let now = if disk.good.contains(server) {
        t!("is in sync now, but will be out of sync")
    } else {
        t!("is out of sync")
    };
    t!(
        "The replica on {server} {now} until the resync ends: if {open} fails, {group} cannot fail over and waits for it.",
        server,
        now,
        open,
        group
    )
}

fn interruption_effects(disk: &VolumeStatus, open: &ServerName, becomes: &str) -> EffectsAndRisks {
    let busy = |copy: &&CopyStatus| {
        copy.server != *open
            && (copy.progress.is_some() || matches!(copy.link, LinkState::SyncTarget | LinkState::Paused))
    };
    let (mut effects, mut less_safe) = (Vec::new(), Vec::new());
    for CopyStatus { server, .. } in disk.copies.iter().filter(busy) {
        if disk.good.contains(server) {
            effects.push(t!("The verification of the replica on {server} {becomes}.", server, becomes));
        } else {
            effects.push(t!("The resync to {server} {becomes}.", server, becomes));
            less_safe.push(t!(
                "The replica on {server} stays out of date: if {open} fails, {group} cannot fail over and \
                 waits for it.",
                server,
                open,
                group = disk.group
            ));
        }
    }
    if effects.is_empty() {
        effects.push(t!("No resync or verification is running.").to_owned());
    }
    (effects, less_safe)
}

/// The effects and risks of forcing a replica, the last resort.
fn force_effects(disk: &VolumeStatus, server: &ServerName) -> EffectsAndRisks {
    let good: Vec<&str> = disk.good.iter().filter(|good| *good != server).map(ServerName::as_str).collect();
    let effects = vec![
        t!(
            "The replica on {server} becomes the up-to-date replica of {name}; {group} can start there.",
            server,
            name = disk.name,
            group = disk.group
        ),
        t!(
            "No longer up to date: {servers}.",
            servers = if good.is_empty() { t!("no other replica").to_owned() } else { good.join(", ") }
        ),
    ];
    let less_safe = vec![t!("All data written since {server} was last up to date is lost.", server)];
    (effects, less_safe)
}

/// The primary: the server that has the disk open and can run a request.
pub fn open_on(seen: &PageContext<'_>, disk: &VolumeStatus) -> Option<ServerName> {
    let state = seen.app.applied();
    let facts = state.volumes.get(&disk.name).map(|item| &item.value);
    facts.filter(|facts| state.is_open(facts))?.owner.clone()
}

#[async_trait]
impl WebAction for MirrorAction {
    fn fields(&self) -> Vec<(&'static str, String)> {
        let yes = |name: &'static str, is_set: bool| is_set.then(|| (name, "yes".to_owned()));
        let (does, server, more) = match &self.operation {
            MirrorOperation::Force(server) => ("force", Some(server), [None, None]),
            MirrorOperation::Order(MirrorRequest::Rebuild { server, full, discard }) => {
                ("rebuild", server.as_ref(), [yes("full", *full), yes("discard", *discard)])
            }
            MirrorOperation::Order(MirrorRequest::Verify { server, .. }) => {
                ("verify", server.as_ref(), [None, None])
            }
            MirrorOperation::Order(MirrorRequest::Repair { from, .. }) => {
                ("repair", Some(from), [None, None])
            }
            MirrorOperation::Order(MirrorRequest::Stop) => ("stop", None, [None, None]),
            MirrorOperation::Order(MirrorRequest::Pause) => ("pause", None, [None, None]),
            MirrorOperation::Order(MirrorRequest::Resume) => ("resume", None, [None, None]),
            MirrorOperation::Order(MirrorRequest::Resize | MirrorRequest::Mend) => {
                ("resize", None, [None, None])
            }
        };
        let server = server.map(|server| ("server", server.to_string()));
        let fields = [("do", format!("mirror-{does}")), ("disk", self.volume.to_string())];
        fields.into_iter().chain(server).chain(more.into_iter().flatten()).collect()
    }

    fn command(&self) -> String {
        let name = shell_quote(self.volume.as_str());
        let on = |server: &Option<ServerName>, option: &str| {
            server
                .as_ref()
                .map_or_else(String::new, |server| format!(" {option} {}", shell_quote(server.as_str())))
        };
        match &self.operation {
            MirrorOperation::Force(server) => {
                format!(
                    "mirror force {name} --server {} --confirm {}",
                    shell_quote(server.as_str()),
                    shell_quote(CONFIRM)
                )
            }
            MirrorOperation::Order(MirrorRequest::Rebuild { server, discard: true, .. }) => {
                format!("mirror rebuild {name}{}", on(server, "--discard"))
            }
            MirrorOperation::Order(MirrorRequest::Rebuild { server, full, .. }) => {
                format!(
                    "mirror rebuild {name}{}{}",
                    on(server, "--server"),
                    if *full { " --full" } else { "" }
                )
            }
            MirrorOperation::Order(MirrorRequest::Verify { server, .. }) => {
                format!("mirror verify {name}{}", on(server, "--server"))
            }
            MirrorOperation::Order(MirrorRequest::Repair { from, .. }) => {
                format!("mirror verify {name} --repair --from {}", shell_quote(from.as_str()))
            }
            MirrorOperation::Order(MirrorRequest::Stop) => format!("mirror stop {name}"),
            MirrorOperation::Order(MirrorRequest::Pause) => format!("mirror pause {name}"),
            MirrorOperation::Order(MirrorRequest::Resume) => format!("mirror resume {name}"),
            MirrorOperation::Order(MirrorRequest::Resize | MirrorRequest::Mend) => {
                format!("mirror resize {name}")
            }
        }
    }

    fn title(&self) -> String {
        let name = &self.volume;
        match &self.operation {
            MirrorOperation::Force(server) => t!("Force the replica of {name} on {server}", name, server),
            MirrorOperation::Order(MirrorRequest::Rebuild {
                server: Some(server), discard: true, ..
            }) => {
                t!("Discard the changes to {name} on {server}", name, server)
            }
            MirrorOperation::Order(MirrorRequest::Rebuild { server: Some(server), full: true, .. }) => {
                t!("Fully resync {name} to {server}", name, server)
            }
            MirrorOperation::Order(MirrorRequest::Rebuild { full: true, .. }) => {
                t!("Fully resync {name}", name)
            }
            MirrorOperation::Order(MirrorRequest::Rebuild { server: Some(server), .. }) => {
                t!("Resync {name} to {server}", name, server)
            }
            MirrorOperation::Order(MirrorRequest::Rebuild { .. }) => t!("Resync {name}", name),
            MirrorOperation::Order(MirrorRequest::Repair { from, .. }) => {
                t!("Repair {name} from {from}", name, from)
            }
            MirrorOperation::Order(MirrorRequest::Verify { .. }) => t!("Verify {name}", name),
            MirrorOperation::Order(MirrorRequest::Stop) => {
                t!("Stop the resync or verification of {name}", name)
            }
            MirrorOperation::Order(MirrorRequest::Pause) => t!("Pause the resync of {name}", name),
            MirrorOperation::Order(MirrorRequest::Resume) => t!("Resume the resync of {name}", name),
            MirrorOperation::Order(MirrorRequest::Resize | MirrorRequest::Mend) => {
                t!("Grow {name} to the size of its data areas", name)
            }
        }
    }

    fn afterwards(&self) -> String {
        format!("/mirror/{}", quoted(self.volume.as_str()))
    }

    fn keeps_reason(&self) -> bool {
        false
    }

    async fn foresee(&self, seen: &PageContext<'_>) -> Result<ActionPreview, AppError> {
        let loses = matches!(self.operation, MirrorOperation::Force(_));
        seen.by.must_be(if loses { Role::Admin } else { Role::Operator })?;
        let disks = seen.app.mirror_status(seen.by, Some(&self.volume)).await?;
        let Some(disk) = disks.first() else { return Ok(ActionPreview::default()) };
        let open = open_on(seen, disk);
        let (effects, less_safe) = self.effects_and_risks(disk, open.as_ref())?;
        let phrase = match &self.operation {
            MirrorOperation::Force(server) => Some(phrase_on(seen, &disk.group, server).await?),
            MirrorOperation::Order(_) => None,
        };
        // Omits the amount to copy, which changes constantly.
        let copies = disk
            .copies
            .iter()
            .map(|copy| (&copy.server, copy.here.as_ref().map(|here| here.disk), copy.link));
        let fingerprint = format!("{open:?} {:?} {:?}", disk.good, copies.collect::<Vec<_>>());
        Ok(ActionPreview {
            hazards: Vec::new(),
            content: render_effects(&effects, &less_safe),
            fingerprint,
            force: false,
            phrase,
            pictures: None,
        })
    }

    async fn perform(&self, app: &App, by: &Caller, options: ConfirmOptions) -> Result<(), AppError> {
        match &self.operation {
            MirrorOperation::Order(request) => {
                app.mirror_order(by, &self.volume, request.clone(), false).await.map(drop)
            }
            MirrorOperation::Force(server) => {
                app.mirror_force(by, &self.volume, server, &options.confirm).await.map(drop)
            }
        }
    }
}

/// A force applies to all disks of the group, so any of them can call for the stronger phrase.
async fn phrase_on(
    seen: &PageContext<'_>,
    group: &GroupName,
    server: &ServerName,
) -> Result<&'static str, AppError> {
    let disks = seen.app.mirror_status(seen.by, None).await?;
    let copies = disks.iter().filter(|disk| disk.group == *group).flat_map(|disk| &disk.copies);
    Ok(phrase_to_force(copies.filter(|copy| copy.server == *server).filter_map(|copy| copy.here.as_ref())))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use tasuki_app::mirrors::{Counters, LocalReplica, ProgressView};
    use tasuki_core::{
        ids::{Epoch, Generation},
        mirror::{Colour, Role as CopyRole},
    };

    use super::*;
    use crate::requests::fields;

    fn copy(server: &str, disk: DiskState, link: LinkState) -> CopyStatus {
        CopyStatus {
            server: server.into(),
            data: "/d".into(),
            metadata: "/m".into(),
            here: Some(LocalReplica {
                volume: "data".into(),
                role: CopyRole::Secondary,
                disk,
                size: 1 << 30,
                epoch: Epoch(1),
                generation: Generation(1),
                device: None,
                export: None,
                frozen: false,
                problem: String::new(),
                peers: Vec::new(),
                counters: Counters::default(),
                verified: None,
            }),
            silent: String::new(),
            link,
            colour: Colour::of(disk, link),
            dirty: None,
            progress: None,
        }
    }

    fn disk(good: &[&str], lala: CopyStatus) -> VolumeStatus {
        VolumeStatus {
            name: "data".into(),
            group: "shop".into(),
            size: 1 << 30,
            owner: Some("kiki".into()),
            epoch: Epoch(1),
            generation: Generation(1),
            good: good.iter().map(|server| (*server).into()).collect(),
            forced: None,
            copies: vec![copy("kiki", DiskState::UpToDate, LinkState::Connected), lala],
            verified_at: None,
            different: Vec::new(),
        }
    }

    fn describe(action: &str, disk: &VolumeStatus, open: bool) -> Result<(String, String), AppError> {
        let fields = fields(&format!("disk=data&{action}"));
        let does = fields["do"].clone();
        let action = MirrorAction::parse(&does, &ActionFields(&fields)).unwrap().unwrap();
        let kiki = "kiki".into();
        let (happens, less_safe) = action.effects_and_risks(disk, open.then_some(&kiki))?;
        Ok((happens.join(" "), less_safe.join(" ")))
    }

    #[test]
    fn the_page_before_overwriting_a_replica_shows_the_risk() {
        let mut old = copy("lala", DiskState::Outdated, LinkState::Disconnected);
        old.dirty = Some(52 << 10);
        let old = disk(&["kiki"], old);
        let (happens, less_safe) = describe("do=rebuild", &old, true).unwrap();
        assert!(
            happens.starts_with("The blocks that lala lacks (52.0 KiB) are copied from kiki."),
            "{happens}"
        );
        assert!(less_safe.contains("is out of sync until the resync ends"), "{less_safe}");
        let (happens, _) = describe("do=rebuild&server=lala&discard=yes", &old, true).unwrap();
        assert!(happens.contains("first saves its replica"), "{happens}");
        assert_eq!(describe("do=rebuild", &old, false).unwrap_err().code(), "TSK-1818");
        let mut foreign = copy("lala", DiskState::Failed, LinkState::Disconnected);
        foreign.here.as_mut().unwrap().problem = "TSK-1832: not blank".into();
        let (_, less_safe) = describe("do=rebuild&server=lala", &disk(&["kiki"], foreign), true).unwrap();
        assert!(less_safe.contains("/d on lala may have other data"), "{less_safe}");

        let equal = disk(&["kiki", "lala"], copy("lala", DiskState::UpToDate, LinkState::Connected));
        assert_eq!(describe("do=rebuild", &equal, true).unwrap_err().code(), "TSK-1817");
        let corrupt = VolumeStatus { different: vec![(0, 4096)], ..equal.clone() };
        for action in ["do=rebuild", "do=rebuild&full=yes"] {
            assert_eq!(describe(action, &corrupt, true).unwrap_err().code(), "TSK-1911");
        }
        let (happens, less_safe) = describe("do=rebuild&full=yes", &equal, true).unwrap();
        assert!(happens.starts_with("The whole volume (1.0 GiB) is copied from kiki to lala."), "{happens}");
        assert!(less_safe.contains("is in sync now, but will be out of sync until"), "{less_safe}");
        assert_eq!(
            describe("do=verify", &equal, true).unwrap().1,
            "",
            "only reading makes nothing less safe"
        );
        let (happens, less_safe) = describe("do=repair&server=lala", &equal, true).unwrap();
        assert!(happens.contains("saved/ in the data directory of kiki"), "{happens}");
        assert!(happens.contains("overwritten with the data of lala"), "{happens}");
        assert!(less_safe.contains("If the corrupt data is on lala"), "{less_safe}");
    }

    #[test]
    fn running_operations_are_named_and_force_shows_the_data_loss() {
        let mut copied = copy("lala", DiskState::Inconsistent, LinkState::SyncTarget);
        copied.progress = Some(ProgressView::default());
        let copied = disk(&["kiki"], copied);
        let (happens, less_safe) = describe("do=stop", &copied, true).unwrap();
        assert!(happens.starts_with("The resync to lala stops"), "{happens}");
        assert!(less_safe.contains("stays out of date"), "{less_safe}");
        let still = disk(&["kiki", "lala"], copy("lala", DiskState::UpToDate, LinkState::Connected));
        assert_eq!(describe("do=pause", &still, true).unwrap().0, "No resync or verification is running.");
        let (happens, less_safe) = describe("do=force&server=lala", &copied, false).unwrap();
        assert!(happens.contains("No longer up to date: kiki."), "{happens}");
        assert!(less_safe.contains("is lost"), "{less_safe}");
    }
}
