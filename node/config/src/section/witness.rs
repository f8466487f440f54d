//! `[[witness]]`: a member that runs no groups and only takes part in quorum (a quorum device).

use std::{net::SocketAddr, sync::LazyLock};

use tasuki_core::config::{Role, ServerConfig};
use toml::Spanned;

use super::server::{bad_address, parsed_address};
use super::table::{self, Key, PORT, TEXT, choice, key, keyword, plain, text, texts};
use crate::{
    draft::{WitnessDraft, WitnessKind, WitnessParts},
    form::{Input, choices::one_of},
    net::parse_address,
    problem::Code,
    reader::Section,
};

pub(crate) const DEFAULT_WITNESS_PORT: u16 = 29004;
/// The name of the witness that `witness` of `[cluster]` defines.
pub(crate) const DEFAULT_WITNESS_NAME: &str = "witness";
pub(crate) const WITNESS_KINDS: [(&str, WitnessKind); 2] =
    [("voter", WitnessKind::Voter), ("register", WitnessKind::Register)];

type Row = Key<ServerConfig, WitnessParts>;

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::name("A name that no server has.").required("name = \"…\""),
    key!(ServerConfig.comment, TEXT, "Free text.").front(),
    Row::new("address", Input::Text, "Another name for `addresses`.", addresses)
        .with_writer(|witness| text(witness.addresses.values().next().filter(|_| witness.addresses.len() == 1)?)),
    Row::new("addresses", Input::Names(Vec::new()), "The witness's addresses, which need not be in a network of the cluster.", addresses)
        .default("required").always_written().front()
        .with_writer(|witness| texts(witness.addresses.values()).filter(|_| witness.addresses.len() != 1)),
    Row::stored("port", Input::Number, "The TCP port of its service and the UDP port of its heartbeats.", PORT.read, |to, port| to.config.role = Role::Voter { port })
        .front()
        .with_writer(|witness| match witness.role { Role::Voter { port } | Role::Register { port } => Some(plain(&port)), Role::Server => None }),
    Row::stored("kind", one_of(&WITNESS_KINDS), "`voter`: votes in Raft; `register`: stores the tie-break record of two servers.", choice!(WITNESS_KINDS).read, |to, kind| to.parts.kind = Some(kind))
        .default("depends on the number of servers").always_written().front()
        .with_writer(|witness| Some(keyword(&WITNESS_KINDS, if witness.role.may_vote() { WitnessKind::Voter } else { WitnessKind::Register }))),
    key!(ServerConfig.domain, TEXT, "The failure domain.")
        .default("its own").front(),
]);

pub(crate) fn defaults() -> ServerConfig {
    ServerConfig { role: Role::Voter { port: DEFAULT_WITNESS_PORT }, ..super::server::defaults(0) }
}

/// The role is that of a voter, because the default kind depends on the number of servers.
pub(crate) fn read(section: Section<'_>) -> WitnessDraft {
    table::read_all(section, &KEYS, defaults())
}

/// Reads `addresses` if the section has it, and otherwise `address`.
fn addresses(section: &Section<'_>, key: &str, to: &mut WitnessDraft) -> Option<()> {
    if section.has_key("addresses") != (key == "addresses") {
        return None;
    }
    let other = section.get(if key == "address" { "addresses" } else { "address" });
    let Some(texts) = section.string_list(key, "an address in quotes, or a list of them") else {
        if !section.has_key(key) {
            report_no_address(section, &section.span, "no `address`");
        }
        return None;
    };
    if let Some(other) = other {
        section
            .report(
                Code::BadWitness,
                &other.span(),
                format!("{} has `address` and `addresses`", section.what),
            )
            .found("both keys")
            .expected("one of them")
            .remedy("list all addresses in `addresses`, and remove `address`");
    }
    if texts.is_empty() {
        report_no_address(section, &section.key_span(key), "an empty list");
    }
    let label = format!("an address of {}", section.what);
    to.parts.addresses = texts.iter().filter_map(|text| parsed_address(section, text, &label)).collect();
    to.parts.complete = to.parts.addresses.len() == texts.len() && !texts.is_empty();
    Some(())
}

fn report_no_address(section: &Section<'_>, span: &crate::source::Span, found: &str) {
    section
        .report(Code::Missing, span, format!("{} has no address", section.what))
        .found(found)
        .expected("the address at which every server reaches it")
        .remedy("add address = \"10.1.0.10\", or addresses = [\"…\", \"…\"] when it has several");
}

/// `witness = "ADDRESS:PORT"` of `[cluster]`.
pub(crate) fn read_shorthand(section: &Section<'_>, key: &str) -> Option<WitnessDraft> {
    let (label, span) = (section.label(key), section.key_span(key));
    let expected = "its address with its port, such as \"10.1.0.10:29004\"";
    let text = section.as_string(section.get(key)?, &label, expected)?;
    let mut draft = WitnessDraft::new(span.clone(), defaults(), WitnessParts::default());
    draft.name = Some(Spanned::new(span, DEFAULT_WITNESS_NAME.to_owned()));
    match parse_endpoint(text.get_ref()) {
        Ok(endpoint) => {
            draft.config.role = Role::Voter { port: endpoint.port() };
            draft.parts.addresses.push(Spanned::new(text.span(), endpoint.ip()));
            draft.parts.complete = true;
        }
        Err(remedy) => bad_address(section, &text, &label, remedy),
    }
    Some(draft)
}

/// `ADDRESS` or `ADDRESS:PORT`. The error is a remedy.
fn parse_endpoint(text: &str) -> Result<SocketAddr, String> {
    if let Some(endpoint) = text.parse::<SocketAddr>().ok().filter(|endpoint| endpoint.port() > 0) {
        return Ok(endpoint);
    }
    // Without a port, any error is in the address.
    let host = text.rsplit_once(':').map(|(host, _)| host).filter(|host| !host.contains(':'));
    match (parse_address(text), host.map(parse_address)) {
        (Ok(address), _) => Ok(SocketAddr::new(address, DEFAULT_WITNESS_PORT)),
        (_, Some(Ok(_))) => {
            Err("append a port from 1 to 65535 to the address, such as \":29004\"".to_owned())
        }
        (_, Some(Err(remedy))) | (Err(remedy), None) => Err(remedy),
    }
}
