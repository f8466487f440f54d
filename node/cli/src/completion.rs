//! `tasuki completion SHELL`
//!
//! `clap_complete` covers commands and options. This module adds the names of servers, groups and so on,
//! which the scripts get from `tasuki __names` when Tab is pressed.

use std::io;

use clap::CommandFactory as _;
use clap_complete::Shell;
use tasuki_app::AppError;

use super::args::CommandLine;

const BASH: &str = r#"
_tasuki_with_names() {
    _tasuki "$@"
    local -a names
    mapfile -t names < <("${COMP_WORDS[0]}" __names -- "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)
    [[ ${#names[@]} -eq 0 ]] || COMPREPLY=("${names[@]}")
}
complete -F _tasuki_with_names -o bashdefault -o default tasuki
"#;

/// Replaces file completion. The script's top-level function saves the whole line, because nested functions
/// see only their own words.
const ZSH: &str = r#"(( $+functions[_tasuki_names] )) ||
_tasuki_names() {
    local -a names
    names=(${(f)"$($_tasuki_typed[1] __names -- "${(@Q)_tasuki_typed[2,-1]}" 2>/dev/null)"})
    if (( $#names )); then compadd -a names; else _default; fi
}

"#;
const ZSH_SAVE_WORDS: &str = r#"_tasuki() {
    local -a _tasuki_typed=("${(@)words[1,CURRENT]}")
"#;

const FISH: &str = r#"
function __fish_tasuki_names
    set -l typed (commandline -opc)
    $typed[1] __names -- $typed[2..] (commandline -ct) 2>/dev/null
end
complete -c tasuki -n 'not string match -q -- "-*" (commandline -ct)' -a '(__fish_tasuki_names)'
"#;

pub(super) fn perform(shell: Shell) -> Result<(), AppError> {
    // Generate into memory first: the generator panics when its writer fails, as a closed pipe would.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut CommandLine::command(), "tasuki", &mut script);
    let script = add_name_completion(shell, &String::from_utf8_lossy(&script));
    io::Write::write_all(&mut io::stdout(), script.as_bytes())
        .map_err(|error| AppError::File(format!("stdout: {error}")))
}

fn add_name_completion(shell: Shell, script: &str) -> String {
    match shell {
        Shell::Bash => script.to_owned() + BASH,
        // Options that take a free-form value end in `-r`.
        Shell::Fish => script.replace(" -r\n", " -r -a '(__fish_tasuki_names)'\n") + FISH,
        Shell::Zsh => script
            .replacen("_tasuki() {\n", ZSH_SAVE_WORDS, 1)
            .replace(":_default'", ":_tasuki_names'")
            .replacen("if [ \"$funcstack[1]\"", &(ZSH.to_owned() + "if [ \"$funcstack[1]\""), 1),
        _ => script.to_owned(),
    }
}
