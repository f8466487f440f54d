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
