//! A push moves a virtual IP from one running group to another (R44).

use std::{collections::BTreeMap, time::Duration};

use tasuki_core::{
    config::{ClusterConfig, FloatingIpConfig, ResourceConfig, ResourceKind},
    registry::Command,
};
use tasuki_sim::fake::{MachineEvent, TestCluster, config, program, servers};
use tokio::time::sleep;

/// `web` runs on kiki, and `mail` on lala. Each has an address resource if it is given the address's last octet.
fn groups(web_address: Option<u8>, mail_address: Option<u8>) -> ClusterConfig {
    let mut config = config(3, Duration::from_secs(1));
    let mut mail = config.groups[&"web".into()].clone();
    (mail.servers, mail.resources) = (servers(&["lala", "mimi"]), [("mailer".into(), program())].into());
    config.groups.insert("mail".into(), mail);
    for (group, last) in [("web", web_address), ("mail", mail_address)] {
        let Some(last) = last else { continue };
        let (address, per_server) = ([127, 9, 2, last].into(), BTreeMap::new());
        let floating =
            FloatingIpConfig { address, prefix: 24, device: None, per_server, extras: Default::default() };
        let members = &mut config.groups.get_mut(&group.into()).unwrap().resources;
        members.insert(
            format!("{group}-ip").as_str().into(),
            ResourceConfig::of(ResourceKind::FloatingIp(floating)),
        );
    }
    config
}

async fn form() -> TestCluster {
    let cluster = TestCluster::form(groups(Some(50), None)).await;
    cluster.until_whole().await;
    cluster.until_online("web", &servers(&["kiki"])).await;
    cluster.until_online("mail", &servers(&["lala"])).await;
    cluster
}

fn first_time(cluster: &TestCluster, server: &str, event: &MachineEvent) -> Option<Duration> {
    cluster.machine(&server.into()).log().into_iter().find(|(_, it)| it == event).map(|(at, _)| at)
}

fn new_start(cluster: &TestCluster) -> Option<Duration> {
    first_time(cluster, "lala", &MachineEvent::Started(("mail".into(), "mail-ip".into())))
}

#[tokio::test(start_paused = true)]
async fn r44_the_address_starts_in_its_new_group_after_its_stop_and_nothing_else_stops() {
    for web_address in [None, Some(51)] {
        let cluster = form().await;
        cluster.command(&"mimi".into(), Command::SetConfig { config: groups(web_address, Some(50)) }).await;
        cluster.until("mail has the address", |_| new_start(&cluster).is_some()).await;
        let stopped = first_time(&cluster, "kiki", &MachineEvent::Stopped(("web".into(), "web-ip".into())));
        assert!(stopped.is_some() && stopped <= new_start(&cluster));
        for (server, group, service) in [("kiki", "web", "service"), ("lala", "mail", "mailer")] {
            assert_eq!(
                first_time(&cluster, server, &MachineEvent::Stopped((group.into(), service.into()))),
                None
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn r44_an_address_that_does_not_stop_is_not_given_up() {
    for web_address in [None, Some(51)] {
        let cluster = form().await;
        cluster.machine(&"kiki".into()).fail_stops(true);
        cluster.command(&"mimi".into(), Command::SetConfig { config: groups(web_address, Some(50)) }).await;
        sleep(Duration::from_secs(20)).await;
        let log = cluster.machine(&"kiki".into()).log();
        let gone =
            log.iter().find(|(_, event)| *event == MachineEvent::Stopped(("web".into(), "web-ip".into())));
        assert!(
            new_start(&cluster).is_none_or(|started| gone.is_some_and(|(at, _)| *at <= started)),
            "{log:?}"
        );
    }
}
