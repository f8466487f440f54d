//! Finds passwords by the name of their key, and in command lines and URLs. A password in a bare argument
//! cannot be recognised.

const SECRET_PARTS: [&str; 9] =
    ["passwd", "password", "passphrase", "secret", "token", "community", "apikey", "api_key", "api-key"];
/// Keys with these endings say where a secret is.
const INDIRECT_ENDINGS: [&str; 6] = ["file", "script", "path", "dir", "command", "cmd"];
/// A part of a program's name, and the option that precedes its password.
const PASSWORD_OPTIONS: [(&str, &str); 12] = [
    ("curl", "-u"),
    ("curl", "--user"),
    ("fence_", "-p"),
    ("ipmitool", "-P"),
    ("ldap", "-w"),
    ("mongo", "-p"),
    ("mysql", "-p"),
    ("mariadb", "-p"),
    ("redis", "-a"),
    ("snmp", "-c"),
    ("sshpass", "-p"),
    ("valkey", "-a"),
];
/// Options that look like `-pPASSWORD`.
const NOT_PASSWORDS: [&str; 6] = ["-path", "-perm", "-pid", "-port", "-print", "-prune"];
const QUOTES: [char; 3] = ['\'', '"', '`'];

/// Whether the value of this key is a secret.
pub(crate) fn is_secret(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let named = SECRET_PARTS.iter().any(|part| key.contains(part))
        || key.split(['_', '-', '.']).any(|part| matches!(part, "pass" | "pw" | "pwd"));
    named && !INDIRECT_ENDINGS.iter().any(|ending| key.ends_with(ending))
}

/// Replaces each password, with the rest of its word or its quotation.
pub(crate) fn mask(text: &str, replacement: &str) -> String {
    let mut masked = String::new();
    let mut options: Vec<&str> = Vec::new();
    let (mut follows, mut open_quote) = (false, None);
    for piece in text.split_inclusive(char::is_whitespace) {
        let word = piece.trim_end();
        if let Some(quote) = open_quote {
            open_quote = Some(quote).filter(|quote: &char| !word.contains(*quote));
            if open_quote.is_none() {
                masked += &piece[word.len()..];
            }
            continue;
        }
        let bare = word.trim_matches(QUOTES);
        if word.is_empty() || follows && matches!(bare, "Basic" | "Bearer") {
            masked += piece;
            continue;
        }
        let start = match follows && !bare.starts_with('-') {
            true => Some(0),
            false => start_in_word(word, &options),
        };
        // A variable is not the password itself.
        let start = start.filter(|start| {
            let value = word[*start..].trim_matches(QUOTES);
            !value.is_empty() && !value.starts_with('$')
        });
        if let Some(start) = start {
            masked += &word[..start];
            masked += replacement;
            let is_open = |quote: &char| word.matches(*quote).count() % 2 == 1 && !word.ends_with(*quote);
            open_quote = QUOTES.into_iter().find(is_open);
            if open_quote.is_none() {
                masked += &piece[word.len()..];
            }
        } else {
            masked += piece;
        }
        let program = bare.rsplit('/').next().unwrap_or_default();
        for (name, option) in PASSWORD_OPTIONS {
            if program.contains(name) && !options.contains(&option) {
                options.push(option);
            }
        }
        let is_option = bare.starts_with("--") && !bare.contains('=') && is_secret(bare);
        let is_header = bare.strip_suffix(':').is_some_and(|name| {
            name.eq_ignore_ascii_case("authorization") || name.starts_with("X-") && is_secret(name)
        });
        follows = start.is_none() && (options.contains(&bare) || is_option || is_header);
    }
    masked
}

/// The offset at which a password begins within one word.
fn start_in_word(word: &str, options: &[&str]) -> Option<usize> {
    let in_url = word.split_once("://").and_then(|(scheme, rest)| {
        let user = rest.split('/').next()?.rsplit_once('@')?.0.split_once(':')?.0;
        Some(scheme.len() + "://".len() + user.len() + 1)
    });
    let assigned = word.match_indices('=').map(|(at, _)| at).find(|at| {
        let in_key = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
        word[..*at].rsplit(|c| !in_key(c)).next().is_some_and(is_secret)
    });
    let bare = word.trim_start_matches(QUOTES);
    let attached = options.iter().find(|option| match bare.strip_prefix(**option) {
        Some(rest) => option.len() == 2 || rest.starts_with('='),
        None => false,
    });
    let likely = bare.strip_prefix("-p").is_some_and(|rest| {
        let rest = rest.trim_end_matches(QUOTES);
        let is_word = rest.len() > 3 && rest.parse::<u32>().is_err() && !rest.starts_with('/');
        is_word && !NOT_PASSWORDS.iter().any(|known| bare.starts_with(known))
    });
    let option = attached.copied().or(likely.then_some("-p"));
    let in_option = option.map(|option| word.len() - bare.len() + option.len());
    [in_url, assigned.map(|at| at + 1), in_option].into_iter().flatten().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_in_commands_are_masked() {
        for (text, masked) in [
            ("mysqladmin -uroot -pabc ping", "mysqladmin -uroot -p* ping"),
            ("/opt/check -phunter2", "/opt/check -p*"),
            ("check --password='two words' -v", "check --password=* -v"),
            ("check --password  hunter2 -v", "check --password  * -v"),
            ("env PGPASSWORD=x psql", "env PGPASSWORD=* psql"),
            ("redis-cli -a hunter2 ping", "redis-cli -a * ping"),
            ("curl -u me:x http://h/", "curl -u * http://h/"),
            ("curl -f http://me:x@h/", "curl -f http://me:*"),
            ("curl http://h/?a=1&token=x", "curl http://h/?a=1&token=*"),
            ("curl -H 'Authorization: Bearer x' h", "curl -H 'Authorization: Bearer * h"),
        ] {
            assert_eq!(mask(text, "*"), masked);
        }
    }

    #[test]
    fn other_text_is_kept() {
        for text in [
            "pg_isready -p 5432 -p5433",
            "find /run -path x -print",
            "check --password-file /etc/pw --password=$PW",
            "curl -f http://h:80/a@b",
            "the password in `passwd` is not copied",
            "表 の  例\n",
        ] {
            assert_eq!(mask(text, "*"), text);
        }
    }
}
