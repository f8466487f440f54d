//! The builder's last step on a cluster: shows the diff against the active configuration and the effect on
//! each group, then pushes exactly that, as `tasuki config push` does.

use axum::{body::Body, http::Response};
use maud::{Markup, html};
use tasuki_app::{
    App, AppError, Caller, Role,
    config::{LOCAL_FAULT, Push, PushResult},
    difference::unified,
    impact,
    plan::{Plan, PlanScenario},
};
use tasuki_config::{Loaded, form::FormDocument};
use tasuki_core::{placement::forecast::Hazard, types::PARAMETER};

use super::{
    agents::Agents,
    as_download,
    draft::{ButtonAction, Draft, FormPairs},
    form::View,
    notes,
    steps::Step,
};
use crate::{
    Web, forecast,
    language::{self, t},
    page::{Badge, Page, PageContext, Part, document, failure},
};

const PAGE_PATH: &str = "/config/build";

/// Starts from the active configuration.
pub async fn begin(seen: &PageContext<'_>) -> Result<Page, AppError> {
    begin_with(seen, None).await
}

/// Like [`begin`], but edits only `resource` if that is given.
pub(crate) async fn begin_with(seen: &PageContext<'_>, resource: Option<&str>) -> Result<Page, AppError> {
    let mut draft = Draft::new(seen.app.config_show(seen.by).await?.text, String::new());
    if let Some(name) = resource {
        draft.edit_only(name);
    }
    Ok(page(seen, draft, html! {}).await)
}

impl Web {
    /// Handles a submitted builder form.
    pub(crate) async fn handle_builder_post(
        &self,
        by: &Caller,
        typed: FormPairs,
        host: &str,
    ) -> Response<Body> {
        let force = typed.iter().any(|(name, _)| name == forecast::FORCE_FIELD);
        let mut draft = Draft::read(typed, false);
        if draft.wish == ButtonAction::Take {
            return as_download(&draft.text);
        }
        let making = async {
            let mut notice = html! {};
            if draft.wish == ButtonAction::Finish {
                (draft, notice) = push_draft(self.app(), by, draft, force).await;
            }
            let seen = PageContext::now(self.app(), by).await?;
            let made = page(&seen, draft, notice).await;
            Ok::<_, AppError>(document(&seen, &made, PAGE_PATH, &self.peer_urls(host)))
        };
        // Renders even without quorum, because the page holds the user's input.
        match tasuki_app::stale_reads::answered(true, making).await.0 {
            Ok(markup) => super::super::html_response(axum::http::StatusCode::OK, markup),
            Err(error) => self.error_page(by, &error, PAGE_PATH, host).await,
        }
    }
}

async fn page(seen: &PageContext<'_>, mut draft: Draft, notice: Markup) -> Page {
    let (app, by) = (seen.app, seen.by);
    let ask = |name| async move {
        let mut view = app.type_show(by, &name).await.map_err(|error| error.to_string())?;
        view.attributes.retain(|one| one.name.starts_with(PARAMETER));
        Ok::<_, String>(view.attributes)
    };
    let agents = Agents::of(&draft.text, ask).await;
    let (mut notes, loaded) = notes::read_change(&draft.text, app.stored_config(by).as_ref());
    notes.extend(FormDocument::read(&draft.text).map(|written| agents.notes(&written)).unwrap_or_default());
    let finish = match (draft.step, &loaded) {
        (Step::Finish, Some(loaded)) => {
            let (digest, markup) = review_step(seen, &draft, loaded).await;
            draft.seen = digest;
            markup
        }
        (Step::Finish, None) => {
            html! { p { (Badge::Bad.says(t!("The configuration has errors. They are shown below the file and at their fields."))) } }
        }
        _ => html! {},
    };
    // The browser keeps this draft apart from that of the whole configuration.
    let user = draft.only.as_ref().map_or_else(|| by.name.clone(), |name| format!("{} {name}", by.name));
    let view = View {
        draft: &draft,
        notes,
        loaded: loaded.as_ref(),
        to: PAGE_PATH,
        user: &user,
        folder: None,
        agents: &agents,
        said: notice,
        finish,
    };
    let part = Part { id: "builder", content: view.markup() };
    // Live for its banner, and so that it follows to another server; the form itself is not updated.
    match &draft.only {
        Some(name) => Page::new(t!("Edit {name}", name), vec![part]),
        None => Page::new(t!("Build the configuration"), vec![part]),
    }
}

/// The dry run of a push.
struct PushDryRun {
    push: Push,
    plan: Plan,
    hazards: Vec<Hazard>,
    /// Equal for dry runs with the same effect.
    digest: String,
}

async fn dry_run(app: &App, by: &Caller, text: &str, loaded: &Loaded) -> Result<PushDryRun, AppError> {
    by.must_be(Role::Admin)?;
    let push = app.config_push(by, text, "", true).await?;
    let scenario = PlanScenario { config: Some(loaded.config.clone()), ..PlanScenario::default() };
    let english = language::in_english(Box::pin(app.plan_forecast(by, &scenario))).await.transpose()?;
    let plan = app.plan_forecast(by, &scenario).await?;
    let hazards = app.hazards(by, scenario.commands(&app.applied())).await?;
    // Omits the times, which vary with past measurements.
    let steps: Vec<_> = plan.steps.iter().map(|step| (&step.kind, &step.group, &step.server)).collect();
    let ending = &english.as_ref().unwrap_or(&plan).ending;
    let digest_input = format!("{text}\n{steps:?} {:?} {:?} {ending}", push.consequences, plan.down);
    Ok(PushDryRun { push, plan, hazards, digest: super::digest(&digest_input) })
}

async fn review_step(seen: &PageContext<'_>, draft: &Draft, loaded: &Loaded) -> (String, Markup) {
    let now = match seen.app.config_show(seen.by).await {
        Ok(shown) => shown.text,
        Err(error) => return (String::new(), failure(&error)),
    };
    if now == draft.text {
        return (String::new(), html! { p { (Badge::Good.says(t!("This is the active configuration."))) } });
    }
    let difference = html! {
        h3 { (t!("Changes")) }
        pre.difference tabindex="0" { (unified(&now, &draft.text, "active", "draft")) }
    };
    match dry_run(seen.app, seen.by, &draft.text, loaded).await {
        Ok(PushDryRun { push, plan, hazards, digest }) => {
            let pictures = crate::picture::of_push(seen, &plan, &loaded.config).await;
            let markup = html! {
                (difference)
                h3 { (t!("Effect")) }
                (pictures)
                (consequences(&push))
                (forecast::outcome(&plan))
                (forecast::steps(&plan))
                h3 { (t!("Result on each server")) }
                (answers(&push))
                (forecast::hazards(&hazards, false))
                p { button.go name="go" value="finish" { (t!("Push this configuration")) } }
            };
            (digest, markup)
        }
        Err(error) => (String::new(), html! { (difference) (failure(&error)) }),
    }
}

/// Pushes the draft, if its effect is still the one that was shown.
async fn push_draft(app: &App, by: &Caller, mut draft: Draft, force: bool) -> (Draft, Markup) {
    (draft.step, draft.service) = (Step::Finish, None);
    let (_, Some(loaded)) = notes::read_change(&draft.text, app.stored_config(by).as_ref()) else {
        return (draft, html! {});
    };
    let pushing = async {
        match dry_run(app, by, &draft.text, &loaded).await {
            Ok(planned) if planned.digest == draft.seen => {
                if !force {
                    impact::refuse(&planned.hazards)?;
                }
                app.config_push(by, &draft.text, "", false).await.map(Some)
            }
            // The page reports a failed dry run.
            Ok(_) | Err(_) => Ok(None),
        }
    };
    match pushing.await {
        Ok(None) => {
            let notice = html! {
                p.changed role="alert" {
                    (Badge::Caution.says(t!("The plan has changed since it was shown.")))
                    " " (t!("Nothing was pushed. The current plan is below."))
                }
            };
            (draft, notice)
        }
        Ok(Some(push)) => {
            let revision = push.revision.unwrap_or_default();
            let notice = html! {
                div role="status" {
                    p { (Badge::Good.says(t!("The configuration is revision {revision}.", revision))) }
                    (answers(&push))
                }
            };
            draft.is_saved = true;
            // Reloads the text, for the line that records its revision.
            if let Ok(shown) = app.config_show(by).await {
                draft.text = shown.text;
            }
            (draft, notice)
        }
        Err(error) => (draft, failure(&error)),
    }
}

/// The effect of the push on running resources.
pub fn consequences(push: &Push) -> Markup {
    html! {
        @if push.consequences.is_empty() { p { (t!("The changes affect no running resource.")) } }
        @else {
            ul { @for one in &push.consequences {
                li { strong { (one.group) } @if !one.resource.is_empty() { ", " (one.resource) } ": " (language::code_spans(&language::term(one.says()))) }
            } }
        }
    }
}

/// The result of the push on each server.
pub fn answers(push: &Push) -> Markup {
    html! {
        ul { @for one in &push.servers {
            @let look = match one.result {
                PushResult::Applied | PushResult::Checked => Badge::Good,
                PushResult::NotJoined => Badge::Off,
                PushResult::Behind => Badge::Caution,
                PushResult::Unreachable | PushResult::Refused => Badge::Bad,
            };
            li { strong { (one.server) } " " (look.explains(&one.detail)) }
        } }
        @for one in push.warnings.iter().filter(|one| one.code == LOCAL_FAULT) {
            p { (Badge::Caution.explains(&one.message)) }
        }
    }
}
