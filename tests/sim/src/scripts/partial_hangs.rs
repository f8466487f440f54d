//! Partial hangs: one part of a server hangs while the rest keeps working (R8).

use tasuki_core::{registry::Command, time::WallTime};

use super::{
    super::{
        driver::Driver,
        faults::{log_fault, machine, name, tell},
        rng::SeededRng,
    },
    heal, leader, other, set,
};

/// Changes a server's presence, which it must apply to keep its lease.
fn concern(driver: &mut Driver, leads: usize, at: usize) {
    let server = driver.world.state().machines[at].name.clone();
    let until = Some(WallTime(driver.now() / 1_000_000)); // long past, so it postpones nothing
    tell(driver, leads, Command::ServerPause { server, until });
}

/// R8: a machine's disk hangs.
pub fn behind(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let Some(leads) = leader(driver) else { return 200 };
    let at = other(driver, dice, leads);
    let (sync, millis) = (dice.between(2500, 6000), dice.between(2000, 5000));
    log_fault(driver, &format!("a sync takes {sync} ms on {}, for {millis} ms", name(driver, at)));
    driver.paces[at].set_sync(sync);
    driver.later(millis, move |driver| driver.paces[at].set_sync(0));
    concern(driver, leads, at);
    millis + sync + dice.between(0, 1000)
}

/// R8: a node's group actors hang.
pub fn hangs(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let at = machine(driver, dice);
    log_fault(driver, &format!("the group actors of {} hang", name(driver, at)));
    driver.hang_groups(at);
    dice.between(3500, 6000)
}

/// R8: an MTU black hole. One server receives every heartbeat but no log entry.
pub fn black_hole(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let Some(leads) = leader(driver) else { return 200 };
    let at = other(driver, dice, leads);
    let millis = dice.between(2500, 7000);
    log_fault(driver, &format!("only what is short reaches {}, for {millis} ms", name(driver, at)));
    let links: Vec<_> = (0..driver.hosts.len()).filter(|from| *from != at).map(|from| (from, at)).collect();
    // The heartbeat's numbers have grown by a few digits; an entry is still larger.
    let short = driver.world.state().network.beat + 40;
    set(driver, &links, |quality| quality.most = short);
    driver.later(millis, move |driver| heal(driver, &links));
    concern(driver, leads, at);
    millis + dice.between(500, 1500)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::{sync::atomic::Ordering, time::Duration};

    use super::*;
    use crate::{
        configuration,
        profile::Profile,
        run::{Options, form},
        scripts::detect::timing,
    };

    /// The monitor's last interval under the old timing is longer than half of the new lease.
    #[test]
    fn r8_a_lower_detect_does_not_pass_for_a_pause_that_excuses_a_hang() {
        let mut config = configuration::of(&Options::default(), 3, Profile::Behind);
        config.settings.timing = timing(2000, Duration::ZERO);
        let mut driver = Driver::new(1, config.clone(), false);
        assert!(form(&mut driver));
        driver.until(1000, |_| false);
        let context = driver.node(1).unwrap().context().clone();
        assert!(context.isolation.borrow().enabled);
        let is_healthy = |_: &mut Driver| context.healthy.load(Ordering::Relaxed);
        driver.hang_groups(1);
        assert!(driver.until(4000, |driver| !is_healthy(driver)));

        config.settings.timing = timing(500, Duration::ZERO);
        tell(&mut driver, 0, Command::SetConfig { config: config.clone() });
        assert!(!driver.until(1000, is_healthy), "the hung server asks for its lease again");
        assert_eq!(context.timing(), config.settings.timing);
        assert_eq!(driver.violation, None);
    }
}
