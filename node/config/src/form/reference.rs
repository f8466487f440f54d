//! The tables of keys, as rows of the configuration reference.

use super::fields::{Field, cluster_fields, exec_fields, key_fields, policy_fields};
use crate::section::{
    definition, fence, floating_ip, group, heartbeat, metrics, mirror_disk, monitor, network,
    notify::{self, filter, http, mail, programs, receiver},
    policies, pool, resource,
    resource_type::{self, ATTRIBUTE_DEFAULTS, ATTRIBUTE_KEYS},
    server,
    table::Key,
    traces, user_space, votes, web, witness,
};

/// The rows of `docs/configuration.md` for a module of `section`; empty if it has no keys.
#[doc(hidden)]
#[must_use]
pub fn reference_fields(module: &str) -> Vec<Field> {
    fn rows<T, P>(keys: &[Key<T, P>], defaults: Option<T>) -> Vec<Field> {
        key_fields("", keys, defaults.as_ref())
    }
    match module {
        "cluster" => cluster_fields(),
        "definition" => rows(&definition::KEYS, Some(definition::defaults(false, false))),
        "exec" => exec_fields(),
        "fence" => {
            [rows(&fence::KEYS, Some(fence::defaults())), rows(&fence::ADDED_KEYS, Some(Default::default()))]
                .concat()
        }
        "floating_ip" => rows(&floating_ip::KEYS, Some(floating_ip::defaults())),
        "group" => {
            [rows(&group::KEYS, Some(group::defaults())), rows(&group::ADDED_KEYS, Some(Default::default()))]
                .concat()
        }
        "heartbeat" => rows(&heartbeat::KEYS, None),
        "metrics" => rows(&metrics::KEYS, Some(metrics::DEFAULTS)),
        "mirror_disk" => rows(&mirror_disk::KEYS, Some(mirror_disk::defaults())),
        "monitor" => rows(&monitor::KEYS, Some(monitor::defaults(false))),
        "network" => rows(&network::KEYS, None),
        "notify" => rows(&notify::KEYS, Some(Default::default())),
        "notify/filter" => rows(&filter::KEYS, Some(Default::default())),
        "notify/http" => [
            rows(&http::ENDPOINT_KEYS, Some(Default::default())),
            rows(&http::RECEIVER_KEYS, Some(Default::default())),
            rows(&http::PING_KEYS, Some(http::ping_defaults())),
        ]
        .concat(),
        "notify/mail" => rows(&mail::KEYS, Some(mail::defaults())),
        "notify/programs" => rows(&programs::KEYS, Some(programs::defaults())),
        "notify/receiver" => rows(&receiver::KEYS, None),
        "policies" => policy_fields(),
        "pool" => rows(&pool::KEYS, Some(pool::defaults())),
        "resource" => [
            rows(&resource::KEYS, Some(policies::defaults(false))),
            rows(&resource::ADDED_KEYS, Some(Default::default())),
        ]
        .concat(),
        "resource_type" => [
            rows(&resource_type::KEYS, Some(resource_type::empty_type())),
            key_fields("attributes.NAME.", &ATTRIBUTE_KEYS, Some(&ATTRIBUTE_DEFAULTS)),
        ]
        .concat(),
        "server" => rows(&server::KEYS, Some(server::defaults(0))),
        "traces" => rows(&traces::KEYS, None),
        "user_space" => rows(&user_space::KEYS, None),
        "votes" => rows(&votes::KEYS, Some(votes::defaults())),
        "web" => rows(&web::KEYS, None),
        "witness" => rows(&witness::KEYS, Some(witness::defaults())),
        _ => Vec::new(),
    }
}
