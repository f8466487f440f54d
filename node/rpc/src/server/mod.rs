//! The gRPC front end, `tasuki.v1`. It only translates to and from the service layer. Each service has one
//! file, with an entry for each call and message.
//!
//! Every request is destructured without `..`, so a field that is neither used nor refused does not compile.

#![deny(unused_variables)]

// These come first, because the other modules use their macros.
#[macro_use]
pub mod convert;
#[macro_use]
pub(crate) mod calls;

mod access;
mod agent;
mod alert;
mod backup;
pub mod caller;
mod clock;
mod cluster;
mod config;
mod config_history;
pub mod convert_tie_break;
mod crew;
mod decision;
mod drill;
mod event;
mod fence;
mod fleet;
mod group;
mod incident;
mod join;
mod keys;
pub mod local_roles;
mod lock;
mod log;
mod membership;
mod mirror_admin;
mod mirror_replica;
mod monitor;
mod pages;
mod plan;
mod pool;
mod postgresql;
mod profile;
mod readiness;
mod registry;
mod resource;
mod servers;
mod stack;
mod takeover;
pub mod tie_break;
mod type_;
mod verdict;
mod vote;
mod web;
mod wording;

use tasuki_app::App;
use tasuki_core::ids::Lineage;
use tonic::service::Routes;
use tonic_health::{ServingStatus, server::HealthReporter};

use self::calls::{HandlerTable, MAX_UNAUTHENTICATED_MESSAGE};
pub use self::{caller::Authenticator, fleet::PeerFleet, local_roles::serve_users};

/// The functions that register each service's handlers.
const SERVICES: &[fn(&mut HandlerTable)] = &[
    access::serve,
    agent::serve,
    alert::serve,
    alert::serve_list,
    backup::serve,
    backup::serve_chunks,
    clock::serve,
    cluster::serve,
    config::serve,
    config_history::serve,
    crew::serve,
    crew::serve_members,
    decision::serve,
    decision::serve_list,
    drill::serve,
    event::serve,
    fence::serve,
    group::serve,
    incident::serve,
    incident::serve_list,
    join::serve,
    keys::serve,
    lock::serve,
    lock::serve_holders,
    log::serve,
    membership::serve,
    mirror_admin::serve,
    mirror_admin::serve_requests,
    mirror_replica::serve,
    monitor::serve,
    plan::serve,
    plan::serve_forecast,
    pool::serve,
    postgresql::serve,
    profile::serve,
    readiness::serve,
    registry::serve,
    registry::serve_lists,
    registry::serve_watch,
    resource::serve,
    servers::serve,
    stack::serve,
    takeover::serve,
    type_::serve,
    verdict::serve,
    vote::serve,
    web::serve,
    web::serve_links,
    wording::serve,
];

fn handler_table() -> HandlerTable {
    let mut served = HandlerTable::default();
    for serve in SERVICES {
        serve(&mut served);
    }
    served
}

/// The name of every service, such as `tasuki.v1.Group`.
pub(crate) fn service_names() -> Vec<&'static str> {
    handler_table().services()
}

/// Every call, as `Group/Start`, with the name of its method on [`App`] and
/// [`Client`](crate::client::Client).
#[must_use]
pub fn calls() -> Vec<(&'static str, &'static str)> {
    handler_table().names()
}

/// Every service of `tasuki.v1` for operators, with health and reflection (v1 and v1alpha). The
/// reporter says for each service whether it serves; they start as serving.
///
/// # Errors
/// When the descriptors compiled into the program are damaged.
pub async fn routes(
    app: App,
    lineage: Lineage,
) -> Result<(Routes, HealthReporter), tonic_reflection::server::Error> {
    let (reporter, health) = tonic_health::server::health_reporter();
    // Health and reflection need no authentication.
    let mut router = Routes::new(health.max_decoding_message_size(MAX_UNAUTHENTICATED_MESSAGE))
        .add_service(reflection()?.build_v1()?.max_decoding_message_size(MAX_UNAUTHENTICATED_MESSAGE))
        .add_service(reflection()?.build_v1alpha()?.max_decoding_message_size(MAX_UNAUTHENTICATED_MESSAGE))
        .into_axum_router();
    let served = handler_table();
    let services = served.services();
    let api = served.into_service(app, lineage);
    for service in services {
        router = router.route_service(&format!("/{service}/{{*method}}"), api.clone());
        reporter.set_service_status(service, ServingStatus::Serving).await;
    }
    Ok((router.into(), reporter))
}

fn reflection() -> Result<tonic_reflection::server::Builder<'static>, tonic_reflection::server::Error> {
    Ok(tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(tasuki_proto::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET))
}

// Former names.
#[doc(hidden)]
pub use self::Authenticator as Gate;
