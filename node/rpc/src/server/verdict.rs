//! `tasuki.v1.Verdict`: whether each service works.

use tasuki_app::{
    AppError,
    status::{ClusterReport, ServiceStatus},
};
use tasuki_core::verdict::{EvidenceKind, Verdict};

use super::{
    calls::HandlerTable,
    convert::{Malformed, OnWire},
};
use crate::{
    client::Client,
    wire::{PublicVerdictResponse, VerdictRequest, VerdictResponse},
};

pub(super) fn serve(served: &mut HandlerTable) {
    served
        .answer("cluster_report", |app, by, VerdictRequest {}| async move { app.cluster_report(&by).await });
}

impl Client {
    /// The cluster's status, with the verdict on each service. An older node gives no verdicts.
    ///
    /// # Errors
    /// If the node returns an error or is unreachable.
    pub async fn cluster_report(&self) -> Result<ClusterReport, AppError> {
        match self.ask_if_known(VerdictRequest {}).await? {
            Some(report) => Ok(report),
            None => Ok(ClusterReport::new(self.cluster_status().await?, Vec::new())),
        }
    }
}

impl OnWire<VerdictResponse> for ClusterReport {
    fn into_wire(self) -> VerdictResponse {
        VerdictResponse {
            status: self.status.into_wire(),
            services: self.services.into_wire(),
            rehearsals: self.rehearsals.into_wire(),
            file_systems: self.file_systems.into_wire(),
        }
    }

    fn from_wire(message: VerdictResponse) -> Result<Self, Malformed> {
        let mut report = Self::new(OnWire::from_wire(message.status)?, OnWire::from_wire(message.services)?);
        report.rehearsals = OnWire::from_wire(message.rehearsals)?;
        report.file_systems = OnWire::from_wire(message.file_systems)?;
        Ok(report)
    }
}

impl OnWire<PublicVerdictResponse> for ClusterReport {
    fn into_wire(self) -> PublicVerdictResponse {
        PublicVerdictResponse { status: self.status.into_wire(), services: self.services.into_wire() }
    }

    fn from_wire(message: PublicVerdictResponse) -> Result<Self, Malformed> {
        Ok(Self::new(OnWire::from_wire(message.status)?, OnWire::from_wire(message.services)?))
    }
}

open_messages! {
    ServiceStatus = ServiceStatus { name, verdict, kind, evidence, group, groups; since = since_ms }
    ServiceStatus = PublicServiceStatus { name, verdict, kind, evidence, group, groups; since = since_ms }
}
spelled!(Verdict, EvidenceKind);
