//! Builds histories for the checkers' tests. The group `web` begins healthy on kiki.

use std::net::Ipv4Addr;

use super::Checker;
use crate::{
    history::{Entry, Event, GroupReport, History, Impact, Incident, Millis, Report, Sighting},
    layout::{Layout, Part, Protocol, Service},
    plan::{Role, Step},
};

const SERVERS: [&str; 3] = ["kiki", "lala", "momo"];

pub struct Example {
    history: History,
    now: Millis,
    requests: u64,
    /// The start time of the processes in the next sample.
    started: u64,
}

pub fn incident(status: &str, outage: Millis) -> Incident {
    Incident {
        id: 1,
        status: status.to_owned(),
        groups: vec!["web".to_owned()],
        outage,
        ..Incident::default()
    }
}

pub fn sighting(server: &str, part: Part) -> Sighting {
    Sighting { group: "web".to_owned(), part, server: server.to_owned(), started: 1, frozen: false }
}

impl Example {
    pub fn new() -> Self {
        Self::with_protocol(Protocol::Postgres)
    }

    pub fn with_protocol(protocol: Protocol) -> Self {
        let web = Service::new("web", &SERVERS, Ipv4Addr::new(10, 1, 0, 100), protocol);
        let web = Service {
            monitor: Some("watch".to_owned()),
            notices_hang: Some(20_000),
            rides_through: true,
            ..web.with(Part::Process("app".to_owned()))
        };
        let (servers, secrets) = (SERVERS.map(str::to_owned).into(), vec!["hunter2".to_owned()]);
        let layout = Layout { servers, services: vec![web], secrets, ..Layout::default() };
        let mut example =
            Self { history: History { layout, ..History::default() }, now: 0, requests: 0, started: 1 };
        example.event(Event::RoundBegan(0)).process_on(&["kiki"]);
        example
    }

    pub fn at(&mut self, now: Millis) -> &mut Self {
        self.now = now;
        self
    }

    pub fn event(&mut self, event: Event) -> &mut Self {
        self.history.entries.push(Entry { at: self.now, event });
        self
    }

    /// Begins round 1 at 1 s, with a step for each impact.
    pub fn round(&mut self, impacts: &[Impact]) -> &mut Self {
        self.at(1_000).event(Event::RoundBegan(1));
        for (step, impact) in impacts.iter().cloned().enumerate() {
            self.event(Event::StepBegan { step, machine: "kiki".to_owned() })
                .event(Event::Impact { step, impact });
        }
        self
    }

    /// Begins the next round now, with a step for each action and variant.
    pub fn round_of(&mut self, steps: &[(&str, &str)]) -> &mut Self {
        let step = |&(action, how): &(&str, &str)| {
            let (action, how, group) = (action.to_owned(), how.to_owned(), "web".to_owned());
            Step { at: 0.0, action, how, group, on: Role::Owner, seconds: 0 }
        };
        self.history.plan.rounds.push(steps.iter().map(step).collect());
        self.event(Event::RoundBegan(self.history.plan.rounds.len()))
    }

    /// One sample with all parts on these servers. After one without any, the processes are new ones.
    pub fn sample(&mut self, servers: &[&str], frozen: bool) -> &mut Self {
        self.started += u64::from(servers.is_empty());
        let sighting = |server: &str, part: &Part| Sighting {
            started: self.started,
            frozen,
            ..sighting(server, part.clone())
        };
        let parts = &self.history.layout.services[0].parts;
        let all = servers.iter().flat_map(|server| parts.iter().map(|part| sighting(server, part))).collect();
        self.event(Event::Presence(all))
    }

    /// A sample and its confirmation.
    pub fn process_on(&mut self, servers: &[&str]) -> &mut Self {
        self.sample(servers, false).sample(servers, false)
    }

    /// A request every 100 ms until a time.
    pub fn requests(&mut self, until: Millis, succeed: bool) -> &mut Self {
        while self.now < until {
            self.requests += 1;
            let (number, began, error) = (self.requests, self.now, (!succeed).then(|| "refused".to_owned()));
            self.at(began + 100).event(Event::Request { group: "web".to_owned(), number, began, error });
        }
        self
    }

    /// A report from each server, which says that all is well unless `edit` changes it.
    pub fn reports(&mut self, edit: impl Fn(&mut Report)) -> &mut Self {
        for server in SERVERS {
            let web = GroupReport {
                name: "web".to_owned(),
                online: true,
                server: "kiki".to_owned(),
                reason: String::new(),
            };
            let (server, began) = (server.to_owned(), self.now);
            let mut report =
                Report { server, began, confirmed: true, groups: vec![web], ..Report::default() };
            edit(&mut report);
            self.event(Event::Report(report));
        }
        self
    }

    pub fn finish(&self) -> History {
        self.history.clone()
    }

    /// The kinds of a checker's findings that no exception allows.
    pub fn violations(&self, checker: &Checker) -> Vec<&'static str> {
        let findings =
            (checker.check)(&self.history).into_iter().filter(|finding| finding.allowed_by.is_none());
        let mut kinds: Vec<_> = findings.map(|finding| finding.kind).collect();
        kinds.dedup();
        kinds
    }
}
