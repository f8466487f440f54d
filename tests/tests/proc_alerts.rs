//! When a server is lost, all others show the alert, and it is delivered once by mail, webhook and program,
//! even though the lost server was the sender. The last server notifies without a quorum. A real mail server
//! accepts the mail after authentication over TLS.

use std::{
    fs,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{IpAddr, SocketAddr, TcpListener, TcpStream},
    os::unix::fs::{PermissionsExt as _, chown},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex},
    thread,
};

use nix::unistd::{User, geteuid};
use serde_json::Value;
use tasuki_tests::{
    hosts::await_true,
    needs::{missing_program, skips},
    process::{Server, Trio, succeeded, web},
};

/// A loopback server that records its messages until the test binary exits.
#[derive(Clone)]
struct Mock {
    at: SocketAddr,
    got: Arc<Mutex<Vec<String>>>,
}

impl Mock {
    fn open(talk: fn(TcpStream) -> io::Result<String>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mock = Self { at: listener.local_addr().unwrap(), got: Arc::default() };
        let got = mock.got.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // Ignore a client that disconnects midway.
                if let Ok(message) = talk(stream) {
                    got.lock().unwrap().push(message);
                }
            }
        });
        mock
    }

    fn with(&self, text: &str) -> usize {
        self.got.lock().unwrap().iter().filter(|message| message.contains(text)).count()
    }
}

/// A mail server that accepts one mail.
fn mail(stream: TcpStream) -> io::Result<String> {
    let (mut writer, mut lines) = (stream.try_clone()?, BufReader::new(stream));
    writer.write_all(b"220 mail.example\r\n")?;
    let (mut text, mut line) = (String::new(), String::new());
    while lines.read_line(&mut line)? > 0 {
        let answer = match line.as_str() {
            "DATA\r\n" => "354 go on\r\n",
            "QUIT\r\n" => return Ok(text),
            // Either the end of the mail, or a command.
            _ if text.is_empty() || line == ".\r\n" => "250 2.0.0 queued\r\n",
            _ => "",
        };
        if answer.starts_with("354") || !text.is_empty() {
            text += &line;
        }
        writer.write_all(answer.as_bytes())?;
        line.clear();
    }
    Ok(text)
}

/// A web server that accepts one request.
fn request(mut stream: TcpStream) -> io::Result<String> {
    let mut lines = BufReader::new(stream.try_clone()?);
    let (mut head, mut length) = (String::new(), 0);
    while !head.ends_with("\r\n\r\n") && lines.read_line(&mut head)? > 0 {
        let last = head.trim_end().rsplit("\r\n").next().unwrap_or_default().to_lowercase();
        if let Some(bytes) = last.strip_prefix("content-length: ") {
            length = bytes.parse().map_err(io::Error::other)?;
        }
    }
    let mut body = vec![0; length];
    lines.read_exact(&mut body)?;
    stream.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")?;
    String::from_utf8(body).map_err(io::Error::other)
}

#[track_caller]
fn json(server: &Server, args: &[&str]) -> Value {
    let stdout = succeeded(&server.tasuki(&[&["--json"], args].concat()).unwrap());
    serde_json::from_str(&stdout.unwrap_or_else(|error| panic!("tasuki {}: {error}", args.join(" "))))
        .unwrap()
}

#[test]
fn a_lost_server_is_reported_once_even_if_it_was_the_leader() {
    let (post, site) = (Mock::open(mail), Mock::open(request));
    let mut trio = Trio::new().unwrap();
    let alert_log = trio.folder().join("told");
    let program = trio.file(
        "alert.sh",
        &format!(
            "#!/bin/sh\necho \"$CRM_alert_kind $CRM_alert_node $CRM_alert_desc\" >> {}\n",
            alert_log.display()
        ),
    );
    let program = program.unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    let hook = trio.file("hook", &format!("http://{}/alerts\n", site.at)).unwrap();
    let notify = format!(
        "\n[notify]\nweb_url = \"https://told.example\"\n\
         [notify.mail]\nserver = \"{}\"\nport = {}\ntls = \"never\"\nfrom = \"tasuki@example.com\"\n\
         to = \"mei@example.com\"\nkinds = \"server-lost\"\n\
         [notify.webhook]\nurl_file = \"{hook}\"\n\
         [notify.programs]\nrun = \"{program}\"\nkinds = [\"server-lost\"]\n",
        post.at.ip(),
        post.at.port(),
    );
    let config = trio.subnet.config("told", &(web(trio.subnet).unwrap() + &notify));
    trio.found_all(&config).unwrap();

    let tried = json(&trio.servers[1], &["alert", "test"]);
    assert!(tried.as_array().unwrap().iter().all(|one| one["works"] == true), "{tried}");
    assert_eq!((tried.as_array().unwrap().len(), site.with("trial")), (3, 1), "{tried}");
    await_true("the trial mail", || Ok(post.with("this is a test") == 1)).unwrap();

    let leader = json(&trio.servers[0], &["cluster", "status"])["leader"].as_str().unwrap().to_owned();
    let lost = trio.servers.iter().position(|server| server.name() == leader).unwrap();
    trio.servers[lost].lose_power();
    trio.servers[lost].stop().unwrap();
    let text = format!("{leader} is lost: ");
    await_true("a mail", || Ok(post.with(&text) > 0)).unwrap();
    await_true("a request", || Ok(site.with(&text) > 0)).unwrap();
    let line = format!("node {leader} lost\n");
    await_true("a program", || Ok(fs::read_to_string(&alert_log).unwrap_or_default().contains(&line)))
        .unwrap();

    let others: Vec<&Server> = trio.servers.iter().filter(|server| server.name() != leader).collect();
    let about = ["alert", "list", "--about", &leader, "--level", "error", "--unseen"];
    let alerts = json(others[0], &about);
    let alert = alerts.as_array().unwrap().iter().find(|alert| alert["kind"] == "server-lost").unwrap();
    assert_eq!((&alert["code"], &alert["object"]), (&"TSK-1901".into(), &format!("server/{leader}").into()));
    json(others[1], &["alert", "seen", &alert["id"].to_string()]);
    await_true("the other one knows that", || Ok(json(others[0], &about).as_array().unwrap().is_empty()))
        .unwrap();
    assert_eq!((post.with(&text), site.with(&text)), (1, 1));
    assert_eq!(fs::read_to_string(&alert_log).unwrap().matches(&line).count(), 1);
    assert!(site.with("https://told.example/incidents/") > 0);

    let text = format!("{} has no quorum", others[0].name());
    others[1].lose_power();
    await_true("a mail without a quorum", || Ok(post.with(&text) > 0)).unwrap();
    await_true("a request without a quorum", || Ok(site.with(&text) > 0)).unwrap();
}

/// A private Exim that requires authentication over TLS.
struct Exim {
    dir: tempfile::TempDir,
    port: u16,
    runs: Child,
}

impl Exim {
    /// Listens at this address, with the certificate of the server that owns it.
    fn start(program: &Path, user: &User, at: IpAddr, identity: &Path) -> Self {
        let dir = tempfile::Builder::new().prefix("tasuki-exim-").tempdir_in("/tmp").unwrap();
        let port = TcpListener::bind((at, 0)).unwrap().local_addr().unwrap().port();
        let path = dir.path().display();
        for name in ["server.pem", "server.key", "ca.pem"] {
            let own = dir.path().join(name);
            fs::write(&own, fs::read(identity.join(name)).unwrap()).unwrap();
            chown(own, Some(user.uid.as_raw()), None).unwrap();
        }
        fs::write(dir.path().join("word"), "a word <of> ours\n").unwrap();
        let settings = format!(
            "primary_hostname = mail.example\nlocal_interfaces = {at}\ndaemon_smtp_ports = {port}\n\
             spool_directory = {path}\nlog_file_path = {path}/%slog\npid_file_path = {path}/pid\n\
             keep_environment =\ndeliver_drop_privilege = true\ntls_advertise_hosts = *\n\
             tls_certificate = {path}/server.pem\ntls_privatekey = {path}/server.key\n\
             auth_advertise_hosts = ${{if def:tls_in_cipher{{*}}{{}}}}\nacl_smtp_rcpt = known\n\
             begin acl\nknown:\n accept authenticated = *\n deny message = log in first\n\
             begin routers\nall:\n driver = accept\n transport = box\n\
             begin transports\nbox:\n driver = appendfile\n file = {path}/mailbox\n user = {}\n\
             begin authenticators\nplain:\n driver = plaintext\n public_name = PLAIN\n server_prompts = :\n \
             server_condition = ${{if and{{{{eq{{$auth2}}{{tasuki}}}}{{eq{{$auth3}}{{a word <of> ours}}}}}}}}\n",
            user.name
        );
        let file = dir.path().join("exim.conf");
        fs::write(&file, settings).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
        chown(dir.path(), Some(user.uid.as_raw()), None).unwrap();
        let log = fs::File::create(dir.path().join("out")).unwrap();
        let mut command = Command::new(program);
        command
            .args(["-bdf", "-C"])
            .arg(&file)
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        let runs = command.spawn().unwrap();
        await_true("Exim", || Ok(TcpStream::connect((at, port)).is_ok())).unwrap();
        Self { dir, port, runs }
    }

    /// The subject, content type and text of each mail, as a mail client shows them.
    fn mails(&self) -> String {
        let read = "import email, email.policy, mailbox, sys\n\
                    take = lambda file: email.message_from_binary_file(file, policy=email.policy.default)\n\
                    for mail in mailbox.mbox(sys.argv[1], factory=take, create=False):\n \
                    print(mail['to'], mail['subject'], mail.get_content_type(), mail.get_content(), sep='\\n')";
        let python = Command::new("python3").args(["-c", read]).arg(self.dir.path().join("mailbox")).output();
        // The mailbox does not exist before the first delivery.
        succeeded(&python.unwrap()).unwrap_or_default()
    }
}

impl Drop for Exim {
    fn drop(&mut self) {
        let _ = self.runs.kill();
        let _ = self.runs.wait();
    }
}

#[test]
fn a_real_mail_server_takes_them_after_a_log_in_and_markup_stays_text() {
    let exim = PathBuf::from("/usr/sbin/exim4");
    let user = User::from_name("Debian-exim").unwrap();
    let (true, Some(user)) = (exim.is_file(), user) else {
        return println!("skipped, because there is no Exim (package exim4-daemon-light)");
    };
    if !geteuid().is_root() {
        return println!("skipped, because Exim gives its mailbox away only as root");
    }
    if skips(missing_program(&["python3"])) {
        return;
    }
    let mut trio = Trio::new().unwrap();
    let start_command = "[\"sh\", \"-c\", \"echo 'it is <b>bold</b> & Å' >&2; exit 1\"]";
    let fails = format!(
        "[[group]]\nname = \"odd\"\nservers = [\"kiki\"]\nstartup = \"manual\"\n[[group.resource]]\nname = \"app\"\n\
         type = \"exec\"\nstart = {start_command}\non_start_failure = {{ retries = 0, failovers = 0, final = \"none\" }}\n"
    );
    let config = trio.subnet.config("post", &fails);
    trio.found(&config).unwrap();
    let kiki = &trio.servers[0];
    let post = Exim::start(&exim, &user, trio.subnet.address(0), &kiki.data().join("identity"));
    let (port, path) = (post.port, post.dir.path().display());
    let notify = format!(
        "\n[notify.mail]\nserver = \"{}\"\nport = {port}\nca = \"{path}/ca.pem\"\nfrom = \"tasuki@example.com\"\n\
         to = \"mei@example.com\"\nuser = \"tasuki\"\npassword_file = \"{path}/word\"\n",
        trio.subnet.address(0)
    );
    let config_file = trio.file("told.toml", &(config + &notify)).unwrap();
    await_true("a registry that takes it", || {
        Ok(kiki.tasuki(&["config", "push", &config_file])?.status.success())
    })
    .unwrap();
    let tried = json(kiki, &["alert", "test"]);
    assert!(tried[0]["works"] == true, "{tried}");
    await_true("the trial mail", || Ok(post.mails().contains("this is a test"))).unwrap();

    assert!(!kiki.tasuki(&["group", "start", "odd"]).unwrap().status.success());
    await_true("a mail of the failure", || Ok(post.mails().contains("odd has failed on kiki"))).unwrap();
    let mails = post.mails();
    assert!(mails.contains("it is <b>bold</b> & Å") && !mails.contains("text/html"), "{mails}");
    let log = fs::read_to_string(post.dir.path().join("mainlog")).unwrap();
    assert!(log.contains("P=esmtpsa") && log.contains("A=plain"), "over TLS, after a log-in: {log}");

    fs::write(post.dir.path().join("word"), "another\n").unwrap();
    let refused = kiki.tasuki(&["--json", "alert", "test"]).unwrap();
    let stdout = String::from_utf8_lossy(&refused.stdout);
    assert!(stdout.contains("535"), "{stdout}");
}
