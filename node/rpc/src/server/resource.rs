//! `tasuki.v1.Resource`: configuration, status and control of resources.

use tasuki_app::{
    config::Push,
    edits::NewObject,
    resources::{
        AffectedInstance,
        log::{OutputLine, OutputRequest, ResourceOutput},
        view::{Failure, InstanceState, InstanceView, ResourceView},
    },
};
use tasuki_core::{
    ids::{ResourceName, ServerName},
    time::WallTime,
};

use super::calls::must_be_local;

calls! {
    /// Adds a resource to the configuration; `text` has more of its keys, as in the file.
    fn resource_add(name: String, r#type: String, attributes: Vec<(String, String)>, text: String, dry_run: bool)
        -> Push = AddResourceRequest,
        |app, by| app.resource_add(&by, NewObject { name, attributes, text }, &r#type, dry_run).await;
    /// Changes attributes of a resource.
    fn resource_modify(name: ResourceName, attributes: Vec<(String, String)>, dry_run: bool) -> Push
        = ModifyResourceRequest, |app, by| app.resource_modify(&by, &name, attributes, dry_run).await;
    /// Removes a resource from the configuration.
    fn resource_delete(name: ResourceName, dry_run: bool) -> Push = DeleteResourceRequest,
        |app, by| app.resource_delete(&by, &name, dry_run).await;
    /// Enables a resource.
    fn resource_enable(name: ResourceName) -> Push = EnableResourceRequest,
        |app, by| app.resource_enable(&by, &name, true).await;
    /// Prevents a resource from being started.
    fn resource_disable(name: ResourceName) -> Push = DisableResourceRequest,
        |app, by| app.resource_enable(&by, &name, false).await;
    /// Starts instances of a resource.
    fn resource_start(name: ResourceName, on: Option<ServerName>) -> Vec<AffectedInstance> = StartResourceRequest,
        |app, by| app.resource_start(&by, &name, on.as_ref()).await;
    /// Stops instances of a resource.
    fn resource_stop(name: ResourceName, on: Option<ServerName>, force: bool) -> Vec<AffectedInstance> = StopResourceRequest,
        |app, by| app.resource_stop(&by, &name, on.as_ref(), force).await;
    /// Restarts a member of a group, or instances of a resource.
    fn resource_restart(name: ResourceName, on: Option<ServerName>, force: bool) -> Vec<AffectedInstance>
        = RestartResourceRequest, |app, by| app.resource_restart(&by, &name, on.as_ref(), force).await;
    /// Relocates an instance of a resource.
    fn resource_relocate(name: ResourceName, from: Option<ServerName>, to: Option<ServerName>, force: bool)
        -> Vec<AffectedInstance> = RelocateResourceRequest,
        |app, by| app.resource_relocate(&by, &name, from.as_ref(), to.as_ref(), force).await;
    /// One resource with its instances, or all.
    fn resource_status(name: Option<ResourceName>) -> Vec<ResourceView> = ResourceStatusRequest,
        |app, by| app.resource_status(&by, name.as_ref());
    /// The last lines that a resource's programs printed.
    fn resource_log(name: ResourceName, server: Option<ServerName>, lines: Option<usize>, since_ms: WallTime, here: bool)
        -> ResourceOutput = ResourceLogRequest, |app, by| {
            if here {
                must_be_local(&app, &by, &server)?;
            }
            app.resource_log(&by, OutputRequest { name, server, lines, since: since_ms, here }).await
        };
}

messages! {
    ResourceView = ResourceInfo { name, local, enabled, group, instances; type_name = r#type }
    InstanceView = ResourceInstance {
        unit, number, server, state, details, last_server, creation_seed, current_rcount, failure_count,
        failure_history, incarnation; target = wanted_online, last_restart = last_restart_ms
    }
    Failure = InstanceFailure { server; at = at_ms }
    OutputRequest = ResourceLogRequest { name, server, lines, here; since = since_ms }
    ResourceOutput = ResourceLogResponse { lines, notes }
    OutputLine = PrintedLine { server, unit, text; at = at_ms }
    AffectedInstance = ActedInstance { unit, revision, from, waits_for }
}
wrapped! {
    Vec<ResourceView> = ResourceStatusResponse { resources }
    Vec<AffectedInstance> = ResourceActedResponse { instances }
    (String, String) = Attribute { key, value }
}
words! { InstanceState = InstanceState { Online, Offline, Intermediate, Unknown } }
