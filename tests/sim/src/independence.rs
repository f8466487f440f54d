//! R45: adding an unrelated group of any kind changes neither the fate of another group nor its timing.
//!
//! The property compares runs in which the same server is lost, with different groups on it.

use std::{collections::BTreeMap, time::Duration};

use tasuki_core::{
    config::{Automatic, ClusterConfig, PoolConfig, QuorumLoss},
    ids::GroupName,
    registry::{Command, Level},
};

use super::{
    configuration,
    driver::Driver,
    fake::name,
    faults::{tell, wires},
    profile::Profile,
    run::{Options, form, unsettled},
};

/// The kinds of group, each of which is also the group's name.
pub const KINDS: [&str; 9] =
    ["plain", "delayed", "patient", "manual", "maintained", "exempt", "cornered", "pooled", "stranded"];
/// The machine that is lost. It does not lead, so no election blurs the times.
const LOST: usize = 2;
/// All times are in milliseconds. An absence outlasts the takeover wait and the default failover delay.
const ABSENCE: u64 = 7000;
const RETURN_TIME: u64 = 5000;
/// For the phase of the heartbeats, and the varying time of a start.
const TOLERANCE: u64 = 700;

/// Where a group executes after each change.
#[derive(Debug, Default)]
pub struct Fate(Vec<(u64, Whereabouts)>);

/// Each machine that executes the group, with the group's epoch and whether the lost server is up at that moment.
/// Promotions and mirrors wait for a peer that is up.
type Whereabouts = Vec<(usize, u64, bool)>;

impl Fate {
    /// Whether the same happened at the same times. A server without waiting groups restarts its node when it returns,
    /// so only the times during its absence are compared.
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        self.0.len() == other.0.len()
            && self.0.iter().zip(&other.0).all(|((at, here), (then, there))| {
                here == there && (at.abs_diff(*then) <= TOLERANCE || *at.min(then) > ABSENCE)
            })
    }
}

fn add_group(config: &mut ClusterConfig, kind: &str) {
    let (group, mut it) = configuration::group(kind, vec![name(LOST), name(1)]);
    match kind {
        "delayed" => it.failover_delay = Some(Duration::from_secs(3)),
        "patient" => it.failover_delay = Some(Duration::from_secs(60)),
        "manual" => it.failover = Automatic::Manual,
        "exempt" => it.servers.truncate(1),
        "cornered" => (it.servers, it.on_quorum_loss) = (vec![name(LOST)], QuorumLoss::Stop),
        // Its pool gets another server only once this one is down.
        "pooled" => it.pools = vec!["pool".into()],
        // It is revoked, and then its other server turns out not to be in its pool.
        "stranded" => (it.servers, it.pools) = (vec![name(LOST), name(0)], vec!["pool".into()]),
        // These two share a pool that has a second member, and a third server waiting for a place.
        "wide" => it.pools = vec!["pool".into()],
        "wide-manual" => (it.failover, it.pools) = (Automatic::Manual, vec!["pool".into()]),
        _ => {}
    }
    config.groups.insert(group, it);
}

/// Three servers, with groups of these kinds on the one that will be lost.
fn prepare(kinds: &[&str], level: Level) -> Result<Driver, String> {
    let mut config = configuration::of(&Options { fixed: true, ..Options::default() }, 3, Profile::Moves);
    let mut driver = Driver::new(1, config.clone(), false);
    driver.level = level;
    driver.world.state().guards_isolate = true;
    if !form(&mut driver) || !driver.until(10_000, |driver| driver.newest.level() == level) {
        return Err("the cluster does not form".into());
    }
    kinds.iter().for_each(|kind| add_group(&mut config, kind));
    let max = if kinds.iter().any(|kind| kind.starts_with("wide")) { 2_u8 } else { 1 };
    for last in 0..=usize::from(max) {
        let servers = [LOST, 1, 0].map(name)[..=last].to_vec();
        let pool =
            PoolConfig { comment: String::new(), min: 1, max: Some(max.into()), importance: 0, servers };
        config.pools.insert("pool".into(), pool);
        tell(&mut driver, 0, Command::SetConfig { config: config.clone() });
        driver.until(1000, |_| false);
    }
    if kinds.contains(&"maintained") {
        tell(&mut driver, 0, Command::BeginMaintenance { group: "maintained".into(), until: None });
    }
    driver.until(500, |_| false);
    let absent = kinds.iter().find(|kind| !driver.world.state().machines[LOST].runs(&(**kind).into()));
    absent.map_or(Ok(driver), |kind| Err(format!("{kind} has not started")))
}

/// The fate of each group when their server is cut off for a while, or loses its power and boots again.
///
/// # Errors
/// When an invariant is violated, `server-lost` is late, or the cluster does not recover from a cut.
pub fn fates<'a>(
    kinds: &[&'a str],
    loses_power: bool,
    level: Level,
) -> Result<BTreeMap<&'a str, Fate>, String> {
    let mut driver = prepare(kinds, level)?;
    if loses_power {
        driver.power_off(LOST, 0, Some(ABSENCE));
    } else {
        let links = (0..LOST).flat_map(|other| [(other, LOST), (LOST, other)]).collect();
        wires(&mut driver, links, ABSENCE, |quality| quality.cut = true);
    }
    let (began, mut fates, mut was_alerted) = (driver.now(), BTreeMap::<_, Fate>::new(), false);
    let is_alerted = |driver: &Driver| driver.newest.alerts.lasting.iter().any(|it| it.kind == "server-lost");
    driver.until(ABSENCE + RETURN_TIME, |driver| {
        let at = (driver.now() - began) / 1_000_000;
        was_alerted |= at < ABSENCE && is_alerted(driver);
        let is_up = driver.newest.presence(&name(LOST)).is_some_and(|presence| presence.up);
        for kind in kinds {
            let (group, Fate(changes)) = (GroupName::from(*kind), fates.entry(*kind).or_default());
            let machines: Vec<_> =
                (0..=LOST).filter(|on| driver.world.state().machines[*on].runs(&group)).collect();
            if changes.last().is_none_or(|(_, last)| !last.iter().map(|(on, ..)| on).eq(&machines)) {
                let epoch = driver.newest.groups[&group].ownership.value.epoch.0;
                changes.push((at, machines.into_iter().map(|on| (on, epoch, is_up)).collect()));
            }
        }
        false
    });
    if level >= Level::AWAITED && (!was_alerted || is_alerted(&driver)) {
        return Err(format!("server-lost was not raised and resolved: {:?}", driver.violation));
    }
    // Every other kind needs no operator after a cut.
    if !loses_power && !kinds.contains(&"stranded") && level >= Level::AWAITED {
        tell(&mut driver, 0, Command::EndMaintenance { group: "maintained".into() });
        driver.until(RETURN_TIME, |driver| unsettled(driver).is_none());
        unsettled(&mut driver).map_or(Ok(()), Err)?;
    }
    driver.violation.as_ref().map_or(Ok(fates), |violation| Err(format!("{violation:?}")))
}
