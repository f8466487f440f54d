//! The event `assess COMMAND`, which judges an operator's request and changes nothing.

use tasuki_core::{
    config::ClusterConfig,
    placement::forecast::{ClusterSnapshot, impact::assess},
    registry::{Command, State, state::AfterStop},
};

pub fn assessed(state: &State, words: &[&str]) -> Vec<String> {
    let asked = commands(state, words);
    let assessment = assess(&ClusterSnapshot::of(state.clone()), asked.clone());
    let instead = assessment.commands.iter().filter(|command| !asked.contains(command));
    let mut lines: Vec<String> = instead.map(|command| format!("instead: {command}")).collect();
    lines.extend(assessment.hazards.iter().map(|hazard| format!("hazard: {hazard}")));
    if assessment.hazards.is_empty() {
        lines.push("no hazard".to_owned());
    }
    lines
}

fn commands(state: &State, words: &[&str]) -> Vec<Command> {
    let edited = |edit: &dyn Fn(&mut ClusterConfig)| {
        let mut config = state.config().unwrap();
        edit(&mut config);
        Command::SetConfig { config }
    };
    vec![match *words {
        ["stop", ref units @ ..] => {
            return units
                .iter()
                .map(|unit| Command::StopGroup { group: (*unit).into(), force: false })
                .collect();
        }
        ["start", unit, ref on @ ..] => {
            Command::StartGroup { group: unit.into(), on: on.last().map(|on| (*on).into()) }
        }
        ["move", unit, ref to @ ..] => {
            Command::MoveGroup { group: unit.into(), to: to.last().map(|to| (*to).into()), force: false }
        }
        ["restart", unit] => Command::Restart { group: unit.into(), member: None, force: false },
        ["leave", server] => Command::ServerLeave { server: server.into(), after: AfterStop::Nothing },
        ["standby", server] => Command::ServerStandby { server: server.into(), until: None, force: false },
        ["fence", server] => {
            let incarnation = state.presence(&server.into()).unwrap().incarnation;
            Command::RequestFence { server: server.into(), incarnation, because: String::new() }
        }
        ["remove", group] => edited(&|config| drop(config.groups.remove(&group.into()))),
        ["restrict", group, "to", server] => {
            edited(&|config| config.groups.get_mut(&group.into()).unwrap().servers = vec![server.into()])
        }
        ["pool", pool, "min", min] => {
            edited(&|config| config.pools.get_mut(&pool.into()).unwrap().min = min.parse().unwrap())
        }
        _ => panic!("no command {words:?}"),
    }]
}
