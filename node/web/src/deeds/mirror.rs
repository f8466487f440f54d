//! Actions on the replicas of a mirrored disk: resync, verify, resize and force.

use async_trait::async_trait;
use tasuki_app::{
    App, AppError, Caller, Role,
    mirrors::{CONFIRM, CopyStatus, Order, VolumeStatus, alike, not_open},
};
use tasuki_core::{
    ids::{ServerName, VolumeName},
    mirror::{DiskState, LinkState},
};
use tasuki_render::mirror::bytes;

use super::{Deed, Foreseen, Given, Said, sentences, shell};
use crate::{page::Seen, requests::quoted};

pub struct Copying {
    volume: VolumeName,
    does: Does,
}

enum Does {
    Order(Order),
    /// Declares this server's replica up to date, whatever the others contain.
    Force(ServerName),
}

/// The effects of an action, and its risks.
type Told = (Vec<String>, Vec<String>);

impl Copying {
    pub(super) fn of(does: &str, given: &Given<'_>) -> Result<Option<Self>, AppError> {
        let server = given.field("server").map(ServerName::new);
        let says = |name: &str| given.field(name).is_some();
        let does = match does {
            "rebuild" => {
                let discard = says("discard");
                if discard {
                    given.must("server")?;
                }
                Does::Order(Order::Rebuild { server, full: says("full"), discard })
            }
            "verify" => Does::Order(Order::Verify { server, repair: says("repair") }),
            "stop" => Does::Order(Order::Stop),
            "pause" => Does::Order(Order::Pause),
            "resume" => Does::Order(Order::Resume),
            "resize" => Does::Order(Order::Resize),
            "force" => Does::Force(given.must("server")?.into()),
            _ => return Ok(None),
        };
        Ok(Some(Self { volume: given.must("disk")?.into(), does }))
    }

    fn told(&self, disk: &VolumeStatus, open: Option<&ServerName>) -> Result<Told, AppError> {
        let order = match &self.does {
            Does::Force(server) => return Ok(forced(disk, server)),
            Does::Order(order) => order,
        };
        let open = open.ok_or_else(|| not_open(&self.volume, &disk.group))?;
        let (name, group) = (&disk.name, &disk.group);
        let others = || disk.copies.iter().filter(|copy| copy.server != *open);
        let chosen = |only: &Option<ServerName>| {
            others().filter(|copy| only.as_ref().is_none_or(|only| copy.server == *only)).collect::<Vec<_>>()
        };
        Ok(match order {
            Order::Rebuild { server, full, discard } => {
                let mut copies = chosen(server);
                copies.retain(|copy| *full || *discard || !disk.good.contains(&copy.server));
                if copies.is_empty() {
                    return Err(alike(&self.volume));
                }
                let happens = copies.iter().flat_map(|copy| copied(disk, copy, open, *full, *discard));
                let happens = happens.chain([format!("{group} keeps running, with slower I/O.")]);
                (happens.collect(), copies.iter().map(|copy| without(disk, copy, open)).collect())
            }
            Order::Verify { server, repair } => {
                let mut copies = chosen(server);
                copies.retain(|copy| disk.good.contains(&copy.server));
                let whose: Vec<&str> = copies.iter().map(|copy| copy.server.as_str()).collect();
                let mut happens = vec![format!(
                    "All of {name} is read on {open} and {} and compared. {group} keeps running, with slower I/O.",
                    whose.join(", ")
                )];
                let mut less_safe = Vec::new();
                if *repair {
                    happens.push(format!("Blocks that differ are copied from {open}."));
                    less_safe.push(format!(
                        "A replica that differs is out of sync until then: {group} cannot fail over to its server."
                    ));
                } else {
                    happens.push("Nothing is changed. The disk's page shows the result.".to_owned());
                }
                (happens, less_safe)
            }
            Order::Stop => {
                under_way(disk, open, "stops; the remaining blocks stay marked and can be copied later")
            }
            Order::Pause => under_way(disk, open, "pauses until it is resumed"),
            Order::Resume => {
                (vec!["The paused operation continues where it stopped.".to_owned()], Vec::new())
            }
            Order::Resize | Order::Mend => (
                vec![
                    format!(
                        "{name} grows from {} to the smallest data area of the connected servers. {group} keeps running.",
                        bytes(disk.size)
                    ),
                    "Then grow the file system manually: resize2fs for ext4, xfs_growfs for XFS.".to_owned(),
                ],
                Vec::new(),
            ),
        })
    }
}

/// Describes the resync of one replica.
fn copied(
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
            format!(
                "{server} first saves its replica as an image under saved/ in its data directory. If that fails, nothing is overwritten."
            ),
            format!("Then the changes that only {server} has are overwritten with the data of {open}."),
        ];
    }
    vec![match copy.dirty {
        _ if full || failed => {
            format!("The whole volume ({}) is copied from {open} to {server}.", bytes(disk.size))
        }
        Some(lacks) if lacks > 0 => {
            format!("The blocks that {server} lacks ({}) are copied from {open}.", bytes(lacks))
        }
        _ => format!("The blocks that {server} lacks are copied from {open}."),
    }]
}

/// The risk while a replica is being resynced.
fn without(disk: &VolumeStatus, copy: &CopyStatus, open: &ServerName) -> String {
    let (server, group) = (&copy.server, &disk.group);
    let now =
        if disk.good.contains(server) { "is in sync now, but will be out of sync" } else { "is out of sync" };
    format!(
        "The replica on {server} {now} until the resync ends: if {open} fails, {group} cannot fail over and waits for it."
    )
}

fn under_way(disk: &VolumeStatus, open: &ServerName, becomes: &str) -> Told {
    let busy = |copy: &&CopyStatus| {
        copy.server != *open
            && (copy.progress.is_some() || matches!(copy.link, LinkState::SyncTarget | LinkState::Paused))
    };
    let (mut happens, mut less_safe) = (Vec::new(), Vec::new());
    for CopyStatus { server, .. } in disk.copies.iter().filter(busy) {
        if disk.good.contains(server) {
            happens.push(format!("The verification of the replica on {server} {becomes}."));
        } else {
            happens.push(format!("The resync to {server} {becomes}."));
            less_safe.push(format!(
                "The replica on {server} stays out of date: if {open} fails, {} cannot fail over and waits for it.",
                disk.group
            ));
        }
    }
    if happens.is_empty() {
        happens.push("No resync or verification is running.".to_owned());
    }
    (happens, less_safe)
}

/// The effects and risks of forcing a replica, the last resort.
fn forced(disk: &VolumeStatus, server: &ServerName) -> Told {
    let good: Vec<&str> = disk.good.iter().filter(|good| *good != server).map(ServerName::as_str).collect();
    let happens = vec![
        format!(
            "The replica on {server} becomes the up-to-date replica of {}; {} can start there.",
            disk.name, disk.group
        ),
        format!(
            "No longer up to date: {}.",
            if good.is_empty() { "no other replica".to_owned() } else { good.join(", ") }
        ),
    ];
    let less_safe = vec![format!("All data written since {server} was last up to date is lost.")];
    (happens, less_safe)
}

/// The primary: the server that has the disk open and can run a request.
pub fn open_on(seen: &Seen<'_>, disk: &VolumeStatus) -> Option<ServerName> {
    let state = seen.app.applied();
    let facts = state.volumes.get(&disk.name).map(|item| &item.value);
    facts.filter(|facts| state.is_open(facts))?.owner.clone()
}

#[async_trait]
impl Deed for Copying {
    fn fields(&self) -> Vec<(&'static str, String)> {
        let yes = |name: &'static str, says: bool| says.then(|| (name, "yes".to_owned()));
        let (does, server, more) = match &self.does {
            Does::Force(server) => ("force", Some(server), [None, None]),
            Does::Order(Order::Rebuild { server, full, discard }) => {
                ("rebuild", server.as_ref(), [yes("full", *full), yes("discard", *discard)])
            }
            Does::Order(Order::Verify { server, repair }) => {
                ("verify", server.as_ref(), [yes("repair", *repair), None])
            }
            Does::Order(Order::Stop) => ("stop", None, [None, None]),
            Does::Order(Order::Pause) => ("pause", None, [None, None]),
            Does::Order(Order::Resume) => ("resume", None, [None, None]),
            Does::Order(Order::Resize | Order::Mend) => ("resize", None, [None, None]),
        };
        let server = server.map(|server| ("server", server.to_string()));
        let fields = [("do", format!("mirror-{does}")), ("disk", self.volume.to_string())];
        fields.into_iter().chain(server).chain(more.into_iter().flatten()).collect()
    }

    fn command(&self) -> String {
        let name = shell(self.volume.as_str());
        let on = |server: &Option<ServerName>, option: &str| {
            server.as_ref().map_or_else(String::new, |server| format!(" {option} {}", shell(server.as_str())))
        };
        match &self.does {
            Does::Force(server) => {
                format!(
                    "mirror force {name} --server {} --confirm {}",
                    shell(server.as_str()),
                    shell(CONFIRM)
                )
            }
            Does::Order(Order::Rebuild { server, discard: true, .. }) => {
                format!("mirror rebuild {name}{}", on(server, "--discard"))
            }
            Does::Order(Order::Rebuild { server, full, .. }) => {
                format!(
                    "mirror rebuild {name}{}{}",
                    on(server, "--server"),
                    if *full { " --full" } else { "" }
                )
            }
            Does::Order(Order::Verify { server, repair }) => {
                let repair = if *repair { " --repair" } else { "" };
                format!("mirror verify {name}{}{repair}", on(server, "--server"))
            }
            Does::Order(Order::Stop) => format!("mirror stop {name}"),
            Does::Order(Order::Pause) => format!("mirror pause {name}"),
            Does::Order(Order::Resume) => format!("mirror resume {name}"),
            Does::Order(Order::Resize | Order::Mend) => format!("mirror resize {name}"),
        }
    }

    fn title(&self) -> String {
        let name = &self.volume;
        match &self.does {
            Does::Force(server) => format!("Force the replica of {name} on {server}"),
            Does::Order(Order::Rebuild { server: Some(server), discard: true, .. }) => {
                format!("Discard the changes to {name} on {server}")
            }
            Does::Order(Order::Rebuild { server: Some(server), full: true, .. }) => {
                format!("Fully resync {name} to {server}")
            }
            Does::Order(Order::Rebuild { full: true, .. }) => format!("Fully resync {name}"),
            Does::Order(Order::Rebuild { server: Some(server), .. }) => {
                format!("Resync {name} to {server}")
            }
            Does::Order(Order::Rebuild { .. }) => format!("Resync {name}"),
            Does::Order(Order::Verify { repair: true, .. }) => {
                format!("Verify and repair {name}")
            }
            Does::Order(Order::Verify { .. }) => format!("Verify {name}"),
            Does::Order(Order::Stop) => format!("Stop the resync or verification of {name}"),
            Does::Order(Order::Pause) => format!("Pause the resync of {name}"),
            Does::Order(Order::Resume) => format!("Resume the resync of {name}"),
            Does::Order(Order::Resize | Order::Mend) => format!("Grow {name} to the size of its data areas"),
        }
    }

    fn afterwards(&self) -> String {
        format!("/mirror/{}", quoted(self.volume.as_str()))
    }

    fn keeps_reason(&self) -> bool {
        false
    }

    async fn foresee(&self, seen: &Seen<'_>) -> Result<Foreseen, AppError> {
        let loses = matches!(self.does, Does::Force(_));
        seen.by.must_be(if loses { Role::Admin } else { Role::Operator })?;
        let disks = seen.app.mirror_status(seen.by, Some(&self.volume)).await?;
        let Some(disk) = disks.first() else { return Ok(Foreseen::default()) };
        let open = open_on(seen, disk);
        let (happens, less_safe) = self.told(disk, open.as_ref())?;
        // Omits the amount to copy, which changes constantly.
        let copies = disk
            .copies
            .iter()
            .map(|copy| (&copy.server, copy.here.as_ref().map(|here| here.disk), copy.link));
        let told = format!("{open:?} {:?} {:?}", disk.good, copies.collect::<Vec<_>>());
        Ok(Foreseen { content: sentences(&happens, &less_safe), told, force: false, loses })
    }

    async fn perform(&self, app: &App, by: &Caller, said: Said) -> Result<(), AppError> {
        match &self.does {
            Does::Order(order) => app.mirror_order(by, &self.volume, order.clone(), false).await.map(drop),
            Does::Force(server) => app.mirror_force(by, &self.volume, server, &said.confirm).await.map(drop),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use tasuki_app::mirrors::{CopyHere, Counters, ProgressView};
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
            here: Some(CopyHere {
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
        }
    }

    fn told(deed: &str, disk: &VolumeStatus, open: bool) -> Result<(String, String), AppError> {
        let fields = fields(&format!("disk=data&{deed}"));
        let does = fields["do"].clone();
        let deed = Copying::of(&does, &Given(&fields)).unwrap().unwrap();
        let kiki = "kiki".into();
        let (happens, less_safe) = deed.told(disk, open.then_some(&kiki))?;
        Ok((happens.join(" "), less_safe.join(" ")))
    }

    #[test]
    fn the_page_before_a_copy_is_written_says_what_is_at_stake() {
        let mut old = copy("lala", DiskState::Outdated, LinkState::Disconnected);
        old.dirty = Some(52 << 10);
        let old = disk(&["kiki"], old);
        let (happens, less_safe) = told("do=rebuild", &old, true).unwrap();
        assert!(
            happens.starts_with("The blocks that lala lacks (52.0 KiB) are copied from kiki."),
            "{happens}"
        );
        assert!(less_safe.contains("is out of sync until the resync ends"), "{less_safe}");
        let (happens, _) = told("do=rebuild&server=lala&discard=yes", &old, true).unwrap();
        assert!(happens.contains("first saves its replica"), "{happens}");
        assert_eq!(told("do=rebuild", &old, false).unwrap_err().code(), "TSK-1818");

        let equal = disk(&["kiki", "lala"], copy("lala", DiskState::UpToDate, LinkState::Connected));
        assert_eq!(told("do=rebuild", &equal, true).unwrap_err().code(), "TSK-1817");
        let (happens, less_safe) = told("do=rebuild&full=yes", &equal, true).unwrap();
        assert!(happens.starts_with("The whole volume (1.0 GiB) is copied from kiki to lala."), "{happens}");
        assert!(less_safe.contains("is in sync now, but will be out of sync until"), "{less_safe}");
        assert_eq!(told("do=verify", &equal, true).unwrap().1, "", "only reading makes nothing less safe");
        assert_ne!(told("do=verify&repair=yes", &equal, true).unwrap().1, "");
    }

    #[test]
    fn what_is_under_way_is_named_and_a_force_says_what_is_lost() {
        let mut copied = copy("lala", DiskState::Inconsistent, LinkState::SyncTarget);
        copied.progress = Some(ProgressView::default());
        let copied = disk(&["kiki"], copied);
        let (happens, less_safe) = told("do=stop", &copied, true).unwrap();
        assert!(happens.starts_with("The resync to lala stops"), "{happens}");
        assert!(less_safe.contains("stays out of date"), "{less_safe}");
        let still = disk(&["kiki", "lala"], copy("lala", DiskState::UpToDate, LinkState::Connected));
        assert_eq!(told("do=pause", &still, true).unwrap().0, "No resync or verification is running.");
        let (happens, less_safe) = told("do=force&server=lala", &copied, false).unwrap();
        assert!(happens.contains("No longer up to date: kiki."), "{happens}");
        assert!(less_safe.contains("is lost"), "{less_safe}");
    }
}
