//! The leader's reads and writes of the tie-break record (R15, R17).

use std::sync::Arc;

use tasuki_core::{
    ids::Term,
    membership::{roster::RecordReading, tie_break::Record},
    registry::{Author, Command},
};

use super::{raft_node::RaftNode, register};
use crate::{
    context::Context,
    ports::{RegisterLocation, Swap},
    propose::propose,
};

/// A leader's read of the record.
#[derive(Clone, Debug)]
pub struct Reading {
    /// The record's location, as text.
    pub place: String,
    pub found: RecordReading,
    /// This server's claim count before the read. A later claim invalidates the read.
    pub claims: u64,
    /// The term in which this server led when it read.
    pub term: Term,
}

pub async fn read(context: &Context, (name, location): (String, RegisterLocation), term: Term) -> Reading {
    let claims = *context.tie_break.turn.lock().await;
    let found = match register::read(context, &location).await {
        Ok(record) => RecordReading::Read(record),
        Err(error) => RecordReading::Unknown(error.to_string()),
    };
    Reading { place: name, found, claims, term }
}

/// Commits the record's current or intended value to the registry.
///
/// # Errors
/// When the commit is not confirmed.
pub async fn note(context: &Arc<Context>, record: &Record, made: bool, location: &str) -> Result<(), String> {
    let author = Author::Leader(context.me().clone());
    let command = Command::NoteTieBreak { record: record.clone(), made, place: location.to_owned() };
    let noted = propose(context, author, command, None, Vec::new()).await;
    noted.map(|_| ()).map_err(|error| error.to_string())
}

/// Replaces the record that was read with `to`. First commits the intent and confirms leadership in the term
/// of the read, so that any later leader has seen the intent.
///
/// # Errors
/// When the record was not written, or may not have been. It must then be read again.
pub async fn write(
    context: &Arc<Context>,
    raft: &RaftNode,
    location: &RegisterLocation,
    reading: &Reading,
    to: &Record,
) -> Result<(), String> {
    let RecordReading::Read(from) = &reading.found else { return Err("the record was not read".into()) };
    let number = raft.voters().map(|last| last.number);
    note(context, to, from.is_some(), &reading.place).await?;
    if raft.confirm_leadership(None).await? != reading.term {
        return Err("another server has led meanwhile".into());
    }
    let turn = context.tie_break.turn.lock().await;
    if *turn != reading.claims || raft.voters().map(|last| last.number) != number {
        return Err("this server has claimed the tie-break meanwhile".into());
    }
    match register::swap(context, location, from.as_ref(), to).await {
        Ok(Swap::Done) => {
            context.tell(
                "tie-break-record",
                "cluster",
                format!("the record at {} is now {to}", reading.place),
            );
            Ok(())
        }
        Ok(Swap::Other(_)) => Err("the record was changed by another server".into()),
        Err(error) => Err(error.to_string()),
    }
}
