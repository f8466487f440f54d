//! Passwords and sessions of the web manager (see [`crate::registry::passwords`]).

use super::Change;
use crate::registry::{
    Author,
    passwords::{MAX_LOGIN_LINKS, Password, PasswordCommand, SessionCommand},
};

impl Change<'_> {
    pub(super) fn session(&mut self, command: &SessionCommand) {
        let now = self.at;
        self.change_access(|access| {
            let links = &mut access.login_links;
            links.retain(|_, link| link.until > now);
            match command {
                SessionCommand::IssueLink { digest, link } => {
                    let first =
                        links.iter().min_by_key(|(_, link)| link.until).map(|(digest, _)| digest.clone());
                    if let Some(first) = first.filter(|_| links.len() >= MAX_LOGIN_LINKS) {
                        links.remove(&first);
                    }
                    links.entry(digest.clone()).or_insert_with(|| link.clone());
                }
                SessionCommand::UseLink { digest } => {
                    if let Some(link) = links.get_mut(digest) {
                        link.used = true;
                    }
                }
                SessionCommand::LogOut { name, until } => access.logouts.insert(name, *until, now),
            }
        });
    }

    pub(super) fn password(&mut self, command: &PasswordCommand, author: &Author) {
        let since = self.at;
        self.change_access(|access| match command {
            PasswordCommand::Set { name, role, digest } => {
                let new = Password { role: *role, digest: digest.clone(), since, by: author.clone() };
                access.passwords.insert(name.clone(), new);
            }
            PasswordCommand::Withdraw { name } => drop(access.passwords.remove(name)),
        });
    }
}
