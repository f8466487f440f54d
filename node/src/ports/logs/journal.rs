//! Reads the last entries of a systemd unit's journal.

use serde::Deserialize as _;
use serde_json::Value;
use tasuki_core::time::WallTime;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, BufReader};

use super::start;

/// More text than fits into one answer.
const MAX_BYTES: usize = 4 << 20;

/// At most `most` lines, none before `since`, oldest first.
pub(super) async fn last_lines(
    unit: &str,
    most: usize,
    since: WallTime,
) -> Result<Vec<(WallTime, String)>, String> {
    // Versions of journalctl differ in what `--lines` means together with `--since`. So it prints the newest entry first,
    // and is ended when enough has been read.
    let unit = format!("--unit={unit}");
    let command =
        ["journalctl", "--quiet", "--all", "--reverse", "--output=json", "--output-fields=MESSAGE", &unit];
    let (_ended_on_drop, output) =
        start(&command).map_err(|error| format!("journalctl cannot be run: {error}"))?;
    read_newest(BufReader::new(output), most, since).await
}

async fn read_newest(
    entries: impl AsyncBufRead + Unpin,
    most: usize,
    since: WallTime,
) -> Result<Vec<(WallTime, String)>, String> {
    let (mut entries, mut lines, mut bytes, mut complaint) = (entries.lines(), Vec::new(), 0, None);
    while lines.len() < most && bytes < MAX_BYTES {
        let Some(entry) = entries.next_line().await.map_err(|error| error.to_string())? else { break };
        match parse(&entry) {
            Some((at, _)) if at < since => break,
            Some((at, message)) => {
                bytes += message.len() + size_of::<(WallTime, String)>();
                lines.extend(message.lines().rev().map(|line| (at, line.to_owned())));
            }
            // It warns of a damaged file, and goes on.
            None => complaint = Some(format!("journalctl: {entry}")),
        }
    }
    lines.truncate(most);
    lines.reverse();
    complaint.filter(|_| lines.is_empty()).map_or(Ok(lines), Err)
}

/// An entry's time and message. A message that is not printable UTF-8 is an array of bytes.
fn parse(entry: &str) -> Option<(WallTime, String)> {
    let entry: Value = serde_json::from_str(entry).ok()?;
    let microseconds: u64 = entry["__REALTIME_TIMESTAMP"].as_str()?.parse().ok()?;
    let message = match &entry["MESSAGE"] {
        Value::String(text) => text.clone(),
        other => String::from_utf8_lossy(&Vec::<u8>::deserialize(other).unwrap_or_default()).into_owned(),
    };
    Some((WallTime(microseconds / 1000), message))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEWEST_FIRST: &str = r#"{"__REALTIME_TIMESTAMP":"3000999","MESSAGE":"ERROR\nDETAIL"}
Journal file system@1.journal~ is truncated, ignoring file.
{"__REALTIME_TIMESTAMP":"2000000","MESSAGE":[97,255,27]}
{"__REALTIME_TIMESTAMP":"1000000","MESSAGE":"ready"}
"#;

    #[tokio::test]
    async fn the_newest_lines_are_returned_oldest_first() {
        let all = [(1000, "ready"), (2000, "a\u{fffd}\u{1b}"), (3000, "ERROR"), (3000, "DETAIL")];
        let all = all.map(|(at, text)| (WallTime(at), text.to_owned()));
        for (most, since, first) in [(100, 0, 0), (100, 2000, 1), (3, 0, 1), (1, 0, 3), (100, 3001, 4)] {
            let read = read_newest(NEWEST_FIRST.as_bytes(), most, WallTime(since)).await;
            assert_eq!(read.as_deref(), Ok(&all[first..]), "{most} since {since}");
        }
    }

    #[tokio::test]
    async fn a_complaint_without_entries_is_an_error() {
        let read = read_newest(&b"No journal files were opened\n"[..], 10, WallTime(0)).await;
        assert_eq!(read, Err("journalctl: No journal files were opened".to_owned()));
    }
}
