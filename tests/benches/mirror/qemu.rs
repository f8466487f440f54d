//! QEMU's user-space mirrors: one local file, and one behind NBD over TCP.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    path::Path,
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    thread,
    time::Duration,
};

use serde_json::{Value, json};

use crate::{Bench, has};

/// The export's backing storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// One file.
    Alone,
    /// Two files; each write waits for both.
    Quorum,
    /// One file, whose writes wait for a mirror job to copy them to the other.
    Mirror,
}

/// The running QEMU daemons.
pub struct Qemu {
    /// The socket of the export, which is named `q`.
    pub socket: String,
    daemons: Vec<Child>,
    _qmp: QmpConnection,
}

impl Qemu {
    /// `None` if QEMU is not installed.
    pub fn start(bench: &Bench, kind: Kind) -> Option<Self> {
        if !has("qemu-storage-daemon") {
            return None;
        }
        let file = |name: &str| bench.file(&format!("{kind:?}-{name}")).display().to_string();
        let socket = bench.dir.join(format!("{kind:?}.nbd")).display().to_string();
        let mut daemons = Vec::new();
        let mut near = Command::new("qemu-storage-daemon");
        near.args(["--blockdev", &format!("driver=file,node-name=a,filename={}", file("near"))]);
        if kind != Kind::Alone {
            let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
            daemons.push(far(&file("far"), port));
            near.args(["--blockdev", &format!("driver=nbd,node-name=b,server.type=inet,server.host=127.0.0.1,server.port={port},export=b")]);
        }
        if kind == Kind::Quorum {
            near.args([
                "--blockdev",
                "driver=quorum,node-name=q,read-pattern=fifo,vote-threshold=1,children.0=a,children.1=b",
            ]);
        }
        let node = if kind == Kind::Quorum { "q" } else { "a" };
        near.args(["--nbd-server", &format!("addr.type=unix,addr.path={socket},max-connections=64")])
            .args(["--export", &format!("type=nbd,id=e,node-name={node},name=q,writable=on")])
            .args(["--chardev", "stdio,id=c", "--monitor", "chardev=c"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut near = near.spawn().unwrap();
        let mut qmp = QmpConnection {
            to: near.stdin.take().unwrap(),
            from: BufReader::new(near.stdout.take().unwrap()),
        };
        daemons.push(near);
        if kind == Kind::Mirror {
            qmp.execute("qmp_capabilities", &json!({}), "return");
            let job = json!({
                "job-id": "m", "device": "a", "target": "b", "sync": "full", "copy-mode": "write-blocking",
            });
            qmp.execute("blockdev-mirror", &job, "BLOCK_JOB_READY");
        }
        while !Path::new(&socket).exists() {
            thread::sleep(Duration::from_millis(20));
        }
        Some(Self { socket, daemons, _qmp: qmp })
    }
}

/// Starts the remote daemon.
fn far(file: &str, port: u16) -> Child {
    let daemon = Command::new("qemu-storage-daemon")
        .args(["--blockdev", &format!("driver=file,node-name=f,filename={file}")])
        .args(["--nbd-server", &format!("addr.type=inet,addr.host=127.0.0.1,addr.port={port}")])
        .args(["--export", "type=nbd,id=e,node-name=f,name=b,writable=on"])
        .spawn()
        .unwrap();
    while TcpStream::connect(("127.0.0.1", port)).is_err() {
        thread::sleep(Duration::from_millis(20));
    }
    daemon
}

/// A control connection to a daemon.
struct QmpConnection {
    to: ChildStdin,
    from: BufReader<ChildStdout>,
}

impl QmpConnection {
    /// Sends a command and waits for a reply or event of the kind `until`.
    fn execute(&mut self, what: &str, arguments: &Value, until: &str) {
        writeln!(self.to, "{}", json!({ "execute": what, "arguments": arguments })).unwrap();
        let mut line = String::new();
        loop {
            line.clear();
            assert_ne!(self.from.read_line(&mut line).unwrap(), 0, "qemu-storage-daemon has ended");
            let reply: Value = serde_json::from_str(&line).unwrap();
            assert!(reply.get("error").is_none(), "{what}: {reply}");
            if reply.get(until).is_some() || reply["event"] == until {
                return;
            }
        }
    }
}

impl Drop for Qemu {
    fn drop(&mut self) {
        for daemon in &mut self.daemons {
            let _it_has_ended = daemon.kill();
            let _it_has_ended = daemon.wait();
        }
    }
}
