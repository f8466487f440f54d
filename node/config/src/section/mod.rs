//! Reads the sections of the file, with one module for each. [`crate::check`] checks the relations between
//! them.
//!
//! The head comments and the key tables of these modules are the text of `docs/configuration.md`.

pub(crate) mod cluster;
pub(crate) mod definition;
pub(crate) mod dependencies;
pub(crate) mod exec;
pub(crate) mod fence;
pub(crate) mod floating_ip;
pub(crate) mod group;
pub(crate) mod heartbeat;
pub(crate) mod keys;
pub(crate) mod metrics;
pub(crate) mod mirror_disk;
pub(crate) mod monitor;
pub(crate) mod network;
pub(crate) mod notify;
pub(crate) mod policies;
pub(crate) mod pool;
pub(crate) mod resource;
pub(crate) mod resource_type;
pub(crate) mod rules;
pub(crate) mod server;
pub(crate) mod table;
pub(crate) mod traces;
pub(crate) mod typed;
pub(crate) mod types;
pub(crate) mod user_space;
pub(crate) mod votes;
pub(crate) mod web;
pub(crate) mod witness;

use tasuki_core::config::ClusterConfig;
use toml::{Spanned, de::DeTable};

use crate::{draft::Draft, reader::Section, source::Reading};

/// Reads the whole file.
pub(crate) fn read(reading: &Reading, root: &Spanned<DeTable<'_>>, stored: Option<&ClusterConfig>) -> Draft {
    // A missing section is reported at the beginning of the file.
    let mut file = Section::new(reading, "the file".to_owned(), 0..0, root.get_ref());
    file.is_file = true;
    file.require("cluster", "a section [cluster] with the cluster's name");
    file.require("network", "a section [[network]] for each subnet that the servers share");
    file.require("server", "a section [[server]] for each server");
    file.require(
        "heartbeat",
        "a section [[heartbeat]] with kind = \"lan\" for each network that carries heartbeats",
    );
    let (types, defaults) = resource_type::read_all(file.tables("type", "[[type]]"));
    let tree = types::Types::new(reading, &types, &defaults, stored, root.get_ref());
    let (user_space, monitors) = user_space::take(file.tables("monitor", "[[monitor]]"));
    let mut draft = Draft {
        voting: file.table("votes", "one section [votes]").map(votes::read),
        cluster: file
            .table("cluster", "one section [cluster]")
            .map(|section| cluster::read(section, user_space)),
        fences: file.tables("fence", "[[fence]]").into_iter().map(fence::read).collect(),
        networks: file.tables("network", "[[network]]").into_iter().map(network::read).collect(),
        servers: file.tables("server", "[[server]]").into_iter().map(server::read).collect(),
        heartbeats: file.tables("heartbeat", "[[heartbeat]]").into_iter().map(heartbeat::read).collect(),
        pools: file.tables("pool", "[[pool]]").into_iter().map(pool::read).collect(),
        groups: file
            .tables("group", "[[group]]")
            .into_iter()
            .map(|group| group::read(group, &tree))
            .collect(),
        definitions: file
            .tables("resource", "[[resource]]")
            .into_iter()
            .map(|resource| definition::read(resource, &tree))
            .collect(),
        monitors: monitors.into_iter().map(monitor::read).collect(),
        notify: file
            .table("notify", "sections [notify.mail], [notify.webhook] or [notify.programs]")
            .map(notify::read),
        witnesses: file.tables("witness", "[[witness]]").into_iter().map(witness::read).collect(),
        types: Vec::new(),
        telemetry: Default::default(),
    };
    draft.types = types;
    draft.telemetry.metrics =
        file.table("metrics", "one section [metrics]").map(|section| metrics::read(section, &draft));
    draft.telemetry.traces = file.table("traces", "one section [traces]").and_then(traces::read);
    let short = draft.cluster.as_mut().and_then(|cluster| cluster.parts.witness.take());
    draft.witnesses.extend(short);
    let web = file.table("web", "one section [web]");
    let web = web.and_then(|section| web::read(section, draft.servers_by_number()));
    draft.groups.extend(web);
    file.finish();
    draft
}
