//! Serves a volume with two replicas as a block device. The peer is another process on this machine. Commands
//! on standard input: `detach` removes an unused device cleanly and closes the volume; `cut` self-fences.

use std::{io, net::SocketAddr, path::Path, thread};

use tasuki_core::config::DeviceBackend;
use tasuki_volume::device::{Device, DeviceSpec};
use tokio::sync::mpsc;

use crate::apart::{Driver, PORT, Peer, Peers, ReplicaPaths, begin, options};

pub fn run(backend_name: &str, (meta, data): (&Path, &Path), epoch: u64) {
    let backend = match backend_name {
        "ublk" | "ublk-without-recovery" => DeviceBackend::Ublk,
        "nbd" => DeviceBackend::Nbd,
        other => panic!("{other} is not a device backend"),
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        let here = ReplicaPaths { meta, data, server: "kiki" };
        let peers = Peers::from([("lala".into(), SocketAddr::from(([127, 0, 0, 1], PORT)))]);
        let (volume, events) = begin(&here, &peers, options(0, 32 << 20), PORT + 1).await;
        let driver = Driver::new("kiki", peers, epoch, &volume);
        let mut good = driver.good.subscribe();
        driver.open(events, if epoch == 1 { Peer::Blank } else { Peer::Good }).await;
        let spec = DeviceSpec {
            name: "data".to_owned(),
            backend: Some(backend),
            door: volume.door(),
            link: None,
            folder: "/dev/tasuki".into(),
            run: "/run/tasuki".into(),
        };
        let mut device = match backend_name {
            "ublk-without-recovery" => Device::attach_without_recovery(spec).await.unwrap(),
            _ => Device::attach(spec).await.unwrap(),
        };
        println!("MARK {} is {}", device.path().display(), device.node().display());
        let (tx, mut commands) = mpsc::unbounded_channel();
        thread::spawn(move || io::stdin().lines().map_while(Result::ok).try_for_each(|line| tx.send(line)));
        while let Some(spec) = commands.recv().await {
            match spec.as_str() {
                "detach" => match device.detach().await {
                    Ok(()) => {
                        good.wait_for(|good| *good).await.unwrap();
                        volume.quiet().await.unwrap();
                        volume.become_secondary().await.unwrap();
                        println!("MARK closed");
                        return;
                    }
                    Err(error) => println!("MARK {error}"),
                },
                "cut" => {
                    // R34: fail the pending requests first, so that the removal has nothing to wait for.
                    volume.fail_io();
                    device.cut().await;
                    return;
                }
                other => println!("{other} is no order"),
            }
        }
    });
}
