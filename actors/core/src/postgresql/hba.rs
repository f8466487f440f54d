//! Tasuki's blocks in `pg_hba.conf`. PostgreSQL uses the first line that matches a connection.

use std::net::IpAddr;

/// The role with which the servers replicate, and query each other.
pub const ROLE: &str = "tasuki_replication";
const BEGIN: &str = "# Begin of Tasuki's rules, which it rewrites.";
const END: &str = "# End of Tasuki's rules.";

/// Who may log in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Access {
    pub superuser: String,
    /// Every address of every server.
    pub servers: Vec<IpAddr>,
    pub requires_tls: bool,
    /// The lines from the cluster's file.
    pub declared: String,
    /// Subnets that may log in with a password.
    pub clients: Vec<String>,
}

impl Access {
    /// The file with current blocks. The clients come after the last line that depends on TLS, so that they do not
    /// override it.
    #[must_use]
    pub fn apply(&self, file: &str) -> String {
        let host = if self.requires_tls { "hostssl" } else { "host" };
        let servers = self.servers.iter().map(|address| {
            let bits = if address.is_ipv4() { 32 } else { 128 };
            format!("{host} replication,postgres {ROLE} {address}/{bits} scram-sha-256")
        });
        let mut first = vec![format!("local postgres {} peer", self.superuser)];
        // Only a line that names the role lets it in from elsewhere, such as a standby cluster.
        let names_role =
            |line: &String| line.split_whitespace().nth(2) == Some(ROLE) && !line.ends_with('\\');
        let declared =
            self.declared.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned);
        let (for_role, for_others): (Vec<_>, Vec<_>) = declared.partition(names_role);
        first.extend(servers.chain(for_role).chain([format!("host replication,all {ROLE} all reject")]));
        first.extend(for_others);
        let mut clients: Vec<_> =
            self.clients.iter().map(|subnet| format!("host all all {subnet} scram-sha-256")).collect();

        let others = without_blocks(file);
        let is_about_tls =
            |line: &&str| matches!(line.split_whitespace().next(), Some("hostssl" | "hostnossl"));
        let (before, after) =
            others.split_at(others.iter().rposition(is_about_tls).map_or(0, |last| last + 1));
        if before.is_empty() {
            first.append(&mut clients);
        }
        let text = |lines: &[&str]| lines.iter().flat_map(|line| [*line, "\n"]).collect::<String>();
        [block(&first), text(before), block(&clients), text(after)].concat()
    }
}

fn block(lines: &[String]) -> String {
    if lines.is_empty() { String::new() } else { format!("{BEGIN}\n{}\n{END}\n", lines.join("\n")) }
}

/// A beginning without an end is the operator's, and stays with the lines after it.
fn without_blocks(file: &str) -> Vec<&str> {
    let (mut lines, mut begun) = (Vec::new(), None);
    for line in file.lines() {
        if line == BEGIN {
            begun = Some(lines.len());
        }
        match begun.take_if(|_| line == END) {
            Some(length) => lines.truncate(length),
            None => lines.push(line),
        }
    }
    lines
}

/// The first mistake in lines for pg_hba.conf. PostgreSQL would refuse the whole file, and not start. Options, and lines
/// with quotes or continuations, are left to it.
#[must_use]
pub fn mistake(lines: &str) -> Option<String> {
    let mut plain = lines.lines().filter(|line| !line.contains('"') && !lines.contains("\\\n"));
    plain.find_map(|line| Some(format!("`{}` {}", line.trim(), mistake_in(line.split('#').next()?)?)))
}

fn mistake_in(line: &str) -> Option<&'static str> {
    const METHODS: &str =
        "trust reject scram-sha-256 md5 password gss sspi ident peer ldap radius cert pam bsd oauth";
    let line = line.replace(", ", ",");
    let words: Vec<&str> = line.split_whitespace().collect();
    let method = match words[..] {
        [] | ["include" | "include_if_exists" | "include_dir", _] => return None,
        ["local", _, _, method, ..] => method,
        [
            "host" | "hostssl" | "hostnossl" | "hostgssenc" | "hostnogssenc",
            _,
            _,
            address,
            next,
            ref rest @ ..,
        ] => match (address.parse::<IpAddr>(), next.parse::<IpAddr>(), rest) {
            (Ok(_), Ok(_), [method, ..]) => method,
            (Ok(_), ..) => return Some("has an address without a prefix length"),
            _ if address.contains('/') && !is_subnet(address) => return Some("has an invalid subnet"),
            _ => next,
        },
        _ => return Some("is neither `local DATABASE USER METHOD` nor `host DATABASE USER ADDRESS METHOD`"),
    };
    (!METHODS.split(' ').any(|known| known == method)).then_some("has an unknown authentication method")
}

#[must_use]
pub fn is_subnet(text: &str) -> bool {
    let parsed = text.split_once('/').map(|(address, bits)| (address.parse::<IpAddr>(), bits.parse::<u8>()));
    matches!(parsed, Some((Ok(address), Ok(bits))) if bits <= if address.is_ipv4() { 32 } else { 128 })
}
