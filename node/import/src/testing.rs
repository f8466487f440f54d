//! Runs imports on texts, for the tests of all sources.

use tasuki_core::config::ClusterConfig;

use crate::{Answers, ImportError, Imported, Source};

/// `files` are names with their texts, and `flags` those of `tasuki import`.
pub(crate) fn import(files: &[(&str, &str)], flags: &str) -> Result<Imported, ImportError> {
    let sources: Vec<Source> = files.iter().map(|(name, text)| Source::from_text(name, text)).collect();
    crate::import(&sources, &answers(flags))
}

pub(crate) fn answers(flags: &str) -> Answers {
    let mut answers = Answers::default();
    let mut words = flags.split_whitespace().map(str::to_owned);
    while let Some(flag) = words.next() {
        let value = words.next().expect("a flag has a value");
        match flag.as_str() {
            "--name" => answers.name = Some(value),
            "--network" => answers.networks.push(value),
            "--server" => *answers.values.entry(Answers::SERVERS.into()).or_default() += &format!(" {value}"),
            "--witness" | "--voting-file" => _ = answers.values.insert(Answers::TIE_BREAK.into(), value),
            "--set" => {
                let (key, value) = value.split_once('=').expect("KEY=VALUE");
                answers.values.insert(key.into(), value.into());
            }
            _ => panic!("unknown flag {flag}"),
        }
    }
    answers
}

impl Imported {
    pub(crate) fn config(&self) -> ClusterConfig {
        match tasuki_config::parse(&self.text, "imported.toml") {
            Ok(loaded) => loaded.config,
            Err(errors) => panic!("{errors}\n{}", self.text),
        }
    }
}
