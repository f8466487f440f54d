//! A field of a gRPC request is used or refused, whatever the other fields say.

use tasuki_proto::v1::{
    AgentNoteRequest, CollectKeysRequest, CollectLogsRequest, HistoryRequest, MirrorOrderRequest,
    ResourceLogRequest, agent_client::AgentClient, keys_client::KeysClient, log_client::LogClient,
    mirror_admin_client::MirrorAdminClient, registry_client::RegistryClient, resource_client::ResourceClient,
};
use tasuki_tests::{
    hosts::await_true,
    process::{Trio, web},
};
use tokio::runtime::Runtime;
use tonic::{
    Code, Status,
    transport::{Channel, Endpoint},
};

/// Runs a test against kiki, after its group has started.
fn on_kiki(test: impl AsyncFnOnce(Channel)) {
    let mut trio = Trio::new().unwrap();
    trio.found(&trio.subnet.config("requests", &web(trio.subnet).unwrap())).unwrap();
    let kiki = &trio.servers[0];
    await_true("the group", || {
        Ok(kiki.tasuki(&["--idempotent", "group", "start", "demo"])?.status.success())
    })
    .unwrap();
    let socket = Endpoint::from_shared(format!("unix://{}/tasuki.sock", kiki.data().display())).unwrap();
    Runtime::new().unwrap().block_on(async { test(socket.connect().await.unwrap()).await });
}

fn code<T>(answer: Result<T, Status>) -> Code {
    answer.map_or_else(|status| status.code(), |_| Code::Ok)
}

#[test]
fn a_mirror_order_refuses_the_fields_that_it_would_ignore() {
    on_kiki(async |channel| {
        // An order that is accepted gets as far as the search for its disk.
        for (order, server, fields, expected) in [
            ("rebuild", "lala", "full discard", Code::NotFound),
            ("verify", "lala", "full", Code::NotFound),
            ("repair", "lala", "source repair", Code::NotFound),
            ("pause", "lala", "", Code::NotFound),
            ("mend", "kiki", "", Code::NotFound),
            ("rebuild", "", "source", Code::InvalidArgument),
            ("rebuild", "", "repair", Code::InvalidArgument),
            ("verify", "", "discard", Code::InvalidArgument),
            ("resume", "", "full", Code::InvalidArgument),
            ("mend", "lala", "", Code::InvalidArgument),
        ] {
            let request = MirrorOrderRequest {
                volume: "none".into(),
                order: order.into(),
                server: server.into(),
                full: fields.contains("full"),
                discard: fields.contains("discard"),
                repair: fields.contains("repair"),
                source: if fields.contains("source") { "lala" } else { "" }.into(),
                here: false,
            };
            let answer = MirrorAdminClient::new(channel.clone()).order(request).await;
            assert_eq!(code(answer), expected, "{order} {server} {fields}");
        }
    });
}

#[test]
fn a_request_for_local_logs_cannot_name_another_server() {
    on_kiki(async |channel| {
        for (server, expected) in [("kiki", Code::Ok), ("lala", Code::InvalidArgument)] {
            let request = CollectLogsRequest { servers: vec![server.into()], here: true, since_ms: 0 };
            let bundle = code(LogClient::new(channel.clone()).collect(request).await);
            let request = ResourceLogRequest { server: server.into(), here: true, ..Default::default() };
            let output = code(ResourceClient::new(channel.clone()).log(request).await);
            assert_eq!([bundle, output], [expected; 2], "{server}");
        }
    });
}

#[test]
fn a_second_authority_needs_its_stage() {
    on_kiki(async |channel| {
        let request = CollectKeysRequest { second: "ab".into(), ..Default::default() };
        let refusal = KeysClient::new(channel).collect(request).await.unwrap_err();
        assert!(refusal.message().contains("`stage`"), "{refusal}");
    });
}

#[test]
fn the_history_of_a_name_is_limited_to_the_prefix() {
    on_kiki(async |channel| {
        let history = async |name: &str, prefix: &str| {
            let request = HistoryRequest { name: name.into(), prefix: prefix.into(), limit: 1 };
            RegistryClient::new(channel.clone()).history(request).await.unwrap().into_inner().changes
        };
        let configured = history("", "groups/demo/config").await;
        assert_eq!(configured.len(), 1);
        assert_ne!(history("demo", "").await, configured);
        assert_eq!(history("demo", "groups/demo/config").await, configured);
    });
}

#[test]
fn an_attribute_with_the_same_value_takes_a_new_lifetime() {
    on_kiki(async |channel| {
        for until_reboot in [false, true, true] {
            let (name, server, value) = ("score".into(), "kiki".into(), "1".into());
            AgentClient::new(channel.clone())
                .note(AgentNoteRequest { name, server, value, until_reboot })
                .await
                .unwrap();
        }
        let request = HistoryRequest { prefix: "notes/score".into(), limit: 10, ..Default::default() };
        assert_eq!(
            RegistryClient::new(channel).history(request).await.unwrap().into_inner().changes.len(),
            2
        );
    });
}
