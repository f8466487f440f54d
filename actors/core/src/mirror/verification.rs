//! When a volume's replicas are verified, and how many of their differences the registry stores.

use std::{cmp::Reverse, time::Duration};

use crate::{registry::mirror::Volume, time::WallTime};

/// The most ranges stored for one volume.
pub const MAX_RANGES: usize = 1000;

/// Covers `ranges` (offsets and lengths in bytes) with at most [`MAX_RANGES`] sorted, disjoint ones, by closing
/// the narrowest gaps. `apply` calls this, so a different result needs a new feature level.
#[must_use]
pub fn bounded(ranges: &[(u64, u64)]) -> Vec<(u64, u64)> {
    let spans = disjoint_spans(ranges);
    let gap_before = |at: usize| if at == 0 { u64::MAX } else { spans[at].0 - spans[at - 1].1 };
    // The spans that begin a range.
    let mut firsts: Vec<usize> = (0..spans.len()).collect();
    firsts.sort_by_key(|at| Reverse(gap_before(*at)));
    firsts.truncate(MAX_RANGES);
    firsts.sort_unstable();
    let nexts = firsts.iter().copied().skip(1).chain([spans.len()]);
    firsts
        .iter()
        .zip(nexts)
        .map(|(&first, next)| (spans[first].0, spans[next - 1].1 - spans[first].0))
        .collect()
}

/// The sorted starts and ends of `ranges`, merged where they touch or overlap.
fn disjoint_spans(ranges: &[(u64, u64)]) -> Vec<(u64, u64)> {
    let mut sorted = ranges.to_vec();
    sorted.sort_unstable();
    let mut spans: Vec<(u64, u64)> = Vec::new();
    for (start, length) in sorted {
        let end = start.saturating_add(length);
        match spans.last_mut() {
            Some(last) if start <= last.1 => last.1 = last.1.max(end),
            _ if start < end => spans.push((start, end)),
            _ => {}
        }
    }
    spans
}

/// Whether a scheduled verification should start. Only a complete one counts for the schedule.
#[must_use]
pub fn is_due(facts: &Volume, every: Option<Duration>, now: WallTime) -> bool {
    let Some(every) = every.filter(|_| facts.good.len() >= 2) else { return false };
    facts.verified_at().is_none_or(|at| Duration::from_millis(now.0.saturating_sub(at.0)) >= every)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::{
        ids::{Epoch, Generation, ServerName},
        registry::mirror::Verification,
    };

    #[test]
    fn ranges_are_sorted_and_merged_where_they_touch() {
        assert!(bounded(&[]).is_empty());
        assert_eq!(bounded(&[(40, 10), (0, 10), (10, 5), (42, 2), (30, 0)]), [(0, 15), (40, 10)]);
        assert_eq!(bounded(&[(u64::MAX - 1, 10)]), [(u64::MAX - 1, 1)]);
    }

    #[test]
    fn too_many_ranges_lose_their_narrowest_gaps() {
        let wide: Vec<(u64, u64)> = (0..1000).map(|number| (number * 100, 1)).collect();
        assert_eq!(bounded(&wide), wide);
        let mut expected = wide.clone();
        (expected[5], expected[999]) = ((500, 4), (99_900, 3));
        assert_eq!(bounded(&[wide, vec![(503, 1), (99_902, 1)]].concat()), expected);
    }

    #[test]
    fn a_verification_is_due_after_its_interval_if_two_replicas_are_good() {
        let volume = |good: &[&str], verified: Option<Verification>| Volume {
            group: "db".into(),
            size: 4096,
            epoch: Epoch(1),
            owner: None,
            opened_by: None,
            good: good.iter().map(|name| ServerName::from(*name)).collect(),
            generation: Generation(1),
            compare: BTreeSet::new(),
            forced: None,
            verified,
        };
        let (both, every) = (["kiki", "lala"], Some(Duration::from_secs(1)));
        assert!(is_due(&volume(&both, None), every, WallTime(0)));
        assert!(!is_due(&volume(&both, None), None, WallTime(0)));
        assert!(!is_due(&volume(&["kiki"], None), every, WallTime(0)));
        let incomplete = Verification { at: None, different: vec![(0, 4096)] };
        assert!(is_due(&volume(&both, Some(incomplete)), every, WallTime(0)));
        let verified = volume(&both, Some(Verification { at: Some(WallTime(5000)), different: Vec::new() }));
        for (now, due) in [(0, false), (5999, false), (6000, true)] {
            assert_eq!(is_due(&verified, every, WallTime(now)), due, "at {now}");
        }
    }
}
