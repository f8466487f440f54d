//! Decides which values are secret, and masks them in text from outside.

mod stored;

use std::{cmp::Reverse, fmt};

use crate::config::{HIDDEN, is_secret, lacks_passwords, passwords_in, without_secrets};

/// Masking a shorter value, or one of [`SWITCHES`], would make any text unreadable.
const MIN_LENGTH: usize = 4;
const SWITCHES: [&str; 3] = ["true", "false", "none"];
/// The shortest token with a digit, and without one.
const MIN_TOKEN_LENGTHS: (usize, usize) = (8, 20);

/// The values to mask. Collecting it from strings leaves out the trivial ones.
#[derive(Clone, Default)]
pub struct SecretValues(Vec<String>);

impl SecretValues {
    /// Masks these values, however short. A message may quote a single line of one, or escape it.
    #[must_use]
    pub fn exactly<'a>(values: impl IntoIterator<Item = &'a str>) -> Self {
        let lines = values.into_iter().flat_map(str::lines).map(str::trim).filter(|line| !line.is_empty());
        let forms = |line: &str| [line.to_owned(), line.replace('\\', r"\\").replace('"', "\\\"")];
        let mut all: Vec<String> = lines.flat_map(forms).collect();
        all.sort_unstable();
        all.dedup();
        all.sort_by_key(|value| Reverse(value.len()));
        Self(all)
    }

    /// Longest first, because one may contain another.
    #[must_use]
    pub fn values(&self) -> &[String] {
        &self.0
    }

    #[must_use]
    pub fn mask(&self, text: &str) -> String {
        let found = self.0.iter().filter(|secret| text.contains(*secret));
        found.fold(text.to_owned(), |text, secret| text.replace(secret, HIDDEN))
    }
}

impl FromIterator<String> for SecretValues {
    fn from_iter<I: IntoIterator<Item = String>>(values: I) -> Self {
        let values: Vec<String> = values.into_iter().collect();
        let lines = values.iter().flat_map(|value| value.lines()).map(str::trim);
        Self::exactly(lines.filter(|line| line.len() >= MIN_LENGTH && !SWITCHES.contains(line)))
    }
}

impl fmt::Debug for SecretValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HIDDEN)
    }
}

/// The secrets in a variable or an agent's parameter: its value, or the password of a URL.
#[must_use]
pub fn secrets_in_variable(name: &str, value: &str) -> Vec<String> {
    let mut found = if value.contains("://") { passwords_in(&[value.to_owned()]) } else { Vec::new() };
    let names_a_file = value.starts_with('/') && name.to_lowercase().ends_with("file");
    found.extend((is_secret(name) && !names_a_file).then(|| value.to_owned()));
    found
}

/// Masks the value of a variable or an agent's parameter for display.
pub fn hide_variable(name: &str, value: &mut String) {
    if is_secret(name) {
        HIDDEN.clone_into(value);
    } else if value.contains("://") {
        *value = without_secrets([value.as_str()]);
    }
}

/// Whether [`hide_variable`] has masked this value, so that it cannot work.
#[must_use]
pub fn is_hidden_variable(name: &str, value: &str) -> bool {
    (is_secret(name) && value == HIDDEN) || (value.contains("://") && lacks_passwords(&[value.to_owned()]))
}

/// The words of a URL's path or of a template that look like tokens.
pub fn tokens_in(text: &str) -> impl Iterator<Item = &str> {
    let (with_digit, without) = MIN_TOKEN_LENGTHS;
    text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"-_".contains(letter)).filter(move |word| {
        word.len() >= if word.contains(|letter: char| letter.is_ascii_digit()) { with_digit } else { without }
    })
}
