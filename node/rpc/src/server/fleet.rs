//! Calls the operator API of other servers, with this server's certificate.

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use async_trait::async_trait;
use futures::{StreamExt as _, stream::BoxStream};
use tasuki_app::{
    AppError, Caller, Fleet,
    clocks::{ClockSample, now_us},
    mirrors::{
        Difference, LocalReplica, MirrorRequest, MirrorRequestResult, ReplicaIo, SnapshotPart,
        SnapshotRequest,
    },
    ports::LocalCheck,
    resources::log::{OutputRequest, ResourceOutput},
    support_bundle::{BundleChunk, CollectRequest},
    votes::VoteView,
};
use tasuki_core::{
    ids::{Revision, ServerName, VolumeName},
    internal::takeover::{Questions, ServerFacts, UnitFacts},
};
use tasuki_identity::Identity;
use tasuki_proto::Call;
use tokio::time::timeout;
use tonic::{Request, transport::Channel};

use super::{convert::OnWire, mirror_admin::request_to_wire};
use crate::{
    client::{Client, ResponseStream},
    wire,
};

/// The connection timeout for each address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for reading a server's voting files; a disk may be slow.
const VOTING_FILES_TIMEOUT: Duration = Duration::from_secs(15);
/// The timeout for a server's replica status, which needs no I/O.
const MIRROR_STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of clock samples. The one with the smallest error wins.
const CLOCK_SAMPLES: u32 = 5;
/// The timeout for one clock sample.
const CLOCK_SAMPLE_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for mapping differences to files, which reads the disk.
const FILE_MAPPING_TIMEOUT: Duration = Duration::from_secs(90);
/// Additional time per byte of a configuration: thousands of groups take a megabyte.
const TIME_PER_BYTE: Duration = Duration::from_micros(20);
/// The timeout for a change of snapshots, which may run an operator's command.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(45);
/// The timeout for all other calls.
const CALL_TIMEOUT: Duration = Duration::from_secs(8);

/// The other servers, over mutual TLS.
pub struct PeerFleet {
    identity: Identity,
}

impl PeerFleet {
    /// Makes a call for `by`, with the usual timeout.
    async fn forward<Q: Call, A: OnWire<Q::Answer>>(
        &self,
        server: &ServerName,
        addresses: &[IpAddr],
        port: u16,
        by: &Caller,
        request: Q,
    ) -> Result<A, AppError> {
        let client = self.connect_any(server, addresses, port).await;
        let client = client.map_err(|why| AppError::Unreachable(format!("{server}: {why}")))?;
        let answer = timeout(CALL_TIMEOUT, client.ask_on_behalf(request, by)).await;
        answer
            .map_err(|_| AppError::Unreachable(format!("{server} did not answer within {CALL_TIMEOUT:?}")))?
    }

    /// Calls with this server's certificate.
    #[must_use]
    pub fn new(identity: Identity) -> Self {
        Self { identity }
    }
}

#[async_trait]
impl Fleet for PeerFleet {
    async fn check_there(
        &self,
        server: &ServerName,
        addresses: &[IpAddr],
        port: u16,
        text: &str,
        wait_for: Revision,
    ) -> Result<LocalCheck, String> {
        let request = wire::CheckHereRequest { text: text.to_owned(), wait_for: wait_for.0 };
        let to_read = TIME_PER_BYTE * u32::try_from(text.len()).unwrap_or(u32::MAX);
        self.ask_any(server, addresses, port, request, CALL_TIMEOUT + to_read).await
    }

    async fn votes_there(
        &self,
        server: &ServerName,
        addresses: &[IpAddr],
        port: u16,
        paths: &[PathBuf],
    ) -> Result<Vec<VoteView>, String> {
        let request = wire::CheckVotesHereRequest { paths: paths.to_vec().into_wire() };
        self.ask_any(server, addresses, port, request, VOTING_FILES_TIMEOUT).await
    }

    async fn mirrors_there(
        &self,
        server: &ServerName,
        addresses: &[IpAddr],
        port: u16,
    ) -> Result<Vec<LocalReplica>, String> {
        let client = self.connect_any(server, addresses, port).await?;
        let asked =
            timeout(MIRROR_STATUS_TIMEOUT, client.call(Request::new(wire::MirrorHereRequest {}))).await;
        let answer = asked.map_err(|_| format!("no answer within {MIRROR_STATUS_TIMEOUT:?}"))?;
        Vec::from_wire(answer.map_err(|status| status.message().to_owned())?)
            .map_err(|error| error.to_string())
    }

    async fn mirror_differences_there(
        &self,
        server: &ServerName,
        addresses: &[IpAddr],
        port: u16,
        by: &Caller,
        volume: &VolumeName,
    ) -> Result<Vec<Difference>, AppError> {
        let client = self.connect_any(server, addresses, port).await;
        let client = client.map_err(|why| AppError::Unreachable(format!("{server}: {why}")))?;
        let request = wire::MirrorDifferencesRequest { volume: volume.to_string(), here: true };
        let answer = timeout(FILE_MAPPING_TIMEOUT, client.ask_on_behalf(request, by)).await.map_err(|_| {
            AppError::Unreachable(format!("{server} did not answer within {FILE_MAPPING_TIMEOUT:?}"))
        });
        answer?
    }

    async fn printed_there(
        &self,
        server: &ServerName,
        addresses: &[IpAddr],
        port: u16,
        by: &Caller,
        asked: OutputRequest,
    ) -> Result<ResourceOutput, AppError> {
        let request: wire::ResourceLogRequest = asked.into_wire();
        self.forward(server, addresses, port, by, request).await
    }

    async fn inspect_there(
        &self,
        server: &ServerName,
        addresses: &[IpAddr],
        port: u16,
        by: &Caller,
        questions: Questions,
    ) -> Result<ServerFacts, AppError> {
        let request =
            wire::InspectServerRequest { server: server.to_string(), questions: questions.into_wire() };
        self.forward(server, addresses, port, by, request).await
    }

    async fn release_there(
        &self,
        server: &ServerName,
        addresses: &[IpAddr],
        port: u16,
        by: &Caller,
        unit: &str,
    ) -> Result<UnitFacts, AppError> {
        let request = wire::ReleaseUnitRequest { server: server.to_string(), unit: unit.to_owned() };
        self.forward(server, addresses, port, by, request).await
    }

    async fn clock_there(
        &self,
        server: &ServerName,
        addresses: &[IpAddr],
        port: u16,
    ) -> Result<ClockSample, String> {
        let client = self.connect_any(server, addresses, port).await?;
        let mut best: Option<ClockSample> = None;
        for _ in 0..CLOCK_SAMPLES {
            let asked = now_us();
            let there = timeout(CLOCK_SAMPLE_TIMEOUT, client.clock_here()).await;
            let there = there.map_err(|_| format!("no answer within {CLOCK_SAMPLE_TIMEOUT:?}"))?;
            let seen = ClockSample::of(there.map_err(|error| error.to_string())?, asked, now_us());
            if best.as_ref().is_none_or(|best| seen.error_us < best.error_us) {
                best = Some(seen);
            }
        }
        best.ok_or_else(|| "no clock sample was taken".to_owned())
    }

    async fn logs_there(
        &self,
        server: &ServerName,
        addresses: &[IpAddr],
        port: u16,
        by: &Caller,
        wanted: CollectRequest,
    ) -> Result<BoxStream<'static, Result<BundleChunk, AppError>>, AppError> {
        let client = self.connect_any(server, addresses, port).await;
        let client = client.map_err(|why| AppError::Unreachable(format!("{server}: {why}")))?;
        let pieces = timeout(
            CALL_TIMEOUT,
            client.follow_on_behalf::<wire::CollectLogsRequest, _>(wanted.into_wire(), by),
        )
        .await;
        let pieces: ResponseStream<BundleChunk> = pieces.map_err(|_| {
            AppError::Unreachable(format!("{server} did not answer within {CALL_TIMEOUT:?}"))
        })??;
        Ok(pieces.into_stream().boxed())
    }

    async fn mirror_io_there(
        &self,
        server: &ServerName,
        addresses: &[IpAddr],
        port: u16,
        volume: &VolumeName,
    ) -> Result<Vec<ReplicaIo>, String> {
        let request = wire::MirrorIoRequest { volume: volume.to_string(), here: true };
        self.ask_any(server, addresses, port, request, MIRROR_STATUS_TIMEOUT).await
    }

    async fn snapshots_there(
        &self,
        there: &ServerName,
        addresses: &[IpAddr],
        port: u16,
        by: &Caller,
        request: &SnapshotRequest,
    ) -> Result<Vec<SnapshotPart>, AppError> {
        let client = self.connect_any(there, addresses, port).await;
        let client = client.map_err(|why| AppError::Unreachable(format!("{there}: {why}")))?;
        let server = there.to_string();
        let limit = if matches!(request, SnapshotRequest::List(_)) {
            MIRROR_STATUS_TIMEOUT
        } else {
            SNAPSHOT_TIMEOUT
        };
        let answer = async {
            match request.clone() {
                SnapshotRequest::Create(group, name) => {
                    let (group, name) = (group.into_wire(), name.into_wire());
                    client.ask_on_behalf(wire::CreateMirrorSnapshotRequest { group, name, server }, by).await
                }
                SnapshotRequest::List(group) => {
                    client
                        .ask_on_behalf(
                            wire::ListMirrorSnapshotsRequest { group: group.into_wire(), server },
                            by,
                        )
                        .await
                }
                SnapshotRequest::Export(group, name) => {
                    let group = group.into_wire();
                    client.ask_on_behalf(wire::ExportMirrorSnapshotRequest { group, name, server }, by).await
                }
                SnapshotRequest::Delete(group, name) => {
                    let group = group.into_wire();
                    client.ask_on_behalf(wire::DeleteMirrorSnapshotRequest { group, name, server }, by).await
                }
                SnapshotRequest::Revert(group) => {
                    let group = group.into_wire();
                    client.ask_on_behalf(wire::RevertMirrorSnapshotRequest { group, server }, by).await
                }
                other => Err(AppError::Invalid(format!("{other:?} cannot be forwarded"))),
            }
        };
        timeout(limit, answer)
            .await
            .map_err(|_| AppError::Unclear(format!("{there} did not answer within {limit:?}")))?
    }

    async fn mirror_order_there(
        &self,
        server: &ServerName,
        addresses: &[IpAddr],
        port: u16,
        by: &Caller,
        volume: &VolumeName,
        request: &MirrorRequest,
    ) -> Result<MirrorRequestResult, AppError> {
        let client = self.connect_any(server, addresses, port).await;
        let client = client.map_err(|why| AppError::Unreachable(format!("{server}: {why}")))?;
        let answer = timeout(CALL_TIMEOUT, client.ask_on_behalf(request_to_wire(volume, request, true), by))
            .await
            .map_err(|_| AppError::Unclear(format!("{server} did not answer within {CALL_TIMEOUT:?}")));
        answer?
    }
}

impl PeerFleet {
    /// Tries each address in turn until one answers.
    async fn ask_any<Q: Call + Clone, A: OnWire<Q::Answer>>(
        &self,
        server: &ServerName,
        addresses: &[IpAddr],
        port: u16,
        request: Q,
        within: Duration,
    ) -> Result<A, String> {
        let mut last = "it has no address".to_owned();
        for address in addresses {
            let client = match self.connect_any(server, &[*address], port).await {
                Ok(client) => client,
                Err(why) => {
                    last = why;
                    continue;
                }
            };
            let address = SocketAddr::new(*address, port);
            match timeout(within, client.call(Request::new(request.clone()))).await {
                Ok(Ok(answer)) => return A::from_wire(answer).map_err(|error| error.to_string()),
                Ok(Err(status)) => last = format!("{address} answered: {}", status.message()),
                Err(_) => last = format!("{address} did not answer within {within:?}"),
            }
        }
        Err(last)
    }

    /// A connection at the first address that answers.
    async fn connect_any(
        &self,
        server: &ServerName,
        addresses: &[IpAddr],
        port: u16,
    ) -> Result<Client, String> {
        let mut last = "it has no address".to_owned();
        for address in addresses {
            let address = SocketAddr::new(*address, port);
            match self.connect(server, address).await {
                Ok(channel) => return Ok(Client::over(channel)),
                Err(why) => last = format!("{address} cannot be reached ({why})"),
            }
        }
        Err(last)
    }

    async fn connect(&self, server: &ServerName, address: SocketAddr) -> Result<Channel, String> {
        let endpoint = self.identity.way_to(server, address, CONNECT_TIMEOUT);
        let endpoint = endpoint.map_err(|error| error.to_string())?;
        let connected = timeout(CONNECT_TIMEOUT * 2, endpoint.connect()).await;
        connected.map_err(|_| "no answer".to_owned())?.map_err(|error| tasuki_system::sanitise::chain(&error))
    }
}
