//! `failback_delay` and `failback_window`, against a model of when a failback is due.

use std::{collections::BTreeSet, time::Duration};

use proptest::prelude::*;
use tasuki_core::{
    config::{Automatic, GroupConfig},
    internal::{
        added_keys::{AddedKeys as _, DailyWindow, GroupKeys, WindowError},
        placement::Timers,
    },
    placement::plan::Input,
    time::{Timestamp, WallTime},
};

use crate::common::{Plain, cluster, exec, server_name};

const DAY: i64 = 24 * 60;

/// A window in minutes: its local start and end, and its offset from UTC.
#[derive(Clone, Copy, Debug)]
struct Window(i64, i64, i64);

impl Window {
    fn parsed(self) -> DailyWindow {
        let clock = |minutes: i64| format!("{:02}:{:02}", minutes / 60, minutes % 60);
        let sign = if self.2 < 0 { '-' } else { '+' };
        format!("{}-{} {sign}{}", clock(self.0), clock(self.1), clock(self.2.abs())).parse().unwrap()
    }

    fn contains(self, minute: u64) -> bool {
        let Self(start, end, offset) = self;
        let local = (minute.cast_signed() + offset + DAY) % DAY;
        if start < end { start <= local && local < end } else { local >= start || local < end }
    }
}

fn window() -> impl Strategy<Value = Window> {
    (0..DAY, 1..DAY, -840..=840i64)
        .prop_map(|(start, length, offset)| Window(start, (start + length) % DAY, offset))
}

#[derive(Clone, Debug)]
enum Event {
    /// Minutes pass.
    Wait(u64),
    /// The wall clock is set to this minute.
    SetClock(u64),
    HomeReboots,
    /// For one round, the heartbeats of the home server are late.
    HomeIsLate,
    /// This server leads again, after this many minutes under another leader.
    LeadsAgain(u64),
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        5 => (1..15u64).prop_map(Event::Wait),
        2 => (0..100_000u64).prop_map(Event::SetClock),
        1 => Just(Event::HomeReboots),
        1 => Just(Event::HomeIsLate),
        1 => (1..60u64).prop_map(Event::LeadsAgain),
    ]
}

/// A group that runs on `s2`, and whose home `s1` has just returned.
fn away_from_home(keys: &GroupKeys) -> Plain {
    let mut config = cluster(2);
    let (servers, resources) = (vec![server_name(1), server_name(2)], [("app".into(), exec())].into());
    let group = GroupConfig { servers, resources, failback: Automatic::Auto, ..GroupConfig::default() };
    config.groups.insert("web".into(), group);
    keys.store(&mut config.types, "web");
    let mut plain = Plain::founded(config);
    plain.boot(&server_name(2));
    plain.settle();
    plain.boot(&server_name(1));
    plain
}

#[test]
fn a_window_needs_two_different_times_and_a_zone() {
    for (text, error) in [
        ("02:00-04:00", WindowError::Zone),
        ("02:00-04:00 Asia/Tokyo", WindowError::Zone),
        ("02:00-04:00 +15:00", WindowError::Zone),
        ("02:00-04:00 日本", WindowError::Zone),
        ("", WindowError::Times),
        ("2-4 UTC", WindowError::Times),
        ("02:60-04:00 UTC", WindowError::Times),
        ("24:00-04:00 UTC", WindowError::Times),
        ("22:00-24:01 UTC", WindowError::Times),
        ("02:00-02:00 UTC", WindowError::Empty),
        ("00:00-24:00 UTC", WindowError::Empty),
    ] {
        assert_eq!(text.parse::<DailyWindow>(), Err(error), "{text}");
    }
    let evening: DailyWindow = "22:00-24:00 UTC".parse().unwrap();
    assert_eq!([86_399_999, 86_400_000].map(|ms| evening.contains(WallTime(ms))), [true, false]);
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_window_reads_back_and_opens_within_a_day(window in window(), ms in 0..4_000_000_000_000u64) {
        let parsed = window.parsed();
        prop_assert_eq!(parsed.to_string().parse::<DailyWindow>(), Ok(parsed));
        prop_assert_eq!(parsed.contains(WallTime(ms)), window.contains(ms / 60_000));
        let opens = parsed.next_start(WallTime(ms));
        prop_assert!(opens.0 > ms && opens.0 <= ms + 86_400_000);
        prop_assert!(parsed.contains(opens) && !parsed.contains(WallTime(opens.0 - 1)));
    }

    #[test]
    fn a_failback_is_decided_exactly_when_its_delay_has_passed_and_its_window_is_open(
        delay in 0..30u64,
        window in prop::option::of(window()),
        events in prop::collection::vec(event(), 1..20),
    ) {
        let minutes = |count: u64| Duration::from_secs(count * 60);
        let failback_window = window.map(Window::parsed);
        let mut plain = away_from_home(&GroupKeys { failback_delay: minutes(delay), failback_window, priority: 0 });
        let (mut timers, home) = (Timers::default(), server_name(1));
        let (mut now, mut wall, mut ready_since, mut leads_since) = (0, 0, 0, 0);
        for event in [Event::Wait(0)].into_iter().chain(events) {
            let mut fit = plain.fit.clone();
            match event {
                Event::Wait(span) => (now, wall) = (now + span, wall + span),
                Event::SetClock(minute) => wall = minute,
                Event::HomeReboots => {
                    plain.lose(&home);
                    plain.boot(&home);
                    ready_since = now;
                }
                Event::HomeIsLate => drop(fit.remove(&home)),
                Event::LeadsAgain(span) => {
                    (now, wall) = (now + span, wall + span);
                    (ready_since, leads_since) = (now, now);
                }
            }
            let input = Input { state: &plain.state, fit: &fit, since_start: minutes(now - leads_since) };
            let plan = timers.plan(&input, &BTreeSet::new(), Timestamp(0) + minutes(now), WallTime(wall * 60_000));
            let is_due = now - ready_since >= delay && window.is_none_or(|window| window.contains(wall));
            prop_assert_eq!(!plan.decisions.is_empty(), is_due && fit.contains(&home), "{:?}", event);
            prop_assert_eq!(!plan.waits.is_empty(), !is_due && fit.contains(&home), "{:?}", event);
        }
    }
}
