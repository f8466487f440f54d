//! `[metrics]`: every server answers Prometheus at `/metrics`, over plain HTTP and without a login. An empty section
//! enables it; see [metrics.md](observe/metrics.md).

use std::sync::LazyLock;

use tasuki_core::{
    config::{METRICS_PORT, MetricsConfig},
    ids::NetworkName,
};

use super::table::{self, Key, PORT, key, text};
use crate::{check::mirrors::WEB_PORT, draft::Draft, form::Input, problem::Code, reader::Section};

#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Key<MetricsConfig>>> = LazyLock::new(|| vec![
    key!(MetricsConfig.port, PORT, "The TCP port.").default("29005"),
    Key::<MetricsConfig>::special("network", Input::Text, "Listen only on the server's address in this network.")
        .default("all networks").with_writer(|metrics| text(metrics.network.as_ref()?)),
]);
pub(crate) const DEFAULTS: MetricsConfig = MetricsConfig { port: METRICS_PORT, network: None };

pub(crate) fn read(mut section: Section<'_>, draft: &Draft) -> MetricsConfig {
    section.what = "[metrics]".to_owned();
    let mut config = DEFAULTS;
    table::read(&section, KEYS.iter(), &mut config);
    let port = config.port;
    let is_api = draft.cluster.as_ref().is_some_and(|cluster| cluster.settings.port == port);
    if is_api || port == WEB_PORT {
        let user = if is_api { "the cluster API" } else { "the web manager" };
        section
            .report(Code::BadValue, &section.value_span("port"), format!("port {port} is taken by {user}"))
            .expected("a port that nothing else uses")
            .remedy("set another `port` in [metrics]");
    }
    let names = draft.networks.iter().filter_map(|network| Some(network.name.as_ref()?.get_ref().as_str()));
    let networks: Vec<(&str, &str)> = names.map(|name| (name, name)).collect();
    let network = section.choice("network", &networks).map(|name| NetworkName::new(name.into_inner()));
    section.finish();
    MetricsConfig { network, ..config }
}
