//! The `pop3` probe: checks that a POP3 server accepts commands.

use tasuki_core::monitor::ProbeError;

use crate::{
    dialogue::{self, Dialogue, Ports, ReplySyntax, Server},
    rights::Rights,
    table::ProbeType,
};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "pop3",
    doc: "a POP3 server sends its greeting and answers `QUIT`, without a login",
    keys: &dialogue::keys("Its port; by default 110, or 995 with `tls`."),
    check: |given| Server::of(given, PORTS).map(drop),
    rights: Rights::UNPRIVILEGED,
    run: |order, places| {
        Box::pin(async move { dialogue::run_dialogue(&order, &places, PORTS, converse).await })
    },
};

const PORTS: Ports = (110, 995);

const STATUS_LINE: ReplySyntax = ReplySyntax {
    tag: "",
    is_complete: |_, _| true,
    is_success: |line| line.starts_with("+OK"),
    is_refusal: |line| line.starts_with("-ERR"),
};

/// Sends `QUIT`, because `NOOP` needs a login.
async fn converse(dialogue: Dialogue) -> Result<(), ProbeError> {
    let mut dialogue = dialogue.start_tls().await?;
    dialogue.read_greeting(STATUS_LINE).await?;
    dialogue.check_command("QUIT", STATUS_LINE).await
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use crate::dialogue::mock::{self, LIMIT, seen, serve};

    #[tokio::test]
    async fn what_is_not_well_is_told_in_its_own_words() {
        let well = serve("+OK ready\r\n", |_| "+OK Logging out\r\n").await;
        assert_eq!(seen("pop3", well.at, &[], LIMIT).await, Ok(()));
        well.expect_received("QUIT\r\n").await;
        let closed = serve("-ERR [SYS/TEMP] in maintenance\r\n", |_| "").await;
        let why = seen("pop3", closed.at, &[], LIMIT).await.unwrap_err();
        assert_eq!(why, format!("the greeting of {}: \"-ERR [SYS/TEMP] in maintenance\"", closed.at));
    }

    #[tokio::test]
    async fn who_is_absent_silent_or_endless_is_told() {
        mock::sick("pop3", &[]).await;
    }
}
