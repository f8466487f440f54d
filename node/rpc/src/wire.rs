//! The messages that this crate sends and receives: those of [`tasuki_proto::v1`], with every field of the protocol.

pub(crate) use tasuki_proto::{
    internal::v1::{
        MirrorIoRequest, MirrorIoResponse, MirrorReplicaIo, ServiceStatus, VerdictRequest, VerdictResponse,
    },
    v1::{
        MirrorIoResponse as PublicMirrorIoResponse, MirrorReplicaIo as PublicMirrorReplicaIo,
        ServiceStatus as PublicServiceStatus, VerdictResponse as PublicVerdictResponse, *,
    },
};

// `Client` asks for no pages, and so keeps the public messages of the lists.
pub(crate) use tasuki_proto::internal::v1::{
    self as paged, HistoryResponse as PagedHistoryResponse, ListAlertsResponse as PagedListAlertsResponse,
    ListDecisionsResponse as PagedListDecisionsResponse, ListIncidentsResponse as PagedListIncidentsResponse,
    ListKeysResponse as PagedListKeysResponse,
};
