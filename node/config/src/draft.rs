//! The parsed file before checks across sections: values with their spans. `None` stands for a value that is
//! absent or was reported as invalid.

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf};

use tasuki_core::{
    config::{
        AddressExtras, AttributeConfig, ClusterSettings, ExecConfig, FenceConfig, FenceKind, FinalAction,
        FloatingIpConfig, GroupConfig, MirrorDiskConfig, MonitorConfig, MonitorTiming, NetworkUse, Notify,
        PoolConfig, ResourceConfig, ResourceDefinition, ServerConfig, StartDependency, StopDependency,
        TypeConfig, TypedConfig, Value, Votes,
    },
    internal::added_keys::GroupKeys,
    timing::Timing,
    types::{self, EXEC, FLOATING_IP, MIRROR_DISK, Rank, ResourceType},
};
use toml::Spanned;

use crate::{net::Subnet, section::rules::RulesDraft, source::Span};

pub(crate) type Name = Spanned<String>;

/// A computed value with its span.
pub(crate) type WithSpan<T> = (T, Span);

/// The name, or a placeholder.
pub(crate) fn label(name: Option<&Name>) -> &str {
    name.map_or("(unnamed)", |name| name.get_ref())
}

#[derive(Default)]
pub(crate) struct Draft {
    pub(crate) cluster: Option<ClusterDraft>,
    pub(crate) voting: Option<VotesDraft>,
    pub(crate) fences: Vec<FenceDraft>,
    pub(crate) networks: Vec<NetworkDraft>,
    pub(crate) servers: Vec<ServerDraft>,
    pub(crate) witnesses: Vec<WitnessDraft>,
    pub(crate) heartbeats: Vec<HeartbeatDraft>,
    pub(crate) types: Vec<TypeDraft>,
    pub(crate) pools: Vec<PoolDraft>,
    pub(crate) groups: Vec<GroupDraft>,
    pub(crate) definitions: Vec<DefinitionDraft>,
    pub(crate) monitors: Vec<MonitorDraft>,
    pub(crate) telemetry: tasuki_core::config::Telemetry,
    pub(crate) notify: Option<Notify>,
}

impl Draft {
    /// The servers' numbers: as given, else one more than the server's before it in the file.
    pub(crate) fn server_numbers(&self) -> Vec<u32> {
        let next = |last: &mut u32, server: &ServerDraft| {
            *last = server.number.as_ref().map_or(last.saturating_add(1), |number| *number.get_ref());
            Some(*last)
        };
        self.servers.iter().scan(0, next).collect()
    }

    /// The names of the servers, by number; each once.
    pub(crate) fn servers_by_number(&self) -> Vec<Name> {
        let mut numbered: Vec<(u32, &Name)> = self
            .server_numbers()
            .into_iter()
            .zip(&self.servers)
            .filter_map(|(number, server)| Some((number, server.name.as_ref()?)))
            .collect();
        numbered.sort_by_key(|(number, _)| *number);
        let mut names: Vec<Name> = Vec::new();
        for (_, name) in numbered {
            if !names.iter().any(|known| known.get_ref() == name.get_ref()) {
                names.push(name.clone());
            }
        }
        names
    }

    /// Every resource, in a group or standalone, with its server pools.
    pub(crate) fn resources(&self) -> impl Iterator<Item = (&[Name], &ResourceDraft)> {
        let groups = self.groups.iter();
        let members =
            groups.flat_map(|group| group.resources.iter().map(|member| (&group.pools[..], member)));
        let alone = self.definitions.iter().map(|alone| (&alone.server_pools[..], &alone.resource));
        members.chain(alone)
    }
}

pub(crate) struct ClusterDraft {
    pub(crate) name: Option<Name>,
    pub(crate) timing: Option<Timing>,
    /// The values of all other keys that have a field there.
    pub(crate) settings: ClusterSettings,
    /// The short form of a `[[witness]]`.
    pub(crate) witness: Option<WitnessDraft>,
    /// The short form of `files` in `[votes]`.
    pub(crate) voting_file: Option<Spanned<PathBuf>>,
    /// The fencing device of every server that names none.
    pub(crate) fence: Option<Name>,
}

pub(crate) struct VotesDraft {
    /// The values that need no span.
    pub(crate) config: Votes,
    pub(crate) files: Vec<Spanned<PathBuf>>,
    pub(crate) tie_break: Option<Spanned<TieBreakKeyword>>,
    pub(crate) addresses: Vec<Spanned<IpAddr>>,
}

/// The values of `tie_break`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TieBreakKeyword {
    None,
    Witness,
    VotingFiles,
    Fence,
    UnsafePing,
}

pub(crate) struct FenceDraft {
    /// The values that need no span.
    pub(crate) config: FenceConfig,
    pub(crate) name: Option<Name>,
    pub(crate) kind: Option<FenceKind>,
    pub(crate) program: Option<Span>,
    pub(crate) ports: Vec<(Name, String)>,
}

pub(crate) struct NetworkDraft {
    pub(crate) name: Option<Name>,
    pub(crate) span: Span,
    pub(crate) subnet: Option<Subnet>,
    pub(crate) uses: Vec<NetworkUse>,
}

pub(crate) struct ServerDraft {
    /// The values that need no span.
    pub(crate) config: ServerConfig,
    pub(crate) name: Option<Name>,
    pub(crate) span: Span,
    /// Its position in the file when not given.
    pub(crate) number: Option<Spanned<u32>>,
    pub(crate) domain: Option<Name>,
    /// The address on each network.
    pub(crate) addresses: Vec<(Name, Option<Spanned<IpAddr>>)>,
    pub(crate) attributes: BTreeMap<String, String>,
    /// Levels of fencing devices.
    pub(crate) fencing: Vec<Vec<Name>>,
    pub(crate) fence_span: Option<Span>,
}

/// A member that runs no groups.
pub(crate) struct WitnessDraft {
    pub(crate) name: Option<Name>,
    pub(crate) span: Span,
    pub(crate) comment: String,
    pub(crate) addresses: Vec<Spanned<IpAddr>>,
    /// It has addresses, and all of them are valid.
    pub(crate) complete: bool,
    pub(crate) port: u16,
    pub(crate) kind: Option<Spanned<WitnessKind>>,
    pub(crate) domain: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WitnessKind {
    Voter,
    Register,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum HeartbeatKind {
    Lan,
    Com,
    Disk,
}

pub(crate) struct HeartbeatDraft {
    pub(crate) kind: Option<HeartbeatKind>,
    pub(crate) network: Option<Name>,
    pub(crate) device: Option<Spanned<PathBuf>>,
    pub(crate) span: Span,
}

pub(crate) struct GroupDraft {
    /// The values that need no span.
    pub(crate) config: GroupConfig,
    pub(crate) added: GroupKeys,
    pub(crate) quorum_loss_span: Span,
    pub(crate) name: Option<Name>,
    pub(crate) servers: Vec<Name>,
    pub(crate) pools: Vec<Name>,
    pub(crate) rules: RulesDraft,
    pub(crate) start: Vec<WithSpan<StartDependency>>,
    pub(crate) stop: Vec<WithSpan<StopDependency>>,
    pub(crate) resources: Vec<ResourceDraft>,
}

impl GroupDraft {
    pub(crate) fn label(&self) -> &str {
        label(self.name.as_ref())
    }
}

pub(crate) struct TypeDraft {
    /// The values that need no span.
    pub(crate) config: TypeConfig,
    pub(crate) name: Option<Name>,
    pub(crate) base: Option<Name>,
    pub(crate) attributes: Vec<AttributeDraft>,
    /// Some attributes failed to parse, so the valid keys of its resources are unknown.
    pub(crate) has_invalid_attributes: bool,
}

pub(crate) struct AttributeDraft {
    pub(crate) name: Name,
    pub(crate) default: Option<Span>,
    pub(crate) config: AttributeConfig,
}

pub(crate) struct PoolDraft {
    /// The values that need no span.
    pub(crate) config: PoolConfig,
    pub(crate) name: Option<Name>,
    pub(crate) min: Option<Spanned<u32>>,
    pub(crate) max: Option<Spanned<u32>>,
    pub(crate) servers: Vec<Name>,
}

/// A standalone resource.
pub(crate) struct DefinitionDraft {
    /// The values that need no span.
    pub(crate) config: ResourceDefinition,
    pub(crate) resource: ResourceDraft,
    pub(crate) hosting_members: Vec<Name>,
    pub(crate) server_pools: Vec<Name>,
    pub(crate) rules: RulesDraft,
    pub(crate) start: Vec<WithSpan<StartDependency>>,
    pub(crate) stop: Vec<WithSpan<StopDependency>>,
}

pub(crate) struct ResourceDraft {
    /// The values that need no span.
    pub(crate) config: ResourceConfig,
    pub(crate) name: Option<Name>,
    pub(crate) depends_on: Option<Vec<Name>>,
    pub(crate) type_name: Option<Name>,
    /// The nearest built-in type in its chain of bases.
    pub(crate) root_type: Option<&'static ResourceType>,
    /// The attributes that its type adds.
    pub(crate) attributes: BTreeMap<String, Spanned<Value>>,
    pub(crate) kind: Option<KindDraft>,
}

impl ResourceDraft {
    /// The home server of a `vip`.
    pub(crate) fn home(&self) -> Option<&Name> {
        match &self.kind {
            Some(KindDraft::FloatingIp(address)) => address.home.as_ref(),
            _ => None,
        }
    }

    /// Its implicit dependencies, each with the span of the key that implies it.
    pub(crate) fn implicit_dependencies(&self) -> Vec<WithSpan<(Vec<StartDependency>, Vec<StopDependency>)>> {
        let by_type =
            self.root_type.zip(self.type_name.as_ref()).map(|(of, name)| (of.brings(), name.span()));
        let of_address = match &self.kind {
            Some(KindDraft::FloatingIp(address)) => {
                address.network.as_ref().map(|network| (address.extras().brings(), network.span()))
            }
            _ => None,
        };
        by_type.into_iter().chain(of_address).collect()
    }
}

pub(crate) enum KindDraft {
    Exec(Box<ExecDraft>),
    FloatingIp(Box<FloatingIpDraft>),
    MirrorDisk(Box<MirrorDraft>),
    Typed(TypedDraft),
}

impl KindDraft {
    /// Its rank in a group's default order.
    pub(crate) fn rank(&self) -> Option<Rank> {
        let name = match self {
            Self::Exec(_) => EXEC,
            Self::FloatingIp(_) => FLOATING_IP,
            Self::MirrorDisk(_) => MIRROR_DISK,
            Self::Typed(typed) => typed.config.name.as_str(),
        };
        types::facts_of(name).map(|facts| facts.rank)
    }

    /// The servers in `per_server`, for types that only need them to exist.
    pub(crate) fn servers_named(&self) -> Vec<&Name> {
        match self {
            Self::FloatingIp(floating) => floating.per_server.iter().map(|(server, _)| server).collect(),
            Self::Typed(typed) => typed.servers.iter().collect(),
            Self::Exec(_) | Self::MirrorDisk(_) => Vec::new(),
        }
    }
}

/// A resource of a table-driven type.
pub(crate) struct TypedDraft {
    pub(crate) config: TypedConfig,
    /// The servers in `per_server`.
    pub(crate) servers: Vec<Name>,
    /// The span of each value; the resource's header for an absent one.
    pub(crate) spans: BTreeMap<&'static str, Span>,
    /// Every required key has a valid value.
    pub(crate) complete: bool,
}

pub(crate) struct ExecDraft {
    pub(crate) config: ExecConfig,
    pub(crate) start: Span,
    pub(crate) stop: Option<Span>,
    pub(crate) check: Option<Span>,
    pub(crate) recover: Option<Span>,
}

pub(crate) struct FloatingIpDraft {
    /// The values that need no span.
    pub(crate) config: FloatingIpConfig,
    pub(crate) home: Option<Name>,
    pub(crate) network: Option<Name>,
    pub(crate) address: Option<Spanned<IpAddr>>,
    /// Per-server interfaces.
    pub(crate) devices: Vec<(Name, String)>,
    pub(crate) prefix: Option<Spanned<u8>>,
    /// It may be outside every network.
    pub(crate) routed: bool,
    pub(crate) per_server: Vec<(Name, Option<Spanned<IpAddr>>)>,
}

impl FloatingIpDraft {
    /// The settings of `vip` and `scan_vip`, and per-server interfaces.
    pub(crate) fn extras(&self) -> AddressExtras {
        AddressExtras {
            home: self.home.as_ref().map(|home| home.get_ref().as_str().into()),
            network: self.network.as_ref().map(|network| network.get_ref().as_str().into()),
            devices: self
                .devices
                .iter()
                .map(|(server, device)| (server.get_ref().as_str().into(), device.clone()))
                .collect(),
        }
    }
}

pub(crate) struct MirrorDraft {
    /// The values that need no span.
    pub(crate) config: MirrorDiskConfig,
    pub(crate) data: Option<Spanned<PathBuf>>,
    pub(crate) metadata: Option<Spanned<PathBuf>>,
    pub(crate) per_server: Vec<(Name, AreasDraft)>,
    pub(crate) mount: Option<Spanned<PathBuf>>,
    pub(crate) network: Option<Name>,
    pub(crate) port: Spanned<u16>,
    pub(crate) export_port: Option<Spanned<u16>>,
    pub(crate) span: Span,
}

/// One server's overrides of the areas.
pub(crate) struct AreasDraft {
    pub(crate) data: Option<Spanned<PathBuf>>,
    pub(crate) metadata: Option<Spanned<PathBuf>>,
}

pub(crate) struct MonitorDraft {
    /// The values that need no span.
    pub(crate) config: MonitorConfig,
    pub(crate) name: Option<Name>,
    pub(crate) timing: Spanned<MonitorTiming>,
    pub(crate) target: Option<Name>,
    pub(crate) servers: Vec<Name>,
    pub(crate) recovery: Option<RecoveryDraft>,
    pub(crate) kind: Option<MonitorKindDraft>,
}

pub(crate) enum MonitorKindDraft {
    Pid,
    Mirror,
    MirrorLink,
    Ip(Vec<IpAddr>),
    IpAny(Vec<IpAddr>),
    Exec {
        command: Vec<String>,
        user: Option<String>,
        directory: Option<PathBuf>,
        span: Span,
    },
    /// With the span of each value.
    Probe(TypedConfig, BTreeMap<&'static str, Span>),
}

pub(crate) struct RecoveryDraft {
    pub(crate) target: Name,
    pub(crate) restarts: u32,
    pub(crate) failovers: u32,
    pub(crate) final_action: FinalAction,
}
