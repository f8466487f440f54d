//! Redacts passwords from streamed files. A password may span two chunks.

use tasuki_core::secrets::SecretValues;

use super::FileChunk;
use crate::secrets::Secrets;

pub(super) struct Masking {
    secrets: Secrets,
    /// The current file, with the trailing bytes that may begin a password.
    pending: Option<FileChunk>,
}

impl Masking {
    pub(super) fn new(secrets: Secrets) -> Self {
        Self { secrets, pending: None }
    }

    /// Returns the data that is safe to send after this chunk. `None` flushes the rest.
    pub(super) fn feed(&mut self, next: Option<FileChunk>) -> Vec<FileChunk> {
        let mut out = Vec::new();
        let mut held = self.pending.take();
        if held.as_ref().map(|held| &held.file) != next.as_ref().map(|next| &next.file) {
            out.extend(held.take().map(|FileChunk { file, mut data }| {
                let data = self.secrets.drain_redacted(&mut data, true);
                FileChunk { file, data }
            }));
        }
        if let Some(FileChunk { file, data: more }) = next {
            let mut data = held.map_or_else(Vec::new, |held| held.data);
            data.extend(more);
            let redacted = self.secrets.drain_redacted(&mut data, false);
            if !redacted.is_empty() {
                out.push(FileChunk { file: file.clone(), data: redacted });
            }
            self.pending = Some(FileChunk { file, data });
        }
        out
    }
}

/// Masks a whole file that Tasuki has written. In JSON and TOML only string values change, so that they still parse.
pub(super) fn mask_own_file(secrets: &SecretValues, FileChunk { file, data }: FileChunk) -> FileChunk {
    let text = String::from_utf8_lossy(&data);
    if !matches!(file.rsplit_once('.'), Some((_, "json" | "toml"))) {
        return FileChunk { file, data: secrets.mask(&text).into() };
    }
    let mut masked = String::with_capacity(text.len());
    for line in text.split_inclusive('\n') {
        let mut rest = line;
        while let Some((before, quoted)) = rest.split_once('"') {
            let mut is_escaped = false;
            let end = quoted.find(|letter| {
                let ends = letter == '"' && !is_escaped;
                is_escaped = letter == '\\' && !is_escaped;
                ends
            });
            let Some(end) = end else { break };
            let (string, after) = (&quoted[..end], &quoted[end + 1..]);
            let string = if after.starts_with(':') { string.to_owned() } else { secrets.mask(string) };
            masked.extend([before, "\"", &string, "\""]);
            rest = after;
        }
        masked.push_str(rest);
    }
    FileChunk { file, data: masked.into() }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The redacted output, file by file.
    fn masked(secrets: &[&str], pieces: &[(&str, &str)]) -> Vec<(String, String)> {
        let secrets = Secrets(SecretValues::exactly(secrets.iter().copied()));
        let mut masking = Masking::new(secrets);
        let pieces =
            pieces.iter().map(|(file, data)| FileChunk { file: (*file).into(), data: (*data).into() });
        let mut files: Vec<(String, String)> = Vec::new();
        for found in pieces.map(Some).chain([None]).flat_map(|piece| masking.feed(piece)) {
            let data = String::from_utf8_lossy(&found.data).into_owned();
            match files.last_mut().filter(|(last, _)| *last == found.file) {
                Some((_, text)) => text.push_str(&data),
                None => files.push((found.file, data)),
            }
        }
        files
    }

    #[test]
    fn a_password_is_found_in_two_pieces_but_not_in_two_files() {
        let pieces = [("a", "say hun"), ("a", "ter2"), ("b", ""), ("c", "hun"), ("d", "ter2")];
        let of = |file: &str, text: &str| (file.to_owned(), text.to_owned());
        let wanted = [of("a", "say ***"), of("b", ""), of("c", "hun"), of("d", "ter2")];
        assert_eq!(masked(&["hunter2"], &pieces), wanted);
    }

    proptest! {
        #[test]
        fn where_a_file_is_cut_does_not_matter(
            text in "[abc ]{0,80}",
            cuts in proptest::collection::vec(0_usize..80, 0..6),
        ) {
            let secrets = ["abcab", "cab", "aaaa"];
            let mut cuts: Vec<usize> = cuts.into_iter().map(|cut| cut.min(text.len())).collect();
            cuts.sort_unstable();
            cuts.push(text.len());
            let mut from = 0;
            let pieces: Vec<(&str, &str)> = cuts
                .into_iter()
                .map(|to| ("a", &text[std::mem::replace(&mut from, to)..to]))
                .collect();
            let whole = masked(&secrets, &[("a", &text)]);
            prop_assert_eq!(&masked(&secrets, &pieces), &whole);
            prop_assert!(!secrets.iter().any(|secret| whole[0].1.contains(secret)), "{:?}", whole);
        }
    }
}
