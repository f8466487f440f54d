//! `[metrics]`: every server answers Prometheus at `/metrics`, over plain HTTP and without a login. An empty section
//! enables it; see [metrics.md](observe/metrics.md).

use std::sync::LazyLock;

use tasuki_core::{
    config::{METRICS_PORT, MetricsConfig},
    ids::NetworkName,
};

use super::table::{self, Key, PORT, key, text};
use crate::{
    check::mirrors::WEB_PORT,
    draft::{Draft, SectionDraft},
    form::Input,
    problem::Code,
    reader::Section,
};

/// The draft starts with the names of the networks.
type Row = Key<MetricsConfig, Vec<String>>;

#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    key!(MetricsConfig.port, PORT, "The TCP port.").default("29005"),
    Row::new("network", Input::Text, "Listen only on the server's address in this network.", network)
        .default("all networks").with_writer(|metrics| text(metrics.network.as_ref()?)),
]);
pub(crate) const DEFAULTS: MetricsConfig = MetricsConfig { port: METRICS_PORT, network: None };

pub(crate) fn read(mut section: Section<'_>, draft: &Draft) -> MetricsConfig {
    section.what = "[metrics]".to_owned();
    let networks = draft.networks.iter().filter_map(|network| Some(network.name.as_ref()?.get_ref().clone()));
    let mut metrics = SectionDraft::new(section.span.clone(), DEFAULTS, networks.collect());
    table::read_into(&section, KEYS.iter(), &mut metrics);
    let port = metrics.config.port;
    let is_api = draft.cluster.as_ref().is_some_and(|cluster| cluster.config.port == port);
    if is_api || port == WEB_PORT {
        let user = if is_api { "the cluster API" } else { "the web manager" };
        section
            .report(Code::BadValue, &section.value_span("port"), format!("port {port} is taken by {user}"))
            .expected("a port that nothing else uses")
            .remedy("set another `port` in [metrics]");
    }
    section.finish();
    metrics.config
}

fn network(
    section: &Section<'_>,
    key: &str,
    to: &mut SectionDraft<MetricsConfig, Vec<String>>,
) -> Option<()> {
    let networks: Vec<_> = to.parts.iter().map(|name| (name.as_str(), name.as_str())).collect();
    to.config.network = Some(NetworkName::new(section.choice(key, &networks)?.into_inner()));
    Some(())
}
