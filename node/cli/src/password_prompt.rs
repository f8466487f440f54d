//! Reads a password without echo.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _};

use nix::sys::termios::{LocalFlags, SetArg, Termios, tcgetattr, tcsetattr};
use tasuki_app::AppError;

use super::output::Output;

/// Maximum length of a piped password, in bytes.
const MAX_PASSWORD_BYTES: u64 = 4096;

/// Disables terminal echo until it is dropped.
struct NoEchoGuard(Termios);

impl NoEchoGuard {
    fn begin() -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut quiet = before.clone();
        // Read keys raw, including Ctrl+C, so that the terminal is restored after a cancellation.
        quiet.local_flags.remove(LocalFlags::ECHO | LocalFlags::ICANON | LocalFlags::ISIG);
        tcsetattr(io::stdin(), SetArg::TCSAFLUSH, &quiet)?;
        Ok(Self(before))
    }
}

impl Drop for NoEchoGuard {
    fn drop(&mut self) {
        // The terminal may be gone.
        let _ = tcsetattr(io::stdin(), SetArg::TCSAFLUSH, &self.0);
    }
}

/// Reads a secret: twice on a terminal, otherwise from the first line of standard input.
///
/// # Errors
/// When the two entries differ, or the input cannot be read.
pub(super) fn read_secret(out: &Output, what: &str) -> Result<String, AppError> {
    let unreadable = |error: io::Error| AppError::Failed(format!("the password cannot be read: {error}"));
    if !io::stdin().is_terminal() {
        let mut line = String::new();
        io::stdin().lock().take(MAX_PASSWORD_BYTES).read_line(&mut line).map_err(unreadable)?;
        return Ok(line.trim_end_matches(['\n', '\r']).to_owned());
    }
    let ask = |question: &str| -> Result<String, AppError> {
        out.say(question);
        let _quiet = NoEchoGuard::begin().map_err(unreadable)?;
        let keys = io::stdin().lock().bytes().map_while(Result::ok);
        edit_line(keys).ok_or_else(|| AppError::Invalid("cancelled: nothing has changed".to_owned()))
    };
    let first = ask(&format!("{what} (input is hidden):"))?;
    if ask("Repeat the password:")? != first {
        return Err(AppError::Invalid("the passwords do not match: nothing has changed".to_owned()));
    }
    Ok(first)
}

/// Applies line editing to raw keys; `None` if the user cancels.
fn edit_line(keys: impl Iterator<Item = u8>) -> Option<String> {
    let mut line = Vec::new();
    for key in keys {
        match key {
            b'\n' | b'\r' => return String::from_utf8(line).ok(),
            // Ctrl+C, Ctrl+D, Ctrl+\
            0x03 | 0x04 | 0x1c => return None,
            0x15 => line.clear(),
            0x08 | 0x7f => {
                // Erase a whole UTF-8 character.
                while line.pop().is_some_and(|byte| byte & 0xc0 == 0x80) {}
            }
            key => line.push(key),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_make_a_line() {
        let typed = |keys: &str| edit_line(keys.bytes());
        assert_eq!(typed("secret\nmore").as_deref(), Some("secret"));
        assert_eq!(typed("sé\u{7f}ecx\u{8}ret\r").as_deref(), Some("secret"));
        assert_eq!(typed("wrong\u{15}secret\n").as_deref(), Some("secret"));
        for given_up in ["secret", "secret\u{3}\n", "\u{4}"] {
            assert_eq!(typed(given_up), None, "{given_up:?}");
        }
    }
}
