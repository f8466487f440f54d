//! `[[network]]`: a subnet that the servers share.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::LazyLock,
};

use tasuki_core::config::{Network, NetworkUse};

use super::table::{self, Key, text, text_or_list};
use crate::{
    draft::NetworkDraft,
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
    Row::name("The name by which servers refer to the network in `addresses`.")
        .required("name = \"public\""),
    Row::stored("subnet", Input::Text, "The address and prefix length: `\"10.1.0.0/24\"`.", subnet, |to, subnet| (to.config.subnet, to.config.prefix) = (subnet.address, subnet.prefix))
        .required("subnet = \"10.1.0.0/24\"")
        .with_writer(|network| text(format!("{}/{}", network.subnet, network.prefix))),
    Row::stored("use", Input::Several(keywords(&USES)), "One or a list of `public` (clients and floating addresses), `interconnect` (traffic between servers) and `mirror` (replication).", uses, |to, uses| to.config.uses = uses)
        .required("use = \"public\" or use = \"interconnect\"")
        .with_writer(|network| text_or_list(&network.uses.iter().map(|one| keyword_for(&USES, *one)).collect::<Vec<_>>())),
]);

pub(crate) fn read(section: Section<'_>) -> NetworkDraft {
    let unset = Network { subnet: Ipv4Addr::UNSPECIFIED.into(), prefix: 0, uses: Vec::new() };
    table::read_all(section, &KEYS, unset)
}

fn subnet(section: &Section<'_>, key: &str) -> Option<Subnet> {
    let text = section.string(key)?;
    let report = |remedy: &String| {
        section
            .report_value(Code::BadAddress, key, "is not a valid subnet")
            .found(format!("`{}`", text.get_ref()))
            .expected("a subnet such as \"10.1.0.0/24\" or \"fd00:1::/64\"")
            .remedy(remedy);
    };
    let subnet = parse_subnet(text.get_ref()).inspect_err(report).ok()?;
    // A link-local address needs an interface, which no key here can name.
    if matches!(subnet.address, IpAddr::V6(address) if address.is_unicast_link_local()) {
        section
            .report_value(Code::LinkLocal, key, "is link-local: servers cannot reach each other on it")
            .found(format!("`{subnet}`, which exists on every interface"))
            .expected("a subnet specific to this network")
            .remedy("give the servers addresses in a private subnet, such as \"fd00:1::/64\", and use that");
    }
    Some(subnet)
}

fn uses(section: &Section<'_>, key: &str) -> Option<Vec<NetworkUse>> {
    let mut uses = section.choices(key, &USES)?;
    uses.sort_unstable();
    uses.dedup();
    Some(uses)
}
