//! The `process` probe: checks the number of running processes of a program.

use std::{fs, io};

use tasuki_core::{
    config::{TypedConfig, ValueKind},
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
    types::{AttributeKind, BuiltIn, Preset},
};
use tasuki_system::process;

use crate::{
    rights::Rights,
    slots::BlockingSlots,
    table::{Fault, ProbeType, TEXT, key},
};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "process",
    doc: "the expected number of processes of a program is running, started by Tasuki or not",
    keys: &[
        BuiltIn {
            required: true,
            ..key(
                "program",
                TEXT,
                "Its name, its path, or the whole command line as `ps -eo args` shows it, in which `*` stands for \
                 anything.",
            )
        },
        BuiltIn { default: Preset::Number(1), ..number("least", "The minimum number of processes.") },
        number("most", "The maximum number of processes."),
    ],
    check: |given| ProcessCriteria::from_config(given).map(drop),
    // With `hidepid`, an unprivileged user sees only its own processes.
    rights: Rights::Node,
    run: |order, places| Box::pin(run_probe(order, places)),
};

const fn number(name: &'static str, doc: &'static str) -> BuiltIn {
    BuiltIn { range: Some((0, 1 << 22)), ..key(name, AttributeKind::Value(ValueKind::Integer), doc) }
}

/// The kernel truncates `comm` to this length.
const MAX_COMM_LEN: usize = 15;

/// Which processes, and how many.
#[derive(Debug)]
struct ProcessCriteria {
    program: String,
    min: i64,
    max: Option<i64>,
}

impl ProcessCriteria {
    fn from_config(given: &TypedConfig) -> Result<Self, Fault> {
        let program = given.text("program").trim().to_owned();
        let (least, most) = (given.number("least").unwrap_or(1), given.number("most"));
        if program.chars().all(|char| char == '*') {
            let why = "names no program".to_owned();
            return Err(Fault { key: "program", why, expected: "a name such as `nginx`" });
        }
        if least == 0 && most.is_none() {
            let why = "is 0, so the check can never fail".to_owned();
            return Err(Fault { key: "least", why, expected: "1 or more, or `most` as well" });
        }
        if most.is_some_and(|most| most < least) {
            let why = format!("is less than `least`, {least}");
            return Err(Fault { key: "most", why, expected: "a number no lower than `least`" });
        }
        Ok(Self { program, min: least, max: most })
    }

    /// Whether a process matches, by its `comm` or its command line.
    fn matches(&self, name: &str, cmdline: &str) -> bool {
        let program = self.program.as_str();
        if program.contains('*') {
            return glob_matches(program, cmdline);
        }
        let called = cmdline.split(' ').next().unwrap_or_default();
        let file = called.rsplit('/').next().unwrap_or_default();
        [called, file, cmdline].contains(&program) || (name == program && program.len() <= MAX_COMM_LEN)
    }

    fn check_count(&self, found: usize) -> Result<(), String> {
        let found = i64::try_from(found).unwrap_or(i64::MAX);
        if found >= self.min && self.max.is_none_or(|most| found <= most) {
            return Ok(());
        }
        let expected = match (self.min, self.max) {
            (least, None) => format!("at least {least}"),
            (0, Some(most)) => format!("at most {most}"),
            (least, Some(most)) if least == most => least.to_string(),
            (least, Some(most)) => format!("{least} to {most}"),
        };
        Err(format!("{found} processes of {} instead of {expected}", self.program))
    }
}

/// Matches a pattern in which `*` stands for any text.
fn glob_matches(pattern: &str, text: &str) -> bool {
    let Some((begin, rest)) = pattern.split_once('*') else { return pattern == text };
    let Some(mut text) = text.strip_prefix(begin) else { return false };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    for part in middle.split('*') {
        match text.split_once(part) {
            Some((_, behind)) => text = behind,
            None => return false,
        }
    }
    text.ends_with(end)
}

async fn run_probe(request: ProbeRequest, slots: BlockingSlots) -> Result<ProbeOutput, ProbeError> {
    let wanted = ProcessCriteria::from_config(&request.what).map_err(crate::dialogue::invalid_setting)?;
    let counted = slots.prepare("counting processes", request.limit, move || {
        let found = count(&wanted)?;
        io::Result::Ok(wanted.check_count(found))
    });
    // Reading the command line of a process that waits for a dead disk can hang. That is not a failed check.
    let result = counted.await?.map_err(|error| ProbeError::Late(error.to_string()))?;
    result.map(|()| ProbeOutput::default()).map_err(ProbeError::Failed)
}

fn count(wanted: &ProcessCriteria) -> io::Result<usize> {
    let is = |pid: i32| {
        let text = |file: &str| {
            let read = fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default(); // it may have ended
            String::from_utf8_lossy(&read).replace('\0', " ").trim_end().to_owned()
        };
        wanted.matches(&text("comm"), &text("cmdline"))
    };
    Ok(process::all()?.into_iter().filter(|process| is(process.id.pid)).count())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::process::{Child, Command};

    use tasuki_core::config::Value;

    use super::*;
    use crate::{
        dialogue::mock::{LIMIT, settings, text},
        table,
    };

    /// Killed on drop.
    struct Sleeps(Child);

    impl Sleeps {
        fn start(seconds: &str) -> Self {
            Self(Command::new("sleep").arg(seconds).spawn().unwrap())
        }
    }

    impl Drop for Sleeps {
        fn drop(&mut self) {
            let _either_way = (self.0.kill(), self.0.wait());
        }
    }

    async fn seen(program: &str, least: i64, most: i64) -> Result<(), String> {
        let own =
            [("program", text(program)), ("least", Value::Integer(least)), ("most", Value::Integer(most))];
        let seen = table::probe_in_process(settings("process", &own, LIMIT), BlockingSlots::default()).await;
        seen.map(drop).map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn processes_are_counted_by_what_they_were_called_with() {
        // A duration unique to this test.
        let seconds = format!("{}.25", 40_000_000 + std::process::id());
        let (whole, part) = (format!("sleep {seconds}"), format!("*ee*{seconds}"));
        assert_eq!(seen(&whole, 1, 9).await, Err(format!("0 processes of {whole} instead of 1 to 9")));
        let first = Sleeps::start(&seconds);
        let second = Sleeps::start(&seconds);
        for program in [&whole, &part] {
            assert_eq!(seen(program, 1, 2).await, Ok(()));
            assert_eq!(seen(program, 3, 3).await, Err(format!("2 processes of {program} instead of 3")));
            assert_eq!(
                seen(program, 0, 1).await,
                Err(format!("2 processes of {program} instead of at most 1"))
            );
        }
        drop(second);
        assert_eq!(seen(&whole, 1, 1).await, Ok(()));
        assert_eq!(seen("sleep", 1, 1 << 22).await, Ok(()));
        drop(first);
        assert_eq!(seen(&whole, 0, 0).await, Ok(()));
    }

    #[test]
    fn a_program_is_known_by_its_name_or_its_words() {
        let is = |program: &str, name: &str, cmdline: &str| {
            ProcessCriteria { program: program.to_owned(), min: 1, max: None }.matches(name, cmdline)
        };
        let nginx = "nginx: master process /usr/sbin/nginx -g daemon off;";
        assert!(is("nginx", "nginx", nginx) && is("nginx: master*", "nginx", nginx));
        assert!(!is("/usr/sbin/nginx", "nginx", nginx) && !is("master", "nginx", nginx));
        let database = "/usr/lib/postgresql/15/bin/postgres -D /data";
        assert!(is("postgres", "postgres", database) && is("*/postgres -D *", "postgres", database));
        assert!(is("/usr/lib/postgresql/15/bin/postgres", "postgres", database));
        assert!(!is("postgres -D", "postgres", database) && !is("postgres*", "postgres", database));
        assert!(is("nfsd", "nfsd", ""), "the kernel's own have no words");
        // The kernel truncates long names.
        assert!(is("systemd-journald", "systemd-journal", "/lib/systemd/systemd-journald"));
        assert!(!is("systemd-journalx", "systemd-journal", "/lib/systemd/systemd-journald"));
    }

    #[test]
    fn a_star_stands_for_anything() {
        for (pattern, text, fit) in [
            ("a*", "a", true),
            ("a*b", "ab", true),
            ("a*a", "a", false),
            ("*b*", "abc", true),
            ("*b*b*", "abc", false),
            ("a*c*e", "abcde", true),
            ("a*c*e", "abcdef", false),
            ("*", "", true),
        ] {
            assert_eq!(glob_matches(pattern, text), fit, "{pattern} {text}");
        }
    }

    #[test]
    fn impossible_numbers_are_refused_before_probing() {
        let fault = |program: &str, own: &[(&str, i64)]| {
            let own = own.iter().map(|(key, number)| (*key, Value::Integer(*number)));
            let own: Vec<_> = own.chain([("program", text(program))]).collect();
            ProcessCriteria::from_config(&settings("process", &own, LIMIT).what)
                .map(drop)
                .map_err(|fault| fault.key)
        };
        assert_eq!(fault("nginx", &[]), Ok(()));
        assert_eq!(fault("nginx", &[("least", 0), ("most", 0)]), Ok(()), "it must not run");
        assert_eq!(fault(" ", &[]), Err("program"));
        assert_eq!(fault("**", &[]), Err("program"));
        assert_eq!(fault("nginx", &[("least", 0)]), Err("least"));
        assert_eq!(fault("nginx", &[("least", 3), ("most", 2)]), Err("most"));
    }
}
