//! Items that are public only because Tasuki's other crates need them. **They are not offered to other programs**, and
//! any release may change or remove them.
//!
//! This is also where the command line grows. [`TopCommand`], [`AdminCommand`] and the enums of their verbs are public
//! and exhaustive, so they cannot gain a variant or a field. A new command or flag is attached to their definition with
//! `#[command(subcommands = …)]` or `#[command(args = …)]`, and parsed into a variant of [`Action`] or a field of
//! [`Admin`].

use std::process::ExitCode;

use clap::{ArgMatches, FromArgMatches as _};
use tasuki_app::{
    AppError,
    wording::{self, Wording},
};
use tasuki_render::internal::time_zone::show_local_times;

use crate::{
    ConfigBuilder, Context,
    args::{
        AdminCommand, GuardArgs, LOCAL_TIME, LabArgs, NodeArgs, Options, TopCommand, WatchDatabaseArgs,
        WitnessArgs,
    },
    check,
    cluster::ClusterVerb,
    fence::{self, FenceVerb},
    group::GroupVerb,
    group_add::{self, AddArgs},
    mirror::snapshot::{self, SnapshotArgs},
    postgresql::{self, PostgresqlArgs},
    run_command, versions,
};

/// A whole command line, without the options of every command.
#[derive(Debug)]
pub enum Invocation {
    Admin(Admin),
    Lab(LabArgs),
    Witness(WitnessArgs),
    WatchDatabase(WatchDatabaseArgs),
    Guard(GuardArgs),
    Node(NodeArgs),
}

impl Invocation {
    /// # Errors
    /// If `matches` is not of a [`CommandLine`](crate::args::CommandLine).
    pub fn parse(matches: &ArgMatches) -> Result<Self, clap::Error> {
        if let Some(added) = Admin::added(matches)? {
            return Ok(Self::Admin(added));
        }
        Ok(match TopCommand::from_arg_matches(matches)? {
            TopCommand::Noun(command) => Self::Admin(Admin::listed(command, matches)),
            TopCommand::Lab(arguments) => Self::Lab(arguments),
            TopCommand::Witness(arguments) => Self::Witness(arguments),
            TopCommand::WatchDatabase(arguments) => Self::WatchDatabase(arguments),
            TopCommand::Guard(arguments) => Self::Guard(arguments),
            TopCommand::Node(arguments) => Self::Node(arguments),
        })
    }
}

/// An administration command with all its flags.
#[derive(Debug)]
pub struct Admin {
    action: Action,
    /// `--force`, for a command whose variant has no field for it.
    force: bool,
    local_time: bool,
}

#[derive(Debug)]
enum Action {
    Listed(AdminCommand),
    Postgresql(PostgresqlArgs),
    MirrorSnapshot(SnapshotArgs),
    ConfigHistory,
    GroupAdd(AddArgs),
    /// `fence confirm --accept-loss`.
    ConfirmWithLoss(FenceVerb),
    /// `check --now`.
    Rehearse {
        nagios: bool,
    },
}

impl Admin {
    /// The command in `matches`, if [`AdminCommand`] has no variant for it.
    pub(crate) fn added(matches: &ArgMatches) -> Result<Option<Self>, clap::Error> {
        let Some((noun, of_noun)) = matches.subcommand() else { return Ok(None) };
        let action = match (noun, of_noun.subcommand()) {
            ("postgresql", _) => Action::Postgresql(PostgresqlArgs::from_arg_matches(of_noun)?),
            ("mirror", Some(("snapshot", of_verb))) => {
                Action::MirrorSnapshot(SnapshotArgs::from_arg_matches(of_verb)?)
            }
            ("config", Some(("history", _))) => Action::ConfigHistory,
            ("group", Some(("add", of_verb))) => Action::GroupAdd(AddArgs::from_arg_matches(of_verb)?),
            ("fence", Some(("confirm", of_verb))) if of_verb.get_flag(fence::ACCEPT_LOSS) => {
                Action::ConfirmWithLoss(FenceVerb::from_arg_matches(of_noun)?)
            }
            ("check", _) if of_noun.get_flag("now") => {
                Action::Rehearse { nagios: of_noun.get_flag("nagios") }
            }
            _ => return Ok(None),
        };
        Ok(Some(Self { action, force: false, local_time: is_set(matches, LOCAL_TIME) }))
    }

    /// `command`, with the flags in `matches` that it has no field for.
    pub(crate) fn listed(command: AdminCommand, matches: &ArgMatches) -> Self {
        let verb = matches.subcommand().and_then(|(_, of_noun)| of_noun.subcommand());
        let force = verb.is_some_and(|(_, of_verb)| is_set(of_verb, "force"));
        Self { action: Action::Listed(command), force, local_time: is_set(matches, LOCAL_TIME) }
    }

    /// Runs the command, and returns the exit code.
    pub fn run(self, options: Options, builder: ConfigBuilder) -> ExitCode {
        let Self { action, force, local_time } = self;
        if local_time && !options.json {
            show_local_times();
        }
        run_command(options, builder, action.shows_staleness(), async |context| {
            wording::scope(action.wording(context.out.json), action.perform(context, force)).await
        })
    }
}

/// Whether `matches` has this flag, and it is on.
fn is_set(matches: &ArgMatches, flag: &str) -> bool {
    matches!(matches.try_get_one(flag), Ok(Some(true)))
}

impl Action {
    /// Whether its output says by itself that no quorum has confirmed it.
    fn shows_staleness(&self) -> bool {
        matches!(
            self,
            Self::Listed(
                AdminCommand::Status
                    | AdminCommand::Cluster(ClusterVerb::Status)
                    | AdminCommand::Group(GroupVerb::Status { .. })
                    | AdminCommand::Explain { .. }
            )
        )
    }

    fn wording(&self, json: bool) -> Wording {
        match self {
            Self::Listed(AdminCommand::Check { .. }) | Self::Rehearse { .. } if json => Wording::Check,
            _ if json => Wording::Stable,
            // Programs also read a drill's report, and the output of the compatibility commands.
            Self::Listed(AdminCommand::Drill(_) | AdminCommand::Faces(_) | AdminCommand::StandIn { .. }) => {
                Wording::Stable
            }
            Self::Postgresql(_) | Self::MirrorSnapshot(_) => Wording::Stable,
            Self::Listed(_)
            | Self::ConfigHistory
            | Self::GroupAdd(_)
            | Self::ConfirmWithLoss(_)
            | Self::Rehearse { .. } => Wording::English,
        }
    }

    async fn perform(self, context: &Context, force: bool) -> Result<ExitCode, AppError> {
        match self {
            Self::Listed(command) => Box::pin(crate::perform(context, command, force)).await,
            Self::Postgresql(arguments) => postgresql::perform(context, arguments).await,
            Self::MirrorSnapshot(arguments) => snapshot::perform(context, arguments).await,
            Self::ConfigHistory => versions::history(context).await.map(|()| ExitCode::SUCCESS),
            Self::GroupAdd(arguments) => Box::pin(group_add::perform(context, arguments)).await,
            Self::ConfirmWithLoss(verb) => {
                fence::perform(context, verb, true).await.map(|()| ExitCode::SUCCESS)
            }
            Self::Rehearse { nagios } => check::rehearse(context, nagios).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::{args::CommandLine, mirror::MirrorVerb};

    fn parse(line: &str) -> Admin {
        match Invocation::parse(&CommandLine::command().get_matches_from(line.split(' '))) {
            Ok(Invocation::Admin(admin)) => admin,
            other => panic!("{line}: {other:?}"),
        }
    }

    #[test]
    fn added_commands_and_flags_are_parsed_beside_the_listed_ones() {
        assert!(matches!(parse("tasuki postgresql status pg").action, Action::Postgresql(_)));
        assert!(matches!(parse("tasuki mirror snapshot db").action, Action::MirrorSnapshot(_)));
        assert!(parse("tasuki pool delete online --force").force);
        assert!(!parse("tasuki pool delete online").force);
        let listed = parse("tasuki mirror status snapshot").action;
        assert!(
            matches!(listed, Action::Listed(AdminCommand::Mirror(MirrorVerb::Status { .. }))),
            "{listed:?}"
        );
    }
}
