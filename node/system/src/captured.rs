//! A program's output on its way into a result or an error, which the cluster stores, shows and sends.

use tasuki_core::secrets::SecretValues;

use crate::sanitise::without_terminal_controls;

/// A bounded part of a program's output. It has no accessor and no `Debug`, so [`CapturedOutput::masked`] is the only
/// way to its text.
pub(crate) struct CapturedOutput {
    bytes: Vec<u8>,
    max_bytes: usize,
    keeps_tail: bool,
    is_cut: bool,
}

impl CapturedOutput {
    pub(crate) fn head(max_bytes: usize) -> Self {
        Self { bytes: Vec::new(), max_bytes, keeps_tail: false, is_cut: false }
    }

    pub(crate) fn tail(max_bytes: usize) -> Self {
        Self { keeps_tail: true, ..Self::head(max_bytes) }
    }

    pub(crate) fn is_cut(&self) -> bool {
        self.is_cut
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        let surplus = self.bytes.len().saturating_sub(self.max_bytes);
        self.is_cut |= surplus > 0;
        if self.keeps_tail {
            self.bytes.drain(..surplus);
        } else {
            self.bytes.truncate(self.max_bytes);
        }
    }

    /// The text without secrets, without the part of one that the cut has left, and without terminal controls.
    pub(crate) fn masked(&self, secrets: &SecretValues) -> String {
        let masked = secrets.mask(&String::from_utf8_lossy(&self.bytes));
        let mut text = masked.as_str();
        if self.is_cut {
            let whole = text.trim_matches(char::REPLACEMENT_CHARACTER);
            let splits = secrets
                .values()
                .iter()
                .flat_map(|secret| secret.char_indices().map(|(at, _)| secret.split_at(at)));
            let rests = splits.filter_map(|(start, end)| {
                if self.keeps_tail { whole.strip_prefix(end) } else { whole.strip_suffix(start) }
            });
            text = rests.min_by_key(|rest| rest.len()).unwrap_or(whole);
        }
        without_terminal_controls(text, false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_cut_shows_a_part_of_a_secret() {
        let (secrets, printed) = (SecretValues::exactly(["HÜNTER"]), "as HÜNTER at");
        let masked = |mut output: CapturedOutput, printed: &str| {
            output.append(printed.as_bytes());
            output.masked(&secrets)
        };
        for most in 3..printed.len() {
            let (head, tail) =
                (masked(CapturedOutput::head(most), printed), masked(CapturedOutput::tail(most), printed));
            assert!(head.len() >= 3 && "as *** at".starts_with(&head), "{head}");
            assert!(tail.len() >= 3 && "as *** at".ends_with(&tail), "{tail}");
        }
        assert_eq!(masked(CapturedOutput::tail(5), "ERROR"), "ERROR");
    }
}
