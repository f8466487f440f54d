//! `[[network]]`: a subnet that the servers share.

use std::{net::IpAddr, sync::LazyLock};

use tasuki_core::config::{Network, NetworkUse};

use super::table::{self, Key, text, text_or_list};
use crate::{
    draft::{Name, NetworkDraft},
    form::{Input, choices::keywords},
    net::{Subnet, parse_subnet},
    problem::Code,
    reader::Section,
    write::text::keyword_for,
};

pub(crate) const USES: [(&str, NetworkUse); 3] = [
    ("public", NetworkUse::Public),
    ("interconnect", NetworkUse::Interconnect),
    ("mirror", NetworkUse::Mirror),
];

type Row = Key<Network>;

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::special("name", Input::Text, "The name by which servers refer to the network in `addresses`.")
        .required("name = \"public\""),
    Row::special("subnet", Input::Text, "The address and prefix length: `\"10.1.0.0/24\"`.")
        .required("subnet = \"10.1.0.0/24\"")
        .with_writer(|network| text(format!("{}/{}", network.subnet, network.prefix))),
    Row::special("use", Input::Several(keywords(&USES)), "One or a list of `public` (clients and floating addresses), `interconnect` (traffic between servers) and `mirror` (replication).")
        .required("use = \"public\" or use = \"interconnect\"")
        .with_writer(|network| text_or_list(&network.uses.iter().map(|one| keyword_for(&USES, *one)).collect::<Vec<_>>())),
]);

pub(crate) fn read(section: Section<'_>) -> NetworkDraft {
    table::declare(&section, &KEYS);
    let draft = NetworkDraft {
        name: section.string("name"),
        span: section.span.clone(),
        subnet: section.string("subnet").and_then(|text| {
            let error = match parse_subnet(text.get_ref()) {
                Ok(subnet) => {
                    reject_link_local(&section, subnet, &text);
                    return Some(subnet);
                }
                Err(error) => error,
            };
            let message = format!("{} is not a valid subnet", section.label("subnet"));
            section
                .report(Code::BadAddress, &text.span(), message)
                .found(format!("`{}`", text.get_ref()))
                .expected("a subnet such as \"10.1.0.0/24\" or \"fd00:1::/64\"")
                .remedy(error);
            None
        }),
        uses: uses(&section),
    };
    section.finish();
    draft
}

/// A link-local address needs an interface, which no key here can name.
fn reject_link_local(section: &Section<'_>, subnet: Subnet, text: &Name) {
    let IpAddr::V6(address) = subnet.address else { return };
    if !address.is_unicast_link_local() {
        return;
    }
    section
        .report(
            Code::LinkLocal,
            &text.span(),
            format!("{} is link-local: servers cannot reach each other on it", section.label("subnet")),
        )
        .found(format!("`{subnet}`, which exists on every interface"))
        .expected("a subnet specific to this network")
        .remedy("give the servers addresses in a private subnet, such as \"fd00:1::/64\", and use that");
}

fn uses(section: &Section<'_>) -> Vec<NetworkUse> {
    let mut uses = section.choices("use", &USES).unwrap_or_default();
    uses.sort_unstable();
    uses.dedup();
    uses
}
