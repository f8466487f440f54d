//! The spans of one failover, from the times that the registry has recorded.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use opentelemetry_proto::tonic::{
    common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value::Value},
    resource::v1::Resource,
    trace::v1::{
        ResourceSpans, ScopeSpans, Span,
        span::{Event, SpanKind},
    },
};
use tasuki_core::{
    ids::{ResourceName, ServerName},
    incidents::Outage,
    registry::State,
    time::WallTime,
};

use crate::outages::cause;

pub struct Failover {
    pub outage: Outage,
    cluster: String,
    /// When each resource came online, and how many milliseconds its start took, if that was long enough to be
    /// reported.
    starts: Vec<(ResourceName, WallTime, Option<u64>)>,
}

impl Failover {
    /// `state` must be from the end of the outage, before the resources start again.
    pub fn new(state: &State, outage: &Outage) -> Self {
        let owner = outage.online.as_ref().map(|online| &online.server);
        let facts = state.groups.get(&outage.group).into_iter().flat_map(|entry| entry.facts.iter());
        let starts = facts
            .filter(|(_, facts)| facts.value.last_server.as_ref() == owner)
            .map(|(name, facts)| (name.clone(), facts.value.last_restart, facts.value.start_took));
        let cluster = state.settings.as_ref().map(|settings| settings.value.name.clone());
        Self { outage: outage.clone(), cluster: cluster.unwrap_or_default(), starts: starts.collect() }
    }

    /// The spans, grouped by the server that did the work.
    pub fn spans(&self) -> Vec<ResourceSpans> {
        let outage = &self.outage;
        let Some(online) = &outage.online else { return Vec::new() };
        // The times come from the clocks of several servers, and no span may end before it begins.
        let detected = outage.detected.at.max(outage.since);
        let assigned = outage.assigned.as_ref().map_or(detected, |assigned| assigned.at.max(detected));
        let started = online.at.max(assigned);
        let checked = outage.checked.as_ref().map(|checked| (checked.at.max(started), &checked.server));

        let mut root = self.span("failover", None, outage.since, checked.map_or(started, |(at, _)| at));
        root.attributes = vec![
            text("tasuki.group", outage.group.as_str()),
            text("tasuki.cause", cause(outage)),
            text("tasuki.from", outage.from.as_ref().map_or("", ServerName::as_str)),
            text("tasuki.to", online.server.as_str()),
        ];
        root.attributes.extend(outage.incident.map(|id| text("tasuki.incident", &id.to_string())));
        let mut start = self.span("start", Some(&root), assigned, started);
        let mut spans = vec![
            (&outage.detected.server, self.span("detect", Some(&root), outage.since, detected)),
            (&outage.detected.server, self.span("place", Some(&root), detected, assigned)),
        ];
        for (resource, at, took) in &self.starts {
            let attributes = vec![text("tasuki.resource", resource.as_str())];
            let within = |at: u64| WallTime(at).clamp(assigned, started);
            let end = within(at.0);
            if let Some(took) = took {
                let begin = within(at.0.saturating_sub(*took));
                let span = self.span(&format!("start {resource}"), Some(&start), begin, end);
                spans.push((&online.server, Span { attributes, ..span }));
            } else {
                let name = format!("{resource} online");
                start.events.push(Event { time_unix_nano: nanos(end), name, attributes, ..Event::default() });
            }
        }
        spans.extend(
            checked.map(|(at, server)| (server, self.span("health check", Some(&root), started, at))),
        );
        spans.extend([(&online.server, start), (&online.server, root)]);

        let mut by_server: BTreeMap<&ServerName, Vec<Span>> = BTreeMap::new();
        spans.into_iter().for_each(|(server, span)| by_server.entry(server).or_default().push(span));
        by_server.into_iter().map(|(server, spans)| self.of_server(server, spans)).collect()
    }

    fn span(&self, name: &str, parent: Option<&Span>, begin: WallTime, end: WallTime) -> Span {
        Span {
            trace_id: [self.id("trace 1"), self.id("trace 2")].concat(),
            span_id: self.id(name).to_vec(),
            parent_span_id: parent.map(|parent| parent.span_id.clone()).unwrap_or_default(),
            name: name.to_owned(),
            kind: SpanKind::Internal.into(),
            start_time_unix_nano: nanos(begin),
            end_time_unix_nano: nanos(end),
            ..Span::default()
        }
    }

    fn id(&self, part: &str) -> [u8; 8] {
        let mut hasher = DefaultHasher::new();
        (&self.cluster, &self.outage.group, self.outage.number, self.outage.since, part).hash(&mut hasher);
        hasher.finish().to_be_bytes()
    }

    fn of_server(&self, server: &ServerName, spans: Vec<Span>) -> ResourceSpans {
        let attributes = vec![
            text("service.name", "tasuki"),
            text("service.namespace", &self.cluster),
            text("service.instance.id", server.as_str()),
            text("host.name", server.as_str()),
        ];
        let (name, version) = ("tasuki".to_owned(), env!("CARGO_PKG_VERSION").to_owned());
        let scope = Some(InstrumentationScope { name, version, ..InstrumentationScope::default() });
        ResourceSpans {
            resource: Some(Resource { attributes, ..Resource::default() }),
            scope_spans: vec![ScopeSpans { scope, spans, ..ScopeSpans::default() }],
            ..ResourceSpans::default()
        }
    }
}

fn text(key: &str, value: &str) -> KeyValue {
    let value = Some(AnyValue { value: Some(Value::StringValue(value.to_owned())) });
    KeyValue { key: key.to_owned(), value, ..KeyValue::default() }
}

fn nanos(time: WallTime) -> u64 {
    time.0.saturating_mul(1_000_000)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use tasuki_core::incidents::Phase;

    use super::*;
    use crate::outages::tests::failover;

    /// Each span as `server: parent/name begin-end`.
    fn outline(outage: Outage) -> Vec<String> {
        let starts = vec![("app".into(), WallTime(2590), Some(400)), ("ip".into(), WallTime(2150), None)];
        let servers = Failover { outage, cluster: "shop".to_owned(), starts }.spans();
        let all: Vec<&Span> = servers.iter().flat_map(|server| &server.scope_spans[0].spans).collect();
        assert!(all.iter().all(|span| span.trace_id == all[0].trace_id && span.trace_id.len() == 16));
        assert_eq!(
            all.iter().flat_map(|span| &span.events).map(|it| &it.name).collect::<Vec<_>>(),
            ["ip online"]
        );
        let mut lines = Vec::new();
        for server in &servers {
            let attributes = &server.resource.as_ref().unwrap().attributes;
            let is_host = |name: &&str| attributes.contains(&text("host.name", name));
            let host = ["kiki", "lala", "mimi"].into_iter().find(is_host).unwrap();
            for span in &server.scope_spans[0].spans {
                let parent =
                    all.iter().find(|it| it.span_id == span.parent_span_id).map_or("", |it| &it.name);
                let (begin, end) =
                    (span.start_time_unix_nano / 1_000_000, span.end_time_unix_nano / 1_000_000);
                lines.push(format!("{host}: {parent}/{} {begin}-{end}", span.name));
            }
        }
        lines
    }

    #[test]
    fn a_failover_is_one_trace_from_the_last_heartbeat_to_the_first_good_check() {
        let checked = Some(Phase { at: WallTime(3000), server: "mimi".into() });
        let expected = [
            "lala: failover/detect 1000-2000",
            "lala: failover/place 2000-2100",
            "mimi: start/start app 2190-2590",
            "mimi: failover/health check 2600-3000",
            "mimi: failover/start 2100-2600",
            "mimi: /failover 1000-3000",
        ];
        assert_eq!(outline(Outage { checked, ..failover(1) }), expected);
    }

    #[test]
    fn clocks_that_disagree_give_no_negative_span() {
        let lines = outline(Outage { since: WallTime(2800), ..failover(1) });
        assert!(lines.len() == 5 && lines.iter().all(|line| line.ends_with(" 2800-2800")), "{lines:?}");
    }
}
