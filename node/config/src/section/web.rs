//! `[web]`: a floating address for the web manager, which runs on every server. This creates the group `WebManager`,
//! which may run on any server.

use std::{net::IpAddr, sync::LazyLock};

use tasuki_core::{
    config::{
        FinalAction, FloatingIpConfig, GroupConfig, ResourceConfig, StopFailurePolicy, WEB_ADDRESS,
        WEB_COMMENT, WEB_GROUP,
    },
    types::{self, FLOATING_IP},
};
use toml::Spanned;

use super::table::{self, Key};
use crate::{
    draft::{FloatingIpDraft, GroupDraft, KindDraft, Name, ResourceDraft},
    form::Input,
    reader::{Section, unsupported},
    section::{
        floating_ip::{self, split},
        policies,
    },
};

/// The only port that the file accepts.
const PORT: u32 = 29003;

/// The web manager's floating address.
pub(crate) struct WebDraft {
    address: Spanned<IpAddr>,
    device: Option<String>,
}

type Row = Key<()>;

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::special("floating_ip", Input::Text, "`\"ADDRESS\"`, or `\"ADDRESS%DEVICE\"` for a specific interface.")
        .required("floating_ip = \"ADDRESS\": an unused address in a public network"),
    Row::special("port", Input::Number, "Only 29003 is accepted here; to use another port, set `TASUKI_WEB` on each server.").default("29003"),
]);

pub(crate) fn read(mut section: Section<'_>) -> Option<WebDraft> {
    section.what = "[web]".to_owned();
    table::declare(&section, &KEYS);
    let address = section.string("floating_ip");
    let (address, device) =
        address.map_or((None, None), |text| split(&section, &text, &section.label("floating_ip")));
    if let Some(port) = section.integer("port", 1..=65535).filter(|port| *port.get_ref() != PORT) {
        let other = port.get_ref();
        let remedy =
            format!("remove `port`, and set TASUKI_WEB={other} in /etc/default/tasuki on every server");
        unsupported(section.reading, &port.span(), "changing the web manager's port in this file", &remedy);
    }
    section.finish();
    Some(WebDraft { address: address?, device })
}

impl WebDraft {
    /// Its group, on these servers.
    pub(crate) fn group(self, servers: Vec<Name>) -> GroupDraft {
        let span = self.address.span();
        let named = |text: &str| Spanned::new(span.clone(), text.to_owned());
        let address = FloatingIpDraft {
            config: FloatingIpConfig { device: self.device, ..floating_ip::defaults() },
            home: None,
            network: None,
            address: Some(self.address),
            devices: Vec::new(),
            prefix: None,
            routed: false,
            per_server: Vec::new(),
        };
        let resource = ResourceDraft {
            name: Some(named(WEB_ADDRESS)),
            depends_on: None,
            config: ResourceConfig {
                // No server is stopped for the sake of this address.
                on_stop_failure: StopFailurePolicy { retries: 2, last: FinalAction::None },
                ..policies::defaults(true)
            },
            type_name: Some(named(FLOATING_IP)),
            root_type: types::find(FLOATING_IP),
            attributes: Default::default(),
            kind: Some(KindDraft::FloatingIp(Box::new(address))),
        };
        GroupDraft {
            // Without load, it does not affect the placement of other groups.
            config: GroupConfig { comment: WEB_COMMENT.to_owned(), load: 0, ..super::group::defaults() },
            added: Default::default(),
            quorum_loss_span: span.clone(),
            name: Some(named(WEB_GROUP)),
            servers,
            pools: Vec::new(),
            rules: Default::default(),
            start: Vec::new(),
            stop: Vec::new(),
            resources: vec![resource],
        }
    }
}
