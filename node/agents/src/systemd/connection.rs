//! A D-Bus connection: method calls with a timeout, and a broadcast of signals.

use std::{path::Path, time::Duration};

use serde::{Serialize, de::DeserializeOwned};
use tokio::{net::UnixStream, sync::broadcast, time::timeout};
use tokio_stream::StreamExt as _;
use tokio_util::task::AbortOnDropHandle;
use zbus::{
    DBusError as _, DynamicType, Message, MessageStream, connection::Builder, fdo, message::Type as Kind,
};

/// Signal backlog per subscriber; a slower one misses the oldest.
const SIGNAL_BACKLOG: usize = 256;

/// Why a call to systemd failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BusError {
    /// The outcome is unknown.
    #[error("systemd is not responding: {0}")]
    NoAnswer(String),
    #[error("systemd refuses: {why}")]
    Refused {
        /// The D-Bus error name.
        name: String,
        /// systemd's message.
        why: String,
    },
}

impl BusError {
    /// The unit's files were removed, and the unit with them.
    pub(super) fn is_no_such_unit(&self) -> bool {
        matches!(self, Self::Refused { name, .. } if name.ends_with(".NoSuchUnit"))
    }
}

impl From<zbus::Error> for BusError {
    fn from(error: zbus::Error) -> Self {
        use fdo::Error as Of;
        let (name, why) = match &error {
            zbus::Error::MethodError(name, why, _) => (name.to_string(), why.as_deref()),
            zbus::Error::FDO(error) => match &**error {
                // The bus itself answers while systemd is disconnected.
                Of::NoReply(why)
                | Of::Timeout(why)
                | Of::TimedOut(why)
                | Of::ServiceUnknown(why)
                | Of::NameHasNoOwner(why)
                | Of::Disconnected(why) => return Self::NoAnswer(why.clone()),
                other => (other.name().to_string(), other.description()),
            },
            other => return Self::NoAnswer(other.to_string()),
        };
        let why = why.unwrap_or(&name).to_owned();
        Self::Refused { name, why }
    }
}

/// The destination and name of a method.
#[derive(Clone, Copy, Debug)]
pub(super) struct Method<'a> {
    pub(super) destination: &'a str,
    pub(super) path: &'a str,
    pub(super) interface: &'a str,
    pub(super) member: &'a str,
}

/// Closed on drop.
#[derive(Debug)]
pub(super) struct Connection {
    bus: zbus::Connection,
    reply_timeout: Duration,
    signals: broadcast::WeakSender<Message>,
    _signal_forwarder: AbortOnDropHandle<()>,
}

impl Connection {
    /// Connects as this process's user.
    pub(super) async fn open(socket: &Path, answers_within: Duration) -> Result<Self, BusError> {
        let opening = async {
            let stream = UnixStream::connect(socket).await?.into_std()?;
            Builder::unix_stream(stream).build().await
        };
        let late = |_| BusError::NoAnswer("the bus does not answer".to_owned());
        let at_socket = |error| BusError::NoAnswer(format!("{}: {error}", socket.display()));
        let bus = timeout(answers_within, opening).await.map_err(late)?.map_err(at_socket)?;
        let mut arriving = MessageStream::from(&bus);
        let (tx, _) = broadcast::channel(SIGNAL_BACKLOG);
        let signals = tx.downgrade();
        // A full zbus queue blocks all reading, replies included. So only this task has a queue, and it waits
        // for nothing else.
        let passes_on = tokio::spawn(async move {
            while let Some(Ok(message)) = arriving.next().await {
                if message.message_type() == Kind::Signal {
                    let _nobody_may_listen = tx.send(message);
                }
            }
        });
        Ok(Self {
            bus,
            reply_timeout: answers_within,
            signals,
            _signal_forwarder: AbortOnDropHandle::new(passes_on),
        })
    }

    pub(super) fn is_closed(&self) -> bool {
        self.bus.is_closed()
    }

    pub(super) async fn call<Answer: DeserializeOwned + zbus::Type>(
        &self,
        method: Method<'_>,
        given: &(impl Serialize + DynamicType + Sync),
    ) -> Result<Answer, BusError> {
        let Method { destination: to, path, interface, member } = method;
        let calling = self.bus.call_method(Some(to), path, Some(interface), member, given);
        let limit = self.reply_timeout;
        let late = |_| BusError::NoAnswer(format!("no reply to {member} within {limit:?}"));
        Ok(timeout(limit, calling).await.map_err(late)??.body().deserialize()?)
    }

    /// Adds a match rule for the lifetime of the connection.
    pub(super) async fn subscribe(&self, rule: &str) -> Result<(), BusError> {
        let bus = "org.freedesktop.DBus";
        let method =
            Method { destination: bus, path: "/org/freedesktop/DBus", interface: bus, member: "AddMatch" };
        self.call(method, &rule).await
    }

    /// Receives all further signals.
    pub(super) fn signals(&self) -> Result<Signals, BusError> {
        Ok(Signals(self.signals.upgrade().ok_or_else(closed_error)?.subscribe()))
    }
}

#[derive(Debug)]
pub(super) struct Signals(broadcast::Receiver<Message>);

impl Signals {
    /// The next signal; an error once the connection has closed.
    pub(super) async fn next(&mut self) -> Result<Message, BusError> {
        loop {
            match self.0.recv().await {
                Ok(signal) => return Ok(signal),
                Err(broadcast::error::RecvError::Lagged(_)) => {}
                Err(broadcast::error::RecvError::Closed) => return Err(closed_error()),
            }
        }
    }
}

fn closed_error() -> BusError {
    BusError::NoAnswer("the bus has closed the connection".to_owned())
}
