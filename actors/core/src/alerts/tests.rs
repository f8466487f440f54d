//! Tests of alert kinds, batching and delivery retries.

#![allow(clippy::unwrap_used)]

use std::{collections::BTreeSet, time::Duration};

use super::{
    delivery::{Action, DeliveryQueue, Event, GATHER},
    kinds::{KINDS, Source, of_event},
    message::Message,
};
use crate::{
    registry::alerts::{Alert, Severity},
    time::{Timestamp, WallTime},
};

fn after(seconds: u64) -> Timestamp {
    Timestamp(0) + Duration::from_secs(seconds)
}

#[test]
fn every_kind_and_every_end_has_a_word_of_its_own() {
    let ends = KINDS.iter().filter_map(|kind| match kind.source {
        Source::Server { ends, .. } => ends,
        Source::Registry { .. } => None,
    });
    let names: Vec<&str> = KINDS.iter().map(|kind| kind.word).chain(ends).collect();
    assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
    assert!(of_event("path-normal").is_some_and(|(kind, over)| kind.word == "path-lost" && over));
    assert_eq!(of_event("server-lost"), None, "every server knows that");
}

#[test]
fn simultaneous_alerts_are_batched() {
    let mut queue = DeliveryQueue::default();
    let mut poll = |waits, at| queue.on(Event::Looked { waits }, GATHER, after(at));
    assert_eq!(poll(false, 0), None);
    assert_eq!((poll(true, 1), poll(true, 10), poll(true, 11)), (None, None, Some(Action::Send)));
    assert_eq!(poll(true, 12), None, "it is being sent");
    queue.on(Event::Sent, GATHER, after(13));
    assert_eq!(queue.on(Event::Looked { waits: true }, GATHER, after(14)), None, "the next one waits too");
}

#[test]
fn failed_delivery_backs_off_and_is_reported_once() {
    let (mut queue, mut tries, mut reported_at) = (DeliveryQueue::default(), Vec::new(), Vec::new());
    for at in 0..2000 {
        if queue.on(Event::Looked { waits: true }, Duration::ZERO, after(at)) == Some(Action::Send) {
            tries.push(at);
            reported_at
                .extend(queue.on(Event::Failed("refused".into()), Duration::ZERO, after(at)).map(|_| at));
        }
    }
    assert_eq!(tries, [0, 10, 30, 70, 150, 310, 610, 910, 1210, 1510, 1810]);
    assert_eq!(reported_at, [70]);
}

#[test]
fn a_message_lists_the_most_severe_alert_first() {
    let alert = |id, severity, over, text: &str| Alert {
        id,
        at: WallTime(id),
        server: "kiki".into(),
        severity,
        kind: "server-lost".into(),
        object: "server/kiki".into(),
        code: "TSK-1901".into(),
        text: text.into(),
        over,
        seen: None,
    };
    let alerts = [
        alert(1, Severity::Warning, false, "late"),
        alert(2, Severity::Error, false, "lost"),
        alert(3, Severity::Error, true, "back"),
    ];
    let message = Message::of("shop", alerts.into_iter().map(Into::into).collect());
    assert_eq!((message.text.as_str(), message.to()), ("lost (and 2 more)", 3));
}
