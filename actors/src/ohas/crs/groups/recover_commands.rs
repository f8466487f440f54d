//! After this server returns from a failure, runs the `recover` commands once for each group that now runs
//! elsewhere. They only clean up this server: they belong to no resource, need no lease, and end with the
//! node.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
};

use tasuki_core::{
    config::ExecConfig,
    group::{
        environment::{CallContext, variables},
        returned::{RecoverStatus, recovering, turn},
    },
    ids::GroupName,
    internal::call_context::plain_start,
    monitor::{ProbeRequest, Program},
    placement::dependency::addresses_of,
    registry::State,
};

use crate::{context::Context, task};

/// The groups already handled since this node started.
#[derive(Default)]
pub(super) struct RecoverCommands(Mutex<BTreeSet<GroupName>>);

impl RecoverCommands {
    /// Runs the commands that are due.
    pub(super) fn run_due(&self, context: &Arc<Context>, registry: &State) {
        let mine = *context.incarnation.borrow();
        let back = registry.presence(context.me()).filter(|presence| presence.incarnation == mine);
        if !back.is_some_and(|presence| presence.up && presence.after_loss) {
            return;
        }
        let mut handled = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for (group, entry) in &registry.groups {
            let turn = turn(entry, context.me());
            if turn == RecoverStatus::Open
                || !handled.insert(registry.original_name(group).clone())
                || turn == RecoverStatus::None
            {
                continue;
            }
            for command in recover_commands(context, registry, group) {
                task::spawn(recover(context.clone(), command));
            }
        }
    }
}

/// A command with its display name.
type NamedCommand = (String, ProbeRequest);

fn recover_commands(context: &Context, registry: &State, group: &GroupName) -> Vec<NamedCommand> {
    let Some(entry) = registry.groups.get(group) else { return Vec::new() };
    let Some(config) = entry.config.as_ref().map(|config| &config.value) else { return Vec::new() };
    let ownership = &entry.ownership.value;
    let to_request = |(resource, exec, command): (_, &ExecConfig, &Vec<String>)| {
        let mut environment = variables(&CallContext {
            epoch: ownership.epoch,
            returned: true,
            addresses: addresses_of(registry, group, context.me()),
            ..plain_start(registry.original_name(group), config, resource, context.me())
        });
        exec.tell(&mut environment);
        let program = Program {
            command: command.clone(),
            user: exec.user.clone(),
            directory: exec.directory.clone(),
            nice: 0,
            environment,
        };
        (format!("{group}/{resource}"), ProbeRequest::exec(program, exec.start_timeout))
    };
    recovering(registry, group).map(to_request).collect()
}

async fn recover(context: Arc<Context>, (name, request): NamedCommand) {
    let object = format!("resource/{name}");
    let failed = match context.ports.prober.look(&request).await {
        Ok(answer) if answer.code == 0 => {
            let text = format!("{name} runs elsewhere; its recover command succeeded here");
            context.tell("recovered", object, text);
            return;
        }
        Ok(answer) => format!("exit code {}: {}", answer.code, answer.first_line),
        Err(error) => error.to_string(),
    };
    context.tell("recover-failed", object, format!("the recover command of {name} failed here: {failed}"));
}
