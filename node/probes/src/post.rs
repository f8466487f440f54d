//! `post`: sends an alert to a webhook. It runs like a probe, but is not a monitor type.

use tasuki_core::{config::Value, monitor::ProbeRequest};

use crate::{http, rights::Rights, table::ProbeType};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "post",
    doc: "a web server accepts a POST request",
    keys: &[],
    check: |_| Ok(()),
    rights: Rights::Few,
    run: |order, places| Box::pin(http::run_probe(with_url(order), places)),
};

/// A secret URL is read from a file, and so arrives as `password`.
fn with_url(mut request: ProbeRequest) -> ProbeRequest {
    if let Some(url @ Value::String(_)) = request.what.values.remove("password") {
        request.what.values.insert("url".to_owned(), url);
    }
    request
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use crate::{
        dialogue::mock::{LIMIT, serve, settings, text},
        slots::BlockingSlots,
        table::probe_in_process,
    };

    #[tokio::test]
    async fn a_post_arrives_and_a_refusal_is_reported() {
        for (answer, taken) in
            [("HTTP/1.1 204 No Content\r\n\r\n", true), ("HTTP/1.1 404 Not Found\r\n\r\n", false)]
        {
            let server = serve("", move |_| answer).await;
            let url = text(&format!("http://{}/alerts?to=me", server.at));
            let own = [("password", url), ("body", text(r#"{"text":"lost"}"#)), ("status", text("200-299"))];
            let sent = probe_in_process(settings("post", &own, LIMIT), BlockingSlots::default()).await;
            assert_eq!(sent.is_ok(), taken, "{sent:?}");
            let received = String::from_utf8(server.received()).unwrap();
            assert!(received.starts_with("POST /alerts?to=me HTTP/1.1\r\n"), "{received}");
            assert!(
                received.contains("application/json") && received.ends_with(r#"{"text":"lost"}"#),
                "{received}"
            );
        }
    }
}
