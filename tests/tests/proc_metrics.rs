//! Three servers under a real Prometheus with the shipped rules, and a mock collector of traces.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::mpsc,
    thread,
};

use opentelemetry_proto::tonic::{
    collector::trace::v1::ExportTraceServiceRequest, common::v1::any_value::Value::StringValue,
};
use prost::Message as _;
use serde_json::Value;
use tasuki_core::config::METRICS_PORT;
use tasuki_tests::{
    hosts::{GROUP, await_some, await_true},
    process::{Server, Trio, succeeded},
};

/// Metrics that have no series in a healthy cluster without a mirrored disk.
const CONDITIONAL: [&str; 3] = ["tasuki_mirror_", "tasuki_failure", "tasuki_suspended_"];

fn shipped(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/monitoring").join(name)
}

fn has_prometheus() -> bool {
    let missing =
        ["prometheus", "promtool"].map(|name| Command::new(name).arg("--version").output().is_err());
    if missing.contains(&true) {
        println!("skipped, because prometheus is not installed");
    }
    !missing.contains(&true)
}

#[track_caller]
fn promtool(args: &[&str], input: Stdio) {
    let done = Command::new("promtool").args(args).current_dir(shipped("")).stdin(input).output().unwrap();
    let text = [done.stdout, done.stderr].concat();
    assert!(done.status.success(), "promtool {args:?}: {}", String::from_utf8_lossy(&text));
}

fn get(address: SocketAddr, path: &str) -> io::Result<String> {
    let (mut stream, mut answer) = (TcpStream::connect(address)?, String::new());
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    stream.read_to_string(&mut answer)?;
    let body = answer.split_once("\r\n\r\n").filter(|(head, _)| head.contains(" 200 "));
    body.map(|(_, body)| body.to_owned()).ok_or_else(|| io::Error::other(answer.clone()))
}

/// The metrics that a text names, without the suffixes of histograms.
fn metrics_in(text: &str) -> BTreeSet<&str> {
    let words = text.split(|char: char| !char.is_ascii_alphanumeric() && char != '_');
    let names = words.filter(|word| word.starts_with("tasuki_"));
    names
        .map(|name| ["_bucket", "_sum", "_count"].iter().fold(name, |name, end| name.trim_end_matches(end)))
        .collect()
}

/// The sum of a metric's series that have a label.
fn sum(text: &str, name: &str, label: &str) -> f64 {
    let lines = text.lines().filter(|line| line.starts_with(&format!("{name}{{")) && line.contains(label));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
}

/// A collector's address, and the requests that it decodes.
fn collector() -> (SocketAddr, mpsc::Receiver<ExportTraceServiceRequest>) {
    let (listener, (decoded, requests)) = (TcpListener::bind("127.0.0.1:0").unwrap(), mpsc::channel());
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let (mut stream, mut head) = (BufReader::new(stream), String::new());
            while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).unwrap() > 0 {}
            assert!(
                head.starts_with("POST /v1/traces ") && head.contains("application/x-protobuf"),
                "{head}"
            );
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
            let mut body = vec![0; length.parse().unwrap()];
            stream.read_exact(&mut body).unwrap();
            let _the_test_is_over = decoded.send(ExportTraceServiceRequest::decode(&body[..]).unwrap());
            let _the_server_is_off =
                stream.get_mut().write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
        }
    });
    (address, requests)
}

struct Prometheus {
    process: Child,
    address: SocketAddr,
}

impl Prometheus {
    /// With the shipped rules, except that they fire at once.
    fn start(trio: &Trio, targets: &[SocketAddr]) -> Self {
        let rules = fs::read_to_string(shipped("tasuki.rules.yml")).unwrap();
        let rules: Vec<&str> = rules.lines().filter(|line| !line.trim_start().starts_with("for:")).collect();
        trio.file("rules.yml", &rules.join("\n")).unwrap();
        let targets: Vec<String> = targets.iter().map(ToString::to_string).collect();
        let config = format!(
            "global: {{scrape_interval: 2s, evaluation_interval: 1s}}\nrule_files: [rules.yml]\n\
             scrape_configs: [{{job_name: tasuki, static_configs: [{{targets: {targets:?}}}]}}]\n"
        );
        trio.file("prometheus.yml", &config).unwrap();
        let address = SocketAddr::new(trio.subnet.public(200), 19090);
        let process = Command::new("prometheus")
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", "--log.level=error"])
            .arg(format!("--web.listen-address={address}"))
            .current_dir(trio.folder())
            .spawn()
            .unwrap();
        Self { process, address }
    }

    /// The result of an instant query; empty while Prometheus starts.
    fn query(&self, expression: &str) -> Vec<Value> {
        let encoded: String =
            expression.bytes().map(|byte| format!("%{byte:02X}")).collect::<Vec<_>>().concat();
        let answer = get(self.address, &format!("/api/v1/query?query={encoded}")).unwrap_or_default();
        let answer: Value = serde_json::from_str(&answer).unwrap_or_default();
        answer["data"]["result"].as_array().cloned().unwrap_or_default()
    }

    fn await_result(&self, expression: &str) {
        await_true(expression, || Ok(!self.query(expression).is_empty())).unwrap();
    }

    fn await_alert(&self, name: &str, labels: &str) {
        self.await_result(&format!("ALERTS{{alertname=\"{name}\",alertstate=\"firing\",{labels}}}"));
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _it_has_ended = self.process.kill().and_then(|()| self.process.wait());
    }
}

#[test]
fn the_rules_and_the_dashboards_queries_pass_promtool() {
    if !has_prometheus() {
        return;
    }
    promtool(&["check", "rules", "tasuki.rules.yml"], Stdio::null());
    promtool(&["test", "rules", "tasuki.rules.test.yml"], Stdio::null());
    let dashboard = fs::read_to_string(shipped("tasuki.dashboard.json")).unwrap();
    let dashboard: Value = serde_json::from_str(&dashboard.replace("$__rate_interval", "5m")).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let queries = panels.flat_map(|panel| panel["targets"].as_array().unwrap()).enumerate();
    let rules: Vec<String> =
        queries.map(|(n, query)| format!("{{record: q{n}, expr: {}}}", query["expr"])).collect();
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, format!("groups: [{{name: panels, rules: [{}]}}]", rules.join(", "))).unwrap();
    promtool(&["check", "rules", file.path().to_str().unwrap()], Stdio::null());
}

#[test]
fn a_lost_server_and_a_lost_quorum_fire_the_rules_and_the_failover_is_traced() {
    if !has_prometheus() {
        return;
    }
    let (mut trio, (collector, requests)) = (Trio::new().unwrap(), collector());
    let targets = [0, 1, 2].map(|server| SocketAddr::new(trio.subnet.address(server), METRICS_PORT));
    let monitor = format!(
        "[[monitor]]\nname = \"port\"\ntype = \"exec\"\ncommand = \"/bin/true\"\ntarget = \"address\"\n\
         timing = \"while_active\"\ninterval = \"1s\"\ntimeout = \"60s\"\nrecovery = {{ target = \"{GROUP}\" }}\n"
    );
    let config = trio.subnet.config("watched", &monitor);
    trio.found_all(&config).unwrap();
    assert!(TcpStream::connect(targets[0]).is_err(), "off by default");
    let config =
        format!("{config}\n[metrics]\nnetwork = \"public\"\n[traces]\nurl = \"http://{collector}\"\n");
    let file = trio.file("cluster.toml", &config).unwrap();
    succeeded(&trio.servers[0].tasuki(&["config", "push", &file]).unwrap()).unwrap();
    let prometheus = Prometheus::start(&trio, &targets);

    // Waits for real samples of everything that is measured.
    let scrape_until = |server: usize, what: &str, holds: &dyn Fn(&str) -> bool| {
        await_some(what, || Ok(get(targets[server], "/metrics").ok().filter(|text| holds(text)))).unwrap()
    };
    let text = scrape_until(0, "sample of each metric", &|text| {
        let names = ["beat_delay", "stall", "log_sync"].map(|name| format!("tasuki_{name}_seconds_count"));
        names.iter().all(|name| sum(text, name, "") > 0.0) && text.contains("tasuki_clock_offset_seconds{")
    });
    promtool(&["check", "metrics"], fs::File::open(trio.file("scrape", &text).unwrap()).unwrap().into());
    let (declared, manual) =
        (metrics_in(&text), fs::read_to_string(shipped("../../docs/observe/metrics.md")).unwrap());
    assert_eq!(declared, metrics_in(&manual), "the manual lists exactly the metrics");
    let used =
        ["tasuki.rules.yml", "tasuki.dashboard.json"].map(|name| fs::read_to_string(shipped(name)).unwrap());
    for name in metrics_in(&used.concat()) {
        let has_series = text.lines().any(|line| line.starts_with(name));
        let may_be_empty = CONDITIONAL.iter().any(|prefix| name.starts_with(prefix));
        assert!(declared.contains(name) && (has_series || may_be_empty), "{name} is not exported");
    }
    prometheus.await_result("sum(tasuki_losses_survived) == 3 unless on () ALERTS{alertname=~\"TasukiNoQuorum|TasukiServerLost|TasukiGroupDown\"}");
    let check = await_some("performance data", || {
        let line =
            String::from_utf8_lossy(&trio.servers[0].tasuki(&["check", "--nagios"])?.stdout).into_owned();
        Ok(line
            .contains(" | quorate=1;;;0;1 voters_up=3;;;0;3 losses_survived=1;;;0;1 groups_online=1;")
            .then_some(line))
    });
    check.unwrap();

    let owner = await_some("owner", || {
        let text = get(targets[0], "/metrics").unwrap_or_default();
        let owns = |server: &Server| format!("on=\"{}\",state=\"online\"", server.name());
        Ok(trio.servers.iter().position(|server| sum(&text, "tasuki_group_state", &owns(server)) > 0.0))
    });
    let (lost, next, last) = owner.map(|owner| (owner, (owner + 1) % 3, (owner + 2) % 3)).unwrap();
    trio.servers[lost].lose_power();
    trio.servers[lost].stop().unwrap();
    let lost_name = trio.servers[lost].name().to_owned();
    prometheus.await_alert("TasukiServerLost", &format!("member=\"{lost_name}\""));
    prometheus.await_alert("TasukiNoRedundancy", "");
    scrape_until(last, "counted failover", &|text| {
        sum(text, "tasuki_group_moves_total", "server-lost") > 0.0
            && sum(text, "tasuki_group_outage_seconds_sum", "planned=\"false\"") > 0.0
    });
    let exit_code = |args: &[&str]| trio.servers[lost].tasuki(args).unwrap().status.code();
    assert_eq!((exit_code(&["check"]), exit_code(&["check", "--nagios"])), (Some(2), Some(3)));

    let request = await_some("trace", || Ok(requests.try_recv().ok())).unwrap();
    let scopes = request.resource_spans.iter().flat_map(|server| &server.scope_spans);
    let spans: Vec<_> = scopes.flat_map(|scope| &scope.spans).collect();
    let named =
        |name: &str| spans.iter().find(|span| span.name == name).unwrap_or_else(|| panic!("{spans:?}"));
    let (root, mut at) = (named("failover"), named("failover").start_time_unix_nano);
    for phase in ["detect", "place", "start", "health check"].map(named) {
        assert_eq!((&phase.trace_id, &phase.parent_span_id), (&root.trace_id, &root.span_id));
        assert_eq!(std::mem::replace(&mut at, phase.end_time_unix_nano), phase.start_time_unix_nano);
    }
    let from = root.attributes.iter().find(|attribute| attribute.key == "tasuki.from");
    assert_eq!(from.and_then(|from| from.value.clone()?.value), Some(StringValue(lost_name)));

    // If the survivor is not the owner, it must not repeat that the group is online.
    let text = get(targets[last], "/metrics").unwrap();
    let is_owner = format!("on=\"{}\"", trio.servers[last].name());
    let owner = if text.lines().any(|line| line.starts_with("tasuki_group_state") && line.contains(&is_owner))
    {
        last
    } else {
        next
    };
    trio.servers[owner].lose_power();
    trio.servers[owner].stop().unwrap();
    prometheus.await_alert("TasukiNoQuorum", "cluster=\"watched\"");
    prometheus.await_result("max(tasuki_raft_has_leader) == 0");
    prometheus.await_result(&format!("max(tasuki_group_state{{group=\"{GROUP}\",state=\"online\"}}) == 0"));
    prometheus.await_result("absent(ALERTS{alertname=~\"TasukiNoLeader|TasukiGroupDown\"})");
    prometheus.await_alert("TasukiNotScraped", &format!("instance=\"{}\"", targets[owner]));
}
