//! Tests of the fencing actor, with fake devices.

use tasuki_core::config::FenceConfig;

use super::*;
use crate::mock::{self, Machine};

/// kiki, in a cluster in which a device can switch lala off.
async fn with_a_device(machine: &Arc<Machine>) -> Arc<Context> {
    let mut config = mock::with_a_group();
    let device = FenceConfig {
        comment: String::new(),
        kind: FenceKind::Script { program: "power".into() },
        ports: BTreeMap::new(),
        timeout: Duration::from_secs(5),
        retries: 0,
        delay: Duration::ZERO,
    };
    config.settings.fences.insert("power".into(), device);
    config.servers.get_mut(&"lala".into()).expect("it is configured").fencing = vec![vec!["power".into()]];
    let context = mock::node(config, machine);
    mock::found(&context).await;
    mock::up(&context, "kiki").await;
    mock::up(&context, "lala").await;
    mock::start(FencingActor, (context.clone(), Slot::default())).await;
    context
}

fn state(context: &Context) -> Option<FencingState> {
    let entry = context.state().servers[&"lala".into()].fencing.clone();
    entry.map(|fencing| fencing.value.state)
}

#[tokio::test(start_paused = true)]
async fn the_leader_fences_the_named_server_once_and_reports_it_off() {
    let machine = Machine::new();
    let context = with_a_device(&machine).await;
    let (server, incarnation) = (ServerName::from("lala"), Incarnation(1));
    let because = "it is silent".to_owned();
    let request = Command::RequestFence { server: server.clone(), incarnation, because };
    mock::tell(&context, request).await.expect("it is asked for");
    let timeout = context.timing().lease + context.timing().detect * 5;
    tokio::time::sleep(timeout).await;
    assert_eq!(machine.done(), [""; 0], "this server does not lead");

    mock::lead(&context, &["kiki"]);
    tokio::time::sleep(timeout).await;
    assert_eq!(machine.done(), ["Off lala by power"]);
    assert!(matches!(state(&context), Some(FencingState::Confirmed { .. })), "{:?}", state(&context));
    assert!(context.state().presence(&server).is_some_and(|presence| !presence.up));
}

#[tokio::test(start_paused = true)]
async fn r11_a_leader_that_was_deposed_meanwhile_switches_nothing_off() {
    let machine = Machine::new();
    let context = with_a_device(&machine).await;
    mock::lead(&context, &["kiki"]);
    let (server, because) = (ServerName::from("lala"), "it is silent".to_owned());
    let request = Command::RequestFence { server, incarnation: Incarnation(1), because };
    mock::tell(&context, request).await.expect("it is asked for");
    mock::settle().await; // it waits for the previous leader, which may still be using the device
    context.leading.send_replace(None);
    tokio::time::sleep(context.timing().lease * 5).await;
    assert_eq!(machine.done(), [""; 0]);
    assert_eq!(state(&context), Some(FencingState::Requested));
}
