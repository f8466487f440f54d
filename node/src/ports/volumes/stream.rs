//! Hands incoming replication streams to the mirror's data path.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
};

use tasuki_core::ids::{Fingerprint, ServerName, VolumeName};
use tasuki_identity::{Caller, IdentityError, RevocationCheck};
use tasuki_net::peer::{Acceptor, IncomingStream};
use tasuki_volume::path::{Duplex, StreamAcceptor};

/// Routes incoming streams to the open volumes.
pub(super) struct StreamRouter {
    pub reception: Arc<StreamAcceptor>,
    pub open: Arc<Mutex<BTreeSet<VolumeName>>>,
    pub registered: RevocationCheck,
}

impl Acceptor for StreamRouter {
    fn has(&self, volume: &VolumeName) -> bool {
        self.open.lock().unwrap_or_else(PoisonError::into_inner).contains(volume)
    }

    fn admit(&self, from: &ServerName, key: &Fingerprint) -> Result<(), IdentityError> {
        self.registered.judge(&Caller::Server(from.clone()), key)
    }

    fn accept(&self, stream: IncomingStream) {
        let acceptor = self.reception.clone();
        tokio::task::spawn_local(async move {
            let IncomingStream { from, volume, sink, source } = stream;
            let duplex = Duplex { sink: Box::new(sink), source: Box::new(source) };
            let ended = acceptor.accept(duplex, Some(from.clone())).await;
            tracing::info!(%volume, primary = %from, why = %ended, "a stream of mirror data has ended");
        });
    }
}
