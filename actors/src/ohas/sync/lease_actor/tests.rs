//! Tests of the lease actor, on a fake machine with paused time.

use tasuki_core::{
    ids::BootId,
    registry::level::{KNOWN, SupportedVersion},
};

use super::*;
use crate::{
    mock::{self, Machine},
    ohas::registry::presence_actor::PresenceActor,
};

#[tokio::test(start_paused = true)]
async fn r5_a_lone_leader_grants_itself_a_lease_once_the_registry_knows_it_until_it_is_handed_back() {
    let machine = Machine::new();
    let context = mock::node(mock::with_a_group(), &machine);
    let lease = context.timing().lease;
    mock::found(&context).await;
    let actor = mock::start(LeaseActor, (context.clone(), Arc::default(), Slot::default())).await;
    tokio::time::sleep(lease * 2).await;
    assert!(context.leading.borrow().is_some());
    assert_eq!(*context.lease.borrow(), None);

    context.incarnation.send_replace(Incarnation(1));
    mock::up(&context, "kiki").await;
    tokio::time::sleep(lease * 10).await;
    assert!(context.holds_lease() && machine.inner().lease == *context.lease.borrow());
    assert_eq!(
        context.leading.borrow().as_ref().map(|leading| leading.fit.clone()),
        Some(["kiki".into()].into())
    );

    let handed_back = actor.call(LeaseMsg::HandBack, None).await;
    assert!(handed_back.is_ok_and(|answer| answer.is_success()));
    tokio::time::sleep(lease * 10).await;
    assert_eq!(*context.lease.borrow(), None, "it is not asked for again");
}

#[tokio::test(start_paused = true)]
async fn r5_a_node_of_a_new_boot_is_refused_while_the_old_incarnation_renews_its_lease() {
    let context = mock::node(mock::with_a_group(), &Machine::new());
    let (kiki, old, timing) = (context.me().clone(), Incarnation(1), context.timing());
    mock::found(&context).await;
    let original = BootId::new("original");
    for command in [
        Command::ServerStarted { server: kiki.clone(), incarnation: old, boot: original.clone() },
        Command::Announce { server: kiki.clone(), incarnation: old, speaks: SupportedVersion::here("mock") },
        Command::RaiseLevel { level: KNOWN },
    ] {
        mock::tell(&context, command).await.expect("the original is up at this level");
    }
    let (mut events, slot) = (context.events.subscribe(), Slot::default());
    let actor = mock::start(LeaseActor, (context.clone(), Arc::default(), slot.clone())).await;
    mock::start(PresenceActor, (context.clone(), Slot::default(), slot)).await;
    let boot = || context.state().presence(&kiki).and_then(|presence| presence.boot.clone());

    let mut lease_end = Timestamp(0);
    for seq in 0..100 {
        tokio::time::sleep(timing.beat).await;
        let request = Request { incarnation: old, seq, applied: *context.applied.borrow(), healthy: true };
        let answer = actor.call(|reply| LeaseMsg::Call(kiki.clone(), request, reply), None).await;
        if let Ok(ractor::rpc::CallResult::Success(Some(grant))) = answer {
            lease_end = context.ports.clock.now() + grant.left;
        }
    }
    assert!(lease_end > context.ports.clock.now() && !context.holds_lease());
    assert_eq!(boot(), Some(original));
    let alerts = std::iter::from_fn(|| events.try_recv().ok()).filter(|event| event.kind == "clone-refused");
    let alerts: Vec<String> = alerts.map(|event| event.text).collect();
    assert!(matches!(&alerts[..], [text] if text.contains(context.boot.as_str())), "{alerts:?}");

    // The original falls silent.
    while !context.holds_lease() {
        tokio::time::sleep(Duration::from_millis(10)).await;
        assert!(context.ports.clock.now() < lease_end + timing.lease);
    }
    assert!(context.ports.clock.now() >= lease_end + timing.guard_budget + timing.clock_margin);
    assert_eq!(boot().as_ref(), Some(&context.boot));
}
