//! One failover group on its owner: which resource to start or stop next.

pub mod changes;
pub mod cleanup;
pub mod end_points;
pub mod environment;
pub mod lifecycle;
pub mod notices;
pub mod order;
pub mod returned;
