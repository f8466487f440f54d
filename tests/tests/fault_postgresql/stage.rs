//! Three servers with a replicated database, and the rows whose commits were acknowledged.

use std::{
    cell::Cell,
    fs,
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
    process::{Child, Command, Output, Stdio},
    time::Duration,
};

use tasuki_tests::{
    failure::LOST_WRITES,
    hosts::{
        ClusterOptions, SERVERS, await_some, await_true, postgres,
        replicated::{ReplicatedDatabase, UnderTasuki},
    },
    needs::missing_program,
    network::{Lab, Network},
};

/// These tests are not about timing, so a short stall of the host must not end a lease.
pub const DETECT: Duration = Duration::from_secs(3);

pub struct Stage {
    pub database: UnderTasuki,
    /// The rows are numbered from 1 to this.
    rows: Cell<u32>,
}

/// Dropping one thaws it, because a frozen file system would outlive its machine.
pub struct FileSystem<'a>(&'a Stage, usize);

impl FileSystem<'_> {
    pub fn freeze(&self) -> Self {
        printed("fsfreeze", &self.fsfreeze("--freeze")).unwrap();
        Self(self.0, self.1)
    }

    fn fsfreeze(&self, option: &str) -> Output {
        self.0.lab().run(self.1, &["fsfreeze", option, self.0.directory(self.1).to_str().unwrap()]).unwrap()
    }
}

impl Drop for FileSystem<'_> {
    fn drop(&mut self) {
        self.fsfreeze("--unfreeze");
    }
}

pub fn until(what: &str, mut condition: impl FnMut() -> bool) {
    await_true(what, || Ok(condition())).unwrap();
}

fn printed(what: &str, output: &Output) -> Result<String, String> {
    let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    match output.status.success() {
        true => Ok(text(&output.stdout)),
        false => Err(format!("{what}: {}\n{}", text(&output.stderr), text(&output.stdout))),
    }
}

impl Stage {
    /// `None` if the test is skipped, with a notice.
    pub fn form() -> Option<Self> {
        Self::form_with(ClusterOptions::with_detect(DETECT).unwrap())
    }

    pub fn form_with(options: ClusterOptions) -> Option<Self> {
        let no_postgres = || postgres::programs().is_none().then(|| "PostgreSQL is not installed".to_owned());
        let no_tool = || missing_program(&["curl", "fsfreeze", "mkfs.ext4", "openssl", "python3", "setpriv"]);
        if let Some(why) = Lab::impossible().or_else(no_postgres).or_else(no_tool) {
            println!("skipped, because {why}");
            return None;
        }
        let stage = Self { database: UnderTasuki::form(options).unwrap(), rows: Cell::new(0) };
        SERVERS.iter().for_each(|name| _ = stage.shared_directory(name));
        Some(stage)
    }

    pub fn start(keys: &str) -> Option<Self> {
        Self::form().inspect(|stage| stage.begin(keys))
    }

    pub fn begin(&self, keys: &str) {
        self.configure(keys);
        self.sql(self.primary(), "CREATE TABLE public.t (n int)");
        self.write();
    }

    pub fn configure(&self, keys: &str) {
        self.try_configure(keys).unwrap();
    }

    pub fn try_configure(&self, keys: &str) -> Result<(), String> {
        self.database.configure(keys, |_| String::new()).map_err(|error| error.to_string())
    }

    pub fn configure_servers(&self, keys: &str, own_keys: impl Fn(usize) -> String) {
        self.database.configure(keys, own_keys).unwrap();
    }

    pub fn lab(&self) -> &Lab {
        self.database.lab()
    }

    pub fn directory(&self, server: usize) -> PathBuf {
        self.database.directory(server)
    }

    /// A directory of the user `postgres` that all servers see.
    pub fn shared_directory(&self, name: &str) -> PathBuf {
        let path = self.directory(0).with_file_name(name);
        fs::create_dir(&path)
            .and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o700)))
            .unwrap();
        assert!(Command::new("chown").arg("postgres:").arg(&path).status().unwrap().success());
        path
    }

    /// A path at which each server has a directory of its own.
    pub fn private_directory(&self, name: &str) -> PathBuf {
        let path = self.shared_directory(name);
        for (server, host) in SERVERS.iter().enumerate() {
            let own = self.shared_directory(&format!("{name}-{host}"));
            let mount = ["mount", "--bind", own.to_str().unwrap(), path.to_str().unwrap()];
            printed("mount", &self.lab().run(server, &mount).unwrap()).unwrap();
        }
        path
    }

    /// Mounts one in place of a server's directory.
    pub fn own_file_system(&self, server: usize) -> FileSystem<'_> {
        let directory = self.directory(server).display().to_string();
        let image = format!("{directory}.image");
        let script = format!(
            "mkfs.ext4 -q {image} 300M && mount -o loop {image} {directory} && chown postgres {directory}"
        );
        printed(&script, &self.lab().run(server, &["sh", "-c", &script]).unwrap()).unwrap();
        FileSystem(self, server)
    }

    pub fn others(server: usize) -> [usize; 2] {
        [(server + 1) % 3, (server + 2) % 3]
    }

    pub fn power_off(&mut self, server: usize) {
        self.database.power_off(server).unwrap();
    }

    pub fn power_on(&mut self, server: usize) {
        self.database.power_on(server).unwrap();
    }

    /// Waits until every server holds a lease.
    pub fn await_servers(&self) {
        let has_lease = |server: usize| {
            let status = self.database.cluster().tasuki(server, &["--json", "status"]).unwrap();
            let status: serde_json::Value = serde_json::from_slice(&status.stdout).unwrap_or_default();
            let mut all = status["servers"].as_array().into_iter().flatten();
            all.any(|it| it["name"] == SERVERS[server] && it["lease_left_ms"].as_u64() > Some(0))
        };
        until("all servers", || (0..SERVERS.len()).all(has_lease));
    }

    pub fn run(&self, line: &str) -> Output {
        let server = (0..SERVERS.len()).find(|server| self.lab().is_on(*server)).unwrap();
        self.database.cluster().tasuki(server, &line.split(' ').collect::<Vec<_>>()).unwrap()
    }

    /// Starts a command on one server, with its progress on a pipe.
    pub fn spawn(&self, server: usize, line: &str) -> Child {
        let mut command = self.database.cluster().command(server).unwrap();
        command.args(line.split(' ')).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap()
    }

    pub fn tasuki(&self, line: &str) -> String {
        self.expect_success(line, &self.run(line))
    }

    fn expect_success(&self, line: &str, done: &Output) -> String {
        printed(line, done).unwrap_or_else(|why| {
            // The command's error does not say why a resource has failed.
            let alerts = String::from_utf8_lossy(&self.run("alert list").stdout).into_owned();
            panic!("{why}{}", alerts.lines().rev().take(5).collect::<Vec<_>>().join("\n"))
        })
    }

    /// Checks that a command fails, with `text` in its error.
    pub fn fails(&self, line: &str, text: &str) {
        let why = printed(line, &self.run(line)).expect_err(line);
        assert!(why[line.len()..].contains(text), "{why}");
    }

    pub fn succeeds(&self, line: &str) -> bool {
        self.run(line).status.success()
    }

    /// The exit code of `tasuki check`.
    pub fn check(&self) -> i32 {
        self.run("check").status.code().unwrap()
    }

    /// The dry run of a forced recovery, on a server that is off.
    pub fn plan_recovery(&self, server: usize) -> String {
        self.lab().power_on(server).unwrap();
        let plan = self.database.cluster().tasuki(server, &["cluster", "recover", "--dry-run"]).unwrap();
        printed("cluster recover", &plan).unwrap()
    }

    pub fn stop(&self) {
        self.tasuki("group stop db");
        self.tasuki("resource stop pg");
    }

    pub fn switch_over(&self, to: usize) {
        self.primary();
        let line = format!("group move db --to {}", SERVERS[to]);
        // The status can show a synchronous standby while its promotion score is missing. A refusal changes nothing.
        let lacks_score = |done: &Output| String::from_utf8_lossy(&done.stderr).contains("error[TSK-1638]");
        let done =
            await_some("a promotion score", || Ok(Some(self.run(&line)).filter(|done| !lacks_score(done))));
        self.expect_success(&line, &done.unwrap());
        assert_eq!(self.primary(), to);
    }

    pub fn instances(&self) -> Vec<serde_json::Value> {
        let status =
            serde_json::from_slice::<serde_json::Value>(&self.run("--json postgresql status pg").stdout);
        status.ok().and_then(|status| status["instances"].as_array().cloned()).unwrap_or_default()
    }

    /// Waits until it has two synchronous standbys.
    pub fn primary(&self) -> usize {
        let settled = || {
            let all = self.instances();
            let streams = |it: &&serde_json::Value| {
                it["role"] == "synchronous" && it["status"].to_string().contains("standby of")
            };
            let primary = all.iter().find(|it| it["role"] == "primary")?["server"].as_str()?;
            self.lab().number(primary).filter(|_| all.iter().filter(streams).count() == 2)
        };
        await_some("synchronous standbys", || Ok(settled())).unwrap()
    }

    pub fn await_status(&self, server: usize, text: &str) {
        let says = |it: &serde_json::Value| {
            it["server"] == SERVERS[server] && it["status"].to_string().contains(text)
        };
        until(text, || self.instances().iter().any(says));
    }

    /// The value of the newest record.
    pub fn record(&self) -> String {
        let notes: Vec<serde_json::Value> =
            serde_json::from_str(&self.tasuki("--json registry list notes")).unwrap();
        let record = notes.iter().find(|note| note["key"].to_string().contains("pg-sync")).unwrap();
        record["value"]["cluster"].as_str().unwrap().to_owned()
    }

    pub fn restore_record(&self, value: &str) {
        let notes = self.tasuki("registry list notes");
        let name = notes.split(['/', ' ', '\n']).find(|word| word.starts_with("pg-sync")).unwrap();
        let set =
            ["__stand-in", "crm_attribute", "--", "--type", "crm_config", "--name", name, "--update", value];
        printed(name, &self.database.cluster().tasuki(0, &set).unwrap()).unwrap();
    }

    fn try_sh(&self, server: usize, script: &str) -> Result<String, String> {
        let (directory, bin) = (self.directory(server), postgres::programs().unwrap());
        let script =
            format!("cd {}; export PGHOST=$PWD PATH={}:$PATH; {script}", directory.display(), bin.display());
        let user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", "env", "HOME=/"];
        printed(&script, &self.lab().run(server, &[&user[..], &["sh", "-ec", &script]].concat()).unwrap())
    }

    /// Runs a script as `postgres` in the instance's directory.
    pub fn sh(&self, server: usize, script: &str) -> String {
        self.try_sh(server, script).unwrap_or_else(|why| panic!("{why}"))
    }

    pub fn has_postmaster(&self, server: usize) -> bool {
        !self.lab().processes(server, &["-D"]).unwrap().is_empty()
    }

    fn psql(sql: &str) -> String {
        let options = r"-c statement_timeout=0 -c default_transaction_isolation=read\ committed";
        format!("PGOPTIONS='{options}' psql -XAtq -v ON_ERROR_STOP=1 postgres <<'END'\n{sql}\nEND\n")
    }

    pub fn sql(&self, server: usize, sql: &str) -> String {
        self.sh(server, &Self::psql(sql))
    }

    /// Returns when the session has reached its `pg_sleep`.
    pub fn in_background(&self, server: usize, sql: &str) {
        self.sh(server, &format!("({}) </dev/null >/dev/null 2>&1 &", Self::psql(sql)));
        until("a sleeping session", || {
            self.sql(server, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'") == "1"
        });
    }

    pub fn http(&self, server: usize, port: u16) -> u16 {
        self.http_path(server, port, "/")
    }

    pub fn http_path(&self, server: usize, port: u16, path: &str) -> u16 {
        let url = format!("http://{}:{port}{path}", Network::Public.address(server));
        self.sh(server, &format!("curl -s --noproxy '*' -o /dev/null -w '%{{http_code}}' {url} || true"))
            .parse()
            .unwrap()
    }

    /// Waits until some server has acknowledged a new row, and returns that server.
    pub fn await_commit(&self) -> usize {
        let insert = Self::psql(&format!("INSERT INTO public.t VALUES ({})", self.rows.get() + 1));
        let commits = |server: &usize| self.lab().is_on(*server) && self.try_sh(*server, &insert).is_ok();
        let server = await_some("a commit", || Ok((0..SERVERS.len()).find(commits))).unwrap();
        self.rows.set(self.rows.get() + 1);
        server
    }

    pub fn write(&self) {
        self.await_commit();
    }

    /// Writes a row, and waits until the record's position is beyond it.
    pub fn write_and_record(&self) {
        let primary = self.await_commit();
        // The agent may have recorded the row already. This query's own commit makes it record a later position.
        let written = self.sql(primary, "SELECT pg_current_wal_lsn() FROM txid_current()");
        until("a recorded position", || {
            let recorded = self.record().rsplit(':').next().unwrap().to_owned();
            self.sql(primary, &format!("SELECT '{recorded}'::pg_lsn > '{written}'")) == "t"
        });
    }

    fn rows_on(&self, server: usize) -> Result<String, String> {
        self.try_sh(server, &Self::psql("SELECT count(DISTINCT n) FROM public.t WHERE n > 0"))
    }

    pub fn await_replay(&self, server: usize) {
        until("all rows", || self.rows_on(server) == Ok(self.rows.get().to_string()));
    }

    pub fn check_rows_on(&self, server: usize) {
        let (rows, acknowledged) = (self.rows_on(server).unwrap().parse().unwrap(), self.rows.get());
        let kind = if acknowledged > rows { LOST_WRITES } else { "surplus rows" };
        assert_eq!(acknowledged, rows, "{kind} on {}", SERVERS[server]);
    }

    /// Checks that the primary has every acknowledged row, and that a new one reaches all servers.
    pub fn check_rows(&self) {
        self.check_rows_on(self.primary());
        self.write();
        (0..SERVERS.len()).for_each(|server| self.await_replay(server));
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for (server, name) in SERVERS.iter().enumerate() {
            let mut tail = Command::new("sh");
            let logs = tail.args(["-c", "tail -n 15 log/*"]).current_dir(self.directory(server)).output();
            eprintln!("{name}:\n{}", String::from_utf8_lossy(&logs.map(|it| it.stdout).unwrap_or_default()));
        }
        eprintln!("{}", self.database.cluster().last_words(15));
    }
}
