//! Parses environment files: one `NAME=value` per line, like systemd's `EnvironmentFile=`. Errors never quote
//! values, which may be secret.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

/// Prefixes of the variables that Tasuki sets.
const RESERVED_PREFIXES: [&str; 3] = ["CLP_", "_CRS_", "TASUKI_"];
/// Maximum file size. The kernel allows 2 MiB for environment and arguments together.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The variables in a file.
///
/// # Errors
/// If it cannot be read, or a line is invalid.
pub(super) fn read(path: &Path) -> Result<Vec<(String, String)>, String> {
    let read = || -> io::Result<String> {
        let mut text = String::new();
        let length = File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_string(&mut text)?;
        if length as u64 > MAX_FILE_BYTES {
            return Err(io::Error::other("it is longer than 1 MiB"));
        }
        Ok(text)
    };
    let text = read().map_err(|error| format!("environment_file {}: {error}", path.display()))?;
    parse(&text).map_err(|why| format!("environment_file {}, {why}", path.display()))
}

fn parse(text: &str) -> Result<Vec<(String, String)>, String> {
    let lines = text.lines().enumerate().map(|(at, line)| (at + 1, line.trim()));
    let assignments = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with(['#', ';']));
    let variable = |(number, line): (usize, &str)| {
        let wrong = |why: &str| format!("line {number}: {why}");
        let (name, value) = line.split_once('=').ok_or_else(|| wrong("expected NAME=value"))?;
        let name = name.trim_end();
        let is_letter = |letter: char| letter == '_' || letter.is_ascii_alphanumeric();
        if name.is_empty()
            || !name.chars().all(is_letter)
            || name.starts_with(|first: char| first.is_ascii_digit())
        {
            return Err(wrong("invalid variable name (use letters, digits and `_`)"));
        }
        if RESERVED_PREFIXES.iter().any(|ours| name.starts_with(ours)) {
            return Err(wrong(&format!("{name} is a variable that Tasuki sets itself")));
        }
        let value = unquoted(value.trim_start()).ok_or_else(|| wrong("unbalanced quotes"))?;
        if value.contains('\0') {
            return Err(wrong("it contains a NUL byte"));
        }
        Ok((name.to_owned(), value.to_owned()))
    };
    assignments.map(variable).collect()
}

/// Removes optional quotes, inside which surrounding blanks are kept.
fn unquoted(value: &str) -> Option<&str> {
    let Some(quote) = value.chars().next().filter(|first| "'\"".contains(*first)) else { return Some(value) };
    let inside = value[1..].strip_suffix(quote)?;
    (!inside.contains(quote)).then_some(inside)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_line_is_a_variable() {
        let text = "# database\n\nPGPASSWORD=hun=ter2 #1\n  PGUSER = 'mei ' \r\n;x\nGRÜN=1";
        let why = parse(text).unwrap_err();
        assert!(why.starts_with("line 6: ") && !why.contains('1'), "{why}");
        let text = text.replace("GRÜN", "EMPTY").replace("=1", "=");
        let variables = parse(&text).unwrap();
        let variables: Vec<_> =
            variables.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(variables, [("PGPASSWORD", "hun=ter2 #1"), ("PGUSER", "mei "), ("EMPTY", "")]);
    }

    #[test]
    fn errors_are_reported_without_the_secret() {
        for wrong in [
            "hunter2",
            "=hunter2",
            "1A=hunter2",
            "CLP_EVENT=hunter2",
            "A='hunter2",
            "A=\"hunter2\"x\"",
            "A B=hunter2",
        ] {
            let why = parse(wrong).unwrap_err();
            assert!(why.starts_with("line 1: ") && !why.contains("hunter2"), "{wrong}: {why}");
        }
        let why = read(Path::new("/nowhere/web.env")).unwrap_err();
        assert!(why.starts_with("environment_file /nowhere/web.env: No such file"), "{why}");
    }
}
