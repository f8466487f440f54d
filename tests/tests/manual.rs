//! Checks the manual, and the remedies in the source, against the product: links, commands, keys and ports.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use clap::{Arg, Command, CommandFactory as _};
use tasuki_cli::args::CommandLine;

const MAX_LINES: usize = 300;

/// The generated references and the changelog, which may exceed [`MAX_LINES`].
const UNLIMITED: [&str; 4] =
    ["CHANGELOG.md", "docs/configuration.md", "docs/grpc.md", "docs/errors/README.md"];

/// Names that are assigned a value, but not in a cluster's configuration.
const FOREIGN_KEYS: &[&str] = &[
    // Databases.
    "archive_mode",
    "ignore_db_dirs",
    "innodb_flush_log_at_trx_commit",
    "sync_binlog",
    "wal_level",
    // Resource and fence agents.
    "force_unmount",
    "monapi",
    "port_as_ip",
    "start_opts",
    // The settings of `tasuki log collect`.
    "most_mib",
    "sessions",
    "together_mib",
    // gRPC.
    "repair",
];

/// `tasuki lab` binds this port on loopback only, so no firewall needs it.
const LAB_RESERVATION_PORT: u16 = 29000;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The files with an extension below a directory, except for tests, examples and build output.
fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        if name.starts_with('.') || ["target", "tests", "examples"].contains(&name) {
            continue;
        }
        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|actual| actual == extension) {
            found.push(path);
        }
    }
    found
}

/// The path and text of every page.
fn pages() -> Vec<(PathBuf, String)> {
    let mut paths = files(&root().join("docs"), "md");
    paths.extend(
        ["README.md", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md"].map(|name| root().join(name)),
    );
    paths.iter().map(|path| (path.clone(), fs::read_to_string(path).unwrap())).collect()
}

/// The path of every source file of the product, and its text without tests and with continued strings joined.
fn sources() -> Vec<(PathBuf, String)> {
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).unwrap();
        let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        (path, product.split("\\\n").map(str::trim_start).collect())
    };
    files(&root(), "rs").into_iter().map(read).collect()
}

fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Splits a page into the text outside code blocks and the text of its blocks in some languages.
fn prose_and_blocks(page: &str, languages: &[&str]) -> (String, String) {
    let (mut prose, mut blocks) = (Vec::new(), Vec::new());
    let mut language = None;
    for line in page.lines() {
        match (line.trim_start().strip_prefix("```"), language) {
            (Some(opened), None) => language = Some(opened),
            (Some(_), Some(_)) => language = None,
            (None, None) => prose.push(line),
            (None, Some(language)) if languages.contains(&language) => blocks.push(line),
            (None, Some(_)) => {}
        }
    }
    (prose.join("\n"), blocks.join("\n"))
}

/// The anchors that GitHub derives from a page's headings.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let (prose, _) = prose_and_blocks(page, &[]);
    for heading in prose.lines().filter(|line| line.starts_with('#')) {
        let mut base = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        base.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        let mut anchor = base.clone();
        let mut repeats = 0;
        while !found.insert(anchor) {
            repeats += 1;
            anchor = format!("{base}-{repeats}");
        }
    }
    found
}

fn resolves(target: &Path, anchor: &str) -> bool {
    match anchor {
        "" => target.exists(),
        _ => fs::read_to_string(target).is_ok_and(|text| anchors(&text).contains(anchor)),
    }
}

#[test]
fn relative_links_and_anchors_resolve() {
    let mut broken = Vec::new();
    for (path, page) in pages() {
        let (prose, _) = prose_and_blocks(&page, &[]);
        let outside_code: String = prose.split('`').step_by(2).collect();
        for rest in outside_code.split("](").skip(1) {
            let link = rest.split(')').next().unwrap();
            if link.contains(':') {
                continue;
            }
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { path.clone() } else { path.parent().unwrap().join(file) };
            if !resolves(&target, anchor) {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

/// The first argument that is an unknown subcommand or long flag. A placeholder for a subcommand ends the check.
fn unknown_argument<'a>(program: &Command, arguments: &'a str) -> Option<&'a str> {
    let mut command = program;
    let mut tokens = arguments.split_whitespace().map(|token| token.trim_matches(['[', ']']));
    while let Some(token) = tokens.next() {
        if ["--", "help", "--help"].contains(&token) {
            break;
        }
        if let Some(flag) = token.strip_prefix("--") {
            let name = flag.split('=').next().unwrap();
            let named = |arg: &&Arg| {
                arg.get_long() == Some(name) || arg.get_all_aliases().is_some_and(|all| all.contains(&name))
            };
            let Some(arg) = command.get_arguments().find(named) else { return Some(token) };
            if command.has_subcommands() && arg.get_action().takes_values() && !flag.contains('=') {
                tokens.next();
            }
        } else if let Some(subcommand) = command.find_subcommand(token) {
            command = subcommand;
            if command.get_arguments().any(Arg::is_trailing_var_arg_set) {
                break;
            }
        } else if command.has_subcommands() && command.get_positionals().next().is_none() {
            return token.starts_with(|c: char| c.is_ascii_lowercase()).then_some(token);
        }
    }
    None
}

/// Every inline code span of the manual and of the source, and every line of the manual's blocks in some languages.
fn code_lines(languages: &[&str]) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    for (path, page) in pages() {
        let (prose, blocks) = prose_and_blocks(&page, languages);
        let blocks = blocks.replace("\\\n", " ");
        found.extend(code_spans(&prose).chain(blocks.lines()).map(|line| (path.clone(), line.to_owned())));
    }
    for (path, source) in sources() {
        let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
        found.extend(code.flat_map(code_spans).map(|span| (path.clone(), span.to_owned())));
    }
    found
}

#[test]
fn commands_name_existing_subcommands_and_flags() {
    let mut program = CommandLine::command();
    program.build();
    let mut unknown = Vec::new();
    for (path, line) in code_lines(&["sh", "bash", "console"]) {
        let code = line.split(" #").next().unwrap();
        for command in code.split(['|', ';', '&', '(', ')']) {
            let command = command.trim_start().trim_start_matches("$ ").trim_start_matches("sudo ");
            let arguments = command.strip_prefix("tasuki ").unwrap_or_default();
            if let Some(arg) = unknown_argument(&program, arguments) {
                unknown.push(format!("{}: {arg} in `{command}`", path.display()));
            }
        }
    }
    assert!(unknown.is_empty(), "unknown subcommands or flags: {unknown:#?}");
}

#[test]
fn assignments_name_keys_of_the_reference() {
    let reference = fs::read_to_string(root().join("docs/configuration.md")).unwrap();
    let (reference, _) = prose_and_blocks(&reference, &[]);
    let is_in_key = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    let keys = code_spans(&reference).flat_map(|span| span.split(|c| !is_in_key(c)));
    let keys: BTreeSet<&str> = keys.chain(FOREIGN_KEYS.iter().copied()).collect();
    let mut unknown = code_lines(&["toml"]);
    unknown.retain(|(_, line)| {
        line.split_once(" = ").is_some_and(|(key, _)| key.chars().all(is_in_key) && !keys.contains(key))
    });
    assert!(unknown.is_empty(), "neither in docs/configuration.md nor in FOREIGN_KEYS: {unknown:#?}");
}

#[test]
fn the_source_names_existing_pages() {
    let mut broken = Vec::new();
    for (path, source) in sources() {
        let words = source.split(|c: char| !c.is_ascii_alphanumeric() && !"/.-_#".contains(c));
        for link in words.filter(|word| word.starts_with("docs/") && word.contains(".md")) {
            let link = link.trim_end_matches('.');
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            if !file.contains("TSK-nnnn") && !resolves(&root().join(file), anchor) {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

#[test]
fn every_page_is_in_an_index() {
    let docs = root().join("docs");
    let mut unlisted = files(&docs, "md");
    unlisted.retain(|page| {
        let directory = page.ancestors().find(|directory| directory.join("README.md").exists()).unwrap();
        let link = format!("]({})", page.strip_prefix(directory).unwrap().display());
        !page.ends_with("README.md")
            && !fs::read_to_string(directory.join("README.md")).unwrap().contains(&link)
    });
    assert!(unlisted.is_empty(), "the site would lack these pages: {unlisted:#?}");
}

/// The numbers from 29000 to 29999 in a line.
fn ports(line: &str) -> Vec<u16> {
    let numbers = line.split(|c: char| !c.is_ascii_digit()).filter_map(|digits| digits.parse::<u16>().ok());
    numbers.filter(|number| (29000..30000).contains(number)).collect()
}

#[test]
fn the_port_table_lists_exactly_the_default_ports() {
    let mut defaults = BTreeSet::new();
    for path in files(&root(), "rs") {
        let source = fs::read_to_string(path).unwrap();
        let constants = source.lines().filter(|line| line.contains("const ") && line.contains("PORT"));
        defaults.extend(constants.flat_map(ports));
    }
    defaults.remove(&LAB_RESERVATION_PORT);
    let page = fs::read_to_string(root().join("docs/install/deploy.md")).unwrap();
    let rows = page.lines().skip_while(|line| !line.starts_with("| port |"));
    let listed: BTreeSet<u16> = rows.take_while(|line| line.starts_with('|')).flat_map(ports).collect();
    assert!(!listed.is_empty(), "docs/install/deploy.md has no table of ports");
    assert_eq!(listed, defaults, "docs/install/deploy.md (left) differs from the source (right)");
}

#[test]
fn only_generated_references_and_the_changelog_are_long() {
    let mut long = Vec::new();
    for (path, page) in pages() {
        if page.lines().count() > MAX_LINES && !UNLIMITED.iter().any(|name| path.ends_with(name)) {
            long.push(path);
        }
    }
    assert!(long.is_empty(), "pages over {MAX_LINES} lines: {long:#?}");
}

/// Programs that overwrite or delete data.
const DESTRUCTIVE_PROGRAMS: [&str; 13] = [
    "blkdiscard",
    "cp",
    "dd",
    "install",
    "lvremove",
    "mkfs",
    "mv",
    "pg_restore",
    "rm",
    "rsync",
    "shred",
    "truncate",
    "wipefs",
];

/// Arguments with which another program does so.
const DESTRUCTIVE_ARGUMENTS: [&str; 13] = [
    "--accept-loss",
    "--discard",
    "--force",
    "--repair",
    "cluster recover",
    "create-md",
    "mirror force",
    "rebuild",
    "restore",
    "server remove",
    "snapshot delete",
    "snapshot revert",
    "wipe-md",
];

/// A comment that consists of these names begins the commands for another shell.
const MACHINES: [&str; 5] = ["kiki", "lala", "momo", "ruru", "a client"];

/// Whether a simple command is in one of the two lists, or overwrites a file that it names by an absolute path.
fn is_destructive(command: &str) -> bool {
    let words: Vec<&str> = command.split_whitespace().map(|word| word.trim_matches(['"', '\''])).collect();
    let after_wrapper = words.windows(2).filter(|pair| ["-c", "--", "sudo", "do", "then"].contains(&pair[0]));
    let mut programs = words.first().into_iter().chain(after_wrapper.map(|pair| &pair[1]));
    let spaced = format!(" {} ", words.join(" "));
    programs.any(|program| DESTRUCTIVE_PROGRAMS.contains(&program.split('.').next().unwrap()))
        || DESTRUCTIVE_ARGUMENTS.iter().any(|arguments| spaced.contains(&format!(" {arguments} ")))
        || spaced.replace("> ", ">").replace(">/dev/null", "").contains(" >/")
}

/// The destructive commands of a block that would run even if an earlier command had failed.
fn unchained_commands(block: &str) -> Vec<String> {
    let block = block.replace("\\\n", " ");
    let mut lines = block.lines().map(str::trim);
    let (mut found, mut ignores_a_failure) = (Vec::new(), false);
    while let Some(line) = lines.next() {
        if let Some(comment) = line.strip_prefix('#') {
            ignores_a_failure &= !comment.trim().split(", ").all(|name| MACHINES.contains(&name));
            continue;
        }
        let code = line.split(" #").next().unwrap().trim_end();
        for list in code.split(';').filter(|list| !list.is_empty()) {
            let destructive = list.split(['&', '|']).filter(|command| is_destructive(command));
            found.extend(destructive.filter(|_| ignores_a_failure).map(|command| command.trim().to_owned()));
            ignores_a_failure |= !list.ends_with("&&");
        }
        if let Some(end) = code.split_once("<<").and_then(|(_, rest)| rest.split_whitespace().next()) {
            lines.find(|line| *line == end.trim_matches('\''));
        }
    }
    found
}

/// Readers paste a whole block into a shell, which goes on after a failure. A script with `-e` does not.
#[test]
fn no_destructive_command_runs_after_a_failed_one() {
    let others = ["deploy/README.md", "examples/python/README.md"].map(|name| root().join(name));
    let others = others.map(|path| (path.clone(), fs::read_to_string(path).unwrap()));
    let mut unchained = Vec::new();
    for (path, page) in pages().into_iter().chain(others) {
        let fenced = page.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
        for (language, block) in fenced {
            if ["sh", "bash"].contains(&language) && !block.starts_with("#!/bin/sh -e\n") {
                let commands = unchained_commands(block).into_iter();
                unchained.extend(commands.map(|command| format!("{}: {command}", path.display())));
            }
        }
    }
    assert!(unchained.is_empty(), "join these to all commands before them with `&&`: {unchained:#?}");
}

#[test]
fn a_destructive_command_is_found_unless_all_before_it_are_chained() {
    for unsafe_block in [
        "mount a /mnt\nrsync --delete /mnt/ /srv/\n",
        "cd /srv; rm -r data\n",
        "stop\n# a remark\ncopy &&\nmkfs.xfs /dev/sdb\n",
        "stop\nsu - postgres -c \"cp a b\"\n",
        "stop\ntasuki mirror \\\n    force disk\n",
        "stop\necho > /etc/file\n",
    ] {
        assert_eq!(unchained_commands(unsafe_block).len(), 1, "{unsafe_block}");
    }
    for safe_block in [
        "mount a /mnt &&   # a remark\nrsync --delete /mnt/ /srv/\numount /mnt\n",
        "# kiki\nstop\n# lala, momo\nrm file\n",
        "cat <<END &&\ntext\nEND\nrm file\n",
        "stop\napt-get install nginx >/dev/null\necho >>/etc/file\n",
    ] {
        assert!(unchained_commands(safe_block).is_empty(), "{safe_block}");
    }
}
