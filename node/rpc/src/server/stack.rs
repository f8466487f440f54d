//! `tasuki.v1.Stack`: the components of a node.

use tasuki_app::stack::PartStatus;
use tasuki_core::ids::ServerName;

calls! {
    /// The answering server's components in start order, and its name.
    fn stack_status() -> (Vec<PartStatus>, ServerName) = StackStatusRequest, |app, by| app.stack_status(&by).await;
}

wrapped! { (Vec<PartStatus>, ServerName) = StackStatusResponse { parts, server } }
messages! {
    PartStatus = StackPart { name, agent, running, took_ms, restarts, description; since = since_ms }
}
