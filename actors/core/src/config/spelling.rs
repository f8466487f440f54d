//! Spelling suggestions and lists of names for error messages.

use std::collections::BTreeMap;

/// The closest candidate, ignoring case: within an edit distance of a third of the word (at least 1), or a
/// substring match.
#[must_use]
pub fn nearest<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let word = word.to_lowercase();
    let limit = (word.chars().count() / 3).max(1);
    let letters = Letters::of(&word);
    let score = |candidate: &'a str| {
        if !letters.may_fit(candidate, limit) {
            return None;
        }
        let lower = candidate.to_lowercase();
        let far = distance(&word, &lower);
        let part = word.len() >= 3 && lower.len() >= 3 && (lower.contains(&word) || word.contains(&lower));
        // Prefer a near match to a substring match.
        (far <= limit || part).then_some((far > limit, far, candidate))
    };
    candidates.into_iter().filter_map(score).min().map(|(.., candidate)| candidate)
}

/// A word's letter counts: a cheap filter before the edit distance, for configurations with thousands of
/// names.
struct Letters {
    counts: [u8; 128],
    length: usize,
    /// The filter applies only to ASCII words.
    ascii: bool,
}

impl Letters {
    fn of(word: &str) -> Self {
        let mut counts = [0u8; 128];
        for letter in word.bytes().filter(u8::is_ascii) {
            counts[usize::from(letter)] = counts[usize::from(letter)].saturating_add(1);
        }
        Self { counts, length: word.len(), ascii: word.is_ascii() && word.len() < 256 }
    }

    /// Whether `other` may be within `limit` edits of this word, or one may contain the other.
    fn may_fit(&self, other: &str, limit: usize) -> bool {
        if !self.ascii || !other.is_ascii() {
            return true;
        }
        let mut left = self.counts;
        let mut shared = 0;
        for letter in other.bytes() {
            let left = &mut left[usize::from(letter.to_ascii_lowercase())];
            shared += usize::from(*left > 0);
            *left = left.saturating_sub(1);
        }
        let (shorter, longer) = (self.length.min(other.len()), self.length.max(other.len()));
        longer - shared <= limit || shared == shorter
    }
}

/// The edit distance, counting insertions, deletions, substitutions and adjacent transpositions.
fn distance(a: &str, b: &str) -> usize {
    let (a, b): (Vec<char>, Vec<char>) = (a.chars().collect(), b.chars().collect());
    let mut before: Vec<usize> = Vec::new();
    let mut above: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.iter().enumerate() {
        let mut row = vec![i + 1];
        for (j, y) in b.iter().enumerate() {
            let mut least = (above[j] + usize::from(x != y)).min(above[j + 1] + 1).min(row[j] + 1);
            if i > 0 && j > 0 && *x == b[j - 1] && a[i - 1] == *y {
                least = least.min(before[j - 1] + 1);
            }
            row.push(least);
        }
        before = std::mem::replace(&mut above, row);
    }
    above[b.len()]
}

/// The most words that [`one_of`] lists; the rest are counted.
const MAX_LISTED: usize = 50;

/// "`a`, `b` or `c`"
#[must_use]
pub fn one_of<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    let mut all = words.into_iter();
    let mut words: Vec<String> = all.by_ref().take(MAX_LISTED).map(|word| format!("`{word}`")).collect();
    match all.count() {
        0 => {}
        more => words.push(format!("one of {more} more")),
    }
    match words.split_last() {
        None => "nothing".to_owned(),
        Some((only, [])) => only.clone(),
        Some((last, rest)) => format!("{} or {last}", rest.join(", ")),
    }
}

/// The pairs of names that differ only in case: the later one, then the earlier.
#[must_use]
pub fn differ_by_case<'a>(names: impl IntoIterator<Item = &'a str>) -> Vec<(&'a str, &'a str)> {
    let mut seen: BTreeMap<String, &'a str> = BTreeMap::new();
    let mut pairs = Vec::new();
    for name in names {
        match seen.get(&name.to_lowercase()) {
            Some(first) if *first != name => pairs.push((name, *first)),
            Some(_) => {}
            None => {
                seen.insert(name.to_lowercase(), name);
            }
        }
    }
    pairs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_what_was_meant() {
        let keys = ["hard", "weak", "attraction", "pullup", "dispersion"];
        assert_eq!(nearest("hrad", keys), Some("hard"));
        assert_eq!(nearest("Hard", keys), Some("hard"));
        assert_eq!(nearest("pull-up", keys), Some("pullup"));
        assert_eq!(nearest("dispersal", keys), Some("dispersion"));
        assert_eq!(nearest("colour", keys), None);
        assert_eq!(nearest("net", ["ora.net1.network"]), Some("ora.net1.network"));
        assert_eq!(nearest("db", []), None);
        assert_eq!(nearest("größe", ["grau", "größen"]), Some("größen"));
    }

    /// The prefilter rejects only words that the full edit distance would reject.
    #[test]
    fn no_word_is_passed_over_that_is_near() {
        let words =
            ["run-12", "rum-21", "nur", "Run", "un-1", "r", "", "servers", "server", "sevrer", "21-nur"];
        for word in words.map(str::to_lowercase) {
            for other in words {
                let (lower, limit) = (other.to_lowercase(), (word.len() / 3).max(1));
                let near = distance(&word, &lower) <= limit;
                let fits = near || lower.contains(&word) || word.contains(&lower);
                assert!(!fits || Letters::of(&word).may_fit(other, limit), "{word} and {other}");
            }
        }
    }

    #[test]
    fn distances() {
        for (a, b, expected) in [
            ("", "", 0),
            ("", "abc", 3),
            ("abc", "abc", 0),
            ("abc", "acb", 1),
            ("abc", "ab", 1),
            ("kitten", "sitting", 3),
            ("襷", "帯", 1),
        ] {
            assert_eq!((distance(a, b), distance(b, a)), (expected, expected), "{a} {b}");
        }
    }

    #[test]
    fn lists_words() {
        assert_eq!(one_of([]), "nothing");
        assert_eq!(one_of(["a"]), "`a`");
        assert_eq!(one_of(["a", "b", "c"]), "`a`, `b` or `c`");
        let many = one_of(["a"; 5000]);
        assert!(many.ends_with("`a` or one of 4950 more") && many.len() < 300, "{many}");
    }

    #[test]
    fn names_that_differ_by_capital_letters() {
        assert_eq!(differ_by_case(["db", "web", "DB", "db", "Web"]), [("DB", "db"), ("Web", "web")]);
    }
}
