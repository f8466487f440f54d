//! `[[witness]]`: a member that runs no groups and only takes part in quorum (a quorum device).

use std::{
    net::{IpAddr, SocketAddr},
    sync::LazyLock,
};

use tasuki_core::config::{Role, ServerConfig};
use toml::Spanned;

use super::server::bad_address;
use super::table::{self, Key, keyword, plain, text, texts};
use crate::{
    draft::{WitnessDraft, WitnessKind},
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

type Row = Key<ServerConfig>;

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::special("name", Input::Text, "A name that no server has.").required("name = \"…\""),
    Row::special("comment", Input::Text, "Free text.").front().with_writer(|witness| text(&witness.comment)),
    Row::special("address", Input::Text, "Another name for `addresses`.")
        .with_writer(|witness| text(witness.addresses.values().next().filter(|_| witness.addresses.len() == 1)?)),
    Row::special("addresses", Input::Names(Vec::new()), "The witness's addresses, which need not be in a network of the cluster.")
        .default("required").always_written().front()
        .with_writer(|witness| texts(witness.addresses.values()).filter(|_| witness.addresses.len() != 1)),
    Row::special("port", Input::Number, "The TCP port of its service and the UDP port of its heartbeats.")
        .front()
        .with_writer(|witness| match witness.role { Role::Voter { port } | Role::Register { port } => Some(plain(&port)), Role::Server => None }),
    Row::special("kind", one_of(&WITNESS_KINDS), "`voter`: votes in Raft; `register`: stores the tie-break record of two servers.")
        .default("depends on the number of servers").always_written().front()
        .with_writer(|witness| Some(keyword(&WITNESS_KINDS, if witness.role.may_vote() { WitnessKind::Voter } else { WitnessKind::Register }))),
    Row::special("domain", Input::Text, "The failure domain.")
        .default("its own").front().with_writer(|witness| text(witness.domain.as_ref()?)),
]);

pub(crate) fn defaults() -> ServerConfig {
    ServerConfig { role: Role::Voter { port: DEFAULT_WITNESS_PORT }, ..super::server::defaults(0) }
}

pub(crate) fn read(section: Section<'_>) -> WitnessDraft {
    table::declare(&section, &KEYS);
    let port = section.integer("port", 1..=u32::from(u16::MAX));
    let (addresses, complete) = addresses(&section);
    let draft = WitnessDraft {
        name: section.string("name"),
        span: section.span.clone(),
        comment: section.comment(),
        addresses,
        complete,
        port: port.and_then(|port| u16::try_from(port.into_inner()).ok()).unwrap_or(DEFAULT_WITNESS_PORT),
        kind: section.choice("kind", &WITNESS_KINDS),
        domain: section.string("domain").map(Spanned::into_inner),
    };
    section.finish();
    draft
}

/// Reads `address` or `addresses`; the flag tells whether all were valid.
fn addresses(section: &Section<'_>) -> (Vec<Spanned<IpAddr>>, bool) {
    let key = if section.has_key("addresses") { "addresses" } else { "address" };
    let other = section.get(if key == "address" { "addresses" } else { "address" });
    let Some(texts) = section.string_list(key, "an address in quotes, or a list of them") else {
        if !section.has_key(key) {
            report_no_address(section, &section.span, "no `address`");
        }
        return (Vec::new(), false);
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
    let mut found = Vec::new();
    for text in &texts {
        match parse_address(text.get_ref()) {
            Ok(address) => found.push(Spanned::new(text.span(), address)),
            Err(remedy) => bad_address(section, text, &format!("an address of {}", section.what), remedy),
        }
    }
    let complete = found.len() == texts.len() && !texts.is_empty();
    (found, complete)
}

fn report_no_address(section: &Section<'_>, span: &crate::source::Span, found: &str) {
    section
        .report(Code::Missing, span, format!("{} has no address", section.what))
        .found(found)
        .expected("the address at which every server reaches it")
        .remedy("add address = \"10.1.0.10\", or addresses = [\"…\", \"…\"] when it has several");
}

/// `witness = "ADDRESS:PORT"` of `[cluster]`.
pub(crate) fn short(section: &Section<'_>) -> Option<WitnessDraft> {
    let value = section.get("witness")?;
    let span = section.key_span("witness");
    let text = section.as_string(
        value,
        &section.label("witness"),
        "its address with its port, such as \"10.1.0.10:29004\"",
    )?;
    let endpoint = text.get_ref();
    let (address, port) = match endpoint.parse::<SocketAddr>() {
        Ok(endpoint) if endpoint.port() > 0 => {
            (Some(Spanned::new(text.span(), endpoint.ip())), endpoint.port())
        }
        _ => {
            // Without a port, any error is in the address.
            let bare =
                endpoint.rsplit_once(':').filter(|(host, _)| !host.contains(':')).map(|(host, _)| host);
            let remedy = match (bare, parse_address(endpoint)) {
                (_, Ok(address)) => return Some(draft(Some(Spanned::new(text.span(), address)), span)),
                (Some(host), Err(_)) if parse_address(host).is_ok() => {
                    "append a port from 1 to 65535 to the address, such as \":29004\"".to_owned()
                }
                (Some(host), Err(other)) => parse_address(host).err().unwrap_or(other),
                (None, Err(remedy)) => remedy,
            };
            bad_address(section, &text, &section.label("witness"), remedy);
            (None, DEFAULT_WITNESS_PORT)
        }
    };
    Some(WitnessDraft { port, ..draft(address, span) })
}

fn draft(address: Option<Spanned<IpAddr>>, span: crate::source::Span) -> WitnessDraft {
    WitnessDraft {
        name: Some(Spanned::new(span.clone(), DEFAULT_WITNESS_NAME.to_owned())),
        span,
        comment: String::new(),
        complete: address.is_some(),
        addresses: address.into_iter().collect(),
        port: DEFAULT_WITNESS_PORT,
        kind: None,
        domain: None,
    }
}
