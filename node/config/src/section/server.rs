//! `[[server]]`: a member of the cluster.

use std::{net::IpAddr, sync::LazyLock};

use tasuki_core::{
    config::{Role, ServerConfig},
    registry::Level,
};
use toml::{Spanned, de::DeValue};

use super::table::{self, Key, TEXT, key, pairs, plain, text, texts};
use crate::{
    draft::{Name, ServerDraft},
    form::Input,
    net::parse_address,
    problem::Code,
    reader::Section,
    write::{Item, text::list},
};

/// Higher than the most servers, because numbers keep growing as servers are added and removed.
const MAX_SERVER_NUMBER: u32 = 999;

type Row = Key<ServerConfig>;

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::special("name", Input::Text, "The machine's host name, without its domain.")
        .required("name = \"…\": the machine's host name, without its domain"),
    Row::special("number", Input::Number, "1 to 999; the lower number wins if all else is equal.")
        .default("the previous server's number plus 1").with_writer(|server| Some(plain(&server.number))),
    Row::special("domain", Input::Text, "The failure domain, such as a rack or a site. Votes are spread across domains.")
        .default("its own").with_writer(|server| text(server.domain.as_ref()?)),
    key!(ServerConfig.comment, TEXT, "Free text.").front(),
    Row::special("addresses", Input::Pairs, "The server's address on each network: `{ NETWORK = \"ADDRESS\" }`.")
        .required("addresses = { NETWORK = \"ADDRESS\", … }").with_writer(|server| pairs(&server.addresses)),
    Row::special("attributes", Input::Pairs, "Values for [placement rules](services/placement.md#server-attributes-and-rules) to test: `{ NAME = \"VALUE\" }`.")
        .since(Level::MAINTENANCE).with_writer(|server| pairs(&server.attributes)),
    Row::special("fence", Input::Any, "The server's fencing devices; see `[[fence]]`.")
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
    let mut config = defaults(0);
    table::read(&section, KEYS.iter(), &mut config);
    let draft = ServerDraft {
        config,
        name: section.string("name"),
        span: section.span.clone(),
        number: section.integer("number", 1..=MAX_SERVER_NUMBER),
        domain: section.string("domain"),
        addresses: addresses(&section, "addresses", "a table { NETWORK = \"ADDRESS\", … }"),
        attributes: super::rules::attributes(&section),
        fencing: super::fence::levels(&section),
        fence_span: section.get("fence").map(Spanned::span),
    };
    if let Some(DeValue::Table(table)) = section.get("addresses").map(Spanned::get_ref)
        && table.is_empty()
    {
        let message = format!("{} has no address", section.what);
        section
            .report(Code::Missing, &section.key_span("addresses"), message)
            .found("an empty table")
            .expected("an address on each network that carries heartbeats")
            .remedy("add NETWORK = \"ADDRESS\" for each network that the server is on");
    }
    section.finish();
    draft
}

/// A table from names to addresses.
pub(crate) fn addresses(
    section: &Section<'_>,
    key: &'static str,
    example: &str,
) -> Vec<(Name, Option<Spanned<IpAddr>>)> {
    let Some(table) = section.table(key, example) else { return Vec::new() };
    table
        .entries()
        .map(|(name, value)| {
            let label = format!("`{}` in {}", name.get_ref(), table.what);
            let address = address(&table, value, &label);
            (name, address)
        })
        .collect()
}

pub(crate) fn address(
    section: &Section<'_>,
    value: &Spanned<DeValue<'_>>,
    label: &str,
) -> Option<Spanned<IpAddr>> {
    let expected = "an address in quotes, such as \"10.1.0.85\" or \"fd00::85\"";
    let text = section.as_string(value, label, expected)?;
    match parse_address(text.get_ref()) {
        Ok(address) => Some(Spanned::new(text.span(), address)),
        Err(remedy) => {
            bad_address(section, &text, label, remedy);
            None
        }
    }
}

/// Reports an invalid address.
pub(crate) fn bad_address(section: &Section<'_>, text: &Name, label: &str, remedy: String) {
    section
        .report(Code::BadAddress, &text.span(), format!("{label} is not a valid address"))
        .found(format!("`{}`", text.get_ref()))
        .expected("an IPv4 address such as \"10.1.0.85\" or an IPv6 address such as \"fd00::85\"")
        .remedy(remedy);
}
