//! `tasuki.v1.Web`: login links and passwords for the web manager.

use tasuki_actors::handle::Accepted;
use tasuki_app::{AppError, web::WebLink};
use tasuki_proto::v1::WebLoginRequest;

use super::calls::HandlerTable;
use crate::client::Client;

calls! {
    /// Sets or changes a user's password.
    fn web_password(name: String, role: String, password: String) -> Accepted = WebPasswordRequest,
        |app, by| app.web_password(&by, name, role, password).await;
    /// Removes a user's password.
    fn web_withdraw(name: String) -> Accepted = WebWithdrawRequest, |app, by| app.web_withdraw(&by, name).await;
}

/// Serves login links, which are bound to the caller's certificate.
pub(super) fn serve_links(served: &mut HandlerTable) {
    served.answer_by_key("web_login", |app, by, key, WebLoginRequest {}| async move {
        app.web_login_shared(&by, key).await
    });
}

impl Client {
    /// A link with which the caller logs in to the web manager of this server.
    ///
    /// # Errors
    /// If the node returns an error or is unreachable.
    pub async fn web_login(&self) -> Result<WebLink, AppError> {
        self.ask(WebLoginRequest {}).await
    }
}

messages! { WebLink = WebLoginResponse { link, fingerprint; until = until_ms } }
