//! Decides which values are secret, and masks them in text from outside.

mod stored;

use std::{cmp::Reverse, fmt, ops::Range};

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

/// Where a connection string has its passwords, as in `host=db password='a b'` and `Server=db;Pwd=x`.
fn connection_passwords(value: &str) -> Vec<Range<usize>> {
    let is_separator = |letter: char| letter.is_whitespace() || letter == ';';
    let mut found: Vec<Range<usize>> = Vec::new();
    for (at, _) in value.match_indices('=') {
        let key = value[..at].rsplit(is_separator).next().unwrap_or_default().to_lowercase();
        if !(key.ends_with("password") || key == "pwd") || found.last().is_some_and(|last| at < last.end) {
            continue;
        }
        let quote = value[at + 1..].chars().next().filter(|first| "'\"".contains(*first));
        let start = at + 1 + usize::from(quote.is_some());
        let length =
            value[start..].find(|letter| quote.map_or(is_separator(letter), |quote| letter == quote));
        found.push(start..length.map_or(value.len(), |length| start + length));
    }
    found.retain(|range| !range.is_empty());
    found
}

/// The secrets in a variable or an agent's parameter: its value, or a password in it.
#[must_use]
pub fn secrets_in_variable(name: &str, value: &str) -> Vec<String> {
    let mut found = if value.contains("://") { passwords_in(&[value.to_owned()]) } else { Vec::new() };
    found.extend(connection_passwords(value).into_iter().map(|range| value[range].to_owned()));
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
    connection_passwords(value).into_iter().rev().for_each(|range| value.replace_range(range, HIDDEN));
}

/// Whether [`hide_variable`] has masked this value, so that it cannot work.
#[must_use]
pub fn is_hidden_variable(name: &str, value: &str) -> bool {
    (is_secret(name) && value == HIDDEN)
        || (value.contains("://") && lacks_passwords(&[value.to_owned()]))
        || connection_passwords(value).into_iter().any(|range| &value[range] == HIDDEN)
}

/// The words of a URL's path or of a template that look like tokens.
pub fn tokens_in(text: &str) -> impl Iterator<Item = &str> {
    let (with_digit, without) = MIN_TOKEN_LENGTHS;
    text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"-_".contains(letter)).filter(move |word| {
        word.len() >= if word.contains(|letter: char| letter.is_ascii_digit()) { with_digit } else { without }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_passwords_of_database_clients_are_secret_and_similar_settings_are_not() {
        assert_eq!(secrets_in_variable("MYSQL_PWD", "quince0815"), ["quince0815"]);
        for (value, secret) in [
            ("password=damson host=db", "damson"),
            ("host=db password='a pwd=b'", "a pwd=b"),
            ("Server=db;Pwd=damson;Port=1", "damson"),
        ] {
            let mut shown = value.to_owned();
            hide_variable("DSN", &mut shown);
            assert_eq!(secrets_in_variable("DSN", value), [secret]);
            assert_eq!(shown, value.replace(secret, HIDDEN));
            assert!(is_hidden_variable("DSN", &shown) && !is_hidden_variable("DSN", value));
        }
        for (name, value) in [
            ("PWD", "/srv"),
            ("OLDPWD", "/srv"),
            ("PROXY_BYPASS", "localhost"),
            ("MAX_TOKENS", "4096"),
            ("JAVA_OPTS", "-Dtoken.ttl=3600 --passive eth0"),
            ("DSN", "host=db  passfile=/etc/pgpass"),
        ] {
            let mut shown = value.to_owned();
            hide_variable(name, &mut shown);
            assert_eq!((secrets_in_variable(name, value), shown.as_str()), (Vec::new(), value));
        }
    }

    #[test]
    fn a_secret_is_masked_where_a_long_text_was_cut_and_a_short_text_is_left() {
        let secrets = SecretValues::exactly(["marmalade"]);
        assert!(secrets.mask_stored(&("x".repeat(295) + "marma")).ends_with("x***"));
        assert_eq!(secrets.mask_stored("no marma"), "no marma");
    }
}
