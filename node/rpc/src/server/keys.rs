//! `tasuki.v1.Keys`: key rotation and the renewal of members' certificates.

use tasuki_actors::handle::Accepted;
use tasuki_app::{
    AppError,
    keys::{KeyUpdate, KeysReport},
    member_certificates::Certificates,
};
use tasuki_core::{ids::Fingerprint, registry::keys::Stage, time::WallTime};
use tasuki_identity::KeyOffer;

calls! {
    /// The newest key set, and the members that lack it.
    fn keys_show() -> KeysReport = ShowKeysRequest, |app, by| app.keys_show(&by).await;
    /// Starts a key rotation.
    fn keys_renew(acknowledged: bool) -> Accepted = RenewKeysRequest,
        |app, by| app.keys_renew(&by, acknowledged).await;
    /// Switches the servers to the new keys.
    fn keys_finish(acknowledged: bool) -> Accepted = FinishKeysRequest,
        |app, by| app.keys_finish(&by, acknowledged).await;
    /// The calling member's next step in a rotation.
    fn keys_collect(
        public_key: Vec<u8>, first: Fingerprint, second: Option<Fingerprint>, stage: Option<Stage>
    ) -> KeyUpdate = CollectKeysRequest, |app, by| {
        if second.is_some() && stage.is_none() {
            return Err(AppError::Invalid("`second` needs a `stage`".to_owned()));
        }
        app.keys_collect(&by, &public_key, first, second.zip(stage)).await
    };
    /// Renews the calling member's certificates, if they are due.
    fn keys_certify(public_key: Vec<u8>, until_ms: WallTime, next_key: Vec<u8>) -> Certificates = CertifyRequest,
        |app, by| app.keys_certify(&by, &public_key, until_ms, &next_key).await;
}

messages! {
    KeysReport = ShowKeysResponse { authority, stage, by, missing, outside; since = since_ms }
    KeyUpdate = CollectKeysResponse { offer, stage }
    Certificates = CertifyResponse { certificates }
    KeyOffer = KeysOffer { ca_pem, link_key, server_pem; ca_key = ca_key_pem }
}
spelled!(Stage);
or_nothing!(String: Stage);
