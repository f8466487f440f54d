//! The `ftp` probe: checks that an FTP server accepts commands.

use crate::{
    dialogue::{self, Ports, Server},
    rights::Rights,
    table::ProbeType,
};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "ftp",
    doc: "an FTP server sends its greeting and answers `NOOP`, without a login",
    keys: &dialogue::keys("Its port; by default 21, or 990 with `tls`."),
    check: |given| Server::of(given, PORTS).map(drop),
    rights: Rights::UNPRIVILEGED,
    run: |order, places| {
        // 530: the server requires a login first.
        let well = |line: &str| line.starts_with('2') || line.starts_with("530");
        Box::pin(
            async move { dialogue::run_dialogue(&order, &places, PORTS, |talk| talk.check_noop(well)).await },
        )
    },
};

const PORTS: Ports = (21, 990);

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use crate::dialogue::mock::{self, LIMIT, seen, serve};

    #[tokio::test]
    async fn a_file_server_may_want_a_log_in_first() {
        for noop in ["200 Zzz...\r\n", "530 Please login with USER and PASS.\r\n"] {
            // The inner lines of a multi-line reply need no code.
            let greeting = "220-Welcome to\r\n  221 files\r\n220-of all\r\n220 kinds\r\n";
            let well = serve(greeting, move |asked| match asked {
                b"NOOP\r\n" => noop,
                _ => "221 Goodbye.\r\n",
            })
            .await;
            assert_eq!(seen("ftp", well.at, &[], LIMIT).await, Ok(()));
            well.expect_received("NOOP\r\nQUIT\r\n").await;
        }
    }

    #[tokio::test]
    async fn a_refusal_is_told_in_its_own_words() {
        let full = serve("421 There are too many connected users\r\n", |_| "").await;
        let why = seen("ftp", full.at, &[], LIMIT).await.unwrap_err();
        assert_eq!(why, format!("the greeting of {}: \"421 There are too many connected users\"", full.at));
    }

    #[tokio::test]
    async fn who_is_absent_silent_or_endless_is_told() {
        mock::sick("ftp", &[]).await;
    }
}
