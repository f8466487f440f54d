//! Tests of out-of-band heartbeats, over pairs of pseudo-terminals and in files.

use std::{
    fs::{self, File},
    io::{Read, Write},
    os::{
        fd::{AsFd, OwnedFd},
        unix::fs::FileExt,
    },
    path::{Path, PathBuf},
    sync::atomic::AtomicBool,
    thread,
};

use nix::{
    fcntl::{FcntlArg, OFlag, fcntl},
    poll::{PollFd, PollFlags, PollTimeout, poll},
    pty::openpty,
    unistd::ttyname,
};
use tasuki_actors::ports::Datagram;
use tasuki_core::config::HeartbeatPath;
use tokio::{sync::mpsc, time::timeout};

use super::*;
use crate::peer::{
    datagram::DatagramAuth,
    out_of_band::{OutOfBand, OutOfBandLink},
};

/// One server's end of a path.
struct End {
    out_of_band: Arc<OutOfBand>,
    link: OutOfBandLink,
    path: HeartbeatPath,
    incoming: mpsc::Receiver<Datagram>,
}

impl End {
    fn new(identity: &Identity, path: HeartbeatPath) -> Self {
        let (queue, incoming) = mpsc::channel(64);
        let auth = DatagramAuth::new(identity.link_keys(), identity.lineage());
        let out_of_band =
            Arc::new(OutOfBand::new(identity.server().clone(), Incarnation(5), auth, Cuts::none(), queue));
        out_of_band.set_numbers([("kiki".into(), 1), ("lala".into(), 2)].into());
        let link = OutOfBandLink::start(&path, &out_of_band).unwrap();
        Self { out_of_band, link, path, incoming }
    }

    fn send(&self, to: &str, body: &str) -> bool {
        let (number, datagram) =
            self.out_of_band.build_datagram(&to.into(), &self.path.name(), body.as_bytes()).unwrap();
        self.link.send(number, datagram)
    }

    async fn next(&mut self) -> String {
        let datagram = timeout(TTL, self.incoming.recv()).await.unwrap().unwrap();
        assert_eq!(datagram.path, self.path.name());
        format!("{} {}", datagram.from, String::from_utf8_lossy(&datagram.body))
    }

    /// Repeats a message, like a heartbeat, until the other side has received it.
    async fn until_heard(&self, to: &mut Self, name: &str, body: &str) {
        let heard = async {
            loop {
                self.send(name, body);
                if let Ok(Some(datagram)) = timeout(Duration::from_millis(50), to.incoming.recv()).await
                    && datagram.body == body.as_bytes()
                {
                    return;
                }
            }
        };
        timeout(TTL * 4, heard).await.unwrap();
    }
}

/// Polls until a condition holds.
async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let polling = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    assert!(timeout(TTL * 4, polling).await.is_ok(), "never so: {what}");
}

/// A serial cable: two pseudo-terminals, with a relay between them.
struct Cable {
    ends: [PathBuf; 2],
    /// Kept open, so that the masters do not see a hangup before a node opens them.
    _slaves: [OwnedFd; 2],
    masters: [OwnedFd; 2],
    unplugged: Arc<AtomicBool>,
}

impl Drop for Cable {
    fn drop(&mut self) {
        self.unplugged.store(true, Ordering::Relaxed);
    }
}

impl Cable {
    fn new() -> Self {
        let [one, two] = [(); 2].map(|()| openpty(None, None).unwrap());
        for slave in [&one.slave, &two.slave] {
            let mut raw = nix::sys::termios::tcgetattr(slave).unwrap();
            nix::sys::termios::cfmakeraw(&mut raw);
            nix::sys::termios::tcsetattr(slave, nix::sys::termios::SetArg::TCSANOW, &raw).unwrap();
        }
        let ends = [ttyname(&one.slave).unwrap(), ttyname(&two.slave).unwrap()];
        Self {
            ends,
            _slaves: [one.slave, two.slave],
            masters: [one.master, two.master],
            unplugged: Arc::default(),
        }
    }

    /// Relays in both directions until unplugged. Data from the first end to the second passes through
    /// `spoil`.
    fn carry(&self, spoil: impl FnMut(&[u8]) -> Vec<u8> + Send + 'static) {
        let [one, two] = [&self.masters[0], &self.masters[1]].map(|m| File::from(m.try_clone().unwrap()));
        self.forward(one.try_clone().unwrap(), two.try_clone().unwrap(), spoil);
        self.forward(two, one, <[u8]>::to_vec);
    }

    fn forward(
        &self,
        mut from: File,
        mut to: File,
        mut spoil: impl FnMut(&[u8]) -> Vec<u8> + Send + 'static,
    ) {
        let unplugged = self.unplugged.clone();
        thread::spawn(move || {
            let mut buffer = [0; 256];
            while !unplugged.load(Ordering::Relaxed) {
                let mut waiting = [PollFd::new(from.as_fd(), PollFlags::POLLIN)];
                if poll(&mut waiting, PollTimeout::from(20_u8)).unwrap() == 0 {
                    continue;
                }
                let Ok(length @ 1..) = from.read(&mut buffer) else { return };
                if to.write_all(&spoil(&buffer[..length])).is_err() {
                    return;
                }
            }
        });
    }

    fn path(&self, end: usize) -> HeartbeatPath {
        HeartbeatPath::Com { device: self.ends[end].clone() }
    }
}

/// The ends of one cable. The HMAC covers the path's name, so both use the same name.
fn joined(cluster: &Cluster, cable: &Cable) -> (End, End) {
    let mut kiki = End::new(cluster.kiki(), cable.path(0));
    let mut lala = End::new(cluster.lala(), cable.path(1));
    // Each end opens its own device, but uses the common name.
    let name = HeartbeatPath::Com { device: "/dev/ttyS0".into() };
    kiki.link = OutOfBandLink::start_as(&kiki.path, name.name(), &kiki.out_of_band).unwrap();
    lala.link = OutOfBandLink::start_as(&lala.path, name.name(), &lala.out_of_band).unwrap();
    (kiki.path, lala.path) = (name.clone(), name);
    (kiki, lala)
}

#[tokio::test]
async fn beats_go_to_and_fro_on_a_serial_line() {
    let (cluster, cable) = (Cluster::new(), Cable::new());
    cable.carry(<[u8]>::to_vec);
    let (mut kiki, mut lala) = joined(&cluster, &cable);
    kiki.until_heard(&mut lala, "lala", "one").await;
    lala.until_heard(&mut kiki, "kiki", "two").await;
    assert_eq!(kiki.out_of_band.counts().forged + lala.out_of_band.counts().forged, 0);
}

#[tokio::test]
async fn noise_and_lost_bytes_on_a_serial_line_cost_single_beats() {
    let (cluster, cable) = (Cluster::new(), Cable::new());
    let mut carried = 0_usize;
    cable.carry(move |bytes| {
        let mut spoilt = Vec::new();
        for byte in bytes {
            carried += 1;
            match carried % 400 {
                0 => {}                                            // lost
                150 => spoilt.extend([0xd5, 0x7a, 0, 200, *byte]), // a spurious start of a frame
                250 => spoilt.push(byte ^ 0x10),                   // changed
                _ => spoilt.push(*byte),
            }
        }
        spoilt
    });
    let (kiki, mut lala) = joined(&cluster, &cable);
    for round in 0..20 {
        kiki.until_heard(&mut lala, "lala", &format!("beat {round}")).await;
    }
    let counts = lala.out_of_band.counts();
    assert!(counts.malformed > 0, "{counts:?}");
    assert_eq!(counts.forged, 0, "the checksum catches it first: {counts:?}");
}

#[tokio::test]
async fn r24_another_cluster_on_the_line_is_not_heard() {
    let (ours, theirs, cable) = (Cluster::new(), Cluster::new(), Cable::new());
    cable.carry(<[u8]>::to_vec);
    let (kiki, mut lala) = joined(&ours, &cable);
    drop(kiki);
    let name = HeartbeatPath::Com { device: "/dev/ttyS0".into() };
    let mut foreign = End::new(theirs.kiki(), cable.path(0));
    foreign.link = OutOfBandLink::start_as(&foreign.path, name.name(), &foreign.out_of_band).unwrap();
    foreign.path = name;
    until("the stranger is refused", || {
        foreign.send("lala", "me");
        lala.out_of_band.counts().other_lineage > 0
    })
    .await;
    assert!(lala.incoming.try_recv().is_err());
}

#[tokio::test]
async fn a_line_that_comes_later_and_goes_and_comes_again_is_used() {
    let cluster = Cluster::new();
    let dir = tempfile::tempdir().unwrap();
    let device_path = dir.path().join("line");
    let name = HeartbeatPath::Com { device: device_path.clone() };
    let kiki = End::new(cluster.kiki(), name.clone());
    assert!(kiki.send("lala", "lost"), "sending never waits, whatever the line does");
    for _ in 0..2 {
        let cable = Cable::new();
        cable.carry(<[u8]>::to_vec);
        let _ = fs::remove_file(&device_path);
        std::os::unix::fs::symlink(&cable.ends[0], &device_path).unwrap();
        let mut lala = End::new(cluster.lala(), cable.path(1));
        lala.link = OutOfBandLink::start_as(&lala.path, name.name(), &lala.out_of_band).unwrap();
        lala.path = name.clone();
        kiki.until_heard(&mut lala, "lala", "here").await;
    }
}

#[tokio::test]
async fn a_blocked_line_drops_heartbeats_and_blocks_no_sender() {
    let (cluster, cable) = (Cluster::new(), Cable::new());
    // Nothing reads, so the kernel's buffer fills up.
    let flags = OFlag::from_bits_retain(fcntl(&cable.masters[0], FcntlArg::F_GETFL).unwrap());
    fcntl(&cable.masters[0], FcntlArg::F_SETFL(flags | OFlag::O_NONBLOCK)).unwrap();
    let kiki = End::new(cluster.kiki(), cable.path(0));
    let mut refused = 0;
    for _ in 0..2000 {
        refused += u32::from(!kiki.send("lala", &"x".repeat(200)));
        tokio::task::yield_now().await;
    }
    assert!(refused > 0);
}

fn disk(dir: &Path, content: &[u8]) -> PathBuf {
    let device_path = dir.join("disk");
    fs::write(&device_path, content).unwrap();
    File::options().write(true).open(&device_path).unwrap().set_len(1 << 20).unwrap();
    device_path
}

#[tokio::test]
async fn heartbeats_cross_a_disk_both_ways_and_a_torn_block_costs_one_poll() {
    let cluster = Cluster::new();
    let dir = tempfile::tempdir_in("/var/tmp").unwrap();
    let device_path = disk(dir.path(), b"");
    let path = HeartbeatPath::Disk { device: device_path.clone() };
    let mut kiki = End::new(cluster.kiki(), path.clone());
    let mut lala = End::new(cluster.lala(), path.clone());
    kiki.send("lala", "one");
    lala.send("kiki", "two");
    assert_eq!(lala.next().await, "kiki one");
    assert_eq!(kiki.next().await, "lala two");

    // A torn block: half of kiki's is from another write.
    let file = File::options().write(true).open(&device_path).unwrap();
    file.write_all_at(&[0xaa; 512], 4096 + 30).unwrap();
    file.sync_all().unwrap();
    until("the torn block was read", || lala.out_of_band.counts().malformed > 0).await;
    kiki.send("lala", "three");
    assert_eq!(lala.next().await, "kiki three");
    // An unchanged block is delivered only once.
    assert!(lala.incoming.try_recv().is_err());
    assert_eq!(lala.out_of_band.counts().received, 2);
}

#[tokio::test]
async fn a_disk_that_holds_something_else_is_left_alone() {
    let cluster = Cluster::new();
    let dir = tempfile::tempdir_in("/var/tmp").unwrap();
    let mut content = vec![0; 1 << 20];
    content[5000..5011].copy_from_slice(b"my database");
    let device_path = disk(dir.path(), &content);
    let kiki = End::new(cluster.kiki(), HeartbeatPath::Disk { device: device_path.clone() });
    kiki.send("lala", "one");
    until("it has been tried twice", || kiki.out_of_band.counts().not_sent >= 2).await;
    assert_eq!(fs::read(&device_path).unwrap(), content);
}
