//! The port to the other servers.

use std::{net::IpAddr, path::PathBuf};

use async_trait::async_trait;
use futures::stream::BoxStream;
use tasuki_core::{
    ids::{Revision, ServerName, VolumeName},
    internal::takeover::{Questions, ServerFacts, UnitFacts},
};

use super::LocalCheck;
use crate::{
    caller::Caller,
    clocks::ClockSample,
    error::AppError,
    mirrors::{
        Difference, LocalReplica, MirrorRequest, MirrorRequestResult, ReplicaIo, SnapshotPart,
        SnapshotRequest,
    },
    resources::log::{OutputRequest, ResourceOutput},
    support_bundle::{BundleChunk, CollectRequest},
    votes::VoteView,
};

/// Calls to the service layers of other servers.
#[async_trait]
pub trait Fleet: Send + Sync + 'static {
    /// Validates `text` on a server, which replies once it has applied `wait_for` or timed out.
    ///
    /// # Errors
    /// When the server is unreachable.
    async fn check_there(
        &self,
        server: &ServerName,
        addresses: &[IpAddr],
        port: u16,
        text: &str,
        wait_for: Revision,
    ) -> Result<LocalCheck, String>;

    /// Inspects voting files at these paths on a server.
    ///
    /// # Errors
    /// When the server is unreachable.
    async fn votes_there(
        &self,
        _server: &ServerName,
        _addresses: &[IpAddr],
        _port: u16,
        _paths: &[PathBuf],
    ) -> Result<Vec<VoteView>, String> {
        Err("cannot be queried".to_owned())
    }

    /// Fetches the status of a server's replicas.
    ///
    /// # Errors
    /// When the server is unreachable.
    async fn mirrors_there(
        &self,
        _server: &ServerName,
        _addresses: &[IpAddr],
        _port: u16,
    ) -> Result<Vec<LocalReplica>, String> {
        Err("cannot be queried".to_owned())
    }

    /// Fetches, for this caller, the data that a server's replica has and others lack.
    ///
    /// # Errors
    /// When the server is unreachable or returns an error.
    async fn mirror_differences_there(
        &self,
        server: &ServerName,
        _addresses: &[IpAddr],
        _port: u16,
        _by: &Caller,
        _volume: &VolumeName,
    ) -> Result<Vec<Difference>, AppError> {
        Err(AppError::Unreachable(format!("{server} cannot be queried")))
    }

    /// Fetches, for this caller, a resource's output on a server.
    ///
    /// # Errors
    /// When the server is unreachable or returns an error.
    async fn printed_there(
        &self,
        server: &ServerName,
        _addresses: &[IpAddr],
        _port: u16,
        _by: &Caller,
        _asked: OutputRequest,
    ) -> Result<ResourceOutput, AppError> {
        Err(AppError::Unreachable(format!("{server} cannot be queried")))
    }

    /// Asks a server, for this caller, the questions of `tasuki group add`.
    #[doc(hidden)]
    async fn inspect_there(
        &self,
        server: &ServerName,
        _addresses: &[IpAddr],
        _port: u16,
        _by: &Caller,
        _questions: Questions,
    ) -> Result<ServerFacts, AppError> {
        Err(AppError::Unreachable(format!("{server} cannot be queried")))
    }

    /// Has a server, for this caller, disable and stop a unit.
    #[doc(hidden)]
    async fn release_there(
        &self,
        server: &ServerName,
        _addresses: &[IpAddr],
        _port: u16,
        _by: &Caller,
        _unit: &str,
    ) -> Result<UnitFacts, AppError> {
        Err(AppError::Unreachable(format!("{server} cannot be queried")))
    }

    /// Compares a server's clock with the one here.
    ///
    /// # Errors
    /// When the server is unreachable.
    async fn clock_there(
        &self,
        _server: &ServerName,
        _addresses: &[IpAddr],
        _port: u16,
    ) -> Result<ClockSample, String> {
        Err("cannot be queried".to_owned())
    }

    /// Fetches, for this caller, a server's logs and reports.
    ///
    /// # Errors
    /// When the server is unreachable or returns an error.
    async fn logs_there(
        &self,
        server: &ServerName,
        _addresses: &[IpAddr],
        _port: u16,
        _by: &Caller,
        _wanted: CollectRequest,
    ) -> Result<BoxStream<'static, Result<BundleChunk, AppError>>, AppError> {
        Err(AppError::Unreachable(format!("{server} cannot be queried")))
    }

    /// Fetches the I/O of a server's replica.
    ///
    /// # Errors
    /// When the server is unreachable.
    async fn mirror_io_there(
        &self,
        _server: &ServerName,
        _addresses: &[IpAddr],
        _port: u16,
        _volume: &VolumeName,
    ) -> Result<Vec<ReplicaIo>, String> {
        Err("cannot be queried".to_owned())
    }

    /// Forwards this caller's request for the snapshots on a server.
    ///
    /// # Errors
    /// When the server is unreachable or returns an error.
    async fn snapshots_there(
        &self,
        server: &ServerName,
        _addresses: &[IpAddr],
        _port: u16,
        _by: &Caller,
        _request: &SnapshotRequest,
    ) -> Result<Vec<SnapshotPart>, AppError> {
        Err(AppError::Unreachable(format!("{server} cannot be queried")))
    }

    /// Forwards this caller's mirror request to a server.
    ///
    /// # Errors
    /// When the server is unreachable or returns an error.
    async fn mirror_order_there(
        &self,
        server: &ServerName,
        _addresses: &[IpAddr],
        _port: u16,
        _by: &Caller,
        _volume: &VolumeName,
        _order: &MirrorRequest,
    ) -> Result<MirrorRequestResult, AppError> {
        Err(AppError::Unreachable(format!("{server} cannot be queried")))
    }
}
