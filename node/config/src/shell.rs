//! Detects shell syntax in command lines. Tasuki runs programs without a shell, so they would receive `>`,
//! `&&`, `$NAME` and `~` literally.

/// Programs that read a command line after `-c`.
const SHELLS: [&str; 7] = ["sh", "ash", "bash", "dash", "ksh", "mksh", "zsh"];

/// One word as a shell would see it.
#[derive(Default)]
struct Word {
    /// As it is written.
    text: String,
    /// Without the characters that any quoting protects.
    bare: String,
    /// Without the characters that single quotes and backslashes protect; variables expand in the rest.
    soft: String,
}

/// The first word of a command line that only a shell understands.
pub(crate) fn only_for_a_shell(line: &str) -> Option<String> {
    find(&split(line))
}

/// The same, for a command given as a list of arguments.
pub(crate) fn word_for_a_shell(words: &[String]) -> Option<String> {
    let plain = |text: &String| Word { text: text.clone(), bare: text.clone(), soft: text.clone() };
    let words: Vec<Word> = words.iter().map(plain).collect();
    if has_shell(&words) { None } else { find(&words) }
}

fn has_shell(words: &[Word]) -> bool {
    let program = words.first().and_then(|word| word.text.rsplit('/').next()).unwrap_or_default();
    SHELLS.contains(&program)
        && words.iter().any(|word| word.text.starts_with('-') && word.text.ends_with('c'))
}

fn find(words: &[Word]) -> Option<String> {
    let reads = has_shell(words);
    let found = words.iter().find(|word| is_operator(&word.bare) || !reads && is_replaced(word));
    found.map(|word| word.text.clone())
}

fn is_operator(bare: &str) -> bool {
    let redirects = bare.trim_start_matches(|c: char| c.is_ascii_digit() || c == '&');
    matches!(bare, "&&" | "||" | "|" | "&") || redirects.starts_with(['>', '<']) || bare.ends_with(';')
}

fn is_replaced(word: &Word) -> bool {
    let name = |rest: &str| rest.starts_with(|c: char| c.is_ascii_alphabetic() || "_{(".contains(c));
    word.soft.split('$').skip(1).any(name)
        || word.soft.contains('`')
        || word.bare == "~"
        || word.bare.starts_with("~/")
}

/// Each protected character becomes a NUL in `bare` and `soft`.
fn split(line: &str) -> Vec<Word> {
    let mut words = Vec::new();
    let mut word = Word::default();
    let mut open = None;
    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        if open.is_none() && c.is_whitespace() {
            words.push(std::mem::take(&mut word));
            continue;
        }
        word.text.push(c);
        let (bare, soft) = match (open, c) {
            (Some(quote), _) if c == quote => {
                open = None;
                ('\0', '\0')
            }
            (None, '"' | '\'') => {
                open = Some(c);
                ('\0', '\0')
            }
            (None | Some('"'), '\\') => {
                word.text.extend(chars.next());
                ('\0', '\0')
            }
            (None, _) => (c, c),
            (Some('"'), _) => ('\0', c),
            (Some(_), _) => ('\0', '\0'),
        };
        word.bare.push(bare);
        word.soft.push(soft);
    }
    words.push(word);
    words.retain(|word| !word.text.is_empty());
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shell_only_syntax_is_detected() {
        for (line, found) in [
            ("x.sh > log 2>&1 && y", ">"),
            ("x.sh >log", ">log"),
            ("x.sh 2>/dev/null", "2>/dev/null"),
            ("cd /srv; ./x", "/srv;"),
            ("pg_ctl -D $PGDATA start", "$PGDATA"),
            ("pg_ctl -D \"${PGDATA}/main\" start", "\"${PGDATA}/main\""),
            ("x --id $(hostname)", "$(hostname)"),
            ("x `hostname`", "`hostname`"),
            ("x ~/data", "~/data"),
            ("a | b", "|"),
            ("sh -c 'a' > log", ">"),
        ] {
            assert_eq!(only_for_a_shell(line).as_deref(), Some(found), "{line}");
        }
        let list = ["x", "-D", "$PGDATA"].map(str::to_owned);
        assert_eq!(word_for_a_shell(&list).as_deref(), Some("$PGDATA"));
    }

    #[test]
    fn literal_arguments_are_not_flagged() {
        for line in [
            "curl http://10.1.0.1/?a=1&b=2",
            "x '>' \"&&\" \\> '$HOME'",
            "x --price 5$ --listen *:80 a~ b~/c",
            "sh -c 'x > log && echo $HOME'",
            "/bin/bash -lc \"exec x $HOME ~/y\"",
            "",
        ] {
            assert_eq!(only_for_a_shell(line), None, "{line}");
        }
        let list = ["sh", "-c", "> log; x $HOME;"].map(str::to_owned);
        assert_eq!(word_for_a_shell(&list), None);
    }
}
