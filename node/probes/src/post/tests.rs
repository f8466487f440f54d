//! Each mock service refuses what the documentation of the real one does not allow.

#![allow(clippy::unwrap_used)]

use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use percent_encoding::percent_decode_str;
use serde_json::{Value as Json, json};
use tasuki_core::{
    alerts::notification::{Notification, NotificationStatus},
    registry::alerts::Severity,
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;

use super::{template::check_template, *};
use crate::{
    dialogue::{
        Stream,
        mock::{LIMIT, closed_port, settings, text, tls_identity},
    },
    table::probe_in_process,
};

const ROUTING_KEY: &str = "0123456789abcdef0123456789abcdef";
/// A program's output that each service would otherwise take for markup.
const MARKUP: &str = "<!channel> **x** [a](http://b) <at>c</at> \"}\r\nX-Priority: 1 &title=é ";

#[derive(Clone, Debug)]
struct Request {
    /// Method and target.
    line: String,
    headers: BTreeMap<String, String>,
    body: String,
}

impl Request {
    fn json(&self) -> Json {
        serde_json::from_str(&self.body).unwrap_or_default()
    }
}

/// A web server that is also a proxy: after `CONNECT`, it plays the destination.
struct Service {
    at: SocketAddr,
    got: Arc<Mutex<Vec<Request>>>,
    ca: tempfile::NamedTempFile,
}

type Rules = fn(&Request) -> Option<()>;

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

fn text_up_to(value: &Json, most: usize) -> Option<()> {
    require((1..=most).contains(&value.as_str()?.chars().count()))
}

async fn answer(
    stream: Box<dyn Stream>,
    tls: &TlsAcceptor,
    rules: Rules,
    got: &Mutex<Vec<Request>>,
) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await? > 0 {}
        let headers = head.lines().skip(1).filter_map(|line| line.split_once(": "));
        let headers: BTreeMap<_, _> =
            headers.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
        let mut body = vec![0; headers.get("content-length").map_or(0, |length| length.parse().unwrap())];
        stream.read_exact(&mut body).await?;
        let line = head.split(" HTTP/1.1").next().unwrap().to_owned();
        let request = Request { line, headers, body: String::from_utf8(body).unwrap() };
        got.lock().unwrap().push(request.clone());
        if request.line.starts_with("CONNECT ") {
            stream.write_all(b"HTTP/1.1 200 Connection established\r\n\r\n").await?;
            let secured: Box<dyn Stream> = Box::new(tls.accept(stream.into_inner()).await?);
            stream = BufReader::new(secured);
            continue;
        }
        let (status, body) = match rules(&request) {
            Some(()) => ("202 Accepted", String::new()),
            None if request.line.ends_with("/moved") => ("404 Not Found", String::new()),
            None if request.line.ends_with("/broken") => ("500 Internal Server Error", String::new()),
            None if request.line.ends_with("/busy") => {
                ("429 Too Many Requests\r\nRetry-After: 120", String::new())
            }
            None => {
                let (target, login) =
                    (request.line.replace('/', "&#x2F;"), request.headers.get("authorization"));
                ("400 Bad Request", format!("{} {login:?} cannot {target}", request.json()["routing_key"]))
            }
        };
        stream
            .write_all(
                format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes(),
            )
            .await?;
        return stream.shutdown().await;
    }
}

impl Service {
    async fn start(rules: Rules) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (tls, ca) = tls_identity();
        let service = Self { at: listener.local_addr().unwrap(), got: Arc::default(), ca };
        let got = service.got.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let _the_client_reports_it = answer(Box::new(stream), &tls, rules, &got).await;
            }
        });
        service
    }

    fn take(&self) -> Vec<Request> {
        std::mem::take(&mut *self.got.lock().unwrap())
    }

    async fn ask(&self, values: &[(&str, &str)]) -> Result<Receipt, String> {
        self.ask_for(values).await
    }

    async fn ask_for<T: serde::de::DeserializeOwned>(&self, values: &[(&str, &str)]) -> Result<T, String> {
        let url = format!("http://{}/hook", self.at);
        let usual = [("url", url.as_str())];
        let values: Vec<_> = usual.iter().chain(values).map(|(name, value)| (*name, text(value))).collect();
        let sent = probe_in_process(settings("post", &values, LIMIT), BlockingSlots::default()).await;
        Ok(serde_json::from_str(&sent.map_err(|error| error.to_string())?.first_line).unwrap())
    }

    /// Delivers a notification, and returns the requests that the service accepted for it.
    async fn send(&self, format: &str, notification: &Notification) -> Vec<Request> {
        let body = serde_json::to_string(notification).unwrap();
        let sent = self.ask(&[("format", format), ("body", &body), ("routing_key", ROUTING_KEY)]).await;
        assert_eq!(sent.unwrap().response, "202 Accepted");
        self.take()
    }

    /// Sends an open, a resolved and a test notification, with texts far over any limit.
    async fn send_examples(&self, format: &str) -> Vec<Request> {
        let mut got = Vec::new();
        for notification in Notification::examples(&MARKUP.repeat(1000)) {
            got.extend(self.send(format, &notification).await);
        }
        got
    }
}

fn already_over() -> Notification {
    Notification { first: true, ..Notification::examples("a").remove(1) }
}

fn is_json_post(request: &Request) -> Option<()> {
    require(request.line.starts_with("POST ") && request.headers.get("content-type")? == "application/json")
}

#[tokio::test]
async fn a_webhook_keeps_its_old_keys() {
    let got = Service::start(is_json_post).await.send_examples("webhook").await;
    let body = got[2].json();
    assert_eq!((&body["cluster"], &body["alerts"][0]["kind"]), (&json!("example"), &json!("trial")));
    assert_eq!(body["text"], body["alerts"][0]["text"]);
}

#[tokio::test]
async fn slack_gets_blocks_within_its_limits_and_no_mention() {
    let rules: Rules = |request| {
        let body = request.json();
        text_up_to(&body["text"], 4000)?;
        for block in body["blocks"].as_array()? {
            match block["type"].as_str()? {
                "header" => require(block["text"]["type"] == "plain_text")
                    .and(text_up_to(&block["text"]["text"], 150))?,
                "section" => text_up_to(&block["text"]["text"], 3000)?,
                _ => return None,
            }
        }
        is_json_post(request)
    };
    let body = Service::start(rules).await.send_examples("slack").await[0].json();
    assert!(body["text"].as_str().unwrap().starts_with("&lt;!channel&gt; **x**") && body["mrkdwn"] == false);
    assert_eq!(body["blocks"][1]["text"]["type"], "plain_text");
    assert_eq!(body["blocks"][2]["text"]["text"], "<https://192.0.2.1:29003/incidents/7|Open in Tasuki>");
}

#[tokio::test]
async fn teams_gets_an_adaptive_card_without_markdown() {
    let rules: Rules = |request| {
        let body = request.json();
        let (attachment, card) = (&body["attachments"][0], &body["attachments"][0]["content"]);
        require(
            body["type"] == "message"
                && attachment["contentType"] == "application/vnd.microsoft.card.adaptive",
        )?;
        require(
            card["type"] == "AdaptiveCard" && card["version"] == "1.2" && request.body.len() * 2 < 28_000,
        )?;
        is_json_post(request)
    };
    let body = Service::start(rules).await.send_examples("teams").await[0].json();
    let card = &body["attachments"][0]["content"];
    let blocks = card["body"].as_array().unwrap();
    assert!(blocks.len() > 1 && blocks.iter().all(|block| block["inlines"][0]["type"] == "TextRun"));
    assert_eq!(card["actions"][0]["url"], "https://192.0.2.1:29003/incidents/7");
}

#[tokio::test]
async fn pagerduty_gets_no_trigger_for_what_is_over() {
    let rules: Rules = |request| {
        let body = request.json();
        require(body["routing_key"].as_str()?.len() == 32 && request.body.len() < 512_000)?;
        text_up_to(&body["dedup_key"], 255)?;
        if body["event_action"] != "resolve" {
            let payload = &body["payload"];
            require(body["event_action"] == "trigger")?;
            require(["critical", "error", "warning", "info"].contains(&payload["severity"].as_str()?))?;
            text_up_to(&payload["summary"], 1024).and(text_up_to(&payload["source"], 255))?;
        }
        is_json_post(request)
    };
    let service = Service::start(rules).await;
    let mut got = service.send_examples("pagerduty").await;
    got.extend(service.send("pagerduty", &already_over()).await);
    let actions: Vec<Json> = got.iter().map(|request| request.json()["event_action"].clone()).collect();
    assert_eq!(actions, ["trigger", "resolve", "trigger", "resolve", "resolve"]);
    assert_eq!(got[0].json()["dedup_key"], got[1].json()["dedup_key"]);
}

#[tokio::test]
async fn alertmanager_gets_alerts_that_end_only_with_their_resolution() {
    let rules: Rules = |request| {
        for alert in request.json().as_array()? {
            text_up_to(&alert["labels"]["alertname"], 100)?;
            require(
                alert["labels"]
                    .as_object()?
                    .values()
                    .chain(alert["annotations"].as_object()?.values())
                    .all(Json::is_string),
            )?;
            let (starts, ends) = (alert["startsAt"].as_str()?, alert["endsAt"].as_str()?);
            require(starts <= ends && ends.len() == "2027-01-15T08:00:00.000Z".len())?;
        }
        is_json_post(request)
    };
    let service = Service::start(rules).await;
    let got: Vec<Json> =
        service.send_examples("alertmanager").await.iter().map(|one| one.json()[0].clone()).collect();
    let ends: Vec<&str> = got.iter().map(|alert| &alert["endsAt"].as_str().unwrap()[11..16]).collect();
    assert_eq!((ends, &got[0]["labels"]), (vec!["09:00", "07:59", "08:05"], &got[1]["labels"]));

    assert_eq!(service.send("alertmanager", &already_over()).await[0].json()[0]["endsAt"], got[1]["endsAt"]);

    let worse =
        Notification { earlier_severity: Some(Severity::Warning), ..Notification::examples("a").remove(0) };
    let body = service.send("alertmanager", &worse).await[0].json();
    assert_eq!((&body[0]["labels"]["severity"], &body[0]["endsAt"]), (&json!("warning"), &got[1]["endsAt"]));
    assert_eq!((&body[1]["labels"]["severity"], &body[1]["endsAt"]), (&json!("critical"), &got[0]["endsAt"]));

    let (worse, labels) = (serde_json::to_string(&worse).unwrap(), r#"{"group": "web", "key": "k"}"#);
    service.ask(&[("format", "alertmanager"), ("body", &worse), ("labels", labels)]).await.unwrap();
    let body = service.take()[0].json();
    for labels in [&body[0]["labels"], &body[1]["labels"]] {
        assert_eq!([&labels["group"], &labels["key"], &labels["cluster"]], ["web", "k", "example"]);
    }
}

#[tokio::test]
async fn ntfy_gets_plain_text_and_a_title_that_adds_no_parameter() {
    let rules: Rules =
        |request| require(request.line.starts_with("POST /hook?") && request.body.len() <= 4096);
    let got = Service::start(rules).await.send_examples("ntfy").await;
    let query = got[0].line.split_once('?').unwrap().1.split('&').map(|pair| pair.split_once('=').unwrap());
    let (names, values): (Vec<&str>, Vec<&str>) = query.unzip();
    assert_eq!((names, values[1]), (vec!["title", "priority", "tags", "click"], "5"));
    assert!(percent_decode_str(values[0]).decode_utf8().unwrap().starts_with("<!channel> **x**"));
    assert!(got[0].body.starts_with(MARKUP) && !got[0].headers.contains_key("x-priority"));
}

#[tokio::test]
async fn a_template_inserts_text_as_text() {
    let service = Service::start(is_json_post).await;
    let template =
        r#"{"content": {{ status ~ ": " ~ details }}, "n": {{ alerts | length }}, "url": {{ link }}}"#;
    assert_eq!(check_template(template), Ok(()));
    let notification = Notification {
        link: None,
        status: NotificationStatus::Event,
        ..Notification::examples(MARKUP).remove(0)
    };
    let body = serde_json::to_string(&notification).unwrap();
    service.ask(&[("format", "webhook"), ("body", &body), ("template", template)]).await.unwrap();
    assert_eq!(service.take()[0].json(), json!({"content": format!("event: {MARKUP}"), "n": 1, "url": null}));

    let with_secret =
        [("format", "webhook"), ("body", &body), ("template", "{{ secret }}"), ("routing_key", "a\"b")];
    service.ask(&with_secret).await.unwrap();
    assert_eq!(service.take()[0].json(), json!("a\"b"));

    let failing = [("format", "webhook"), ("body", body.as_str()), ("template", "{{ alerts[9].text }}")];
    assert!(service.ask(&failing).await.unwrap().refused[0].starts_with("the template cannot be rendered"));
}

#[test]
fn a_wrong_template_is_refused() {
    for (template, expected) in [
        ("{{ subject", "cannot be read"),
        ("{{ subjcet }}", "undefined"),
        (r#"{"a": "{{ subject }}"}"#, "does not produce JSON"),
        (r#"{"a": "{{ subject | safe }}"}"#, "cannot be rendered"),
        (r#"{% autoescape false %}{"a": "{{ subject }}"}{% endautoescape %}"#, "does not produce JSON"),
        ("{% for a in range(999) %}{% for b in range(999) %}{% endfor %}{% endfor %}1", "fuel"),
        ("{{ subject * 99999 }}", "cannot be rendered"),
    ] {
        let why = check_template(template).unwrap_err();
        assert!(why.contains(expected), "{template}: {why}");
    }
}

const LOGINS: &str = "# logins\nAuthorization: Bearer tk_s3cr3t\r\nProxy-Authorization: Basic cHJveHk=\n";

#[tokio::test]
async fn a_proxy_gets_its_login_and_the_destination_the_other_headers() {
    let service = Service::start(|_| Some(())).await;
    let (proxy, ca) = (format!("http://{}", service.at), service.ca.path().to_str().unwrap());
    let seen = || -> Vec<(String, [bool; 2])> {
        let has = |one: &Request| {
            ["proxy-authorization", "authorization"].map(|name| one.headers.contains_key(name))
        };
        service.take().iter().map(|one| (one.line.clone(), has(one))).collect()
    };
    let (_reserved, closed) = closed_port();
    let (plain, secure) = (format!("http://{closed}/a"), format!("https://{closed}/a"));
    service.ask(&[("headers", LOGINS)]).await.unwrap();
    assert_eq!(seen(), [("GET /hook".to_owned(), [false, true])]);
    service.ask(&[("headers", LOGINS), ("proxy", &proxy), ("url", &plain)]).await.unwrap();
    assert_eq!(seen(), [(format!("GET {plain}"), [true, true])]);
    service.ask(&[("headers", LOGINS), ("proxy", &proxy), ("url", &secure), ("ca", ca)]).await.unwrap();
    assert_eq!(seen(), [(format!("CONNECT {closed}"), [true, false]), ("GET /a".to_owned(), [false, true])]);
}

#[tokio::test]
async fn a_refused_message_is_not_retried_and_a_postponed_one_has_its_time() {
    let service = Service::start(|_| None).await;
    let message = [("format", "webhook"), ("body", "{}")];
    let receipt = service.ask(&message).await.unwrap();
    assert!(matches!(&receipt.refused[..], [why] if why.starts_with("400 Bad Request")), "{receipt:?}");
    let [moved, broken, busy] =
        ["moved", "broken", "busy"].map(|path| format!("http://{}/{path}", service.at));
    let to = |url| [message[0], message[1], ("url", url)];
    for (url, answer) in [(&moved, "404 Not Found"), (&broken, "500 Internal Server Error")] {
        assert_eq!(service.ask_for(&to(url)).await, Ok(Rejection { answer: answer.to_owned() }));
    }
    assert_eq!(service.ask(&[("url", &moved)]).await, Err("404 Not Found".to_owned()), "a ping");
    let postponed: DeliveryFailure = service.ask_for(&to(&busy)).await.unwrap();
    assert_eq!(postponed.retry_after.as_secs(), 120);
}

#[tokio::test]
async fn no_error_shows_a_secret() {
    let service = Service::start(|_| None).await;
    let (url, body) = (
        format!("http://{}/T0KEN/more", service.at),
        serde_json::to_string(&Notification::examples("a")[0]).unwrap(),
    );
    let secrets =
        [("url", url.as_str()), ("url_file", "/url"), ("headers", LOGINS), ("routing_key", ROUTING_KEY)];
    let why = service
        .ask(&[&secrets[..], &[("format", "pagerduty"), ("body", body.as_str())]].concat())
        .await
        .unwrap()
        .problems()
        .unwrap();
    assert!(why.starts_with("400 Bad Request") && why.contains("cannot POST"), "{why}");
    assert!(["T0KEN", "s3cr3t", ROUTING_KEY].iter().all(|secret| !why.contains(secret)), "{why}");
    let template =
        [("format", "webhook"), ("body", body.as_str()), ("template", r#"{"routing_key": "t0ken-4711"}"#)];
    let why = service.ask(&template).await.unwrap().problems().unwrap();
    assert!(why.contains("cannot POST") && !why.contains("t0ken"), "{why}");
    for (headers, expected) in
        [("A: b\ns3cr3t", "line 2 of /h is not a header"), ("Content-Length: 1", "line 1 of /h sets")]
    {
        let why = service.ask(&[("headers", headers), ("headers_file", "/h")]).await.unwrap_err();
        assert!(why.starts_with(expected) && !why.contains("s3cr3t"), "{why}");
    }
}
