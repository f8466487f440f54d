//! The comment line that records which revision of the configuration a file was exported from.

use std::ops::Range;

use tasuki_core::ids::{Lineage, Revision};

const LINE_PREFIX: &str = "# Revision ";
const KEEP_LINE_NOTE: &str = "keep this line, and a push of this file undoes nobody else's change";

/// The base revision of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The revision of the registry.
    pub revision: Revision,
    /// The cluster ID.
    pub lineage: Lineage,
}

impl Origin {
    /// Reads the origin line of a file.
    #[must_use]
    pub fn of(text: &str) -> Option<Self> {
        find_origin(text).map(|(_, origin)| origin)
    }

    /// The comment line. Its length is constant, so that it can be updated in place.
    #[must_use]
    pub fn line(&self) -> String {
        format!("{LINE_PREFIX}{:08} of {}: {KEEP_LINE_NOTE}", self.revision.0, self.lineage)
    }

    /// The text with its origin line replaced by this one, or with this one prepended.
    #[must_use]
    pub fn mark(&self, text: &str) -> String {
        match find_origin(text) {
            Some((at, _)) => format!("{}{}{}", &text[..at.start], self.line(), &text[at.end..]),
            None => format!("{}\n{text}", self.line()),
        }
    }

    /// The text without any such line.
    #[must_use]
    pub fn unmark(text: &str) -> String {
        text.split_inclusive('\n').filter(|line| parse_line(line.trim_end()).is_none()).collect()
    }

    /// The range of the origin line, without its newline.
    #[must_use]
    pub fn place(text: &str) -> Option<Range<usize>> {
        find_origin(text).map(|(at, _)| at)
    }
}

fn find_origin(text: &str) -> Option<(Range<usize>, Origin)> {
    let mut start = 0;
    text.split_inclusive('\n').find_map(|whole| {
        let line = whole.trim_end();
        let at = start..start + line.len();
        start += whole.len();
        Some((at, parse_line(line)?))
    })
}

fn parse_line(line: &str) -> Option<Origin> {
    let (revision, rest) = line.strip_prefix(LINE_PREFIX)?.split_once(" of ")?;
    let lineage = rest.split(':').next()?.trim();
    let revision = Revision(revision.trim().parse().ok()?);
    (!lineage.is_empty()).then(|| Origin { revision, lineage: Lineage::new(lineage) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(revision: u64) -> Origin {
        Origin { revision: Revision(revision), lineage: Lineage::new("0a1b") }
    }

    #[test]
    fn a_file_states_its_origin_in_one_line() {
        let plain = "# ours\r\n[cluster]\n";
        assert_eq!(Origin::of(plain), None);
        let marked = at(42).mark(plain);
        assert_eq!((Origin::of(&marked), Origin::unmark(&marked)), (Some(at(42)), plain.to_owned()));
        let newer = at(1234).mark(&marked);
        assert_eq!((Origin::of(&newer), newer.len()), (Some(at(1234)), marked.len()));
        assert_eq!(Origin::unmark(&newer), plain);
    }

    #[test]
    fn a_line_may_be_written_by_hand_and_stand_anywhere() {
        let text = "[cluster]\n# Revision 7 of 0a1b\r\nname = \"x\"";
        assert_eq!(Origin::of(text), Some(at(7)));
        assert_eq!(Origin::place(text).map(|at| &text[at]), Some("# Revision 7 of 0a1b"));
        assert_eq!(Origin::unmark(text), "[cluster]\nname = \"x\"");
        for other in ["# Revision of 2024", "# Revision 7", "# Revision x of 0a1b", "# Revision 7 of : x"] {
            assert_eq!(Origin::of(other), None, "{other}");
        }
    }
}
