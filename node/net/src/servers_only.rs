//! Restricts calls to member servers. The caller is checked before the request body is read, because some of
//! these messages are large.

use tasuki_core::ids::{Lineage, ServerName};
use tasuki_identity::{Caller, IdentityError, caller_of};
use tonic::{Extensions, Request, Status, service::Interceptor};

/// An interceptor that admits the servers of one cluster ID.
#[derive(Clone, Debug)]
pub struct ServersOnly {
    lineage: Lineage,
}

impl ServersOnly {
    /// Admits the servers with this cluster ID (R24).
    #[must_use]
    pub fn new(lineage: Lineage) -> Self {
        Self { lineage }
    }

    /// The calling server.
    ///
    /// # Errors
    /// When the caller is not a member server.
    pub fn server(&self, extensions: &Extensions) -> Result<ServerName, Status> {
        let refused = match caller_of(extensions, &self.lineage) {
            Ok(Caller::Server(server)) => return Ok(server),
            Ok(Caller::Anonymous) => IdentityError::NoCertificate,
            Ok(other) => IdentityError::NotAServer(other.to_string()),
            Err(error) => error,
        };
        Err(refuse(&refused))
    }
}

/// The gRPC status for a refused caller.
pub fn refuse(error: &IdentityError) -> Status {
    let text = format!("{error} ({})", error.code());
    match error {
        IdentityError::NoCertificate => Status::unauthenticated(text),
        _ => Status::permission_denied(text),
    }
}

impl Interceptor for ServersOnly {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        self.server(request.extensions()).map(|_| request)
    }
}
