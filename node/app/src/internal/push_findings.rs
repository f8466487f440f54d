//! What a server's agents say about the resources of a pushed configuration.

use crate::ports::ResourceFinding;

/// The result of [`ResourceCheck::validate`](crate::ports::ResourceCheck::validate).
#[derive(Debug, Default)]
pub struct PushFindings {
    /// Why resources could not run on this server.
    pub findings: Vec<ResourceFinding>,
    /// The resources whose agent did not answer in time. That refuses no push, because the server may only be busy.
    pub unchecked: Vec<ResourceFinding>,
}
