//! The top of every page. It answers "is it up?", and says first when there is no quorum.

use maud::{Markup, html};
use tasuki_app::{
    health::HealthLevel,
    status::{ClusterStatus, ServiceStatus},
};
use tasuki_core::{
    internal::verdict::is_web_manager,
    verdict::{EvidenceKind, Verdict},
};

use crate::{
    language::{self, t, t_html},
    page::{Badge, PageContext, group_link},
};

/// The most groups or servers that a sentence names.
const MAX_NAMED: usize = 3;
const MAX_PROBLEMS: usize = 30;

pub fn top(seen: &PageContext<'_>) -> Markup {
    let status = &seen.status;
    let health = tasuki_render::report_health(&seen.report, false);
    let state = seen.app.applied();
    let (badge, answer) = verdict(status, &seen.services, health.level);
    // The list includes this server's own loss of quorum, which the registry lacks.
    let incidents = seen.app.incident_list(seen.by, true, None).map_or(0, |open| open.len());
    let alerts = state.alerts.unseen();
    let confirmed = if status.confirmed { t!("confirmed by a quorum") } else { t!("no quorum") };
    html! {
        div class={ "banner " (badge.class()) } {
            div {
                @if status.confirmed {
                    p.health { (badge.shape()) " " (answer) }
                    @if health.level == HealthLevel::Ok { p { (t!("The cluster is healthy.")) } }
                    @else { (problems(&health.because)) }
                } @else { (no_quorum(status)) }
            }
            div.facts {
                p.open {
                    @if incidents > 0 {
                        a href="/incidents" {
                            @if incidents == 1 { (t!("1 open incident")) }
                            @else { (t!("{count} open incidents", count = incidents)) }
                        }
                    }
                    @if alerts > 0 {
                        a href="/alerts?unseen=yes&level=warning" {
                            @if alerts == 1 { (t!("1 unacknowledged alert")) }
                            @else { (t!("{count} unacknowledged alerts", count = alerts)) }
                        }
                    }
                }
                p.answered {
                    (t_html!("Answered by {server}", server = html! { strong { (status.seen_from) } }))
                    " · " (t!("revision {revision}", revision = status.revision)) " · " (confirmed)
                }
            }
        }
    }
}

/// How many services run, or which ones are down.
fn verdict(status: &ClusterStatus, services: &[ServiceStatus], level: HealthLevel) -> (Badge, Markup) {
    let total = services.len();
    let link = |service: &ServiceStatus| match service.groups.first() {
        Some(group) if group.as_str() == service.name => group_link(group),
        _ => group_link(&service.group),
    };
    let down = services.iter().filter(|it| it.verdict == Verdict::Down && it.kind != EvidenceKind::Changing);
    let mut down = Vec::from_iter(down);
    down.sort_by_key(|service| is_web_manager(&service.name));
    let down: Vec<Markup> = down.into_iter().map(link).collect();
    let running = services.iter().filter(|service| service.verdict <= Verdict::Degraded).count();
    let badge = match level {
        _ if !status.confirmed || !down.is_empty() => Badge::Bad,
        HealthLevel::Critical => Badge::Bad,
        HealthLevel::Warning => Badge::Caution,
        HealthLevel::Ok => Badge::Good,
    };
    let answer = html! {
        @match (down.len(), total) {
            (0, 0) => { (t!("No groups are configured.")) },
            (0, 1) if running == 1 => { (t_html!("{group} is running", group = link(&services[0]))) },
            (0, _) if running == total => { (t!("All {total} services are running", total)) },
            (0, _) => { (t!("Services running: {running} of {total}", running, total)) },
            (1, _) => { (t_html!("{group} is down", group = some_of(&down))) },
            (count, _) => {
                (t_html!("{count} of {total} services are down: {groups}", count, total, groups = some_of(&down)))
            },
        }
    };
    (badge, answer)
}

fn some_of(names: &[Markup]) -> Markup {
    html! {
        @for (index, name) in names.iter().take(MAX_NAMED).enumerate() { @if index > 0 { ", " } (name) }
        @if names.len() > MAX_NAMED { ", …" }
    }
}

fn no_quorum(status: &ClusterStatus) -> Markup {
    let silent = status.servers.iter().filter(|server| server.voter && server.silent);
    let silent: Vec<Markup> = silent.map(|server| html! { (server.name) }).collect();
    let (server, survival) = (&status.seen_from, &status.survival);
    html! {
        div.unconfirmed role="alert" {
            p.health {
                (Badge::Bad.shape()) " "
                @if silent.is_empty() { (t!("No quorum")) }
                @else { (t_html!("No quorum: {server} cannot reach {others}", server, others = some_of(&silent))) }
            }
            p {
                (t!("Voters heard: {heard} of {voters}; needed: {needed}.",
                    heard = survival.voters_up, voters = survival.voters, needed = survival.needed))
                " "
                (t!("This is the last state known to {server}; it may be stale, and nothing can be changed.", server))
            }
        }
    }
}

/// One line of the worst problem, which unfolds to all of them.
fn problems(all: &[String]) -> Markup {
    let Some((first, rest)) = all.split_first() else { return html! {} };
    let first = language::code_spans(first);
    html! {
        details {
            summary {
                @if rest.is_empty() { (t!("1 problem:")) }
                @else { (t!("{count} problems; the first:", count = all.len())) }
                " " (first)
            }
            @if !rest.is_empty() {
                ul {
                    @for why in rest.iter().take(MAX_PROBLEMS) { li { (language::code_spans(why)) } }
                    @if rest.len() > MAX_PROBLEMS {
                        li { (t!("and {count} more", count = rest.len() - MAX_PROBLEMS)) }
                    }
                }
            }
        }
    }
}
