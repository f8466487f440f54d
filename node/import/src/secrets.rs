//! Finds passwords by the name of their key, and in command lines and URLs. A password in a bare argument
//! cannot be recognised.

use std::{net::IpAddr, ops::Range};

const SECRET_PARTS: [&str; 9] =
    ["passwd", "password", "passphrase", "secret", "token", "community", "apikey", "api_key", "api-key"];
/// Keys with these endings say where a secret is, or how it is stored.
const INDIRECT_ENDINGS: [&str; 7] =
    ["file", "script", "path", "dir", "command", "cmd", "password_encryption"];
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
/// After this many passwords the rest of a word is masked whole, which keeps the search linear.
const MAX_PASSWORDS_IN_WORD: usize = 8;
const QUOTES: [char; 3] = ['\'', '"', '`'];
/// A quote inside a quoted shell line is `'\''`.
const QUOTING: [char; 4] = ['\'', '"', '`', '\\'];

/// Whether the value of this key is a secret.
pub(crate) fn is_secret(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let named = SECRET_PARTS.iter().any(|part| key.contains(part))
        || key.split(['_', '-', '.']).any(|part| matches!(part, "pass" | "pw" | "pwd"));
    named && !INDIRECT_ENDINGS.iter().any(|ending| key.ends_with(ending))
}

/// Replaces each password. Outside URLs and lists, it extends to the end of its word or its quotation.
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
        let bare = word.trim_matches(QUOTING);
        if word.is_empty() || follows && matches!(bare, "Basic" | "Bearer") {
            masked += piece;
            continue;
        }
        let (mut rest, mut count) = (word, 0);
        let mut found =
            match follows && !bare.starts_with('-') && !(options.contains(&"-p") && is_port_mapping(bare)) {
                true => Some(0..word.len()),
                false => find_in_word(word, &options),
            };
        while let Some(range) = found {
            let value = rest[range.clone()].trim_matches(QUOTES);
            // A variable is not the password itself.
            let is_password = !value.is_empty() && !value.starts_with('$');
            if !is_password && range.end == rest.len() {
                break;
            }
            count += 1;
            masked += &rest[..range.start];
            let is_last = count == MAX_PASSWORDS_IN_WORD;
            masked += if is_password || is_last { replacement } else { &rest[range.clone()] };
            rest = if is_last { "" } else { &rest[range.end..] };
            found = find_in_word(rest, &[]);
        }
        masked += rest;
        if rest.is_empty() {
            let is_open = |quote: &char| word.matches(*quote).count() % 2 == 1 && !word.ends_with(*quote);
            open_quote = QUOTES.into_iter().find(is_open);
        }
        if open_quote.is_none() {
            masked += &piece[word.len()..];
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
        follows = count == 0 && (options.contains(&bare) || is_option || is_header);
        // A password continues after an escaped space.
        follows |= rest.is_empty() && word.ends_with('\\');
    }
    masked
}

/// Masks a list of mount options, whose first entry ends at a comma too.
pub(crate) fn mask_options(list: &str, replacement: &str) -> String {
    mask(&format!(",{list}"), replacement).replacen(',', "", 1)
}

/// The argument of a container engine's `-p`: `[ADDRESS:]PORTS:PORTS[/PROTOCOL]`.
fn is_port_mapping(value: &str) -> bool {
    let are_ports = |ports: &str| ports.split('-').all(|port| port.parse::<u16>().is_ok());
    let mut parts =
        value.trim_start_matches('=').trim_end_matches("/tcp").trim_end_matches("/udp").rsplitn(3, ':');
    parts.next().is_some_and(are_ports)
        && parts.next().is_some_and(are_ports)
        && parts.next().is_none_or(|address| address.trim_matches(['[', ']']).parse::<IpAddr>().is_ok())
}

/// The length of the value after `before`, which ends in its key. In a list, the separator that precedes the key
/// also ends the value, unless it is doubled, quoted or escaped.
fn value_length(before: &str, value: &str) -> usize {
    let separator = match before.trim_end_matches(is_in_key).chars().next_back() {
        Some('?') => '&',
        Some(separator @ (',' | ';' | '&')) => separator,
        _ => return value.len(),
    };
    let mut chars = value.char_indices().peekable();
    while let Some((at, c)) = chars.next() {
        if QUOTES.contains(&c) || matches!(c, '{' | '\\') {
            break;
        } else if c == separator && chars.next_if(|(_, next)| *next == separator).is_none() {
            return at;
        }
    }
    value.len()
}

fn is_in_key(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_' || c == '-'
}

/// The first password within one word.
fn find_in_word(word: &str, options: &[&str]) -> Option<Range<usize>> {
    let in_url = word.match_indices("://").find_map(|(at, mark)| {
        let start = at + mark.len();
        let login = word[start..].split('/').next()?.rsplit_once('@')?.0;
        // With a later `@`, the end of the password is unknown.
        let end = start + login.len();
        Some(start + login.find(':')? + 1..if word[end + 1..].contains('@') { word.len() } else { end })
    });
    let assigned = word
        .match_indices('=')
        .map(|(at, _)| at)
        .find(|at| word[..*at].rsplit(|c| !is_in_key(c)).next().is_some_and(is_secret));
    let assigned = assigned.map(|at| at + 1..at + 1 + value_length(&word[..at], &word[at + 1..]));
    let bare = word.trim_start_matches(QUOTING);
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
    let option = option.filter(|_| !bare.strip_prefix("-p").is_some_and(is_port_mapping));
    let in_option = option.map(|option| word.len() - bare.len() + option.len()..word.len());
    [in_url, assigned, in_option].into_iter().flatten().min_by_key(|range| range.start)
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
            ("curl -f http://me:x@h/", "curl -f http://me:*@h/"),
            ("get http://me:x@y@h/?token=x&a=1", "get http://me:*@h/?token=*&a=1"),
            ("mount -o user=me,pass=x,ro,password2=y,soft", "mount -o user=me,pass=*,ro,password2=*,soft"),
            ("isql UID=me;PWD=x,y;PORT=1", "isql UID=me;PWD=*;PORT=1"),
            ("isql UID=me;PWD={x;y}", "isql UID=me;PWD=*"),
            ("run a=1,pass='x,y z' -v", "run a=1,pass=* -v"),
            ("check --password=x,y;z&w", "check --password=*"),
            (r"check --password=two\ words -v", "check --password=* * -v"),
            ("mysql -p1234", "mysql -p*"),
            ("curl http://h/?a=1&token=x", "curl http://h/?a=1&token=*"),
            ("curl -H 'Authorization: Bearer x' h", "curl -H 'Authorization: Bearer * h"),
        ] {
            assert_eq!(mask(text, "*"), masked);
        }
    }

    #[test]
    fn passwords_stay_masked_inside_a_shell_line() {
        for line in ["curl -H 'Authorization: Bearer SEC' h", "curl -H 'X-Token: SEC' h", "mysql '-pSEC=1'"] {
            let masked = mask(&shell_words::join(["sh", "-c", line]), "*");
            assert!(!masked.contains("SEC"), "{masked}");
        }
    }

    #[test]
    fn other_text_is_kept() {
        for text in [
            "pg_isready -p 5432 -p5433",
            "-p8080:80 -p127.0.0.1:53:53/udp -p=90-99:90-99",
            "--name mysql -p 3306:3306",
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
