//! What Tasuki asks of the kernel of one server: clocks, priorities, processes, addresses, and
//! the guard process.
//!
//! Nothing here knows of a cluster. The guard and what it calls are synchronous and need nothing
//! of the node; the node's own calls are asynchronous where they wait.
//!
//! | module | what it is for |
//! |---|---|
//! | [`layout`] | where on this server things are kept |
//! | [`clock`] | the boot clock, and noticing that it jumped (R38) |
//! | [`wall_clock`] | leading the clock that people read, slowly |
//! | [`scheduling`] | real-time priority and locked memory, as far as permitted |
//! | [`confinement`] | keeping a resource's processes together, so that all of them can be killed |
//! | [`exec`] | starting and stopping programs in their confinement |
//! | [`printed`] | what programs print, as a terminal may have it |
//! | [`held`] | a command that ends with whoever started it |
//! | [`job`] | the process tree of `tasuki lock` |
//! | [`fence`] | devices that make sure that another server has stopped |
//! | [`records`] | what runs here, for a node that starts again |
//! | [`scsi`] | commands that disks take
//! | [`address`] | floating addresses |
//! | [`echo`] | whether an address answers |
//! | [`patience`] | time-outs that count only while this process runs |
//! | [`guard`] | the process that holds the lease's end |
//! | [`log`] | what long-running processes say, for whoever keeps it |

pub mod address;
pub mod clock;
pub mod confinement;
pub mod echo;
pub mod exec;
pub mod fence;
pub mod guard;
pub mod held;
pub mod job;
pub mod layout;
pub mod log;
pub mod patience;
pub mod printed;
pub mod process;
pub mod readable;
pub mod records;
pub mod scheduling;
pub mod scsi;
pub mod wall_clock;
