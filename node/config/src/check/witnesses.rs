//! Checks witnesses: each has its own address and runs no resources, and at most one stores the tie-break
//! record.

use std::{collections::BTreeMap, net::IpAddr};

use tasuki_core::{
    config::{ClusterConfig, passwords_in},
    internal::added_keys::{AddedKeys as _, ResourceKeys},
};

use crate::{
    draft::{Draft, Name, WitnessDraft, WitnessKind},
    problem::{Code, Problem},
    source::{Reading, Span},
};

pub(crate) fn check(reading: &Reading, draft: &Draft) {
    check_addresses(reading, draft);
    check_not_in_server_lists(reading, draft);
    let mut registers = draft.register_witnesses();
    let Some(first) = registers.next() else { return };
    for second in registers {
        let message = format!(
            "two witnesses would store the tie-break record: {} and {}",
            first.label(),
            second.label()
        );
        reading
            .report(Code::BadWitness, &second.span, message)
            .found("a second witness of kind \"register\"")
            .expected("at most one witness of kind \"register\"")
            .remedy(
                "remove one, or give both kind = \"voter\"; two servers with a voting witness need no record",
            );
    }
}

/// The name and span of the first voting witness.
pub(super) fn first_voter(draft: &Draft) -> Option<(String, Span)> {
    let witness = draft.witnesses.iter().find(|witness| draft.kind_of(witness) == WitnessKind::Voter)?;
    Some((witness.label().to_owned(), witness.span.clone()))
}

/// A voter stores the registry, including every password in the configuration.
pub(super) fn secrets_warning(
    reading: &Reading,
    (name, span): &(String, Span),
    config: &ClusterConfig,
) -> Option<Problem> {
    let fences = config.settings.fences.iter().filter(|(_, fence)| fence.hidden() != **fence);
    let mut found: Vec<String> = fences.map(|(name, _)| format!("fencing device {name}")).collect();
    let members = config.groups.values().flat_map(|group| &group.resources);
    let alone = config.resources.iter().map(|(name, definition)| (name, &definition.resource));
    found.extend(members.chain(alone).filter_map(|(name, resource)| {
        let mut kind = resource.kind.clone();
        kind.hide_secrets();
        let ready = ResourceKeys::of(config, name.as_str()).ready.unwrap_or_default();
        (kind != resource.kind || !passwords_in(&ready).is_empty()).then(|| format!("resource {name}"))
    }));
    let what = found.join(", ");
    (!found.is_empty()).then(|| {
        reading
            .problem(
                Code::SecretsAtWitness,
                span,
                format!(
                    "witness {name} is a voter, so it stores the passwords in this configuration: {what}"
                ),
            )
            .found("passwords in the configuration, and a voting witness")
            .expected("passwords in files on the servers that need them")
            .remedy(
                "use `environment_file`, `password_file` or `password_script`; with two servers, a \
                 witness of kind \"register\" also avoids this",
            )
    })
}

/// A witness at the address of a server would fail together with it.
fn check_addresses(reading: &Reading, draft: &Draft) {
    let mut users: BTreeMap<IpAddr, (String, std::ops::Range<usize>)> = BTreeMap::new();
    for server in &draft.servers {
        for address in server.parts.addresses.iter().filter_map(|(_, address)| address.as_ref()) {
            let user = (format!("server {}", server.label()), address.span());
            users.insert(*address.get_ref(), user);
        }
    }
    for witness in &draft.witnesses {
        let name = format!("witness {}", witness.label());
        for address in &witness.parts.addresses {
            let ip = *address.get_ref();
            let Some((first, span)) = users.get(&ip) else {
                users.insert(ip, (name.clone(), address.span()));
                continue;
            };
            reading
                .report(
                    Code::DuplicateAddress,
                    &address.span(),
                    format!("{name} has the same address as {first}: they would fail together"),
                )
                .found(format!("`{ip}`, first used{}", reading.source.line_suffix(span)))
                .expected("a separate machine")
                .remedy("run the witness on another machine, and give its address here");
        }
    }
}

/// Reports witnesses in lists of servers.
fn check_not_in_server_lists(reading: &Reading, draft: &Draft) {
    let groups =
        draft.groups.iter().map(|group| (format!("group {}", group.label()), group.names("servers")));
    let pools = draft.pools.iter().map(|pool| (format!("pool {}", pool.label()), pool.names("servers")));
    let resources = draft
        .definitions
        .iter()
        .map(|alone| (format!("`hosting_members` of {}", alone.label()), alone.hosting_members()));
    let monitors = draft
        .monitors
        .iter()
        .map(|monitor| (format!("monitor {}", monitor.label()), monitor.names("servers")));
    for (user, names) in groups.chain(pools).chain(resources).chain(monitors) {
        for name in names.iter().filter(|name| is_witness(draft, name)) {
            let message =
                format!("{user} names `{}`, which is a witness and cannot run resources", name.get_ref());
            reading
                .report(Code::NotAServer, &name.span(), message)
                .found(format!("`{}`", name.get_ref()))
                .expected("the name of a [[server]]")
                .remedy("remove it here, or define that machine as a [[server]] instead of a [[witness]]");
        }
    }
}

/// Whether a name is that of a witness and of no server.
pub(super) fn is_witness(draft: &Draft, name: &Name) -> bool {
    !draft.servers.iter().any(|server| server.is_named(name.get_ref()))
        && draft.witnesses.iter().any(|witness| witness.is_named(name.get_ref()))
}

/// Warns of a witness whose tie-break record is never used.
pub(crate) fn unused_warning(reading: &Reading, draft: &Draft) -> Option<Problem> {
    let register: &WitnessDraft = draft.register_witnesses().next()?;
    let votes = draft.voter_count();
    if votes == 2 {
        return None;
    }
    let message = format!(
        "witness {} is unused: its tie-break record applies to two voters, and the cluster has {votes}",
        register.label()
    );
    Some(
        reading
            .problem(Code::IdleWitness, &register.span, message)
            .found(format!("a witness of kind \"register\" with {votes} voters"))
            .expected("two voters")
            .remedy("remove it, or set kind = \"voter\""),
    )
}

impl Draft {
    /// The configured kind of a witness, or its default.
    pub(crate) fn kind_of(&self, witness: &WitnessDraft) -> WitnessKind {
        let by_count = if self.servers.len() <= 2 { WitnessKind::Register } else { WitnessKind::Voter };
        witness.parts.kind.unwrap_or(by_count)
    }

    /// The witnesses that keep the tie-break record.
    pub(crate) fn register_witnesses(&self) -> impl Iterator<Item = &WitnessDraft> {
        self.witnesses.iter().filter(|witness| self.kind_of(witness) == WitnessKind::Register)
    }

    /// How many members could vote.
    pub(crate) fn voter_count(&self) -> usize {
        self.servers.len() + self.witnesses.len() - self.register_witnesses().count()
    }
}
