//! `tasuki.v1.Plan`: forecasts and explanations.

use tasuki_app::{
    AppError,
    explain::Explanation,
    plan::{MatrixRow, Plan, PlanScenario, PlanStep},
};
use tasuki_core::{
    ids::{GroupName, NetworkName, ServerName},
    placement::forecast::Interruption,
};
use tasuki_proto::v1::ForecastRequest;
use tasuki_storage::json::Json;

use super::{
    calls::{HandlerTable, malformed_request},
    convert::{Malformed, OnWire},
};
use crate::client::Client;

calls! {
    /// The effect of losing each server, link and network.
    fn plan_matrix() -> Vec<MatrixRow> = MatrixRequest, |app, by| app.plan_matrix(&by).await;
    /// A JSON snapshot of the cluster, for offline forecasts.
    fn plan_picture() -> String = PictureRequest, |app, by| {
        let picture = app.plan_picture(&by).await?;
        picture.to_json()
            .map_err(|error| AppError::Failed(format!("cannot encode the state as JSON: {error}")))
    };
    /// Explains the placement of everything with this name.
    fn explain_named(name: String) -> Vec<Explanation> = ExplainRequest, |app, by| app.explain_named(&by, &name);
}

/// The forecast, whose configuration stays text until the service layer checks it.
pub(super) fn serve_forecast(served: &mut HandlerTable) {
    served.answer("plan_forecast", |app, by, request: ForecastRequest| async move {
        let (scenario, config, file) = split_forecast(request).map_err(malformed_request)?;
        app.plan_forecast_with(&by, scenario, &config, &file).await
    });
}

impl Client {
    /// Runs a forecast. `file` names the configuration in error messages.
    ///
    /// # Errors
    /// If the node returns an error or is unreachable.
    pub async fn plan_forecast(&self, scenario: PlanScenario, file: String) -> Result<Plan, AppError> {
        self.ask(ForecastRequest { file, ..scenario.into_wire() }).await
    }
}

impl OnWire<ForecastRequest> for PlanScenario {
    fn into_wire(self) -> ForecastRequest {
        ForecastRequest {
            config: self.config.as_ref().map(tasuki_config::to_toml).unwrap_or_default(),
            file: String::new(),
            server_down: self.server_down.into_wire(),
            server_up: self.server_up.into_wire(),
            standby: self.standby.into_wire(),
            resume: self.resumed.into_wire(),
            cable_cut: self.cable_cut.into_wire(),
            r#move: self.moved.into_wire(),
            start: self.started.into_wire(),
            stop: self.stopped.into_wire(),
        }
    }

    fn from_wire(request: ForecastRequest) -> Result<Self, Malformed> {
        split_forecast(request).map(|(scenario, ..)| scenario)
    }
}

/// The scenario without its configuration, the text of that, and the name of its file.
fn split_forecast(request: ForecastRequest) -> Result<(PlanScenario, String, String), Malformed> {
    let ForecastRequest {
        config,
        file,
        server_down,
        server_up,
        standby,
        resume,
        cable_cut,
        r#move,
        start,
        stop,
    } = request;
    let scenario = PlanScenario {
        config: None,
        wishes: None,
        server_down: OnWire::from_wire(server_down)?,
        server_up: OnWire::from_wire(server_up)?,
        standby: OnWire::from_wire(standby)?,
        resumed: OnWire::from_wire(resume)?,
        cable_cut: OnWire::from_wire(cable_cut)?,
        moved: OnWire::from_wire(r#move)?,
        started: OnWire::from_wire(start)?,
        stopped: OnWire::from_wire(stop)?,
    };
    Ok((scenario, config, file))
}

messages! {
    Plan = ForecastResponse { steps, interruptions, down, settled, ending, needs_force }
    PlanStep = PlanStep { after_ms, kind, text, reason, group, server }
    Interruption = Interruption { group, from, to, stop_ms, wait_ms, start_ms, unknown }
    MatrixRow = MatrixRow { kind, loss, cut_off, interruptions, down, settled, ending, no_quorum }
}
wrapped! {
    Vec<MatrixRow> = MatrixResponse { rows }
    String = PictureResponse { picture_json }
    Vec<Explanation> = ExplainResponse { units }
    (ServerName, NetworkName) = Cable { server, network }
    (GroupName, Option<ServerName>) = WantedPlace { group, server }
}
