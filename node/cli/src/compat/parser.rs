//! The argument parser of the compatibility commands, which have single-dash long options and optional
//! values.

use tasuki_app::AppError;

use super::unsupported;

/// The options that a command accepts.
pub(super) struct CommandSpec {
    pub command: &'static str,
    /// `-f|--force` takes no value, `-h=` requires one, `-a?` takes an optional one, and `-n+` requires one
    /// and may be repeated.
    pub flags: &'static [&'static str],
    /// Unsupported flags, each with its replacement.
    pub instead: &'static [(&'static str, &'static str)],
}

/// Parsed arguments.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ParsedArgs {
    flags: Vec<(&'static str, Option<String>)>,
    /// Positional arguments.
    pub rest: Vec<String>,
}

/// Whether a flag takes a value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FlagArity {
    Nothing,
    Perhaps,
    Value,
    Repeated,
}

const ARITY_MARKS: [char; 3] = ['=', '+', '?'];

impl FlagArity {
    fn needs_value(self) -> bool {
        matches!(self, Self::Value | Self::Repeated)
    }
}

impl CommandSpec {
    /// Parses the arguments.
    ///
    /// # Errors
    /// On an unknown flag, a missing value, or a second value that would be ignored.
    pub fn read(&self, args: &[String]) -> Result<ParsedArgs, AppError> {
        let mut given = ParsedArgs::default();
        let args: Vec<String> = args.iter().map(|arg| self.with_hyphen(arg)).collect();
        let mut args = args.iter().peekable();
        while let Some(arg) = args.next() {
            if !arg.starts_with('-') || arg == "-" {
                given.rest.push(arg.clone());
                continue;
            }
            if let Some((flag, follows)) = self.find(arg) {
                let next_is_value = args.peek().is_some_and(|next| !next.starts_with('-'));
                let value = match follows {
                    FlagArity::Nothing => None,
                    FlagArity::Perhaps if !next_is_value => None,
                    _ => args.next().cloned(),
                };
                if value.is_none() && follows.needs_value() {
                    return Err(AppError::Invalid(format!("{} {arg} needs a value", self.command)));
                }
                let differs = |(known, first): &(&str, Option<String>)| *known == flag && *first != value;
                if follows != FlagArity::Repeated && given.flags.iter().any(differs) {
                    return Err(AppError::Invalid(format!("{} takes {arg} only once", self.command)));
                }
                given.flags.push((flag, value));
            } else if let Some(letters) = self.split_short_flags(arg) {
                given.flags.extend(letters.into_iter().map(|flag| (flag, None)));
            } else {
                return Err(self.unknown_flag(arg));
            }
        }
        Ok(given)
    }

    /// Like [`Self::read`], for a command that takes no positional arguments. Ignoring one, as in `clpdown lala`, would
    /// make the command act on something else.
    ///
    /// # Errors
    /// As for [`Self::read`], and on a positional argument.
    pub fn read_options(&self, args: &[String]) -> Result<ParsedArgs, AppError> {
        let given = self.read(args)?;
        given.at_most(self.command, 0)?;
        Ok(given)
    }

    /// Typeset manuals print some flags with an en dash.
    fn with_hyphen(&self, arg: &str) -> String {
        let flag = arg.strip_prefix('\u{2013}').map(|name| format!("-{name}"));
        flag.filter(|flag| self.find(flag).is_some()).unwrap_or_else(|| arg.to_owned())
    }

    fn find(&self, arg: &str) -> Option<(&'static str, FlagArity)> {
        self.flags.iter().find_map(|flag| {
            let follows = match flag.chars().last() {
                Some('=') => FlagArity::Value,
                Some('+') => FlagArity::Repeated,
                Some('?') => FlagArity::Perhaps,
                _ => FlagArity::Nothing,
            };
            let names = flag.trim_end_matches(ARITY_MARKS);
            let first = names.split('|').next()?;
            names.split('|').any(|name| name == arg).then_some((first, follows))
        })
    }

    /// Splits combined one-letter flags: `-sa`.
    fn split_short_flags(&self, arg: &str) -> Option<Vec<&'static str>> {
        let letters = arg.strip_prefix('-').filter(|letters| !letters.starts_with('-'))?;
        let flag = |letter: char| {
            let (flag, follows) = self.find(&format!("-{letter}"))?;
            (!follows.needs_value()).then_some(flag)
        };
        letters.chars().map(flag).collect()
    }

    fn unknown_flag(&self, arg: &str) -> AppError {
        let command = self.command;
        if let Some((_, remedy)) = self.instead.iter().find(|(flag, _)| *flag == arg) {
            return unsupported(&format!("{command} {arg}"), remedy);
        }
        let known: Vec<&str> = self.flags.iter().map(|flag| flag.trim_end_matches(ARITY_MARKS)).collect();
        AppError::Invalid(format!("{command} does not know {arg}; it knows {}", known.join(", ")))
    }
}

impl ParsedArgs {
    /// Whether a flag, by its first name, is given.
    pub fn has(&self, flag: &str) -> bool {
        self.flags.iter().any(|(given, _)| *given == flag)
    }

    /// A flag's value.
    pub fn value(&self, flag: &str) -> Option<&str> {
        self.flags.iter().find(|(given, _)| *given == flag)?.1.as_deref()
    }

    /// All values of a repeatable flag.
    pub fn values(&self, flag: &str) -> impl Iterator<Item = &str> {
        self.flags.iter().filter(move |(given, _)| *given == flag).filter_map(|(_, value)| value.as_deref())
    }

    /// Refuses more than `count` positional arguments.
    ///
    /// # Errors
    /// When there are more.
    pub fn at_most(&self, command: &str, count: usize) -> Result<(), AppError> {
        match self.rest.get(count) {
            Some(word) => {
                Err(AppError::Invalid(format!("{command} does not know {word:?}; nothing was changed")))
            }
            None => Ok(()),
        }
    }

    /// Refuses the flags that this form of a command would ignore.
    ///
    /// # Errors
    /// When one of them is given.
    pub fn without(&self, command: &str, flags: &[&str]) -> Result<(), AppError> {
        match flags.iter().find(|flag| self.has(flag)) {
            Some(flag) => Err(AppError::Invalid(format!("{command} takes no {flag}; nothing was changed"))),
            None => Ok(()),
        }
    }

    /// The one flag of `flags` that is given.
    ///
    /// # Errors
    /// When none or several are given.
    pub fn one_of(&self, command: &str, flags: &[&'static str]) -> Result<&'static str, AppError> {
        let given: Vec<&'static str> = flags.iter().copied().filter(|flag| self.has(flag)).collect();
        match given.as_slice() {
            [one] => Ok(*one),
            _ => Err(AppError::Invalid(format!("{command} takes one of {}", flags.join(", ")))),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const SPEC: CommandSpec = CommandSpec {
        command: "clpgrp",
        flags: &["-s?", "-t?", "-h=", "-f|--force", "-all", "-a"],
        instead: &[("--sync", "leave it out")],
    };

    fn read(line: &str) -> Result<ParsedArgs, AppError> {
        SPEC.read(&line.split(' ').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn values_belong_to_the_flag_before_them() {
        let given = read("-s web -h lala --force more").unwrap();
        assert_eq!(
            (given.value("-s"), given.value("-h"), given.has("-f")),
            (Some("web"), Some("lala"), true)
        );
        assert_eq!(given.rest, ["more"]);
        let given = read("-s -f").unwrap();
        assert!(given.has("-s") && given.value("-s").is_none() && given.has("-f"));
    }

    #[test]
    fn letters_may_stand_together_unless_they_are_a_word() {
        let given = read("-sa").unwrap();
        assert!(given.has("-s") && given.has("-a"));
        let given = read("-all").unwrap();
        assert!(given.has("-all") && !given.has("-a"));
    }

    #[test]
    fn unknown_words_are_reported_with_the_known_ones() {
        let error_of = |line: &str| read(line).unwrap_err().to_string();
        assert_eq!(error_of("-x"), "clpgrp does not know -x; it knows -s, -t, -h, -f|--force, -all, -a");
        assert_eq!(error_of("-s web -h"), "clpgrp -h needs a value");
        let other = read("--sync").unwrap_err();
        assert_eq!(
            (other.to_string().as_str(), other.remedy()),
            ("`clpgrp --sync` is not supported", "leave it out")
        );
    }

    #[test]
    fn one_thing_is_done_at_a_time() {
        assert_eq!(read("-s web").unwrap().one_of("clpgrp", &["-s", "-t"]).unwrap(), "-s");
        for wrong in ["-s web -t web", "-f"] {
            let error = read(wrong).unwrap().one_of("clpgrp", &["-s", "-t"]).unwrap_err();
            assert_eq!(error.to_string(), "clpgrp takes one of -s, -t");
        }
    }
}
