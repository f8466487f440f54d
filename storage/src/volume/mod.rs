//! The storage of one replica of a mirrored volume: its data area and its management area (metadata).
//!
//! | module | contents |
//! |---|---|
//! | [`area`] | the interface to backing storage, and the classes of I/O error |
//! | [`file_area`] | an area on a block device or file, opened exclusively |
//! | [`isolated`] | the threads on which an area makes its system calls |
//! | [`memory`] | an in-memory area with fault injection, for tests |
//! | [`occupant`] | detects devices that are in use, or must not be used for a volume |
//! | [`direct`] | direct I/O, and its aligned buffers |
//! | `discard` | discards on drives that have no command to write zeroes |
//! | [`content`], `blkid` | detect existing content, such as a file system |
//! | [`superblock`] | a replica's identity and state |
//! | [`binding`] | the identity and the sampled checksums of the data area |
//! | [`management`] | the management area: superblock, activity log and dirty maps |
//! | `layout`, `block` | the on-disk layout, and checksummed blocks |
//! | [`error`] | errors, each with an error code |
//!
//! This module has no policy: `tasuki_core::mirror` decides which extents are dirty and which regions may
//! leave the activity log. All calls block on the disk, so do not make them on a shared thread.

pub mod area;
pub mod binding;
pub(crate) mod blkid;
mod block;
pub mod content;
pub mod direct;
mod discard;
pub mod error;
pub mod file_area;
pub mod isolated;
mod layout;
pub mod management;
pub mod memory;
pub mod occupant;
pub mod superblock;
mod thin_pool;

pub use self::{
    area::{Area, Fault},
    blkid::describe_content,
    content::Content,
    error::AreaError,
    file_area::FileArea,
    layout::{MANAGEMENT_FILE, MANAGEMENT_LEAST},
    management::{ActiveRegions, Management, MapPage, StoredDirtyMap},
    memory::MemoryArea,
    superblock::{Owner, Superblock},
    thin_pool::full_thin_pool_under,
};

// Former names.
#[doc(hidden)]
pub use self::{ActiveRegions as Active, StoredDirtyMap as MapFound};
