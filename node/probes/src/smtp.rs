//! The `smtp` probe: checks that a mail server accepts commands.

use crate::{
    dialogue::{self, Ports, Server},
    rights::Rights,
    table::ProbeType,
};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "smtp",
    doc: "a mail server sends its greeting and answers `NOOP`; nothing is sent",
    keys: &dialogue::keys("Its port; by default 25, or 465 with `tls`."),
    check: |given| Server::of(given, PORTS).map(drop),
    rights: Rights::UNPRIVILEGED,
    run: |order, places| {
        let well = |line: &str| line.starts_with("250");
        Box::pin(
            async move { dialogue::run_dialogue(&order, &places, PORTS, |talk| talk.check_noop(well)).await },
        )
    },
};

const PORTS: Ports = (25, 465);

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use crate::dialogue::mock::{self, LIMIT, seen, serve};

    #[tokio::test]
    async fn a_mail_server_is_asked_and_left_as_it_wants() {
        let well = serve("220-mail.example\r\n220 ready\r\n", |asked| match asked {
            b"NOOP\r\n" => "250 2.0.0 Ok\r\n",
            b"QUIT\r\n" => "221 2.0.0 Bye\r\n",
            _ => "500 what?\r\n",
        })
        .await;
        assert_eq!(seen("smtp", well.at, &[], LIMIT).await, Ok(()));
        well.expect_received("NOOP\r\nQUIT\r\n").await;
    }

    #[tokio::test]
    async fn a_refusal_is_told_in_its_own_words() {
        let full = serve("421-4.3.2 mail.example\r\n421 4.3.2 All \"ports\" are busy\r\n", |_| "").await;
        let why = seen("smtp", full.at, &[], LIMIT).await.unwrap_err();
        let quoted = r#""421-4.3.2 mail.example 421 4.3.2 All \"ports\" are busy""#;
        assert_eq!(why, format!("the greeting of {}: {quoted}", full.at));
        let ends = serve("220 ready\r\n", |_| "421 4.3.0 Out of disk\r\n").await;
        let why = seen("smtp", ends.at, &[], LIMIT).await.unwrap_err();
        assert_eq!(why, format!("the response from {} to NOOP: \"421 4.3.0 Out of disk\"", ends.at));
    }

    #[tokio::test]
    async fn who_is_absent_silent_or_endless_is_told() {
        mock::sick("smtp", &[]).await;
    }
}
