//! `[[server]]`: a member of the cluster.

use std::{net::IpAddr, sync::LazyLock};

use tasuki_core::{
    config::{Role, ServerConfig},
    registry::Level,
};
use toml::{Spanned, de::DeValue};

use super::table::{self, Key, TEXT, key, number, pairs, text, texts};
use crate::{
    draft::{Name, ServerDraft, ServerParts},
    form::Input,
    net::parse_address,
    problem::Code,
    reader::Section,
    write::{Item, text::list},
};

/// Higher than the most servers, because numbers keep growing as servers are added and removed.
const MAX_SERVER_NUMBER: u32 = 999;

type Row = Key<ServerConfig, ServerParts>;

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::name("The machine's host name, without its domain.")
        .required("name = \"…\": the machine's host name, without its domain"),
    key!(ServerConfig.number, number::<1, MAX_SERVER_NUMBER>(), "1 to 999; the lower number wins if all else is equal.")
        .default("the previous server's number plus 1"),
    key!(ServerConfig.domain, TEXT, "The failure domain, such as a rack or a site. Votes are spread across domains.")
        .default("its own"),
    key!(ServerConfig.comment, TEXT, "Free text.").front(),
    Row::stored("addresses", Input::Pairs, "The server's address on each network: `{ NETWORK = \"ADDRESS\" }`.", addresses, |to, addresses| to.parts.addresses = addresses)
        .required("addresses = { NETWORK = \"ADDRESS\", … }").with_writer(|server| pairs(&server.addresses)),
    Row::stored("attributes", Input::Pairs, "Values for [placement rules](services/placement.md#server-attributes-and-rules) to test: `{ NAME = \"VALUE\" }`.", super::rules::attributes, |to, attributes| to.config.attributes = attributes)
        .since(Level::MAINTENANCE).with_writer(|server| pairs(&server.attributes)),
    Row::stored("fence", Input::Any, "The server's fencing devices; see `[[fence]]`.", super::fence::levels, |to, levels| to.parts.fencing = levels)
        .default("`fence` of `[cluster]`").with_writer(fencing_levels),
]);

pub(crate) fn defaults(number: u32) -> ServerConfig {
    ServerConfig {
        number,
        comment: String::new(),
        addresses: [].into(),
        role: Role::Server,
        domain: None,
        fencing: Vec::new(),
        attributes: [].into(),
    }
}

fn fencing_levels(server: &ServerConfig) -> Option<Item> {
    match &server.fencing[..] {
        [level] if level.len() == 1 => text(&level[0]),
        levels => Some(Item::Value(list(levels.iter().filter_map(|level| Some(texts(level)?.render()))))),
    }
}

pub(crate) fn read(section: Section<'_>) -> ServerDraft {
    section.list_first(&["name", "comment"]);
    table::read_all(section, &KEYS, defaults(0))
}

fn addresses(section: &Section<'_>, key: &str) -> Option<Vec<(Name, Option<Spanned<IpAddr>>)>> {
    let table = section.table(key, "a table { NETWORK = \"ADDRESS\", … }")?;
    if table.entries().next().is_none() {
        section
            .report(Code::Missing, &section.key_span(key), format!("{} has no address", section.what))
            .found("an empty table")
            .expected("an address on each network that carries heartbeats")
            .remedy("add NETWORK = \"ADDRESS\" for each network that the server is on");
    }
    Some(
        table
            .entries()
            .map(|(name, value)| (name.clone(), address(&table, value, &table.entry_label(&name))))
            .collect(),
    )
}

pub(crate) fn address(
    section: &Section<'_>,
    value: &Spanned<DeValue<'_>>,
    label: &str,
) -> Option<Spanned<IpAddr>> {
    let expected = "an address in quotes, such as \"10.1.0.85\" or \"fd00::85\"";
    parsed_address(section, &section.as_string(value, label, expected)?, label)
}

pub(crate) fn parsed_address(section: &Section<'_>, text: &Name, label: &str) -> Option<Spanned<IpAddr>> {
    let address = parse_address(text.get_ref()).map_err(|remedy| bad_address(section, text, label, remedy));
    Some(Spanned::new(text.span(), address.ok()?))
}

/// Reports an invalid address.
pub(crate) fn bad_address(section: &Section<'_>, text: &Name, label: &str, remedy: String) {
    section
        .report(Code::BadAddress, &text.span(), format!("{label} is not a valid address"))
        .found(format!("`{}`", text.get_ref()))
        .expected("an IPv4 address such as \"10.1.0.85\" or an IPv6 address such as \"fd00::85\"")
        .remedy(remedy);
}
