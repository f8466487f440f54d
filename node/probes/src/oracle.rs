//! The `oracle` probe: checks through `sqlplus` that an Oracle database accepts a login and answers a query.

use std::path::PathBuf;

use tasuki_core::{
    config::TypedConfig,
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
    types::{AttributeKind, BuiltIn},
};

use crate::{
    client::{Client, ClientOutput},
    database::DEFAULT_USER,
    dialogue::quote_reply,
    password::PASSWORD_FILE,
    rights::Rights,
    slots::BlockingSlots,
    table::{Fault, ProbeType, TEXT, key},
};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "oracle",
    doc: "an Oracle database answers a login and a query, through its client `sqlplus`",
    keys: &[
        BuiltIn {
            required: true,
            ..key("database", TEXT, "The connect identifier: `//10.1.0.88/ORCL`, or a net service name.")
        },
        key("home", AttributeKind::Path, "The client's `ORACLE_HOME`; `sqlplus` from the `PATH` otherwise."),
        key(
            "user",
            TEXT,
            "The user to log in as. Without one, the database only has to respond; it may refuse and log the login.",
        ),
        PASSWORD_FILE,
        key("query", TEXT, "A query that must complete without an error. Its result is not checked."),
    ],
    check: check_config,
    rights: Rights::UNPRIVILEGED,
    run: |order, places| Box::pin(run_probe(order, places)),
};

fn check_config(given: &TypedConfig) -> Result<(), Fault> {
    let text = |key| given.text(key);
    let fault = |key, why: &str, expected| Err(Fault { key, why: why.to_owned(), expected });
    let odd = |key: &str, marks: &[char]| {
        given.text(key).contains(|char: char| char.is_control() || marks.contains(&char))
    };
    match () {
        () if odd("database", &[' ', '"', '\'', ';']) => {
            fault("database", "is not a valid connect identifier", "`//10.1.0.88/ORCL`, or a name")
        }
        () if odd("user", &[' ', '"', '\'', ';', '/', '@']) => {
            fault("user", "is not a valid user name", "only the name, such as `watch`")
        }
        () if odd("query", &[]) => fault("query", "has more than one line", "one statement on one line"),
        () if text("user").is_empty() != text(PASSWORD_FILE.name).is_empty() => {
            let expected = "both `user` and `password_file`, or neither";
            let (key, why) = match text("user") {
                "" => (PASSWORD_FILE.name, "is never used: there is no `user`"),
                _ => ("user", "has no password"),
            };
            fault(key, why, expected)
        }
        () if text("user").is_empty() && !text("query").is_empty() => {
            fault("query", "is never used: there is no `user`", "`user = \"…\"` as well")
        }
        () => Ok(()),
    }
}

/// Printed on success. Split in two, so that an echo of the script does not match.
const SUCCESS_MARKER: [&str; 2] = ["tasuki finds ", "it well"];

/// The script for `sqlplus`.
fn script(given: &TypedConfig) -> Result<String, ProbeError> {
    let (user, password) = match given.text("user") {
        "" => (DEFAULT_USER, DEFAULT_USER),
        user => (user, given.text("password")),
    };
    if password.contains('"') {
        return Err(ProbeError::NotRun(
            "the password contains a quotation mark, which Oracle does not allow".to_owned(),
        ));
    }
    let role = if user.eq_ignore_ascii_case("sys") { " AS SYSDBA" } else { "" };
    let query = match given.text("query").trim() {
        // A PL/SQL block needs its last semicolon, and a statement must have none.
        block if is_block(block) => block,
        statement => match statement.trim_end_matches(';') {
            "" => "SELECT 1 FROM dual",
            statement => statement,
        },
    };
    let (database, [begin, end]) = (given.text("database"), SUCCESS_MARKER);
    Ok(format!(
        "SET DEFINE OFF\nSET ECHO OFF\nWHENEVER OSERROR EXIT FAILURE\nWHENEVER SQLERROR EXIT FAILURE\n\
         CONNECT {user}/\"{password}\"@{database}{role}\n{query}\n/\n\
         SELECT '{begin}' || '{end}' FROM dual;\nEXIT\n"
    ))
}

fn is_block(query: &str) -> bool {
    let first = query.split(' ').next().unwrap_or_default();
    ["BEGIN", "DECLARE"].iter().any(|keyword| first.eq_ignore_ascii_case(keyword))
}

async fn run_probe(request: ProbeRequest, slots: BlockingSlots) -> Result<ProbeOutput, ProbeError> {
    let given = &request.what;
    let (mut program, mut environment) = (PathBuf::from("sqlplus"), Vec::new());
    if let Some(home) = given.path("home") {
        program = home.join("bin/sqlplus");
        environment = vec![("ORACLE_HOME", home.into()), ("LD_LIBRARY_PATH", home.join("lib").into())];
    }
    let client = Client {
        program,
        package: "Oracle's client",
        // Silent, one login attempt, and no commands that reach local files or programs.
        arguments: ["-S", "-L", "-R", "3", "/nolog"].map(str::to_owned).to_vec(),
        environment,
        input: script(given)?,
    };
    let what = format!("the response from {}", given.text("database"));
    let ended = client.run(&what, &slots, request.limit).await?;
    check_output(&ended, given.text("user").is_empty())
        .map(|()| ProbeOutput::default())
        .map_err(|error| error.in_step(&what))
}

fn check_output(ended: &ClientOutput, anonymous: bool) -> Result<(), ProbeError> {
    if ended.stdout.contains(&SUCCESS_MARKER.concat()) {
        return Ok(());
    }
    // An unknown, locked or unprivileged user: the database has processed the login.
    if anonymous && ["ORA-01017", "ORA-28000", "ORA-01045"].iter().any(|code| ended.stdout.contains(code)) {
        return Ok(());
    }
    let mut lines = ended.stdout.lines().map(str::trim).filter(|line| !line.is_empty());
    let first = lines.clone().find(|line| ["ORA-", "TNS-", "SP2-"].iter().any(|code| line.starts_with(code)));
    let why = quote_reply(first.or_else(|| lines.next()).unwrap_or("no output").as_bytes());
    let code: Option<u32> = first.and_then(|line| line.strip_prefix("ORA-")?.split(':').next()?.parse().ok());
    Err(match code {
        // The limit of sessions or processes is reached.
        Some(18 | 20 | 2391 | 12516 | 12519 | 12520) => ProbeError::Degraded(why),
        // The login, the certificate or the query is refused.
        Some(900..=999 | 1017 | 1031 | 1045 | 28000 | 28001 | 28040 | 29024) => ProbeError::Degraded(why),
        // The connect identifier or the host name cannot be resolved.
        Some(12154 | 12262 | 12545) => ProbeError::NotRun(why),
        _ => ProbeError::Failed(why),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::{fs, os::unix::fs::PermissionsExt as _};

    use super::*;
    use crate::{
        dialogue::mock::{LIMIT, settings, text},
        table,
    };

    /// Probes through a fake `sqlplus` that records its input and prints `stdout`.
    async fn seen(stdout: &str, own: &[(&str, &str)]) -> (Result<(), String>, String) {
        let home = tempfile::tempdir().unwrap();
        let (dir, asked) = (home.path().join("bin"), home.path().join("asked"));
        fs::create_dir(&dir).unwrap();
        let client = dir.join("sqlplus");
        let script = format!(
            "#!/bin/sh\necho \"$@\" $ORACLE_HOME/lib $LD_LIBRARY_PATH >{0}\ncat >>{0}\ncat <<'END'\n{stdout}\nEND\n",
            asked.display()
        );
        fs::write(&client, script).unwrap();
        fs::set_permissions(&client, fs::Permissions::from_mode(0o755)).unwrap();
        let home = text(home.path().to_str().unwrap());
        let own = own.iter().map(|(key, value)| (*key, text(value)));
        let own: Vec<_> = own.chain([("database", text("//10.1.0.88/ORCL")), ("home", home)]).collect();
        let seen = table::probe_in_process(settings("oracle", &own, LIMIT), BlockingSlots::default()).await;
        (seen.map(drop).map_err(|error| error.to_string()), fs::read_to_string(asked).unwrap())
    }

    #[tokio::test]
    async fn the_client_gets_the_password_privately() {
        let user = [("user", "sys"), ("password", "p&ncil"), ("query", "SELECT 1 FROM orders;")];
        let (well, asked) = seen("\ntasuki finds it well", &user).await;
        assert_eq!(well, Ok(()));
        let (args, stdin) = asked.split_once('\n').unwrap();
        let paths: Vec<&str> = args.strip_prefix("-S -L -R 3 /nolog ").unwrap().split(' ').collect();
        assert_eq!(paths[0], paths[1]);
        assert!(
            stdin.contains("\nCONNECT sys/\"p&ncil\"@//10.1.0.88/ORCL AS SYSDBA\nSELECT 1 FROM orders\n/\n")
        );
        assert!(!stdin.contains(&SUCCESS_MARKER.concat()));
    }

    #[tokio::test]
    async fn a_database_that_refuses_us_is_well_and_one_that_is_closed_is_not() {
        let refusal = "ERROR:\nORA-01017: invalid username/password; logon denied\n\nSP2-0640: Not connected";
        assert_eq!(seen(refusal, &[]).await.0, Ok(()));
        let why = seen(refusal, &[("user", "watch"), ("password", "pencil")]).await.0.unwrap_err();
        let at = "the response from //10.1.0.88/ORCL: ";
        assert_eq!(why, format!("{at}\"ORA-01017: invalid username/password; logon denied\""));
        let why = seen("ERROR:\nORA-01034: ORACLE not available", &[]).await.0.unwrap_err();
        assert_eq!(why, format!("{at}\"ORA-01034: ORACLE not available\""));
        assert_eq!(seen("", &[]).await.0, Err(format!("{at}\"no output\"")));
    }

    #[test]
    fn only_a_database_that_does_not_answer_has_failed() {
        let failed = |code: &str| {
            let ended = ClientOutput { success: false, stdout: format!("ERROR:\nORA-{code}: text") };
            matches!(check_output(&ended, false), Err(ProbeError::Failed(_)))
        };
        assert_eq!(["01034", "12541", "00600"].map(failed), [true; 3]);
        assert_eq!(["00020", "01017", "00942", "12154"].map(failed), [false; 4]);
    }

    #[test]
    fn settings_that_cannot_be_used_are_refused_before_anybody_looks() {
        let fault = |own: &[(&str, &str)]| {
            let own: Vec<_> = own.iter().map(|(key, value)| (*key, text(value))).collect();
            check_config(&settings("oracle", &own, LIMIT).what).map_err(|fault| fault.key)
        };
        let (at, file) = (("database", "ORCL"), ("password_file", "/etc/tasuki/orders.password"));
        assert_eq!(fault(&[at]), Ok(()));
        assert_eq!(fault(&[at, file, ("user", "watch"), ("query", "SELECT 1 FROM dual")]), Ok(()));
        assert_eq!(fault(&[("database", "ORCL\nHOST ls")]), Err("database"));
        assert_eq!(fault(&[at, ("user", "watch/pencil@ORCL")]), Err("user"));
        assert_eq!(fault(&[at, ("user", "watch")]), Err("user"));
        assert_eq!(fault(&[at, file]), Err("password_file"));
        assert_eq!(fault(&[at, ("query", "SELECT 1 FROM dual")]), Err("query"));
        assert_eq!(fault(&[at, ("query", "SELECT 1\nHOST ls")]), Err("query"));
    }
}
