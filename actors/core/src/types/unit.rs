//! Checks whether a systemd unit is suitable as a cluster resource, from the properties that systemd reports
//! on a server.

use std::time::Duration;

/// A unit's properties.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unit {
    /// Its canonical name, which differs from an alias.
    pub id: String,
    /// LoadState: `loaded`, `masked`, `not-found` and so on.
    pub loaded: String,
    /// systemd's LoadError.
    pub load_error: String,
    /// ActiveState.
    pub active: String,
    /// UnitFileState: `enabled`, `disabled`, `static` and so on.
    pub file: String,
    /// Type= of the service.
    pub kind: String,
    /// RemainAfterExit= of the service.
    pub remains: bool,
    /// TimeoutStartSec=; `None` for infinity.
    pub start_timeout: Option<Duration>,
    /// TimeoutStopSec=; `None` for infinity.
    pub stop_timeout: Option<Duration>,
    /// A job is queued or running, as between the two halves of a restart.
    pub has_job: bool,
    /// ConsistsOf: the units that are `PartOf=` this one.
    pub parts: Vec<String>,
    /// The programs of its start and stop commands.
    pub programs: Vec<String>,
    /// The cluster runs it on this server.
    pub is_managed: bool,
}

/// Whether a unit runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    Running,
    /// It is being started or stopped: ask again.
    Changing,
    Stopped,
}

impl Unit {
    #[must_use]
    pub fn activity(&self) -> Activity {
        match self.active.as_str() {
            "active" | "reloading" | "refreshing" => Activity::Running,
            "activating" | "deactivating" | "maintenance" => Activity::Changing,
            _ if self.has_job => Activity::Changing,
            _ => Activity::Stopped,
        }
    }

    /// Why the unit cannot be a resource, with a remedy; `None` if it can.
    #[must_use]
    pub fn unfit(&self) -> Option<String> {
        let id = &self.id;
        match self.loaded.as_str() {
            "loaded" | "merged" => {}
            "not-found" => {
                return Some(format!("there is no unit {id} here; install its package, or correct `unit`"));
            }
            "masked" => {
                return Some(format!(
                    "{id} is masked here, so nothing can start it; `systemctl unmask {id}`"
                ));
            }
            other => {
                let why = if self.load_error.is_empty() { other } else { &self.load_error };
                return Some(format!("systemd cannot read {id}: {why}; see `systemctl status {id}`"));
            }
        }
        (self.kind == "oneshot" && !self.remains).then(|| {
            format!(
                "{id} is of type oneshot and counts as stopped as soon as its command has ended; give it \
                 `RemainAfterExit=yes` with `systemctl edit {id}`"
            )
        })
    }

    /// Whether the unit only stands for other units, whose processes the cluster would neither watch nor kill;
    /// with a remedy. It can be started, so a configuration that has it already keeps running.
    #[must_use]
    pub fn umbrella(&self) -> Option<String> {
        let id = &self.id;
        let is_true = |program: &String| program.rsplit('/').next() == Some("true");
        let does_nothing = !self.programs.is_empty() && self.programs.iter().all(is_true);
        let instance = format!("{}@", id.trim_end_matches(".service"));
        let mut services: Vec<String> = self
            .parts
            .iter()
            .filter(|part| part.ends_with(".service") && (does_nothing || part.starts_with(&instance)))
            .map(|part| format!("`unit = \"{part}\"`"))
            .collect();
        services.sort();
        let remedy = match &services[..] {
            _ if self.kind != "oneshot" => return None,
            [] if !does_nothing => return None,
            [] => format!("name the unit that runs the daemon, such as an instance of {instance}.service"),
            [one] => format!("write {one}"),
            several => format!("write one resource each for {}", several.join(", ")),
        };
        Some(format!(
            "{id} runs no daemon itself, so the cluster would neither notice a crash nor stop the daemon at \
             lease expiry; {remedy}"
        ))
    }

    /// Warnings, with remedies, about running the unit with these timeouts. `at_boot` lists the enabled units
    /// that start it.
    #[must_use]
    pub fn harm(&self, start_timeout: Duration, stop_timeout: Duration, at_boot: &[String]) -> Vec<String> {
        let id = &self.id;
        let mut harm = Vec::new();
        let mut starters = at_boot.to_vec();
        if starters.is_empty() && self.file == "enabled" {
            starters.push(id.clone());
        }
        if !starters.is_empty() {
            // `disable` alone stops nothing, which is right only where the cluster runs the unit.
            let now = if self.is_managed { "" } else { "--now " };
            harm.push(format!(
                "{id} starts with this server, before the cluster has decided where it runs; \
                 `systemctl disable {now}{}`",
                starters.join(" ")
            ));
        }
        let times = [
            ("start_timeout", start_timeout, "TimeoutStartSec", self.start_timeout),
            ("stop_timeout", stop_timeout, "TimeoutStopSec", self.stop_timeout),
        ];
        for (ours, limit, theirs, wanted) in times {
            if let Some(wanted) = wanted.filter(|wanted| *wanted > limit) {
                let least = wanted.as_millis().div_ceil(1000);
                harm.push(format!(
                    "{id} may take {least} s by its {theirs}, but would time out after {} s; write \
                     `{ours} = \"{least}s\"` or more",
                    limit.as_secs_f64()
                ));
            }
        }
        harm
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unit() -> Unit {
        Unit {
            id: "db.service".into(),
            loaded: "loaded".into(),
            active: "inactive".into(),
            file: "disabled".into(),
            kind: "notify".into(),
            start_timeout: Some(Duration::from_secs(90)),
            ..Unit::default()
        }
    }

    #[test]
    fn a_unit_that_can_never_run_is_reported_with_its_remedy() {
        assert_eq!(unit().unfit(), None);
        let problem = |change: fn(&mut Unit)| {
            let mut unit = unit();
            change(&mut unit);
            unit.unfit().unwrap_or_default()
        };
        assert!(problem(|unit| unit.loaded = "not-found".into()).contains("install its package"));
        assert!(problem(|unit| unit.loaded = "masked".into()).contains("`systemctl unmask db.service`"));
        let broken = problem(|unit| {
            unit.loaded = "bad-setting".into();
            unit.load_error = "has no ExecStart=".into();
        });
        assert!(broken.contains("has no ExecStart="), "{broken}");
        assert!(problem(|unit| unit.kind = "oneshot".into()).contains("RemainAfterExit=yes"));
        assert_eq!(
            problem(|unit| {
                unit.kind = "oneshot".into();
                unit.remains = true;
            }),
            ""
        );
    }

    #[test]
    fn a_self_starting_unit_is_reported_with_the_command_to_disable_it() {
        let long = Duration::from_secs(1800);
        let harm = |unit: &Unit, at_boot: &[&str]| {
            let at_boot: Vec<String> = at_boot.iter().map(|name| (*name).to_owned()).collect();
            unit.harm(long, long, &at_boot).join("")
        };
        assert_eq!(harm(&unit(), &[]), "");
        let enabled = Unit { file: "enabled".into(), ..unit() };
        assert!(harm(&enabled, &[]).ends_with("; `systemctl disable --now db.service`"));
        let managed = Unit { is_managed: true, ..enabled };
        assert!(harm(&managed, &[]).ends_with("; `systemctl disable db.service`"));
        let through = harm(&unit(), &["databases.service", "db.socket"]);
        let commands = "; `systemctl disable --now databases.service db.socket`";
        assert!(through.ends_with(commands), "{through}");
    }

    #[test]
    fn an_umbrella_is_reported_with_the_units_that_run_the_daemons() {
        let remedy = |kind: &str, programs: &[&str], parts: &[&str]| {
            let texts = |all: &[&str]| -> Vec<String> { all.iter().map(ToString::to_string).collect() };
            let unit = Unit { kind: kind.into(), programs: texts(programs), parts: texts(parts), ..unit() };
            unit.umbrella().and_then(|why| Some(why.split_once("; ")?.1.to_owned())).unwrap_or_default()
        };
        let one = "write `unit = \"db@-.service\"`";
        assert_eq!(remedy("oneshot", &["/bin/true"], &["db@-.service", "db.socket"]), one);
        assert_eq!(remedy("oneshot", &["/bin/prepare"], &["db@-.service", "other.service"]), one);
        let both = "write one resource each for `unit = \"a.service\"`, `unit = \"b.service\"`";
        assert_eq!(remedy("oneshot", &["true"], &["b.service", "a.service"]), both);
        assert!(remedy("oneshot", &["/usr/bin/true"], &[]).ends_with("an instance of db@.service"));
        assert_eq!(remedy("notify", &["/bin/db"], &["db@-.service"]), "");
        assert_eq!(remedy("oneshot", &["/bin/true", "/bin/clean-up"], &["other.service"]), "");
    }

    #[test]
    fn a_timeout_shorter_than_the_units_own_is_reported() {
        let long = Duration::from_secs(1800);
        assert_eq!(unit().harm(Duration::from_secs(90), Duration::ZERO, &[]), Vec::<String>::new());
        let warning = unit().harm(Duration::from_millis(1500), long, &[]).join("");
        let expected = "may take 90 s by its TimeoutStartSec, but would time out after 1.5 s; write \
                        `start_timeout = \"90s\"` or more";
        assert!(warning.ends_with(expected), "{warning}");
    }

    #[test]
    fn only_what_stands_still_is_stopped() {
        let of = |active: &str| Unit { active: active.into(), ..unit() }.activity();
        assert_eq!((of("active"), of("reloading")), (Activity::Running, Activity::Running));
        assert_eq!((of("activating"), of("deactivating")), (Activity::Changing, Activity::Changing));
        assert_eq!(
            (of("inactive"), of("failed"), of("")),
            (Activity::Stopped, Activity::Stopped, Activity::Stopped)
        );
        assert_eq!(Unit { has_job: true, ..unit() }.activity(), Activity::Changing);
    }
}
