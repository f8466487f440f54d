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
    unquoted: String,
    /// Without the characters that single quotes and backslashes protect; variables expand in the rest.
    expandable: String,
}

/// The first word of a command line that only a shell understands.
pub(crate) fn shell_syntax_in_line(line: &str) -> Option<String> {
    find_shell_syntax(&split(line))
}

/// The same, for a command given as a list of arguments.
pub(crate) fn shell_syntax_in_args(args: &[String]) -> Option<String> {
    let has_exec = args.iter().any(|arg| arg.starts_with("-exec"));
    let words: Vec<Word> = args.iter().map(|arg| list_argument(arg, has_exec)).collect();
    if invokes_shell(&words) { None } else { find_shell_syntax(&words) }
}

/// A list has no quotes, so an argument's shape decides what is literal: a trailing `;`, and an argument with
/// spaces unless it begins with shell syntax. A lone `;` is literal only if it may end `find -exec`.
fn list_argument(text: &str, has_exec: bool) -> Word {
    let unprotected = if text == ";" && !has_exec {
        text
    } else if text.contains(char::is_whitespace) && !text.starts_with(['$', '`', '~', '>']) {
        ""
    } else {
        text.trim_end_matches(';')
    };
    Word { text: text.to_owned(), unquoted: unprotected.to_owned(), expandable: unprotected.to_owned() }
}

fn invokes_shell(words: &[Word]) -> bool {
    let program = words.first().and_then(|word| word.text.rsplit('/').next()).unwrap_or_default();
    SHELLS.contains(&program)
        && words.iter().any(|word| word.text.starts_with('-') && word.text.ends_with('c'))
}

fn find_shell_syntax(words: &[Word]) -> Option<String> {
    let reads = invokes_shell(words);
    let found = words.iter().find(|word| is_operator(&word.unquoted) || !reads && has_expansion(word));
    found.map(|word| word.text.clone())
}

fn is_operator(bare: &str) -> bool {
    let redirects = bare.trim_start_matches(|c: char| c.is_ascii_digit() || c == '&');
    matches!(bare, "&&" | "||" | "|" | "&") || redirects.starts_with(['>', '<']) || bare.ends_with(';')
}

fn has_expansion(word: &Word) -> bool {
    let name = |rest: &str| rest.starts_with(|c: char| c.is_ascii_alphabetic() || "_{(".contains(c));
    word.expandable.split('$').skip(1).any(name)
        || word.expandable.contains('`')
        || word.unquoted == "~"
        || word.unquoted.starts_with("~/")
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
        word.unquoted.push(bare);
        word.expandable.push(soft);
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
            assert_eq!(shell_syntax_in_line(line).as_deref(), Some(found), "{line}");
        }
        let list = ["x", "-D", "$PGDATA"].map(str::to_owned);
        assert_eq!(shell_syntax_in_args(&list).as_deref(), Some("$PGDATA"));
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
            assert_eq!(shell_syntax_in_line(line), None, "{line}");
        }
        let list = ["sh", "-c", "> log; x $HOME;"].map(str::to_owned);
        assert_eq!(shell_syntax_in_args(&list), None);
    }

    fn in_list(args: &[&str]) -> Option<String> {
        let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
        shell_syntax_in_args(&args)
    }

    #[test]
    fn a_list_argument_with_spaces_or_a_trailing_semicolon_is_literal() {
        assert_eq!(in_list(&["nginx", "-g", "daemon off;"]), None);
        assert_eq!(in_list(&["psql", "-c", "CHECKPOINT;"]), None);
        assert_eq!(in_list(&["mysql", "-e", "SELECT 1 FROM `orders`"]), None);
        assert_eq!(in_list(&["awk", "{ print $NF }"]), None);
        assert_eq!(in_list(&["logger", "<3> disk full"]), None);
        assert_eq!(in_list(&["find", "/tmp", "-exec", "rm", "{}", ";"]), None);
    }

    #[test]
    fn shell_syntax_in_a_list_is_detected() {
        for arg in [">", "> log", "2>&1", "&&", ";", "$HOME", "$HOME/my files", "$(date +%F)", "~", "~/a b"] {
            assert_eq!(in_list(&["x.sh", "daemon off;", arg, "log"]).as_deref(), Some(arg));
        }
    }
}
