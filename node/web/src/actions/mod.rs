//! Web actions and their confirmation page, which shows the dry run, any loss of redundancy and the
//! equivalent command. If the plan has changed by the time of the click, nothing runs and the new plan is
//! shown.
//!
//! | file | actions |
//! |---|---|
//! | `placement.rs` | start, stop and move groups and resources; standby |
//! | `group.rs` | restart a group; begin and end its maintenance |
//! | `failures.rs` | reset fail counts |
//! | `shutdown.rs` | shut down, reboot or power off a server |
//! | `rollback.rs` | roll back the configuration |
//! | `mirror.rs` | resync, verify, resize or force a mirrored disk |
//! | `monitor.rs` | suspend or resume a monitor |

mod failures;
mod group;
mod mirror;
mod monitor;
mod placement;
mod rollback;
mod shutdown;

use async_trait::async_trait;
use maud::{Markup, html};
use tasuki_app::{
    App, AppError, Caller, impact,
    mirrors::CONFIRM,
    plan::{Plan, PlanScenario},
};
use tasuki_core::{ids::Revision, placement::forecast::Hazard};

pub use self::mirror::open_on;
use super::{
    forecast::{FORCE_FIELD, hazards, outcome, steps},
    language::{in_english, t, t_html},
    page::{Badge, Page, PageContext, Part},
    picture,
    requests::Fields,
};

/// An action with a dry run and a confirmation page.
#[async_trait]
trait WebAction: Send + Sync {
    /// The action as form or query fields.
    fn fields(&self) -> Vec<(&'static str, String)>;
    /// The equivalent command line, without `tasuki`.
    fn command(&self) -> String;
    /// The page title and button label.
    fn title(&self) -> String;
    /// The path to redirect to afterwards.
    fn afterwards(&self) -> String;
    /// Whether the history records a reason given by the operator.
    fn keeps_reason(&self) -> bool {
        true
    }
    /// Whether the equivalent command accepts its hazards with `--force`.
    fn has_force_flag(&self) -> bool {
        true
    }
    /// The dry run.
    async fn foresee(&self, seen: &PageContext<'_>) -> Result<ActionPreview, AppError>;
    async fn perform(&self, app: &App, by: &Caller, said: ConfirmOptions) -> Result<(), AppError>;
}

/// The result of a dry run.
#[derive(Default)]
struct ActionPreview {
    content: Markup,
    /// The cluster before and after. Without a forecast, the page shows the cluster as it is.
    pictures: Option<Markup>,
    /// Equal for dry runs with the same effect; the form carries its digest.
    fingerprint: String,
    /// The action also stops dependents, so it needs `--force`.
    force: bool,
    /// The operator must accept these with a checkbox.
    hazards: Vec<Hazard>,
    /// The action may lose data, so the operator must type this phrase.
    phrase: Option<&'static str>,
}

/// The options submitted with the confirmation.
struct ConfirmOptions {
    force: bool,
    reason: String,
    confirm: String,
}

/// Renders the effects and risks of an action.
fn render_effects(effects: &[String], less_safe: &[String]) -> Markup {
    html! {
        ul.happens { @for sentence in effects { li { (sentence) } } }
        @if !less_safe.is_empty() {
            h2 { (t!("Risks")) }
            ul.wrong { @for sentence in less_safe { li { (Badge::Caution.says(sentence)) } } }
        }
    }
}

/// The form or query fields that describe an action.
struct ActionFields<'a>(&'a Fields);

impl<'a> ActionFields<'a> {
    fn field(&self, name: &str) -> Option<&'a str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    fn required(&self, name: &str) -> Result<&'a str, AppError> {
        self.field(name).ok_or_else(|| AppError::Invalid(format!("the request lacks the parameter {name}")))
    }
}

/// Parses an action.
///
/// # Errors
/// If the action is unknown, or a field is missing or invalid.
fn parse_action(fields: &Fields) -> Result<Box<dyn WebAction>, AppError> {
    let given = ActionFields(fields);
    let name = given.required("do")?;
    let action: Option<Box<dyn WebAction>> = match name.split_once('-') {
        Some(("mirror", does)) => {
            mirror::MirrorAction::parse(does, &given)?.map(|action| Box::new(action) as _)
        }
        Some(("group", does)) => group::GroupAction::parse(does, &given)?.map(|action| Box::new(action) as _),
        Some(("monitor", does)) => {
            monitor::MonitorAction::parse(does, &given)?.map(|action| Box::new(action) as _)
        }
        None if name == "rollback" => Some(Box::new(rollback::RollbackAction::parse(&given)?)),
        None if name == "shutdown" => Some(Box::new(shutdown::ShutdownAction::parse(&given)?)),
        None if name == "reset" => Some(Box::new(failures::ResetAction::parse(&given)?)),
        _ => placement::PlacementAction::parse(name, &given)?.map(|action| Box::new(action) as _),
    };
    action.ok_or_else(|| AppError::Invalid(format!("unknown action {name:?}")))
}

/// Quotes an argument for a shell.
fn shell_quote(arg: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if !arg.is_empty() && !arg.starts_with('-') && arg.bytes().all(plain) {
        return arg.to_owned();
    }
    format!("'{}'", arg.replace('\'', r"'\''"))
}

/// The result of a confirmation.
pub enum Outcome {
    /// The action was accepted; redirect to this path.
    Done(String),
    /// The plan has changed; this page shows the new one.
    Changed(Page),
}

async fn dry_run(seen: &PageContext<'_>, action: &dyn WebAction) -> Result<ActionPreview, AppError> {
    let english = in_english(action.foresee(seen)).await.transpose()?;
    let preview = action.foresee(seen).await?;
    Ok(ActionPreview {
        fingerprint: english.map_or(preview.fingerprint, |english| english.fingerprint),
        ..preview
    })
}

/// `/plan`: the confirmation page.
pub async fn plan(seen: &PageContext<'_>, fields: &Fields) -> Result<Page, AppError> {
    let action = parse_action(fields)?;
    let preview = dry_run(seen, &*action).await?;
    Ok(page(seen, &*action, &preview, None).await)
}

/// `/do`: runs the action, if its plan is still the one that was shown.
pub async fn perform(seen: &PageContext<'_>, fields: &Fields) -> Result<Outcome, AppError> {
    let action = parse_action(fields)?;
    let preview = dry_run(seen, &*action).await?;
    if fields.get("plan") != Some(&preview.digest()) {
        let before = fields.get("revision").and_then(|revision| revision.parse().ok()).map(Revision);
        return Ok(Outcome::Changed(page(seen, &*action, &preview, Some(before.unwrap_or_default())).await));
    }
    if !fields.contains_key(FORCE_FIELD) {
        impact::refuse(&preview.hazards)?;
    }
    let text = |name: &str| fields.get(name).map(|text| text.trim().to_owned()).unwrap_or_default();
    let options = ConfirmOptions { force: preview.force, reason: text("because"), confirm: text("confirm") };
    action.perform(seen.app, seen.by, options).await?;
    Ok(Outcome::Done(action.afterwards()))
}

impl ActionPreview {
    /// The preview of an action whose dry run is a forecast.
    async fn of_plan(seen: &PageContext<'_>, plan: &Plan, scenario: &PlanScenario) -> Self {
        // Omits the times, which vary with past measurements.
        let then: Vec<_> = plan.steps.iter().map(|step| (&step.kind, &step.group, &step.server)).collect();
        let ends: Vec<_> = plan.interruptions.iter().map(|one| (&one.group, &one.from, &one.to)).collect();
        Self {
            pictures: Some(picture::before_and_after(seen, plan, scenario).await),
            content: html! { (outcome(plan)) (steps(plan)) },
            fingerprint: format!("{then:?} {ends:?} {:?} {}", plan.down, plan.ending),
            force: plan.needs_force,
            ..Self::default()
        }
    }

    fn digest(&self) -> String {
        let effect = self.hazards.iter().fold(self.fingerprint.clone(), |all, one| format!("{all} {one}"));
        let digest = ring::digest::digest(&ring::digest::SHA256, effect.as_bytes());
        digest.as_ref().iter().take(8).map(|byte| format!("{byte:02x}")).collect()
    }
}

async fn page(
    seen: &PageContext<'_>,
    web_action: &dyn WebAction,
    preview: &ActionPreview,
    before: Option<Revision>,
) -> Page {
    let revision = seen.status.revision;
    let pictures = match &preview.pictures {
        Some(pictures) => pictures.clone(),
        None => picture::current(seen).await,
    };
    let needs_force = preview.force || !preview.hazards.is_empty() && web_action.has_force_flag();
    let command = web_action.command().replace(CONFIRM, preview.phrase.unwrap_or(CONFIRM));
    let content = html! {
        @if let Some(before) = before {
            p.changed role="alert" {
                (Badge::Caution.says(t!("The plan has changed since it was shown")))
                " " (t!("(revision {before}, now {revision}). Nothing was done. The current plan:", before, revision))
            }
        }
        (pictures)
        (preview.content)
        p {
            (t!("Equivalent command:")) " "
            code { "tasuki " (command) @if needs_force { " --force" } }
        }
        form.confirm method="post" action="/do" {
            @for (name, value) in web_action.fields() { input type="hidden" name=(name) value=(value); }
            input type="hidden" name="revision" value=(revision);
            input type="hidden" name="plan" value=(preview.digest());
            (hazards(&preview.hazards, true))
            @if let Some(phrase) = preview.phrase {
                label for="confirm" { (t_html!("Data may be lost. To confirm, type: {words}", words = html! { strong { (phrase) } })) }
                input #confirm name="confirm" required pattern=(phrase) autocomplete="off";
            }
            @if web_action.keeps_reason() {
                label for="because" { (t!("Reason, for the history (optional)")) }
                input #because name="because" maxlength="200" autocomplete="off";
            }
            button.go { (web_action.title()) }
            " " a href=(web_action.afterwards()) { (t!("Cancel")) }
        }
    };
    // The stream never updates this page: the button confirms exactly this plan.
    Page::new(web_action.title(), vec![Part { id: "plan", content }])
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::requests::fields;

    #[test]
    fn each_action_is_described_in_three_ways() {
        for (address, command, title) in [
            ("do=move&group=web&to=lala", "group move web --to lala", "Move web to lala"),
            ("do=move&group=web&to=", "group move web", "Move web"),
            ("do=start&group=web&to=lala", "group start web --on lala", "Start web on lala"),
            ("do=stop&group=it%27s", r"group stop 'it'\''s'", "Stop it's"),
            ("do=group-restart&group=web", "group restart web", "Restart web"),
            ("do=group-maintenance&group=web&for=", "group maintenance web", "Put web in maintenance"),
            (
                "do=group-maintenance&group=web&for=2h",
                "group maintenance web --for 2h",
                "Put web in maintenance for 2h",
            ),
            (
                "do=group-maintenance-end&group=web",
                "group maintenance web --end",
                "End the maintenance of web",
            ),
            ("do=standby&server=kiki", "server standby kiki", "Put kiki on standby"),
            ("do=resume&server=kiki", "server resume kiki", "Resume kiki"),
            ("do=shutdown&server=kiki", "server shutdown kiki", "Stop Tasuki on kiki"),
            ("do=shutdown&server=kiki&after=reboot", "server shutdown kiki --reboot", "Reboot kiki"),
            ("do=shutdown&server=kiki&after=poweroff", "server shutdown kiki --poweroff", "Power off kiki"),
            (
                "do=rollback&version=12",
                "config rollback 12 --yes",
                "Roll back the configuration to revision 12",
            ),
            ("do=reset&group=web", "group reset web", "Reset the fail counts of web"),
            ("do=start-resource&resource=db", "resource start db", "Start db"),
            ("do=stop-resource&resource=db&on=kiki", "resource stop db --on kiki", "Stop db on kiki"),
            (
                "do=move-resource&resource=db&on=kiki&to=lala",
                "resource relocate db --from kiki --to lala",
                "Move db from kiki to lala",
            ),
            (
                "do=monitor-suspend&monitor=ping&for=2h",
                "monitor suspend ping --for 2h",
                "Suspend ping for 2h",
            ),
            ("do=monitor-suspend&monitor=ping", "monitor suspend ping", "Suspend ping"),
            ("do=monitor-resume&monitor=ping", "monitor resume ping", "Resume ping"),
            (
                "do=mirror-rebuild&disk=data&server=lala",
                "mirror rebuild data --server lala",
                "Resync data to lala",
            ),
            (
                "do=mirror-rebuild&disk=data&server=lala&full=yes",
                "mirror rebuild data --server lala --full",
                "Fully resync data to lala",
            ),
            (
                "do=mirror-rebuild&disk=data&server=lala&discard=yes",
                "mirror rebuild data --discard lala",
                "Discard the changes to data on lala",
            ),
            ("do=mirror-verify&disk=data", "mirror verify data", "Verify data"),
            (
                "do=mirror-verify&disk=data&server=lala&repair=yes",
                "mirror verify data --server lala",
                "Verify data",
            ),
            (
                "do=mirror-repair&disk=data&server=lala",
                "mirror verify data --repair --from lala",
                "Repair data from lala",
            ),
            ("do=mirror-stop&disk=data", "mirror stop data", "Stop the resync or verification of data"),
            ("do=mirror-pause&disk=data", "mirror pause data", "Pause the resync of data"),
            ("do=mirror-resume&disk=data", "mirror resume data", "Resume the resync of data"),
            ("do=mirror-resize&disk=data", "mirror resize data", "Grow data to the size of its data areas"),
            (
                "do=mirror-force&disk=data&server=lala",
                "mirror force data --server lala --confirm 'may lose data'",
                "Force the replica of data on lala",
            ),
        ] {
            let read = parse_action(&fields(address)).unwrap();
            assert_eq!((read.command().as_str(), read.title().as_str()), (command, title));
            let again: Fields =
                read.fields().into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
            let again = parse_action(&again).unwrap();
            assert_eq!((again.command(), again.fields()), (read.command(), read.fields()));
        }
        for wrong in [
            "",
            "do=move",
            "do=group-erase&group=web",
            "do=group-maintenance&group=web&for=long",
            "do=standby&group=web",
            "do=erase&group=web",
            "group=web",
            "do=mirror-erase&disk=data",
            "do=rollback&version=first",
            "do=shutdown&server=kiki&after=lunch",
            "do=mirror-force&disk=data",
            "do=mirror-repair&disk=data",
            "do=mirror-rebuild&disk=data&discard=yes",
            "do=monitor-suspend&monitor=ping&for=long",
            "do=monitor-erase&monitor=ping",
        ] {
            assert!(matches!(parse_action(&fields(wrong)), Err(AppError::Invalid(_))), "{wrong}");
        }
    }
}
