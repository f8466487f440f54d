//! Sets, removes and verifies passwords for the web manager.

use tasuki_actors::handle::Accepted;
use tasuki_core::registry::{
    Command, Level,
    access::Role as Holds,
    passwords::{Password, PasswordCommand},
};
use tasuki_identity::{check_name, digest_of, verify_password};
use tokio::{sync::Semaphore, task::spawn_blocking};

use super::{App, AppError, Caller, Role, idempotent};

/// The minimum length, in characters.
const MIN_CHARS: usize = 12;
/// The maximum length, in characters.
const MAX_CHARS: usize = 200;
/// The minimum number of distinct characters.
const MIN_DISTINCT_CHARS: usize = 5;

/// Hashes one password at a time: each takes some tenths of a second of CPU.
static WORKS: Semaphore = Semaphore::const_new(1);

/// Runs on a blocking thread of the front ends' runtime, on which no lease depends.
async fn hash_in_background<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, AppError> {
    let failed = |why: &dyn std::fmt::Display| AppError::Failed(format!("cannot hash the password: {why}"));
    let _turn = WORKS.acquire().await.map_err(|error| failed(&error))?;
    spawn_blocking(work).await.map_err(|error| failed(&error))
}

impl App {
    /// Sets or replaces a user's password for the web manager.
    ///
    /// # Errors
    /// Not allowed, an invalid name or role, a weak password, an older member, no quorum.
    pub async fn web_password(
        &self,
        by: &Caller,
        name: String,
        role: String,
        password: String,
    ) -> Result<Accepted, AppError> {
        by.must_be(Role::Admin)?;
        let role = Holds::parse(&role).ok_or_else(|| AppError::Invalid(format!("`{role}` is not a role")))?;
        check_name(&name)?;
        if name == "root" {
            let text = "root is the administrator of each server, and logs in with `tasuki web login`; name a person";
            return Err(AppError::Invalid(text.to_owned()));
        }
        if let Some(why) = weakness(&name, &password) {
            return Err(AppError::Invalid(format!("the password {why}")));
        }
        let state = self.node.read().await?;
        if state.level() < Level::CREDENTIALS {
            return Err(state.not_yet(Level::CREDENTIALS).into());
        }
        let digest = hash_in_background(move || digest_of(&password)).await??;
        let command = PasswordCommand::Set { name, role, digest };
        self.propose(by, Command::Password { command }).await
    }

    /// Removes a user's password, which ends the user's sessions at once.
    ///
    /// # Errors
    /// Not allowed, the user has no password, no quorum.
    pub async fn web_withdraw(&self, by: &Caller, name: String) -> Result<Accepted, AppError> {
        by.must_be(Role::Admin)?;
        let state = self.node.read().await?;
        if state.password(&name).is_none() {
            if idempotent::is_requested() {
                return Ok(idempotent::unchanged(&state));
            }
            return Err(AppError::Invalid(format!(
                "{name} has no password; `tasuki cluster certificate list` shows who has one"
            )));
        }
        self.propose(by, Command::Password { command: PasswordCommand::Withdraw { name } }).await
    }

    /// Verifies a password, and returns the user's entry. Takes equally long for a wrong password and for an
    /// unknown user.
    pub async fn knows(&self, name: &str, password: String) -> Result<Option<Password>, AppError> {
        let known = self.applied().password(name).cloned();
        let digest = known.as_ref().map(|known| known.digest.clone());
        let fits = hash_in_background(move || verify_password(&password, digest.as_deref())).await?;
        Ok(known.filter(|_| fits))
    }
}

/// Why the password is too weak, if it is.
fn weakness(name: &str, password: &str) -> Option<String> {
    let letters: Vec<char> = password.to_lowercase().chars().collect();
    let mut different = letters.clone();
    different.sort_unstable();
    different.dedup();
    if letters.len() < MIN_CHARS || letters.len() > MAX_CHARS {
        return Some(format!("has {} characters: it needs {MIN_CHARS} to {MAX_CHARS}", letters.len()));
    }
    if letters.iter().any(|one| one.is_control()) {
        return Some("contains a control character".to_owned());
    }
    if different.len() < MIN_DISTINCT_CHARS {
        return Some(format!("has only {} different characters", different.len()));
    }
    let rest = password.to_lowercase().replace(&name.to_lowercase(), "");
    (rest.chars().count() < MIN_CHARS / 2).then(|| "is little more than the name".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weak_passwords_are_refused() {
        for (password, why) in [
            ("short", "has 5 characters"),
            ("abababababab", "2 different"),
            ("mei-Mei-mei-12", "little more than the name"),
            ("two\nlines are none", "control character"),
        ] {
            let problem = weakness("mei", password);
            assert!(problem.as_ref().is_some_and(|problem| problem.contains(why)), "{password}: {problem:?}");
        }
        for good in ["a sash over both shoulders", "たすきをかけたはしるひとびと", "mei-x7-Q2-pp-0b"]
        {
            assert_eq!(weakness("mei", good), None, "{good}");
        }
    }
}
