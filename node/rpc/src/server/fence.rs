//! `tasuki.v1.Fence`: fencing devices and manual fencing.

use tasuki_app::fences::{DeviceView, FencingView};
use tasuki_core::{
    ids::{FenceName, Revision, ServerName},
    registry::fencing::FenceTry,
};

calls! {
    /// The fencing devices.
    fn fence_list() -> Vec<DeviceView> = ListFencesRequest, |app, by| app.fence_list(&by);
    /// Each server's fencing devices, and the state of its fencing.
    fn fence_status(server: Option<ServerName>) -> Vec<FencingView> = FenceStatusRequest,
        |app, by| app.fence_status(&by, server.as_ref());
    /// Tests a device, and returns the error if it fails.
    fn fence_test(device: FenceName) -> Option<String> = TestFenceRequest,
        |app, by| app.fence_test(&by, &device).await.map(Result::err);
    /// Fences a server.
    fn fence_now(server: ServerName, acknowledged: bool) -> Revision = FenceNowRequest,
        |app, by| app.fence_now(&by, &server, acknowledged).await;
    /// Confirms manually that a server is off.
    fn fence_confirm(server: ServerName, acknowledged: bool) -> Revision = ConfirmFenceRequest,
        |app, by| app.fence_confirm(&by, &server, acknowledged).await;
    /// Ends the fencing of a server.
    fn fence_lift(server: ServerName) -> Revision = LiftFenceRequest, |app, by| app.fence_lift(&by, &server).await;
}

messages! {
    DeviceView = FenceDevice { name, comment, kind, what, proves_off, servers }
    FencingView = ServerFencing { server, levels, state, by, incarnation, because, tries }
    FenceTry = FenceTry { device, error; at = at_ms }
}
wrapped! {
    Vec<DeviceView> = ListFencesResponse { devices }
    Vec<FencingView> = FenceStatusResponse { servers }
    Vec<FenceName> = FenceLevel { devices }
    Option<String> = TestFenceResponse { error }
    Revision = FenceChangeResponse { revision }
}
