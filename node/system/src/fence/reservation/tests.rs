//! Tests against an in-memory disk that follows SPC-4 for registrants-only reservations.

#![allow(clippy::unwrap_used)]

use super::*;
use crate::scsi::DiskReservation;

const KIKI: u64 = 0x11;
const LALA: u64 = 0x22;
const MOMO: u64 = 0x33;

/// The disk's state, shared by all servers.
#[derive(Default)]
struct Shared {
    /// By initiator.
    keys: Vec<(&'static str, u64)>,
    held: Option<DiskReservation>,
    /// A unit attention, returned once in place of the next command's result.
    attention: bool,
    forgets_at_power_loss: bool,
    deaf: bool,
}

/// One initiator's path to the disk.
struct Path<'a>(&'a mut Shared, &'static str);

impl Shared {
    fn may_write(&self, server: &str) -> bool {
        self.held.is_none() || self.keys.iter().any(|(who, _)| *who == server)
    }
}

impl Path<'_> {
    fn begin(&mut self) -> Result<(), ScsiError> {
        if self.0.deaf {
            return Err(ScsiError::Sense(5, 0x20, 0));
        }
        if std::mem::take(&mut self.0.attention) {
            return Err(ScsiError::Sense(6, 0x29, 0));
        }
        Ok(())
    }

    fn own(&self) -> Option<u64> {
        self.0.keys.iter().find(|(who, _)| *who == self.1).map(|(_, key)| *key)
    }
}

impl Disk for Path<'_> {
    fn ask(&mut self, command: [u8; 10], answer: &mut [u8]) -> Result<usize, ScsiError> {
        self.begin()?;
        assert_eq!(command[0], 0x5e);
        let body: Vec<u8> = match command[1] {
            0 => self.0.keys.iter().flat_map(|(_, key)| key.to_be_bytes()).collect(),
            1 => self.0.held.map_or_else(Vec::new, |held| {
                let mut body = held.key.to_be_bytes().to_vec();
                body.extend([0, 0, 0, 0, 0, held.kind, 0, 0]);
                body
            }),
            other => panic!("{other}"),
        };
        answer[4..8].copy_from_slice(&u32::try_from(body.len()).unwrap().to_be_bytes());
        answer[8..8 + body.len()].copy_from_slice(&body);
        Ok(8 + body.len())
    }

    fn tell(&mut self, command: [u8; 10], data: &[u8]) -> Result<(), ScsiError> {
        self.begin()?;
        assert_eq!((command[0], usize::from(command[8])), (0x5f, data.len()));
        let key = u64::from_be_bytes(data[..8].try_into().unwrap());
        let other = u64::from_be_bytes(data[8..16].try_into().unwrap());
        let kind = command[2];
        if command[1] == 6 {
            if data[20] == 1 && self.0.forgets_at_power_loss {
                return Err(ScsiError::Sense(5, 0x26, 0));
            }
            let me = self.1;
            self.0.keys.retain(|(who, _)| *who != me);
            self.0.keys.push((me, other));
            return Ok(());
        }
        // All other actions require the initiator to be registered with the key that it gives.
        if self.own() != Some(key) {
            return Err(ScsiError::Conflict);
        }
        match command[1] {
            0 => {
                let me = self.1;
                self.0.keys.retain(|(who, _)| *who != me);
                self.0.keys.extend((other != 0).then_some((me, other)));
            }
            1 if self.0.held.is_some_and(|held| held.key != key || held.kind != kind) => {
                return Err(ScsiError::Conflict);
            }
            1 => self.0.held = Some(DiskReservation { key, kind }),
            5 => {
                self.0.keys.retain(|(_, registered)| *registered != other);
                if self.0.held.is_some_and(|held| held.key == other) {
                    self.0.held = Some(DiskReservation { key, kind });
                }
            }
            other => panic!("{other}"),
        }
        Ok(())
    }
}

/// Kiki and lala are registered; kiki, the first, holds the reservation.
fn both() -> Shared {
    let mut disk = Shared::default();
    register_and_reserve(&mut Path(&mut disk, "kiki"), KIKI).unwrap();
    register_and_reserve(&mut Path(&mut disk, "lala"), LALA).unwrap();
    assert!(disk.may_write("kiki") && disk.may_write("lala") && !disk.may_write("momo"));
    disk
}

#[test]
fn r37_a_server_that_was_cut_off_cannot_write_and_the_others_can() {
    let mut disk = both();
    preempt(&mut Path(&mut disk, "lala"), LALA, KIKI).unwrap();
    assert!(!disk.may_write("kiki") && disk.may_write("lala"));
    assert_eq!(disk.held.unwrap().key, LALA, "the reservation did not end with its holder");
}

/// One of several paths to the same disk.
struct Over<'a>(&'a std::cell::RefCell<Shared>, &'static str);

impl Disk for Over<'_> {
    fn ask(&mut self, command: [u8; 10], answer: &mut [u8]) -> Result<usize, ScsiError> {
        Path(&mut self.0.borrow_mut(), self.1).ask(command, answer)
    }

    fn tell(&mut self, command: [u8; 10], data: &[u8]) -> Result<(), ScsiError> {
        Path(&mut self.0.borrow_mut(), self.1).tell(command, data)
    }
}

fn disk_paths<'a>(
    disk: &'a std::cell::RefCell<Shared>,
    up: &[&'static str],
    down: &[&'static str],
) -> Vec<DiskPath<Over<'a>>> {
    let up = up.iter().map(|name| DiskPath { name: (*name).into(), disk: Ok(Over(disk, name)) });
    up.chain(down.iter().map(|name| DiskPath { name: (*name).into(), disk: Err("it is away".into()) }))
        .collect()
}

#[test]
fn a_server_writes_over_all_its_paths_and_over_one_that_returns() {
    let disk = std::cell::RefCell::new(both());
    on_all_paths(&mut disk_paths(&disk, &["kiki"], &["kiki-2"]), |disk| register_and_reserve(disk, KIKI))
        .unwrap();
    check_registration(&mut disk_paths(&disk, &["kiki"], &["kiki-2"]), KIKI).unwrap();
    assert!(!disk.borrow().may_write("kiki-2"));

    let both_paths = || disk_paths(&disk, &["kiki", "kiki-2"], &[]);
    let error = check_registration(&mut both_paths(), KIKI).unwrap_err();
    assert_eq!(error, "this server is registered over 1 of its 2 paths");
    register_missing_paths(&mut both_paths(), KIKI).unwrap();
    assert!(disk.borrow().may_write("kiki") && disk.borrow().may_write("kiki-2"));
    check_registration(&mut both_paths(), KIKI).unwrap();
}

#[test]
fn r37_a_server_with_two_paths_is_cut_off_over_both_and_does_not_let_itself_in() {
    let disk = std::cell::RefCell::new(both());
    let both_paths = || disk_paths(&disk, &["kiki", "kiki-2"], &[]);
    on_all_paths(&mut both_paths(), |disk| register_and_reserve(disk, KIKI)).unwrap();
    // Lala is registered over its first path, and reaches the disk over the second one only.
    on_any_path(&mut disk_paths(&disk, &["lala-2"], &["lala"]), |disk| preempt(disk, LALA, KIKI)).unwrap();
    for path in ["kiki", "kiki-2"] {
        assert!(!disk.borrow().may_write(path), "{path}");
    }
    register_missing_paths(&mut both_paths(), KIKI).unwrap();
    for path in ["kiki", "kiki-2"] {
        assert!(!disk.borrow().may_write(path), "{path} after a look");
    }
}

#[test]
fn a_disk_that_no_path_reaches_is_an_error() {
    let disk = std::cell::RefCell::new(both());
    let error = on_all_paths(&mut disk_paths(&disk, &[], &["kiki", "kiki-2"]), |disk| {
        register_and_reserve(disk, KIKI)
    })
    .unwrap_err();
    assert_eq!(error, "it is away");
    assert!(on_any_path(&mut disk_paths(&disk, &[], &["kiki"]), |disk| preempt(disk, KIKI, LALA)).is_err());
}

#[test]
fn cutting_off_what_is_off_already_is_confirmed() {
    let mut disk = both();
    for _ in 0..2 {
        preempt(&mut Path(&mut disk, "lala"), LALA, KIKI).unwrap();
    }
    preempt(&mut Path(&mut disk, "lala"), LALA, MOMO).unwrap();
}

#[test]
fn a_server_that_lost_its_own_registration_registers_before_it_cuts_off() {
    let mut disk = both();
    disk.keys.retain(|(who, _)| *who != "lala");
    preempt(&mut Path(&mut disk, "lala"), LALA, KIKI).unwrap();
    assert!(!disk.may_write("kiki") && disk.may_write("lala"));
}

#[test]
fn without_a_reservation_nothing_is_confirmed_before_there_is_one() {
    let mut disk = Shared { keys: vec![("kiki", KIKI), ("lala", LALA)], ..Shared::default() };
    assert!(disk.may_write("momo"));
    preempt(&mut Path(&mut disk, "lala"), LALA, KIKI).unwrap();
    assert!(!disk.may_write("momo") && !disk.may_write("kiki"));
}

#[test]
fn a_reservation_of_another_kind_is_no_protection() {
    let mut disk = both();
    disk.held = Some(DiskReservation { key: MOMO, kind: 1 });
    let error = preempt(&mut Path(&mut disk, "lala"), LALA, KIKI).unwrap_err();
    assert!(error.contains("type 0x1"), "{error}");
}

#[test]
fn a_disk_that_interrupts_or_forgets_is_served_all_the_same() {
    let mut disk = Shared { attention: true, forgets_at_power_loss: true, ..both() };
    register_and_reserve(&mut Path(&mut disk, "momo"), MOMO).unwrap();
    assert!(disk.may_write("momo"));
}

#[test]
fn a_disk_without_reservations_is_reported() {
    let mut disk = Shared { deaf: true, ..Shared::default() };
    let error = register_and_reserve(&mut Path(&mut disk, "kiki"), KIKI).unwrap_err();
    assert!(error.contains("it has no persistent reservations"), "{error}");
}

#[test]
fn keys_differ_by_server_and_cluster_and_stay_the_same() {
    assert_eq!(key_of("one", "kiki"), 0x7458_3ada_56ca_9bc5, "as in every version before");
    assert_ne!(key_of("one", "kiki"), key_of("one", "lala"));
    assert_ne!(key_of("one", "kiki"), key_of("two", "kiki"));
}

#[tokio::test]
async fn a_path_that_is_no_disk_is_named() {
    let limit = Duration::from_secs(1);
    let error = register(vec!["/nowhere/disk".into()], KIKI, limit).await.unwrap_err().to_string();
    assert!(error.starts_with("/nowhere/disk: it cannot be opened"), "{error}");
}

#[test]
fn a_hung_disk_is_not_probed_again_until_it_responds() {
    let disks = |names: &[&str]| names.iter().map(PathBuf::from).collect::<Vec<_>>();
    let first = CheckInProgress::try_acquire(&disks(&["/test/a", "/test/b"])).unwrap();
    assert!(CheckInProgress::try_acquire(&disks(&["/test/b", "/test/c"])).is_none());
    assert!(CheckInProgress::try_acquire(&disks(&["/test/c"])).is_some());
    drop(first);
    assert!(CheckInProgress::try_acquire(&disks(&["/test/b"])).is_some());
}
