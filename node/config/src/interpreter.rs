//! Checks that the interpreter in a script's `#!` line exists.

use std::{fs::File, io::Read as _, path::Path};

/// The kernel reads no more bytes than this.
const MAX_SHEBANG_BYTES: u64 = 256;

/// Why a program cannot be run, with what to do.
pub(crate) struct ProgramError {
    pub(crate) found: String,
    pub(crate) remedy: String,
}

/// Checks the first line of an executable file. `finds` tells whether a program is in `PATH`.
pub(crate) fn check(script: &Path, finds: impl Fn(&str) -> bool) -> Result<(), ProgramError> {
    let mut begin = Vec::new();
    // An unreadable executable is a binary, or another user's script.
    let read = File::open(script).and_then(|file| file.take(MAX_SHEBANG_BYTES).read_to_end(&mut begin));
    if read.is_err() {
        return Ok(());
    }
    let shown = script.display();
    let wrong = |found: String, remedy: String| Err(ProgramError { found, remedy });
    if begin.starts_with(&[0xff, 0xfe]) || begin.starts_with(&[0xfe, 0xff]) {
        return wrong(
            format!("{shown} is encoded as UTF-16, which shells cannot read"),
            format!("save {shown} as UTF-8"),
        );
    }
    if begin.starts_with(b"\xef\xbb\xbf#!") {
        let found = format!("{shown} begins with a byte order mark instead of `#!`");
        return wrong(found, format!("save {shown} as UTF-8 without a byte order mark"));
    }
    let Some(line) = begin.strip_prefix(b"#!").and_then(|rest| rest.split(|byte| *byte == b'\n').next())
    else {
        return Ok(());
    };
    let line = String::from_utf8_lossy(line);
    if line.ends_with('\r') {
        let found = format!("{shown} has Windows line endings, which corrupt the name of its interpreter");
        return wrong(found, format!("sed -i 's/\\r$//' {shown}"));
    }
    let mut words = line.split_whitespace();
    let program = words.next().unwrap_or_default();
    if program.is_empty() {
        return Ok(());
    }
    let remedy = format!("install it, or correct the first line of {shown}");
    if !Path::new(program).exists() {
        return wrong(format!("{shown} needs the interpreter {program}, which is not installed"), remedy);
    }
    let through_env = words.next().filter(|word| program.ends_with("/env") && !word.starts_with('-'));
    match through_env.filter(|word| !word.contains(['=', '/']) && !finds(word)) {
        Some(word) => wrong(format!("{shown} needs the interpreter {word}, which is not in PATH"), remedy),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::fs;

    use super::*;

    fn error_for(content: &[u8]) -> String {
        let dir = tempfile::tempdir().unwrap();
        let script = dir.path().join("x.sh");
        fs::write(&script, content).unwrap();
        check(&script, |name| name == "python3").err().map(|wrong| wrong.found).unwrap_or_default()
    }

    #[test]
    fn programs_that_the_kernel_can_start_are_accepted() {
        let fine: [&[u8]; 7] = [
            b"#!/bin/sh\nexit 0\r\n",
            b"#! /bin/sh -e\n",
            b"#!/usr/bin/env python3\n",
            b"#!/usr/bin/env -S ruby -w\n",
            b"#!/usr/bin/env A=1 ruby\n",
            b"\x7fELF\x02",
            b"",
        ];
        for content in fine {
            assert_eq!(error_for(content), "", "{}", String::from_utf8_lossy(content));
        }
    }

    #[test]
    fn programs_that_the_kernel_cannot_start_are_named() {
        let wrong: [(&[u8], &str); 5] = [
            (b"#!/bin/sh\r\nexit 0\r\n", "has Windows line endings"),
            (
                b"#!/opt/none/bin/perl -w\n",
                "needs the interpreter /opt/none/bin/perl, which is not installed",
            ),
            (b"#!/usr/bin/env ruby\n", "needs the interpreter ruby, which is not in PATH"),
            (b"\xff\xfe#\0!\0", "is encoded as UTF-16"),
            (b"\xef\xbb\xbf#!/bin/sh\n", "begins with a byte order mark"),
        ];
        for (content, part) in wrong {
            assert!(
                error_for(content).contains(part),
                "{}: {}",
                String::from_utf8_lossy(content),
                error_for(content)
            );
        }
    }
}
