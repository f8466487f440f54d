//! The rehearsal of the receivers, with real helper processes and files.

use std::{fs, io::ErrorKind, net::TcpListener, os::unix::fs::PermissionsExt as _, path::Path};

use async_trait::async_trait;
use tasuki_actors::{internal::rehearse_receivers, ports::Prober};
use tasuki_core::{
    config::{HttpEndpoint, HttpFormat, HttpReceiver, MailNotice, MailTls, ProgramNotice, Receiver},
    internal::rehearsal::{Outcome, Subject},
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
};
use tasuki_probes::{HELPER_COMMAND, ProbePool};

use crate::cli_impact::edited;

struct Helpers(ProbePool);

#[async_trait]
impl Prober for Helpers {
    async fn look(&self, request: &ProbeRequest) -> Result<ProbeOutput, ProbeError> {
        self.0.look(request).await
    }
}

fn write(path: &Path, text: &str, mode: u32) {
    fs::write(path, text).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

#[tokio::test]
async fn a_rehearsal_names_each_unusable_file_and_sends_nothing() {
    let (dir, listener) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let (file, at) = (|name: &str| dir.path().join(name), listener.local_addr().unwrap());
    let endpoint = HttpEndpoint {
        url_file: Some(file("url")),
        headers_file: Some(file("headers")),
        ..Default::default()
    };
    let (format, routing_key_file) = (HttpFormat::Pagerduty, Some(file("key")));
    let pager = HttpReceiver { format, endpoint, routing_key_file, ..Default::default() };
    let mail = MailNotice {
        server: at.ip().to_string(),
        port: Some(at.port()),
        tls: MailTls::Starttls,
        ca: Some(file("ca")),
        from: "tasuki@example.com".into(),
        to: vec!["mei@example.com".into()],
        user: None,
        password_file: None,
        wanted: Default::default(),
    };
    let programs = |user: Option<&str>| ProgramNotice {
        run: vec![file("alert")],
        recipients: vec!["mei".into(), "satsuki".into()],
        user: user.map(str::to_owned),
        wanted: Default::default(),
    };
    let registry = edited(|config| {
        let notify = &mut config.settings.notify;
        (notify.mail, notify.programs) = (Some(mail), Some(programs(None)));
        notify.receivers.insert("pager".into(), Receiver::Http(pager));
        notify.receivers.insert("stranger".into(), Receiver::Program(programs(Some("no-such-user"))));
    });
    let helpers = ProbePool::start(|_| {
        let mut helper = tokio::process::Command::new(env!("CARGO_BIN_EXE_tasuki"));
        helper.arg(HELPER_COMMAND);
        helper
    });
    let helpers = Helpers(helpers.unwrap());
    let expect = async |expected: &[(&str, &str)]| {
        let found = rehearse_receivers(&registry.0, &helpers).await;
        assert_eq!(found.len(), expected.len(), "{found:#?}");
        for (finding, (name, text)) in found.iter().zip(expected) {
            assert_eq!(
                (&finding.subject, finding.outcome),
                (&Subject::Receiver((*name).into()), Outcome::Failed)
            );
            assert!(finding.text.contains(text) && finding.text.contains("; "), "{finding:?}");
            assert!(!finding.text.contains("hunter2"), "{finding:?}");
        }
    };
    let (mail, stranger) = (("mail", "/ca cannot be used"), ("stranger", "create that user"));
    let program = ("programs", "/alert is missing, or Tasuki may not run it");

    // The URL would be invalid with its byte order mark.
    write(&file("url"), &format!("\u{feff}http://{at}/hunter2\r\n"), 0o600);
    write(&file("headers"), "hunter2\n", 0o600);
    expect(&[mail, ("pager", "/key cannot be used"), program, stranger]).await;

    write(&file("key"), "hunter2\n", 0o600);
    let script = format!("#!/bin/sh\ntouch {}\n", file("ran").display());
    write(&file("alert"), &script, 0o644);
    expect(&[mail, ("pager", "is not a header"), program, stranger]).await;

    write(&file("headers"), "Authorization: hunter2\n", 0o600);
    write(&file("alert"), &script, 0o755);
    expect(&[mail, stranger]).await;

    listener.set_nonblocking(true).unwrap();
    assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    assert!(!file("ran").exists());
}
