//! `tasuki.v1.Backup`: backup and restore of the registry.

use futures::{StreamExt as _, stream};
use tasuki_app::{AppError, local::backups::Backup, versions::Rollback};
use tasuki_core::registry::desired_state::DesiredState;
use tasuki_proto::v1::MakeBackupRequest;

use super::calls::HandlerTable;
use crate::client::Client;

/// The bytes of a backup in each message.
const CHUNK_BYTES: usize = 512 << 10;

calls! {
    /// Restores the configuration and desired state; a dry run unless `confirmed`.
    fn registry_restore(text: String, file: String, wishes: Option<DesiredState>, confirmed: bool) -> Rollback = RestoreBackupRequest,
        |app, by| app.registry_restore(&by, &text, &file, wishes, confirmed).await;
}

/// Streams a backup in chunks.
pub(super) fn serve_chunks(served: &mut HandlerTable) {
    served.follow("registry_backup", |app, by, MakeBackupRequest {}| {
        let backup = app.registry_backup(&by)?;
        let pieces: Vec<Vec<u8>> = backup.chunks(CHUNK_BYTES).map(<[u8]>::to_vec).collect();
        Ok(stream::iter(pieces).boxed())
    });
}

impl Client {
    /// Downloads a backup of the registry.
    ///
    /// # Errors
    /// If the node refuses or is unreachable, or the backup arrives incomplete.
    pub async fn registry_backup(&self) -> Result<Vec<u8>, AppError> {
        let mut pieces = self.follow::<_, Vec<u8>>(MakeBackupRequest {}).await?;
        let mut whole = Vec::new();
        while let Some(mut piece) = pieces.more().await? {
            whole.append(&mut piece);
        }
        match Backup::read(&whole) {
            Ok(_) => Ok(whole),
            Err(why) => Err(AppError::Unreachable(format!("the backup arrived incomplete: {why}"))),
        }
    }
}

messages! {
    DesiredState = RegistryWishes { from, online, offline, epoch }
}
wrapped! {
    Vec<u8> = BackupPiece { content }
}
