//! Masks passwords in command lines for display. Only arguments that are recognisably passwords are masked,
//! so the command stays identifiable.

use super::{HIDDEN, is_secret};

/// The password options of common programs. A trailing `*` matches any suffix of the program's name.
const PASSWORD_OPTIONS: &[(&str, &str, PasswordPosition)] = &[
    ("mysql*", "-p", PasswordPosition::Attached),
    ("mariadb*", "-p", PasswordPosition::Attached),
    ("sshpass", "-p", PasswordPosition::Either),
    ("redis-cli", "-a", PasswordPosition::Next),
    ("valkey-cli", "-a", PasswordPosition::Next),
    ("ipmitool", "-P", PasswordPosition::Next),
    ("ldap*", "-w", PasswordPosition::Next),
    ("curl", "-u", PasswordPosition::AfterName),
    ("curl", "--user", PasswordPosition::AfterName),
];

/// Programs that take `user/password@host`.
const SLASH_LOGIN_PROGRAMS: &[&str] = &["sqlplus", "rman", "expdp", "impdp"];

/// Where the password is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PasswordPosition {
    /// In the same word.
    Attached,
    /// It is the next word.
    Next,
    /// Attached, or the next word.
    Either,
    /// In the next word, after a name and a colon.
    AfterName,
}

/// A command joined by spaces, with its passwords masked.
#[must_use]
pub fn without_secrets<'a>(args: impl IntoIterator<Item = &'a str>) -> String {
    mask_arguments(args).join(" ")
}

/// Masks the passwords of a command in place.
pub fn hide_passwords(command: &mut Vec<String>) {
    *command = mask_arguments(command.iter().map(String::as_str));
}

/// The passwords that [`hide_passwords`] masks.
#[must_use]
pub fn passwords_in(command: &[String]) -> Vec<String> {
    let mut found = Vec::new();
    for (arg, masked) in command.iter().zip(mask_arguments(command.iter().map(String::as_str))) {
        let mut shown = masked.split(HIDDEN);
        let mut rest = shown.next().and_then(|first| arg.strip_prefix(first));
        for after in shown {
            let split = rest
                .and_then(|rest| if after.is_empty() { Some((rest, "")) } else { rest.split_once(after) });
            found.extend(split.map(|(password, _)| password.trim_matches(['"', '\'']).to_owned()));
            rest = split.map(|(_, rest)| rest);
        }
    }
    found
}

/// Whether a command's passwords have been masked, so that it cannot work.
#[must_use]
pub fn lacks_passwords(command: &[String]) -> bool {
    let unmasked: Vec<String> = command.iter().map(|arg| arg.replace(HIDDEN, "x")).collect();
    unmasked != command && mask_arguments(unmasked.iter().map(String::as_str)) == command
}

fn mask_arguments<'a>(args: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let mut reader = Reader::default();
    args.into_iter().map(|arg| reader.mask_argument(arg)).collect()
}

/// Scans a command word by word.
#[derive(Default)]
struct Reader<'a> {
    /// The program that the options belong to.
    program: &'a str,
    /// Set if the previous word announced a password.
    pending_password: Option<PasswordPosition>,
    /// The quote that ends the password being skipped in a script.
    open_quote: Option<char>,
    /// The previous word was a shell's `-c`.
    begins_script: bool,
}

impl<'a> Reader<'a> {
    fn mask_argument(&mut self, arg: &'a str) -> String {
        let begins_script = arg.starts_with('-') && arg.ends_with('c');
        let is_script = std::mem::replace(&mut self.begins_script, begins_script);
        let is_secret = self.pending_password.is_some() || assigned_secret_name(arg).is_some() && !is_script;
        if is_secret || !arg.contains(char::is_whitespace) {
            return self.mask_token(arg);
        }
        let shown = arg.split_inclusive(char::is_whitespace).map(|part| {
            let token = part.trim_end();
            self.mask_script_token(token) + &part[token.len()..]
        });
        let shown = shown.collect();
        (self.pending_password, self.open_quote) = (None, None);
        shown
    }

    /// Masks one word of a shell script, in which a quoted password may span words.
    fn mask_script_token(&mut self, token: &'a str) -> String {
        if let Some(quote) = self.open_quote {
            if token.ends_with(quote) {
                self.open_quote = None;
            }
            return String::new();
        }
        let shown = self.mask_token(token);
        let hidden_from = shown.find(HIDDEN).and_then(|at| token.get(at..));
        let quote =
            hidden_from.and_then(|secret| secret.chars().next()).filter(|first| "'\"".contains(*first));
        self.open_quote = quote.filter(|quote| token.matches(*quote).count() == 1);
        shown
    }

    fn mask_token(&mut self, mask_token: &'a str) -> String {
        if mask_token.is_empty() {
            return String::new();
        }
        match self.pending_password.take() {
            Some(PasswordPosition::AfterName) => {
                return match mask_token.split_once(':') {
                    Some((name, _)) => format!("{name}:{HIDDEN}"),
                    None => mask_token.to_owned(),
                };
            }
            Some(follows) if !mask_token.starts_with('-') => {
                self.end_options_after(follows);
                return HIDDEN.to_owned();
            }
            _ => {}
        }
        if let Some(name) = assigned_secret_name(mask_token) {
            return format!("{name}={HIDDEN}");
        }
        if mask_token.starts_with('-') {
            return self.mask_option(mask_token);
        }
        let name = mask_token.rsplit('/').next().unwrap_or(mask_token);
        if SLASH_LOGIN_PROGRAMS.contains(&name)
            || PASSWORD_OPTIONS.iter().any(|(program, ..)| matches_program(name, program))
        {
            self.program = name;
        }
        mask_address(mask_token, SLASH_LOGIN_PROGRAMS.contains(&self.program))
    }

    /// After the password of `sshpass`, further options belong to the command that it runs.
    fn end_options_after(&mut self, follows: PasswordPosition) {
        if follows == PasswordPosition::Either {
            self.program = "";
        }
    }

    fn mask_option(&mut self, token: &'a str) -> String {
        let mut of_program =
            PASSWORD_OPTIONS.iter().filter(|(program, ..)| matches_program(self.program, program));
        if let Some((_, option, follows)) = of_program.find(|(_, option, _)| token.starts_with(option)) {
            let attached = matches!(follows, PasswordPosition::Attached | PasswordPosition::Either);
            match &token[option.len()..] {
                "" if *follows != PasswordPosition::Attached => self.pending_password = Some(*follows),
                "" => {}
                _ if attached => {
                    self.end_options_after(*follows);
                    return format!("{option}{HIDDEN}");
                }
                _ => {}
            }
        }
        let name = token.trim_start_matches('-');
        if !token.contains('=') && name.len() > 3 && names_secret(name) {
            self.pending_password = Some(PasswordPosition::Next);
        }
        mask_address(token, false)
    }
}

fn matches_program(name: &str, program: &str) -> bool {
    program.strip_suffix('*').map_or(name == program, |beginning| name.starts_with(beginning))
}

/// Whether an option or variable of this name holds a secret itself, rather than its location.
fn names_secret(name: &str) -> bool {
    let lower = name.to_lowercase();
    let is_location =
        ["file", "path", "dir", "command", "prompt", "stdin", "fd"].iter().any(|end| lower.ends_with(end));
    is_secret(&lower) && !is_location
}

/// The name in an assignment of a secret, as in `--password=…` and `PGPASSWORD=…`.
fn assigned_secret_name(arg: &str) -> Option<&str> {
    let (name, value) = arg.split_once('=')?;
    let is_name = name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter));
    (is_name && !value.is_empty() && names_secret(name.trim_start_matches('-'))).then_some(name)
}

/// Masks `user:secret@host`, with or without `scheme://`; with `with_slash`, also `user/secret@host`.
fn mask_address(token: &str, with_slash: bool) -> String {
    let begin = token.find("://").map_or(0, |at| at + 3);
    let rest = &token[begin..];
    let end = if begin == 0 { rest.len() } else { rest.find('/').unwrap_or(rest.len()) };
    let Some(at) = rest[..end].rfind('@') else { return token.to_owned() };
    let is_name = |letter: char| letter.is_alphanumeric() || "-_.%+".contains(letter);
    let Some((colon, letter)) = rest[..at].char_indices().find(|(_, letter)| !is_name(*letter)) else {
        return token.to_owned();
    };
    let separates = match letter {
        // `image:tag@sha256:…` is not a secret.
        ':' => begin > 0 || colon > 0 && !rest[at..].contains("sha256:"),
        '/' => with_slash && colon > 0,
        _ => false,
    };
    match separates && colon + 1 < at {
        true => format!("{}{HIDDEN}{}", &token[..=begin + colon], &rest[at..]),
        false => token.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_hidden_and_commands_stay_known() {
        let cases: &[(&[&str], &str)] = &[
            (&["app", "--password=hunter2", "-v"], "app --password=*** -v"),
            (&["app", "--db-password", "hunter2", "-v"], "app --db-password *** -v"),
            (&["app", "--password=two words", "x"], "app --password=*** x"),
            (&["app", "--password", "two words", "x"], "app --password *** x"),
            (&["app", "--password", "--quiet"], "app --password --quiet"),
            (
                &["app", "--password-file=/etc/pass", "--token-path", "/x"],
                "app --password-file=/etc/pass --token-path /x",
            ),
            (
                &["/usr/bin/mysqladmin", "-uroot", "-phunter2", "ping"],
                "/usr/bin/mysqladmin -uroot -p*** ping",
            ),
            (&["mysql", "-p", "shop"], "mysql -p shop"),
            (&["ssh", "-p2222", "host"], "ssh -p2222 host"),
            (&["sshpass", "-p", "hunter2", "ssh", "-p", "22", "host"], "sshpass -p *** ssh -p 22 host"),
            (&["redis-cli", "-a", "hunter2", "ping"], "redis-cli -a *** ping"),
            (&["curl", "-u", "mei:hunter2", "http://x/"], "curl -u mei:*** http://x/"),
            (&["curl", "http://mei:hun@ter2@db.example:80/a:b@c"], "curl http://mei:***@db.example:80/a:b@c"),
            (&["psql", "postgresql://mei@db/shop"], "psql postgresql://mei@db/shop"),
            (&["rsync", "mei:hunter2@db"], "rsync mei:***@db"),
            (&["docker", "run", "nginx:1.27@sha256:0a1b"], "docker run nginx:1.27@sha256:0a1b"),
            (
                &["sqlplus", "-s", "sys/hunter2@//db/shop", "as", "sysdba"],
                "sqlplus -s sys/***@//db/shop as sysdba",
            ),
            (&["env", "PGPASSWORD=hunter2", "psql", "-h", "db"], "env PGPASSWORD=*** psql -h db"),
            (
                &["sh", "-c", "PGPASSWORD=hunter2 psql  -h db; echo a=b"],
                "sh -c PGPASSWORD=*** psql  -h db; echo a=b",
            ),
            (&["env", "PGPASSWORD=two words", "psql"], "env PGPASSWORD=*** psql"),
            (&["sh", "-c", "app --password='hun ter 2' -v"], "sh -c app --password=***   -v"),
            (&["sh", "-c", "mysql -p'hunter2' -e 'select 1'"], "sh -c mysql -p*** -e 'select 1'"),
            (
                &["/opt/app/bin/start", "/srv/a@b", "grün:1", "a→b@c", "=", "@", ":@", ""],
                "/opt/app/bin/start /srv/a@b grün:1 a→b@c = @ :@ ",
            ),
        ];
        let wrong: Vec<_> = cases
            .iter()
            .map(|(args, shown)| (without_secrets(args.iter().copied()), *shown))
            .filter(|(is, should)| is != should)
            .collect();
        assert!(wrong.is_empty(), "{wrong:#?}");
    }

    #[test]
    fn a_command_whose_passwords_are_hidden_is_known_as_such() {
        let command = |args: &[&str]| args.iter().map(|arg| (*arg).to_owned()).collect::<Vec<_>>();
        for args in [&["app", "--password=hunter2"][..], &["sh", "-c", "PGPASSWORD=hunter2 psql"]] {
            let mut command = command(args);
            assert!(!lacks_passwords(&command));
            hide_passwords(&mut command);
            assert!(lacks_passwords(&command), "{command:?}");
        }
        assert!(!lacks_passwords(&command(&["echo", "***", "--password=hunter2"])));
        assert!(!lacks_passwords(&command(&["echo", "***"])));
    }
}
