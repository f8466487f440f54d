//! The `imap4` probe: checks that an IMAP server accepts commands.

use tasuki_core::monitor::ProbeError;

use crate::{
    dialogue::{self, Dialogue, Ports, ReplySyntax, Server},
    rights::Rights,
    table::ProbeType,
};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "imap4",
    doc: "an IMAP server sends its greeting and answers `NOOP`, without a login",
    keys: &dialogue::keys("Its port; by default 143, or 993 with `tls`."),
    check: |given| Server::of(given, PORTS).map(drop),
    rights: Rights::UNPRIVILEGED,
    run: |order, places| {
        Box::pin(async move { dialogue::run_dialogue(&order, &places, PORTS, converse).await })
    },
};

const PORTS: Ports = (143, 993);

const GREETING: ReplySyntax = ReplySyntax {
    tag: "",
    is_complete: |_, _| true,
    is_success: |line| ["* OK", "* PREAUTH"].iter().any(|word| line.starts_with(word)),
    is_refusal: |line| line.starts_with("* BYE"),
};

/// Untagged lines are skipped, except `BYE`. A continuation request (`+`) ends the reply.
const TAGGED_REPLY: ReplySyntax = ReplySyntax {
    tag: "a ",
    is_complete: |_, last| !last.starts_with("* ") || last.starts_with("* BYE"),
    is_success: |line| line.starts_with("a OK"),
    is_refusal: |line| line.starts_with("a NO"),
};

async fn converse(dialogue: Dialogue) -> Result<(), ProbeError> {
    let mut dialogue = dialogue.start_tls().await?;
    dialogue.read_greeting(GREETING).await?;
    dialogue.check_command("NOOP", TAGGED_REPLY).await?;
    dialogue.quit("b LOGOUT\r\n");
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use crate::dialogue::mock::{self, LIMIT, seen, serve};

    #[tokio::test]
    async fn a_server_may_have_news_before_its_answer() {
        let well = serve("* OK [CAPABILITY IMAP4rev1] ready\r\n", |asked| match asked {
            b"a NOOP\r\n" => "* 22 EXPUNGE\r\na OK NOOP completed\r\n",
            _ => "* BYE Logging out\r\nb OK LOGOUT completed\r\n",
        })
        .await;
        assert_eq!(seen("imap4", well.at, &[], LIMIT).await, Ok(()));
        well.expect_received("a NOOP\r\nb LOGOUT\r\n").await;
    }

    #[tokio::test]
    async fn what_is_not_well_is_told_in_its_own_words() {
        let full = serve("* BYE Too many connections\r\n", |_| "").await;
        let why = seen("imap4", full.at, &[], LIMIT).await.unwrap_err();
        assert_eq!(why, format!("the greeting of {}: \"* BYE Too many connections\"", full.at));
        let ends = serve("* OK ready\r\n", |_| "* BYE Server is going down\r\n").await;
        let why = seen("imap4", ends.at, &[], LIMIT).await.unwrap_err();
        assert_eq!(why, format!("the response from {} to NOOP: \"* BYE Server is going down\"", ends.at));
    }

    #[tokio::test]
    async fn who_is_absent_silent_or_endless_is_told() {
        mock::sick("imap4", &[]).await;
    }
}
