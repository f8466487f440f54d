//! The ublk ABI, in native byte order. Source: the kernel's `include/uapi/linux/ublk_cmd.h`.

/// Bytes of a descriptor.
pub(super) const DESCRIPTOR_LEN: usize = 24;
/// Queue depth.
pub(super) const QUEUE_DEPTH: u16 = 128;
/// The longest request, in bytes.
pub(super) const MAX_IO_BYTES: u32 = 1024 * 1024;
/// Where the data of requests begin in the character device.
const BUFFERS_OFFSET: u64 = 0x8000_0000;
/// Bits of the offset within one request's data.
const BUFFER_BITS: u32 = 25;

const IOC_READ: u32 = 2 << 30;
const IOC_WRITE: u32 = 1 << 30;

const fn encoded(direction: u32, length: u32, number: u32) -> u32 {
    direction | length << 16 | (b'u' as u32) << 8 | number
}

/// Commands to `/dev/ublk-control`.
pub(super) mod control {
    use super::{IOC_READ, IOC_WRITE, encoded};

    const COMMAND_LEN: u32 = 32;
    pub(crate) const GET_DEVICE_INFO: u32 = encoded(IOC_READ, COMMAND_LEN, 0x02);
    pub(crate) const ADD_DEVICE: u32 = encoded(IOC_READ | IOC_WRITE, COMMAND_LEN, 0x04);
    pub(crate) const DELETE_DEVICE: u32 = encoded(IOC_READ | IOC_WRITE, COMMAND_LEN, 0x05);
    pub(crate) const START_DEVICE: u32 = encoded(IOC_READ | IOC_WRITE, COMMAND_LEN, 0x06);
    pub(crate) const STOP_DEVICE: u32 = encoded(IOC_READ | IOC_WRITE, COMMAND_LEN, 0x07);
    pub(crate) const SET_PARAMETERS: u32 = encoded(IOC_READ | IOC_WRITE, COMMAND_LEN, 0x08);
    pub(crate) const START_RECOVERY: u32 = encoded(IOC_READ | IOC_WRITE, COMMAND_LEN, 0x10);
    pub(crate) const END_RECOVERY: u32 = encoded(IOC_READ | IOC_WRITE, COMMAND_LEN, 0x11);
    /// Returns at once; the driver deletes after the last close.
    pub(crate) const DELETE_DEVICE_LATER: u32 = encoded(IOC_READ, COMMAND_LEN, 0x14);
    pub(crate) const UPDATE_SIZE: u32 = encoded(IOC_READ | IOC_WRITE, COMMAND_LEN, 0x15);
}

/// Fetches a request.
pub(super) const FETCH: u32 = encoded(IOC_READ | IOC_WRITE, 16, 0x20);
/// Completes a request and fetches the next.
pub(super) const COMMIT_AND_FETCH: u32 = encoded(IOC_READ | IOC_WRITE, 16, 0x21);

/// The features that are required: ioctl-encoded commands, and user copy.
const FEATURE_FLAGS: u64 = 64 | 128;
/// User recovery, with reissue of the requests in flight.
const RECOVERY_FLAGS: u64 = 8 | 16;
/// A driver that cannot resize a device clears it.
const UPDATE_SIZE_FLAG: u64 = 1 << 10;

/// `struct ublksrv_ctrl_cmd`.
#[derive(Clone, Copy, Default)]
pub(super) struct Control {
    pub(super) device: u32,
    pub(super) length: u16,
    pub(super) address: u64,
    pub(super) data: u64,
}

impl Control {
    pub(super) fn for_device(device: u32) -> Self {
        Self { device, ..Self::default() }
    }

    pub(super) fn bytes(&self) -> [u8; 32] {
        let mut bytes = [0; 32];
        bytes[0..4].copy_from_slice(&self.device.to_ne_bytes());
        bytes[4..6].copy_from_slice(&u16::MAX.to_ne_bytes());
        bytes[6..8].copy_from_slice(&self.length.to_ne_bytes());
        bytes[8..16].copy_from_slice(&self.address.to_ne_bytes());
        bytes[16..24].copy_from_slice(&self.data.to_ne_bytes());
        bytes
    }
}

/// The fields of `struct ublksrv_ctrl_dev_info` that are used here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Info {
    /// The device's id.
    pub(super) device: u32,
    /// It is quiesced, waiting for a new server.
    pub(super) quiesced: bool,
    /// The driver supports the required features.
    pub(super) supports_flags: bool,
    pub(super) can_grow: bool,
    /// Our mark, which identifies the device.
    pub(super) mark: u64,
}

/// Bytes of `struct ublksrv_ctrl_dev_info`.
pub(super) const INFO_LEN: usize = 64;

impl Info {
    /// The request for a new device with any free id.
    pub(super) fn new_device_request(mark: u64, outlives_process: bool) -> [u8; INFO_LEN] {
        let flags = FEATURE_FLAGS | UPDATE_SIZE_FLAG | if outlives_process { RECOVERY_FLAGS } else { 0 };
        let mut bytes = [0; INFO_LEN];
        bytes[0..2].copy_from_slice(&1_u16.to_ne_bytes());
        bytes[2..4].copy_from_slice(&QUEUE_DEPTH.to_ne_bytes());
        bytes[8..12].copy_from_slice(&MAX_IO_BYTES.to_ne_bytes());
        bytes[12..16].copy_from_slice(&u32::MAX.to_ne_bytes());
        bytes[24..32].copy_from_slice(&flags.to_ne_bytes());
        bytes[32..40].copy_from_slice(&mark.to_ne_bytes());
        bytes
    }

    pub(super) fn read(bytes: &[u8; INFO_LEN]) -> Self {
        let (mut flags, mut mark) = ([0; 8], [0; 8]);
        flags.copy_from_slice(&bytes[24..32]);
        mark.copy_from_slice(&bytes[32..40]);
        Self {
            device: u32::from_ne_bytes([bytes[12], bytes[13], bytes[14], bytes[15]]),
            quiesced: u16::from_ne_bytes([bytes[4], bytes[5]]) == 2,
            supports_flags: u64::from_ne_bytes(flags) & FEATURE_FLAGS == FEATURE_FLAGS,
            can_grow: u64::from_ne_bytes(flags) & UPDATE_SIZE_FLAG != 0,
            mark: u64::from_ne_bytes(mark),
        }
    }
}

/// `struct ublk_params`: a disk with a volatile cache, FUA, discards and write-zeroes.
pub(super) fn parameters(size: u64, block: u32) -> Vec<u8> {
    const PARAM_TYPE_BASIC: u32 = 1;
    const PARAM_TYPE_DISCARD: u32 = 2;
    const ATTR_VOLATILE_CACHE: u32 = 4;
    const ATTR_FUA: u32 = 8;
    let mut bytes = Vec::with_capacity(60);
    for word in [60, PARAM_TYPE_BASIC | PARAM_TYPE_DISCARD, ATTR_VOLATILE_CACHE | ATTR_FUA] {
        bytes.extend_from_slice(&u32::to_ne_bytes(word));
    }
    bytes.extend_from_slice(&[block.trailing_zeros() as u8, 12, 12, 12]);
    for word in [MAX_IO_BYTES >> 9, 0] {
        bytes.extend_from_slice(&u32::to_ne_bytes(word));
    }
    for long in [size >> 9, 0] {
        bytes.extend_from_slice(&u64::to_ne_bytes(long));
    }
    for word in [4096, 4096, u32::MAX >> 9, u32::MAX >> 9] {
        bytes.extend_from_slice(&u32::to_ne_bytes(word));
    }
    bytes.extend_from_slice(&[1, 0, 0, 0]);
    bytes
}

/// A request descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IoDescriptor {
    pub(super) operation: u8,
    pub(super) durable: bool,
    pub(super) keeps_space: bool,
    pub(super) offset: u64,
    pub(super) length: u64,
}

impl IoDescriptor {
    pub(super) const READ: u8 = 0;
    pub(super) const WRITE: u8 = 1;
    pub(super) const FLUSH: u8 = 2;
    pub(super) const DISCARD: u8 = 3;
    pub(super) const WRITE_ZEROES: u8 = 5;

    pub(super) fn read(bytes: &[u8; DESCRIPTOR_LEN]) -> Self {
        let word = |at: usize| u32::from_ne_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]);
        let mut sector = [0; 8];
        sector.copy_from_slice(&bytes[8..16]);
        Self {
            operation: word(0) as u8,
            durable: word(0) & 1 << 13 != 0,
            keeps_space: word(0) & 1 << 15 != 0,
            offset: u64::from_ne_bytes(sector) << 9,
            length: u64::from(word(4)) << 9,
        }
    }
}

/// `struct ublksrv_io_cmd` of the one queue.
pub(super) fn command(tag: u16, result: i32) -> [u8; 16] {
    let mut bytes = [0; 16];
    bytes[2..4].copy_from_slice(&tag.to_ne_bytes());
    bytes[4..8].copy_from_slice(&result.to_ne_bytes());
    bytes
}

/// Where the data of a request are in the character device.
pub(super) fn data_at(tag: u16) -> u64 {
    BUFFERS_OFFSET + (u64::from(tag) << BUFFER_BITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_as_long_as_the_kernel_expects() {
        assert_eq!(parameters(1 << 30, 4096).len(), 60);
        assert_eq!(control::ADD_DEVICE, 0xc020_7504);
        assert_eq!(control::GET_DEVICE_INFO, 0x8020_7502);
        assert_eq!(FETCH, 0xc010_7520);
    }

    #[test]
    fn a_device_request_is_read_back_and_does_not_wait() {
        let mut wished = Info::new_device_request(0x1234_5678_9abc, false);
        let info = Info {
            device: u32::MAX,
            quiesced: false,
            supports_flags: true,
            can_grow: true,
            mark: 0x1234_5678_9abc,
        };
        assert_eq!(Info::read(&wished), info);
        // A driver that cannot copy data by reads and writes clears that flag.
        wished[24] &= !128;
        assert!(!Info::read(&wished).supports_flags);
    }

    #[test]
    fn a_request_reports_its_kind() {
        let mut bytes = [0; DESCRIPTOR_LEN];
        bytes[0..4].copy_from_slice(&(1_u32 | 1 << 13).to_ne_bytes());
        bytes[4..8].copy_from_slice(&8_u32.to_ne_bytes());
        bytes[8..16].copy_from_slice(&16_u64.to_ne_bytes());
        let expected = IoDescriptor {
            operation: IoDescriptor::WRITE,
            durable: true,
            keeps_space: false,
            offset: 8192,
            length: 4096,
        };
        assert_eq!(IoDescriptor::read(&bytes), expected);
    }
}
