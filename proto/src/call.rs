//! Maps each request type to its gRPC method, so that no code spells out a path.

use prost::Message;

/// The request of a unary method.
pub trait Call: Message + Default + 'static {
    /// The response type.
    type Answer: Message + Default + 'static;
    /// The method, for example `/tasuki.v1.Group/Start`.
    const PATH: &'static str;
}

/// The request of a server-streaming method.
pub trait Watch: Message + Default + 'static {
    /// The type of each streamed response.
    type Answer: Message + Default + 'static;
    /// The method, for example `/tasuki.v1.Event/Watch`.
    const PATH: &'static str;
}
