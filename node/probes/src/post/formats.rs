//! The request formats of chat and paging services. Texts go only into fields that a service shows as they
//! are, and are cut to its limits, because it would refuse the whole request.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use tasuki_core::{
    alerts::notification::{Notification, NotificationStatus as Status},
    config::{HttpFormat, TypedConfig},
    internal::delivery::labels::Labels,
    registry::alerts::Severity,
    time::WallTime,
};

/// Alertmanager resolves an active alert that is not sent again within this time, in milliseconds. It is long,
/// because nothing is sent again while the cluster has no leader.
const ACTIVE_ALERT_LIFETIME: u64 = 3_600_000;
/// How long an alert fires that reports a single event. Alertmanager passes on only what has fired.
const PAST_ALERT_LIFETIME: u64 = 300_000;
/// How far a resolution is backdated, in milliseconds. Alertmanager ignores one that is ahead of its own clock.
const CLOCK_ALLOWANCE: u64 = 10_000;

/// The variable parts of one `POST` request.
#[derive(Debug)]
pub(super) struct Payload {
    /// Appended to the URL's query.
    pub(super) query: String,
    pub(super) content_type: &'static str,
    pub(super) body: String,
}

impl Payload {
    pub(super) fn json(body: String) -> Self {
        Self { query: String::new(), content_type: "application/json", body }
    }
}

/// The requests that deliver a notification, which is given as JSON. `given` has the values that only one format needs.
pub(super) fn payloads(
    format: HttpFormat,
    json: &str,
    given: &TypedConfig,
) -> serde_json::Result<Vec<Payload>> {
    let read = || serde_json::from_str::<Notification>(json);
    let bodies = match format {
        HttpFormat::Webhook => return Ok(vec![Payload::json(json.to_owned())]),
        HttpFormat::Ntfy => return Ok(vec![ntfy(&read()?)]),
        HttpFormat::Slack => vec![slack(&read()?)],
        HttpFormat::Teams => vec![teams(&read()?)],
        HttpFormat::Pagerduty => pagerduty(&read()?, given.text("routing_key").trim()),
        HttpFormat::Alertmanager => {
            let labels = serde_json::from_str(given.text("labels")).unwrap_or_default();
            vec![alertmanager(&read()?, &labels)]
        }
    };
    Ok(bodies.iter().map(|body| Payload::json(body.to_string())).collect())
}

/// Cuts a text to at most `bytes`, so that it is also within a limit in characters.
fn cut(text: &str, bytes: usize) -> String {
    if text.len() <= bytes {
        return text.to_owned();
    }
    let end = (0..=bytes - '…'.len_utf8()).rev().find(|end| text.is_char_boundary(*end)).unwrap_or(0);
    format!("{}…", &text[..end])
}

/// An incoming webhook with Block Kit. `text` appears in push notifications, and is the only part in which
/// `<!channel>` would be a mention.
fn slack(notification: &Notification) -> Value {
    let escape = |text: &str| text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    let plain = |text: &str, bytes| json!({"type": "plain_text", "text": cut(text, bytes), "emoji": false});
    let mut blocks = vec![
        json!({"type": "header", "text": plain(&notification.subject, 150)}),
        json!({"type": "section", "text": plain(&notification.details, 3000)}),
    ];
    blocks.extend(notification.link.iter().map(|link| {
        let text = format!("<{}|Open in Tasuki>", escape(link));
        json!({"type": "section", "text": {"type": "mrkdwn", "text": text, "verbatim": true}})
    }));
    json!({"text": escape(&cut(&notification.subject, 500)), "mrkdwn": false, "blocks": blocks})
}

/// An Adaptive Card for a Workflows webhook, whose limit is 28 KB. Unlike a text block, a text run has no
/// Markdown.
fn teams(notification: &Notification) -> Value {
    let color = match (notification.status, notification.severity) {
        (Status::Resolved, _) => "Good",
        (_, Severity::Error) => "Attention",
        (_, Severity::Warning) => "Warning",
        (_, Severity::Info) => "Default",
    };
    let block = |run: Value| json!({"type": "RichTextBlock", "inlines": [run]});
    let subject = cut(&notification.subject, 500);
    let mut body =
        vec![block(json!({"type": "TextRun", "text": subject, "weight": "Bolder", "color": color}))];
    let details = cut(&notification.details, 4000);
    let lines = details.lines().filter(|line| !line.is_empty()).take(60);
    body.extend(lines.map(|line| block(json!({"type": "TextRun", "text": line}))));
    let open = |link: &String| json!({"type": "Action.OpenUrl", "title": "Open in Tasuki", "url": link});
    let card = json!({
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.2",
        "body": body,
        "actions": Vec::from_iter(notification.link.iter().map(open)),
    });
    let attachment = json!({"contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": null, "content": card});
    json!({"type": "message", "attachments": [attachment]})
}

/// Events API v2. It ignores the resolution of an unknown key, so an incident that is already over pages no one.
fn pagerduty(notification: &Notification, routing_key: &str) -> Vec<Value> {
    let key = cut(&notification.key, 255);
    let is_over = matches!(notification.status, Status::Resolved | Status::Test);
    let link = |link: &String| json!({"href": link, "text": "Open in Tasuki"});
    let trigger = json!({
        "routing_key": routing_key,
        "event_action": "trigger",
        "dedup_key": key,
        "client": "Tasuki",
        "links": Vec::from_iter(notification.link.iter().map(link)),
        "payload": {
            "summary": cut(&notification.subject, 1024),
            "source": notification.cluster,
            "severity": notification.severity.word(),
            "timestamp": notification.since.to_string(),
            "custom_details": {"details": cut(&notification.details, 16_000)},
        },
    });
    let resolve = json!({"routing_key": routing_key, "event_action": "resolve", "dedup_key": key});
    (notification.status != Status::Resolved)
        .then_some(trigger)
        .into_iter()
        .chain(is_over.then_some(resolve))
        .collect()
}

/// API v2. The labels identify an alert, so a change of severity ends one alert and starts another.
fn alertmanager(notification: &Notification, labels: &Labels) -> Value {
    let now = notification.at;
    let alert = |severity: Severity, ends: WallTime| {
        let mut alert = json!({
            "labels": {
                "alertname": "TasukiNotification",
                "cluster": notification.cluster,
                "key": notification.key,
                "severity": if severity == Severity::Error { "critical" } else { severity.word() },
            },
            "annotations": {"summary": notification.subject, "description": notification.details},
            "startsAt": notification.since.min(now).min(ends).to_string(),
            "endsAt": ends.to_string(),
        });
        for (name, value) in labels {
            alert["labels"][name] = json!(value);
        }
        if let Some(link) = &notification.link {
            alert["generatorURL"] = json!(link);
        }
        alert
    };
    let past = WallTime(now.0.saturating_sub(CLOCK_ALLOWANCE));
    let ends = match notification.status {
        Status::Open | Status::Reminder => WallTime(now.0 + ACTIVE_ALERT_LIFETIME),
        Status::Resolved => past,
        Status::Event | Status::Test => WallTime(now.0 + PAST_ALERT_LIFETIME),
    };
    let superseded = notification.earlier_severity.map(|severity| alert(severity, past));
    superseded.into_iter().chain([alert(notification.severity, ends)]).collect()
}

/// A message to a topic's URL. A body over 4096 bytes would become an attachment.
fn ntfy(notification: &Notification) -> Payload {
    let (priority, tag) = match (notification.status, notification.severity) {
        (Status::Resolved, _) => (3, "white_check_mark"),
        (_, Severity::Error) => (5, "rotating_light"),
        (_, Severity::Warning) => (4, "warning"),
        (_, Severity::Info) => (3, "information_source"),
    };
    let encode = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    let click =
        notification.link.as_deref().map_or_else(String::new, |link| format!("&click={}", encode(link)));
    Payload {
        query: format!(
            "title={}&priority={priority}&tags={tag}{click}",
            encode(&cut(&notification.subject, 250))
        ),
        content_type: "text/plain; charset=utf-8",
        body: cut(&notification.details, 4000),
    }
}
