//! An Ethernet switch between virtual machines, over QEMU's datagram sockets.

use std::{
    io,
    net::Shutdown,
    os::unix::net::UnixDatagram,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

/// A frame for a machine that does not read its socket, as while it boots, is dropped after this time.
const SEND_TIMEOUT: Duration = Duration::from_millis(50);

/// Forwards frames until it is dropped. The last byte of a machine's MAC address is its number.
#[derive(Debug)]
pub struct Switch {
    dir: PathBuf,
    ports: Vec<UnixDatagram>,
}

impl Switch {
    /// Its sockets, and those of the machines, are in `dir`.
    pub fn new(dir: &Path, machines: usize) -> io::Result<Self> {
        let mut ports = Vec::new();
        for number in 0..machines {
            let port = UnixDatagram::bind(port_path(dir, number))?;
            port.set_write_timeout(Some(SEND_TIMEOUT))?;
            ports.push(port.try_clone()?);
            let dir = dir.to_owned();
            thread::spawn(move || forward(&port, number, machines, &dir));
        }
        Ok(Self { dir: dir.to_owned(), ports })
    }

    /// QEMU's arguments for a machine's network card.
    pub(super) fn card_args(&self, number: usize) -> Vec<String> {
        super::pair::card_args(&plug_path(&self.dir, number), &port_path(&self.dir, number), number)
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        self.ports.iter().for_each(|port| drop(port.shutdown(Shutdown::Both)));
    }
}

fn port_path(dir: &Path, number: usize) -> PathBuf {
    dir.join(format!("port-{number}"))
}

pub(super) fn plug_path(dir: &Path, number: usize) -> PathBuf {
    dir.join(format!("plug-{number}"))
}

fn forward(port: &UnixDatagram, from: usize, machines: usize, dir: &Path) {
    let mut frame = vec![0; 1 << 16];
    while let Ok(length @ 6..) = port.recv(&mut frame) {
        let is_multicast = frame[0] & 1 != 0;
        for to in (0..machines).filter(|to| *to != from && (is_multicast || *to == usize::from(frame[5]))) {
            let _that_machine_is_off = port.send_to(&frame[..length], plug_path(dir, to));
        }
    }
}
