//! `tasuki.v1.Agent`: attributes that resource agents store.

use tasuki_actors::handle::Accepted;
use tasuki_core::ids::ServerName;

calls! {
    /// Sets an attribute for resource agents, or deletes it if `value` is `None`.
    fn agent_note(name: String, server: Option<ServerName>, value: Option<String>, until_reboot: bool) -> Accepted
        = AgentNoteRequest, |app, by| app.agent_note(&by, name, server, value, until_reboot).await;
}
