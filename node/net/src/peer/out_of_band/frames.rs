//! Framing of datagrams on a serial line, which may drop or insert bytes.
//!
//! ```text
//! D5 7A | length 2 | length inverted 2 | datagram | CRC-32 of length and datagram 4
//! ```
//!
//! Integers are big-endian. After garbage, the reader resynchronises on the next start marker. The repeated
//! length makes it unlikely that garbage passes for a header and stalls the reader.

const START_MARKER: [u8; 2] = [0xd5, 0x7a];
const HEADER_LEN: usize = 6;
const CHECKSUM_LEN: usize = 4;
/// The maximum datagram length, which takes 45 ms at 115200 baud.
pub(super) const MAX_DATAGRAM_BYTES: usize = 512;

/// Frames a datagram; `None` if it is empty or too long.
pub(super) fn frame(datagram: &[u8]) -> Option<Vec<u8>> {
    if datagram.is_empty() || datagram.len() > MAX_DATAGRAM_BYTES {
        return None;
    }
    let length = u16::try_from(datagram.len()).ok()?;
    let mut frame = Vec::with_capacity(HEADER_LEN + datagram.len() + CHECKSUM_LEN);
    frame.extend(START_MARKER);
    frame.extend(length.to_be_bytes());
    frame.extend((!length).to_be_bytes());
    frame.extend(datagram);
    frame.extend(checksum(length, datagram).to_be_bytes());
    Some(frame)
}

fn checksum(length: u16, datagram: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&length.to_be_bytes());
    hasher.update(datagram);
    hasher.finalize()
}

/// The frame decoder.
#[derive(Debug, Default)]
pub(super) struct Frames {
    bytes: Vec<u8>,
    /// The number of runs of garbage.
    pub(super) garbage_runs: u64,
}

/// The parse result at the start of the buffer.
enum FrameStart<'a> {
    Frame(&'a [u8]),
    /// More bytes are needed.
    Part,
    Garbage,
}

impl Frames {
    /// Consumes received bytes, and returns the completed datagrams.
    pub(super) fn push_bytes(&mut self, arrived: &[u8]) -> Vec<Vec<u8>> {
        self.bytes.extend(arrived);
        let mut whole = Vec::new();
        let mut at = 0;
        let mut in_garbage = false;
        loop {
            let rest = self.bytes.get(at..).unwrap_or_default();
            if rest.is_empty() {
                break;
            }
            match parse_start(rest) {
                FrameStart::Frame(datagram) => {
                    at += HEADER_LEN + datagram.len() + CHECKSUM_LEN;
                    whole.push(datagram.to_vec());
                    in_garbage = false;
                }
                FrameStart::Part => break,
                FrameStart::Garbage => {
                    self.garbage_runs += u64::from(!in_garbage);
                    in_garbage = true;
                    at += 1;
                }
            }
        }
        self.bytes.drain(..at);
        whole
    }
}

fn parse_start(bytes: &[u8]) -> FrameStart<'_> {
    let known = bytes.len().min(START_MARKER.len());
    if bytes.get(..known) != START_MARKER.get(..known) {
        return FrameStart::Garbage;
    }
    let [_, _, a, b, c, d, rest @ ..] = bytes else { return FrameStart::Part };
    let (length, inverted) = (u16::from_be_bytes([*a, *b]), u16::from_be_bytes([*c, *d]));
    let wanted = usize::from(length);
    if length != !inverted || wanted == 0 || wanted > MAX_DATAGRAM_BYTES {
        return FrameStart::Garbage;
    }
    let Some((datagram, rest)) = rest.split_at_checked(wanted) else { return FrameStart::Part };
    match rest.first_chunk::<CHECKSUM_LEN>() {
        None => FrameStart::Part,
        Some(stored_sum) if u32::from_be_bytes(*stored_sum) == checksum(length, datagram) => {
            FrameStart::Frame(datagram)
        }
        Some(_) => FrameStart::Garbage,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn frames_come_out_however_they_are_cut() {
        let line: Vec<u8> = [&b"one"[..], b"two", b"three"].iter().flat_map(|d| frame(d).unwrap()).collect();
        for step in 1..line.len() {
            let mut frames = Frames::default();
            let out: Vec<_> = line.chunks(step).flat_map(|part| frames.push_bytes(part)).collect();
            assert_eq!(out, [&b"one"[..], b"two", b"three"], "in steps of {step}");
            assert_eq!(frames.garbage_runs, 0);
        }
    }

    #[test]
    fn after_a_frame_that_lost_its_end_the_next_one_is_read() {
        let (one, two) = (frame(b"one").unwrap(), frame(b"two").unwrap());
        for cut in 1..one.len() {
            let mut frames = Frames::default();
            frames.push_bytes(&one[..cut]);
            // The next frame may be mistaken for the missing end, but the decoder soon recovers.
            let out: Vec<_> = (0..4).flat_map(|_| frames.push_bytes(&two)).collect();
            assert!(out.len() >= 3 && out.iter().all(|d| d == b"two"), "cut after {cut}: {out:?}");
        }
    }

    #[test]
    fn oversized_or_empty_datagrams_are_not_sent() {
        assert!(frame(&[]).is_none());
        assert!(frame(&[0; MAX_DATAGRAM_BYTES]).is_some());
        assert!(frame(&[0; MAX_DATAGRAM_BYTES + 1]).is_none());
    }

    proptest! {
        #[test]
        fn garbage_delays_the_next_frames_by_one_frame_at_most(
            noise in proptest::collection::vec(any::<u8>(), 0..2000),
        ) {
            let mut frames = Frames::default();
            let invented = frames.push_bytes(&noise);
            prop_assert!(invented.is_empty());
            // These complete the longest frame that the garbage could have started.
            let good = frame(&[7; 100]).unwrap();
            let rounds = (MAX_DATAGRAM_BYTES + HEADER_LEN + CHECKSUM_LEN) / good.len() + 2;
            let mut out = Vec::new();
            for _ in 0..rounds {
                out = frames.push_bytes(&good);
            }
            prop_assert_eq!(out.last().map(Vec::as_slice), Some(&[7u8; 100][..]));
        }

        #[test]
        fn any_changed_byte_loses_that_frame_only(at in 0usize..60, to in any::<u8>()) {
            let mut line: Vec<u8> = (0..5u8).flat_map(|n| frame(&[n; 50]).unwrap()).collect();
            let before = line[at];
            line[at] = to;
            let out = Frames::default().push_bytes(&line);
            let rest: Vec<Vec<u8>> = (1..5u8).map(|n| vec![n; 50]).collect();
            if before == to {
                prop_assert_eq!(out.len(), 5);
            } else {
                prop_assert_eq!(out, rest);
            }
        }
    }
}
