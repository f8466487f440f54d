//! Online rotation of the cluster's keys. An operator starts and finishes it, and members fetch the new keys.

use serde::{Deserialize, Serialize};
use tasuki_actors::handle::Accepted;
use tasuki_core::{
    ids::{Fingerprint, ServerName},
    registry::{
        Author, Command, State,
        access::CallerStatus,
        keys::{KeysCommand, MemberKeySets, RotationStep, Stage},
    },
    time::WallTime,
};
use tasuki_identity::{Identity, KeyOffer, key_sent};

use super::{App, AppError, Caller, Role, fences::confirmation_required, joins::addresses_of};

/// The progress of a key rotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeysReport {
    /// The newest certificate authority.
    pub authority: Fingerprint,
    pub stage: Stage,
    /// When it was created; `None` for the cluster's original one.
    pub since: Option<WallTime>,
    /// The operator who started the rotation.
    pub by: String,
    /// Members that the next step waits for.
    pub missing: Vec<ServerName>,
    /// Clients whose listed certificates predate the new certificate authority.
    pub outside: Vec<String>,
}

/// The reply to a member's request for keys.
pub struct KeyUpdate {
    /// The keys that it lacks.
    pub offer: Option<KeyOffer>,
    /// The stage that it may advance to.
    pub stage: Option<Stage>,
}

impl App {
    pub(super) fn identity(&self) -> Result<&Identity, AppError> {
        self.authority.identity().ok_or_else(|| AppError::Failed("this server has no keys".to_owned()))
    }

    /// The newest keys, and the members that lack them.
    ///
    /// # Errors
    /// Not allowed, no quorum.
    pub async fn keys_show(&self, by: &Caller) -> Result<KeysReport, AppError> {
        by.must_be(Role::Viewer)?;
        let state = self.read().await?;
        let (Some(keys), Some(stage)) = (state.new_keys(), state.stage_of_keys()) else {
            return Ok(KeysReport {
                authority: Fingerprint::new(self.identity()?.ca_fingerprint()),
                stage: Stage::Alone,
                since: None,
                by: String::new(),
                missing: Vec::new(),
                outside: Vec::new(),
            });
        };
        Ok(KeysReport {
            authority: keys.authority.clone(),
            stage,
            since: Some(keys.since),
            by: keys.by.to_string(),
            missing: state.without_keys(stage),
            outside: if stage < Stage::Alone { old_certificate_holders(&state) } else { Vec::new() },
        })
    }

    /// Generates new keys on this server. Every member fetches them automatically.
    ///
    /// # Errors
    /// Not allowed, not acknowledged, refused, no quorum.
    pub async fn keys_renew(&self, by: &Caller, acknowledged: bool) -> Result<Accepted, AppError> {
        by.must_be(Role::Admin)?;
        let state = self.node.read().await?;
        if let Some(keys) = state.new_keys().filter(|keys| !keys.finish)
            && !acknowledged
        {
            let why = format!(
                "the keys of {} are not in use yet; they will be replaced, and certificates issued with them become invalid",
                keys.since
            );
            return Err(confirmation_required(why));
        }
        let (identity, server) = (self.identity()?, self.node.status().server);
        let made = identity.make_keys(&addresses_of(&state, &server))?;
        let command = KeysCommand::Begin { authority: made.authority(), server };
        let accepted = self.propose(by, Command::Keys { command }).await?;
        identity.keep_keys(&self.scripts, made)?;
        Ok(accepted)
    }

    /// Switches the servers to the new keys.
    ///
    /// # Errors
    /// Not allowed, not confirmed, a member lacks them, no quorum.
    pub async fn keys_finish(&self, by: &Caller, acknowledged: bool) -> Result<Accepted, AppError> {
        by.must_be(Role::Admin)?;
        let state = self.node.read().await?;
        let Some(keys) = state.new_keys() else {
            return Err(AppError::Invalid("the cluster still has its original keys".to_owned()));
        };
        let command = KeysCommand::Finish { authority: keys.authority.clone() };
        if !acknowledged {
            let outside = match old_certificate_holders(&state) {
                none if none.is_empty() => "every listed client has a new certificate".to_owned(),
                some => format!("these clients have no new certificate: {}", some.join(", ")),
            };
            return Err(confirmation_required(format!(
                "certificates from the old certificate authority will become invalid; {outside}"
            )));
        }
        self.propose(by, Command::Keys { command }).await
    }

    /// Tells a member its next rotation step, and sends the keys that it lacks.
    ///
    /// # Errors
    /// Not a member, not its key, this server does not have them either, no quorum.
    pub async fn keys_collect(
        &self,
        by: &Caller,
        public_key: &[u8],
        first: Fingerprint,
        second: Option<(Fingerprint, Stage)>,
    ) -> Result<KeyUpdate, AppError> {
        let state = self.node.read().await?;
        let server = calling_member(by, public_key, &state)?;
        let held = MemberKeySets { first, second };
        let mut next = state.next_with_keys(&server, &held);
        if let (RotationStep::Say(stage), Some(keys)) = (next, state.new_keys()) {
            let (authority, author) = (keys.authority.clone(), Author::Server(server.clone()));
            let command =
                Command::Keys { command: KeysCommand::Have { authority, server: server.clone(), stage } };
            self.propose_as(author, command, None, Vec::new()).await?;
            next = self.applied().next_with_keys(&server, &held);
        }
        Ok(match next {
            RotationStep::Nothing | RotationStep::Say(_) => KeyUpdate { offer: None, stage: None },
            RotationStep::Go(stage) => KeyUpdate { offer: None, stage: Some(stage) },
            RotationStep::Take => {
                KeyUpdate { offer: Some(self.offer(&state, &server, public_key)?), stage: None }
            }
        })
    }

    fn offer(&self, state: &State, server: &ServerName, public_key: &[u8]) -> Result<KeyOffer, AppError> {
        let keys_missing =
            || AppError::Unreachable("this server does not have the new keys itself yet".to_owned());
        let keys = state.new_keys().ok_or_else(keys_missing)?;
        let addresses = addresses_of(state, server);
        let offer = self.identity()?.offer_keys(&keys.authority, server, &addresses, public_key)?;
        let offer = offer.ok_or_else(keys_missing)?;
        let role = state.servers.get(server).map(|entry| entry.config.value.role).unwrap_or_default();
        Ok(offer.for_role(role)?)
    }
}

/// Identifies the calling member by its key. One that joined with an older version may have no key
/// registered; TLS has verified the one that it uses.
pub(super) fn calling_member(by: &Caller, public_key: &[u8], state: &State) -> Result<ServerName, AppError> {
    let Some(server) = by.as_server() else {
        return Err(AppError::Invalid("only members of the cluster can fetch its keys".to_owned()));
    };
    match state.known(&server, &key_sent(public_key)) {
        CallerStatus::Member => Ok(server),
        _ => Err(AppError::Invalid(format!("this is not the registered key of {server}"))),
    }
}

/// The holders of listed certificates that were issued before all members trusted the new certificate
/// authority.
fn old_certificate_holders(state: &State) -> Vec<String> {
    let Some(access) = state.access.as_ref().map(|access| &access.value) else { return Vec::new() };
    let known = access.keys.as_ref().and_then(|keys| keys.known);
    let good = access.issued.iter().filter(|(key, _)| !access.revoked.contains_key(*key));
    let older = good.filter(|(_, issued)| known.is_none_or(|known| issued.since < known));
    let mut names: Vec<String> = older.map(|(_, issued)| issued.name.clone()).collect();
    names.sort();
    names.dedup();
    names
}

// Former names.
#[doc(hidden)]
pub use self::KeyUpdate as Collected;
