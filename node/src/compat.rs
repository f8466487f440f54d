//! Public paths of items that have moved to other crates, for programs written against earlier versions.

pub use tasuki_app::{
    self as app,
    local::{backups, profile, recover, registry as local_registry},
    shim as stand_in,
};
pub use tasuki_cli::lab;
pub use tasuki_identity as identity;
pub use tasuki_rpc::client;

pub mod cli {
    use std::process::ExitCode;

    pub use tasuki_cli::{compat as faces, *};
    pub use tasuki_render as render;

    pub fn run(options: args::Options, noun: args::AdminCommand) -> ExitCode {
        tasuki_cli::run(options, noun, crate::config_builder::run)
    }

    pub mod witness {
        use tasuki_cli::args::{Options, WitnessArgs};

        pub fn run(options: &Options, arguments: WitnessArgs) -> super::ExitCode {
            tasuki_cli::witness::run(options, arguments, crate::witness::run)
        }
    }
}

pub mod edge {
    pub use tasuki_net::{names, peer};
    pub use tasuki_web as web;

    pub mod grpc {
        pub use tasuki_net::listen::{ServeError, bind_tcp, bind_uds, serve_tcp, serve_tcp_apart, serve_uds};
        pub use tasuki_rpc::server::*;

        pub mod serve {
            pub use tasuki_net::listen::*;
            pub use tasuki_rpc::server::serve_users;
        }
    }

    pub mod system {
        pub use tasuki_agents::{
            SystemAgent,
            mirror_mounts::{self as mirror_disk, MirrorDisks, files::ExtFiles},
        };

        pub use crate::ports::*;
    }
}

/// The items of `witness` that have moved.
pub(crate) mod witness_paths {
    pub use tasuki_app::local::witness::{
        DEFAULT_DIRECTORY, DEFAULT_FOLDER, Membership, RecordFile, WitnessDirectory, WitnessError,
        WitnessFolder,
    };
}
