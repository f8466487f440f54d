//! `tasuki import`: converts the configuration of another cluster manager. It needs no node.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use clap::Args;
use tasuki_app::{AppError, error::Exit};
use tasuki_import::{Answers, ImportError, Source, import_any as import};

use super::{Context, args::parse_attribute, output::exactly};

type Imported = tasuki_import::Imported<&'static str>;

const AFTER_HELP: &str = "\
The top of the result lists the open questions and everything that has no equivalent. The exit code
is 1 if the result is written but incomplete.

Examples:
  tasuki import /etc/keepalived/keepalived.conf -o cluster.toml
  tasuki import cib.xml r0.res --server kiki=10.1.0.85 --server lala=10.1.0.86";

/// `tasuki import …`
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub struct ImportArgs {
    /// A keepalived.conf, a clp.conf, a Pacemaker CIB and DRBD .res files, or each member's patroni.yml
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Write the result to this new file (default: standard output)
    #[arg(long, short = 'o', value_name = "FILE")]
    output: Option<PathBuf>,
    /// Overwrite the output file if it exists
    #[arg(long, requires = "output")]
    force: bool,
    /// The cluster's name (default: that in the source, or "imported")
    #[arg(long, value_name = "CLUSTER")]
    name: Option<String>,
    /// A server and its addresses, separated by commas; once for each server
    #[arg(long, value_name = "NAME=ADDRESS")]
    server: Vec<String>,
    /// A subnet of the servers, like 10.1.0.0/16, if the source has no prefix length
    #[arg(long, value_name = "SUBNET")]
    network: Vec<String>,
    /// Use this witness as the tie-break of two servers
    #[arg(long, value_name = "ADDRESS:PORT")]
    witness: Option<String>,
    /// Use this file on shared storage as the tie-break of two servers
    #[arg(long, value_name = "PATH", conflicts_with = "witness")]
    voting_file: Option<String>,
    /// Answer another open question
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_attribute)]
    set: Vec<(String, String)>,
    /// Leave open questions in the result, instead of asking them on a terminal
    #[arg(long)]
    no_prompt: bool,
}

impl ImportArgs {
    fn answers(&self) -> Answers {
        let mut answers = Answers::default();
        answers.name.clone_from(&self.name);
        answers.networks.clone_from(&self.network);
        answers.values.extend(self.set.iter().cloned());
        if !self.server.is_empty() {
            answers.values.insert(Answers::SERVERS.to_owned(), self.server.join(" "));
        }
        if let Some(tie_break) = self.witness.as_ref().or(self.voting_file.as_ref()) {
            answers.values.insert(Answers::TIE_BREAK.to_owned(), tie_break.clone());
        }
        answers
    }
}

pub(super) fn perform(context: &Context, arguments: &ImportArgs) -> Result<(), AppError> {
    // Before the questions, so that no answers are lost.
    if let Some(output) = &arguments.output {
        check_output(output, arguments)?;
    }
    let sources: Result<Vec<Source>, _> = arguments.files.iter().map(|file| Source::read(file)).collect();
    let sources = sources.map_err(app_error)?;
    let imported = with_prompts(&sources, arguments.answers(), |question| match arguments.no_prompt {
        true => Ok(None),
        false => context.prompt(question),
    })?;
    if let Some(output) = &arguments.output {
        write(output, &imported.text, arguments.force)?;
    }
    if context.out.json {
        context.out.show(&imported, |_| String::new())?;
    } else if arguments.output.is_none() {
        exactly(&imported.text)?;
    }
    context.out.say(&summary(&imported, arguments.output.as_deref()));
    if imported.complete {
        return Ok(());
    }
    Err(AppError::Coded {
        code: "TSK-1982".to_owned(),
        message: "the result is incomplete".to_owned(),
        remedy: "import again with the flags that it names, or edit its lines marked FIXME and the errors at its top"
            .to_owned(),
        exit: Exit::Failed,
    })
}

/// Asks each open question until it has a valid answer or an empty one. An answer can raise further questions.
fn with_prompts(
    sources: &[Source],
    mut answers: Answers,
    mut prompt: impl FnMut(&str) -> Result<Option<String>, AppError>,
) -> Result<Imported, AppError> {
    let mut imported = import(sources, &answers).map_err(app_error)?;
    let mut skipped = Vec::new();
    let mut complaint = String::new();
    // The tie-break is listed first but asked last, because a third server makes it unnecessary.
    while let Some(question) = imported
        .questions
        .iter()
        .filter(|question| !skipped.contains(&question.key))
        .min_by_key(|question| question.key == Answers::TIE_BREAK)
        .cloned()
    {
        let text = format!("{}{} (Enter leaves it open)", std::mem::take(&mut complaint), question.text);
        let Some(line) = prompt(&text)? else { break };
        if line.trim().is_empty() {
            skipped.push(question.key);
            continue;
        }
        let mut more = answers.clone();
        more.values.insert(question.key, line.trim().to_owned());
        match import(sources, &more) {
            Ok(next) => (imported, answers) = (next, more),
            Err(error) => complaint = format!("{}; {}\n", error.message, error.remedy),
        }
    }
    Ok(imported)
}

fn check_output(output: &Path, arguments: &ImportArgs) -> Result<(), AppError> {
    let identity = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    if identity(output).is_some() && arguments.files.iter().any(|file| identity(file) == identity(output)) {
        return Err(not_overwritten(output, "is an input of this import", "name another file"));
    }
    match fs::symlink_metadata(output) {
        Ok(_) if !arguments.force => Err(exists(output)),
        _ => Ok(()),
    }
}

fn write(output: &Path, text: &str, force: bool) -> Result<(), AppError> {
    let file = OpenOptions::new().write(true).create(true).truncate(true).create_new(!force).open(output);
    file.and_then(|mut file| file.write_all(text.as_bytes())).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => exists(output),
        _ => AppError::File(format!("{}: {error}", output.display())),
    })
}

fn exists(output: &Path) -> AppError {
    not_overwritten(output, "exists", "name another file, or add --force to overwrite it")
}

fn not_overwritten(output: &Path, why: &str, remedy: &str) -> AppError {
    AppError::Coded {
        code: "TSK-1979".to_owned(),
        message: format!("nothing was written: {} {why}", output.display()),
        remedy: remedy.to_owned(),
        exit: Exit::Refused,
    }
}

fn app_error(error: ImportError) -> AppError {
    let exit = if error.code == ImportError::BAD_ANSWER { Exit::Usage } else { Exit::Failed };
    AppError::Coded { code: error.code.to_owned(), message: error.describe(), remedy: error.remedy, exit }
}

fn summary(imported: &Imported, output: Option<&Path>) -> String {
    let mut text = String::new();
    for question in &imported.questions {
        text += &format!("open: {}\n  answer: {}\n", question.text, question.flag);
    }
    for problem in &imported.problems {
        text += &format!("error: {problem}\n");
    }
    let file = output.map_or("the result".to_owned(), |output| output.display().to_string());
    let (unsupported, notes) = (imported.unsupported.len(), imported.notes.len());
    text + &format!("read the top of {file}: {unsupported} without an equivalent, {notes} to review")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn prompts_repeat_a_bad_answer_and_skip_an_empty_one() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "vrrp_instance a {\nvirtual_ipaddress {\n10.1.0.88/24\n}\n}\n").unwrap();
        let mut lines = ["kiki=10.1.0.x\n", "kiki=10.1.0.85 lala\n", "10.1.0.86\n", "\n"].into_iter();
        let mut asked = Vec::new();
        let imported = with_prompts(&[Source::read(file.path()).unwrap()], Answers::default(), |question| {
            asked.push(question.to_owned());
            Ok(lines.next().map(str::to_owned))
        })
        .unwrap();
        let parts = ["names no server", "`10.1.0.x` is not an IP address", "server lala", "tie-break"];
        assert!(
            asked.len() == 4 && asked.iter().zip(parts).all(|(text, part)| text.contains(part)),
            "{asked:#?}"
        );
        assert!(imported.complete && imported.questions.len() == 1, "{}", imported.text);
    }
}
