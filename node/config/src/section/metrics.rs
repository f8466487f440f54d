//! `[metrics]`: every server answers Prometheus at `/metrics`, over plain HTTP and without a login. An empty section
//! enables it; see [metrics.md](observe/metrics.md).
//!
//! | key | meaning | default |
//! |---|---|---|
//! | `port` | The TCP port | 29005 |
//! | `network` | Listen only on the server's address in this network | all networks |

use tasuki_core::{
    config::{METRICS_PORT, MetricsConfig},
    ids::NetworkName,
};

use crate::{check::mirrors::WEB_PORT, draft::Draft, problem::Code, reader::Section, write::TomlSection};

pub(crate) fn read(mut section: Section<'_>, draft: &Draft) -> MetricsConfig {
    section.what = "[metrics]".to_owned();
    let port = section.integer("port", 1..=u32::from(u16::MAX));
    let port = port.and_then(|port| u16::try_from(port.into_inner()).ok()).unwrap_or(METRICS_PORT);
    let is_api = draft.cluster.as_ref().is_some_and(|cluster| cluster.settings.port == port);
    if is_api || port == WEB_PORT {
        let user = if is_api { "the cluster API" } else { "the web manager" };
        let problem = section
            .reading
            .problem(Code::BadValue, &section.value_span("port"), format!("port {port} is taken by {user}"))
            .expected("a port that nothing else uses")
            .remedy("set another `port` in [metrics]");
        section.reading.add(problem);
    }
    let names = draft.networks.iter().filter_map(|network| Some(network.name.as_ref()?.get_ref().as_str()));
    let networks: Vec<(&str, &str)> = names.map(|name| (name, name)).collect();
    let network = section.choice("network", &networks).map(|name| NetworkName::new(name.into_inner()));
    section.finish();
    MetricsConfig { port, network }
}

pub(crate) fn write(metrics: &MetricsConfig) -> TomlSection {
    let mut section = TomlSection::new("[metrics]");
    section.pair_unless_default(&METRICS_PORT.to_string(), "port", metrics.port.to_string());
    section.optional_text("network", metrics.network.as_ref().map_or("", NetworkName::as_str));
    section
}
