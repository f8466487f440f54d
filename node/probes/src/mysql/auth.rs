//! The client's side of MySQL's authentication plugins.

use std::panic::{AssertUnwindSafe, catch_unwind};

use mysql_common::{
    auth::plugins::{AuthProc, ChallengeResponsePlugin as _, Context},
    packets::AuthPlugin,
};

/// The longest challenge is an RSA key, whose size bounds the time to encrypt with it.
const MAX_CHALLENGE_BYTES: usize = 2048;

/// The exchange with one plugin.
pub(super) struct Exchange<'a> {
    name: String,
    /// Or why the probe does not use this plugin.
    plugin: Result<AuthProc, &'static str>,
    secrets: Secrets<'a>,
}

struct Secrets<'a> {
    password: &'a [u8],
    nonce: Vec<u8>,
    is_private: bool,
    is_tls: bool,
}

impl Context for &Secrets<'_> {
    fn pass(&self) -> &[u8] {
        self.password
    }

    fn is_ipc_transport(&self) -> bool {
        self.is_private && !self.is_tls
    }

    fn is_tls_transport(&self) -> bool {
        self.is_private && self.is_tls
    }

    fn scramble(&self) -> &[u8] {
        &self.nonce
    }

    /// Without TLS, the plugin asks the server for its key.
    fn server_key_pem(&self) -> Option<&[u8]> {
        None
    }
}

impl<'a> Exchange<'a> {
    /// `is_private`: the connection is a Unix socket, or TLS with a verified server.
    pub(super) fn new(
        plugin: &AuthPlugin<'_>,
        nonce: &[u8],
        password: &'a [u8],
        is_private: bool,
        is_tls: bool,
    ) -> Self {
        let unsupported = "is not supported; use caching_sha2_password, mysql_native_password or ed25519";
        Self {
            name: String::from_utf8_lossy(plugin.as_bytes()).into_owned(),
            plugin: match plugin {
                AuthPlugin::MysqlClearPassword if !is_private => {
                    Err("would expose the password: use `tls = true`, or the socket's path as `address`")
                }
                AuthPlugin::MysqlOldPassword | AuthPlugin::Parsec => Err(unsupported),
                _ => plugin.init().map_err(|_| unsupported),
            },
            secrets: Secrets { password, nonce: nonce.to_vec(), is_private, is_tls },
        }
    }

    /// The response to a challenge; `None` if the server expects none. It is empty if the plugin cannot be used,
    /// which makes the server refuse the login.
    pub(super) fn respond(&mut self, challenge: &[u8]) -> Option<Vec<u8>> {
        if let Ok(plugin) = &mut self.plugin {
            // The library panics on a malformed RSA key.
            let secrets = &self.secrets;
            let run = AssertUnwindSafe(|| plugin.run(secrets, challenge).ok());
            let response = if challenge.len() > MAX_CHALLENGE_BYTES { None } else { catch_unwind(run).ok() };
            match response.flatten() {
                Some(response) => return response.data().map(<[u8]>::to_vec),
                None => self.plugin = Err("sent an invalid challenge"),
            }
        }
        Some(Vec::new())
    }

    /// Why the password was not offered, if it was not.
    pub(super) fn obstacle(&self) -> Option<String> {
        let why = self.plugin.as_ref().err()?;
        Some(format!("the authentication plugin {:?} {why}", self.name))
    }
}
