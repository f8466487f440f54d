//! The `network` type: a subnet, online on each server where an interface with an address in it has carrier.
//! Resources that need the subnet depend on it, and fail over when it is lost.

use super::{
    Fault, LOCAL, Rank, ResourceType, RunsAs, TypeProperties, ValidationContext,
    attribute::{DAY_MS, DURATION, Preset, STRING, attribute},
};

pub const NETWORK: &str = "network";

pub(super) const TYPE: ResourceType = ResourceType {
    name: NETWORK,
    base: Some(LOCAL),
    doc: "a subnet, online on each server that has a link to it",
    facts: TypeProperties {
        rank: Rank::Address,
        runs_as: RunsAs::Root,
        only_in_groups: false,
        keeps_its_words: false,
        by_table: true,
    },
    check,
    attributes: &[
        attribute("subnet", STRING, "The subnet, as written in its `[[network]]`.").required(),
        attribute(
            "patience",
            DURATION,
            "The grace period: a link that returns within this time does not count as lost.",
        )
        .default(Preset::Seconds(1))
        .range(0, DAY_MS),
    ],
};

fn check(given: &ValidationContext<'_>) -> Vec<Fault> {
    let fault = |message: String, expected: String, remedy: String| Fault {
        attribute: "subnet",
        message,
        found: format!("`{}`", given.typed.text("subnet")),
        expected,
        remedy,
    };
    let networks = &given.config.settings.networks;
    let subnets = || networks.values().map(|network| format!("{}/{}", network.subnet, network.prefix));
    if !subnets().any(|subnet| subnet == given.typed.text("subnet")) {
        let known: Vec<String> =
            networks.keys().zip(subnets()).map(|(name, subnet)| format!("`{subnet}` ({name})")).collect();
        let message = format!("`subnet` of {} matches no [[network]]", given.name);
        let remedy = "use the subnet of the network to monitor, or add that network".to_owned();
        return vec![fault(message, known.join(" or "), remedy)];
    }
    let mut same = given.config.resources.iter().filter(|(name, other)| {
        let typed = other.resource.kind.typed(NETWORK);
        *name < given.name && typed.is_some_and(|typed| typed.text("subnet") == given.typed.text("subnet"))
    });
    let twice = same.next().map(|(other, _)| {
        let message = format!("{} and {other} are the same network", given.name);
        fault(message, "one resource for each subnet".to_owned(), "remove one of the two".to_owned())
    });
    twice.into_iter().collect()
}
