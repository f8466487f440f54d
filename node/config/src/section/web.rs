//! `[web]`: a floating address for the web manager, which runs on every server. This creates the group `WebManager`,
//! which may run on any server.

use std::sync::LazyLock;

use tasuki_core::{
    config::{
        FinalAction, FloatingIpConfig, GroupConfig, ResourceConfig, StopFailurePolicy, WEB_ADDRESS,
        WEB_COMMENT, WEB_GROUP,
    },
    types::{self, FLOATING_IP},
};
use toml::Spanned;

use super::table::{self, Codec, Key};
use crate::{
    draft::{
        FloatingIpParts, Given, GroupDraft, GroupParts, KindDraft, Name, ResourceDraft, ResourceParts,
        typed_names,
    },
    form::Input,
    reader::{Section, unsupported},
    section::{floating_ip, policies},
};

/// The only port that the file accepts.
const PORT: u16 = 29003;

type Row = Key<FloatingIpConfig, FloatingIpParts>;

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::new("floating_ip", Input::Text, "`\"ADDRESS\"`, or `\"ADDRESS%DEVICE\"` for a specific interface.", floating_ip::address)
        .required("floating_ip = \"ADDRESS\": an unused address in a public network"),
    Row::validated("port", Codec { read: port, ..table::PORT }, "Only 29003 is accepted here; to use another port, set `TASUKI_WEB` on each server.").default("29003"),
]);

/// The web manager's group, on these servers. Its problems are reported at the address.
pub(crate) fn read(mut section: Section<'_>, servers: Vec<Name>) -> Option<GroupDraft> {
    section.what = "[web]".to_owned();
    let address = table::read_all(section, &KEYS, floating_ip::defaults());
    let span = address.parts.address.as_ref()?.span();
    let named = |text: &str| Some(Spanned::new(span.clone(), text.to_owned()));

    // No server is stopped for the sake of this address.
    let on_stop_failure = StopFailurePolicy { retries: 2, last: FinalAction::None };
    let config = ResourceConfig { on_stop_failure, ..policies::defaults(true) };
    let parts = ResourceParts {
        type_name: named(FLOATING_IP),
        root_type: types::find(FLOATING_IP),
        attributes: Default::default(),
        kind: Some(KindDraft::FloatingIp(Box::new(address))),
        ..ResourceParts::default()
    };
    let resource =
        ResourceDraft { name: named(WEB_ADDRESS), ..ResourceDraft::new(span.clone(), config, parts) };

    // Without load, it does not affect the placement of other groups.
    let config = GroupConfig { comment: WEB_COMMENT.to_owned(), load: 0, ..super::group::defaults() };
    Some(GroupDraft {
        name: named(WEB_GROUP),
        config: GroupConfig { servers: typed_names(&servers), ..config },
        parts: GroupParts { resources: vec![resource], ..GroupParts::default() },
        given: [("servers", Given { names: servers, ..Given::default() })].into(),
        span,
    })
}

fn port(section: &Section<'_>, key: &str) -> Option<u16> {
    let port = (table::PORT.read)(section, key)?;
    if port != PORT {
        let remedy =
            format!("remove `port`, and set TASUKI_WEB={port} in /etc/default/tasuki on every server");
        let change = "changing the web manager's port in this file";
        unsupported(section.reading, &section.value_span(key), change, &remedy);
    }
    Some(port)
}
