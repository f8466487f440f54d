//! The parsed file before checks across sections: values with their spans. A key that was reported as invalid counts as
//! absent.

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf, time::Duration};

use tasuki_core::{
    config::{
        AttributeConfig, ClusterSettings, ExecConfig, FenceConfig, FenceKind, FloatingIpConfig, GroupConfig,
        HeartbeatPath, MirrorAreas, MirrorDiskConfig, MonitorConfig, MonitorKind, Network, Notify,
        PoolConfig, ResourceConfig, ResourceDefinition, ServerConfig, StartDependency, StopDependency,
        TypeConfig, TypedConfig, Value, Votes,
    },
    internal::added_keys::{ClusterKeys, FenceKeys, GroupKeys, ResourceKeys},
    timing::Timing,
    types::{self, EXEC, FLOATING_IP, MIRROR_DISK, NETWORK, Rank, ResourceType},
};
use toml::Spanned;

use crate::{net::Subnet, source::Span};

pub(crate) type Name = Spanned<String>;

/// A computed value with its span.
pub(crate) type WithSpan<T> = (T, Span);

/// The name, or a placeholder.
pub(crate) fn label(name: Option<&Name>) -> &str {
    name.map_or("(unnamed)", |name| name.get_ref())
}

pub(crate) fn typed_names<N: for<'a> From<&'a str>>(names: &[Name]) -> Vec<N> {
    names.iter().map(|name| name.get_ref().as_str().into()).collect()
}

/// One section, as the rows of its table have read it.
pub(crate) struct SectionDraft<T, P = ()> {
    pub(crate) name: Option<Name>,
    /// Its header.
    pub(crate) span: Span,
    /// The valid values, and the defaults of the other keys.
    pub(crate) config: T,
    /// The values that `config` cannot hold yet, such as a table of which some entries are invalid.
    pub(crate) parts: P,
    /// The keys that have a valid value.
    pub(crate) given: BTreeMap<&'static str, Given>,
}

/// A key that has a valid value, in its section or as a default of a user type.
#[derive(Default)]
pub(crate) struct Given {
    pub(crate) key_span: Span,
    pub(crate) value_span: Span,
    /// The value, if it is a string.
    pub(crate) text: Option<Name>,
    /// The entries of a list, or the words of a string.
    pub(crate) names: Vec<Name>,
}

impl<T, P> SectionDraft<T, P> {
    pub(crate) fn new(span: Span, config: T, parts: P) -> Self {
        Self { name: None, span, config, parts, given: BTreeMap::new() }
    }

    pub(crate) fn label(&self) -> &str {
        label(self.name.as_ref())
    }

    pub(crate) fn is_named(&self, name: &str) -> bool {
        self.name.as_ref().is_some_and(|own| own.get_ref() == name)
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.given.contains_key(key)
    }

    pub(crate) fn text(&self, key: &str) -> Option<&Name> {
        self.given.get(key)?.text.as_ref()
    }

    pub(crate) fn path(&self, key: &str) -> Option<Spanned<PathBuf>> {
        self.text(key).map(|text| Spanned::new(text.span(), text.get_ref().into()))
    }

    pub(crate) fn names(&self, key: &str) -> &[Name] {
        self.given.get(key).map_or(&[], |given| &given.names)
    }

    pub(crate) fn key_span(&self, key: &str) -> Option<Span> {
        Some(self.given.get(key)?.key_span.clone())
    }

    /// The header's span if the key is absent.
    pub(crate) fn value_span(&self, key: &str) -> Span {
        self.given.get(key).map_or(&self.span, |given| &given.value_span).clone()
    }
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
            *last = if server.has("number") { server.config.number } else { last.saturating_add(1) };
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
        let members = self.groups.iter().flat_map(|group| {
            group.parts.resources.iter().map(|member| (group.names("server_pools"), member))
        });
        members
            .chain(self.definitions.iter().map(|alone| (alone.names("server_pools"), &alone.parts.resource)))
    }
}

pub(crate) type AreasDraft = SectionDraft<MirrorAreas>;
pub(crate) type AttributeDraft = SectionDraft<AttributeConfig>;
pub(crate) type ClusterDraft = SectionDraft<ClusterSettings, ClusterParts>;
/// A standalone resource.
pub(crate) type DefinitionDraft = SectionDraft<ResourceDefinition, DefinitionParts>;
pub(crate) type ExecDraft = SectionDraft<ExecConfig>;
pub(crate) type FenceDraft = SectionDraft<FenceConfig, FenceParts>;
pub(crate) type FloatingIpDraft = SectionDraft<FloatingIpConfig, FloatingIpParts>;
pub(crate) type GroupDraft = SectionDraft<GroupConfig, GroupParts>;
pub(crate) type HeartbeatDraft = SectionDraft<HeartbeatPath, HeartbeatParts>;
/// With the entries of `per_server`.
pub(crate) type MirrorDraft = SectionDraft<MirrorDiskConfig, Vec<(Name, AreasDraft)>>;
pub(crate) type MonitorDraft = SectionDraft<MonitorConfig, MonitorParts>;
pub(crate) type NetworkDraft = SectionDraft<Network>;
pub(crate) type PoolDraft = SectionDraft<PoolConfig>;
pub(crate) type ResourceDraft = SectionDraft<ResourceConfig, ResourceParts>;
pub(crate) type ServerDraft = SectionDraft<ServerConfig, ServerParts>;
pub(crate) type TypeDraft = SectionDraft<TypeConfig, TypeParts>;
/// A resource of a table-driven type, or a probe.
pub(crate) type TypedDraft = SectionDraft<TypedConfig, TypedParts>;
pub(crate) type VotesDraft = SectionDraft<Votes, VotesParts>;
/// A member that runs no groups.
pub(crate) type WitnessDraft = SectionDraft<ServerConfig, WitnessParts>;

#[derive(Default)]
pub(crate) struct ClusterParts {
    pub(crate) added: ClusterKeys,
    /// Unless it is automatic.
    pub(crate) detect: Option<Duration>,
    pub(crate) timing: Option<Timing>,
    /// The short form of a `[[witness]]`.
    pub(crate) witness: Option<WitnessDraft>,
}

#[derive(Default)]
pub(crate) struct VotesParts {
    pub(crate) files: Vec<Spanned<PathBuf>>,
    pub(crate) tie_break: Option<Spanned<TieBreakKeyword>>,
    pub(crate) addresses: Vec<IpAddr>,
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

#[derive(Default)]
pub(crate) struct FenceParts {
    /// The servers in `ports`.
    pub(crate) ports: Vec<Name>,
    pub(crate) added: FenceKeys,
}

impl FenceDraft {
    /// `None` if a key that the kind requires is missing.
    pub(crate) fn kind(&self) -> Option<&FenceKind> {
        let required = match self.config.kind {
            FenceKind::Agent { .. } | FenceKind::Script { .. } => "program",
            FenceKind::Reservation { .. } => "devices",
            FenceKind::Watchdog => "kind",
        };
        self.has(required).then_some(&self.config.kind)
    }
}

impl NetworkDraft {
    pub(crate) fn subnet(&self) -> Option<Subnet> {
        self.has("subnet").then_some(Subnet { address: self.config.subnet, prefix: self.config.prefix })
    }
}

#[derive(Default)]
pub(crate) struct ServerParts {
    /// The address on each network.
    pub(crate) addresses: Vec<(Name, Option<Spanned<IpAddr>>)>,
    /// Levels of fencing devices.
    pub(crate) fencing: Vec<Vec<Name>>,
}

#[derive(Default)]
pub(crate) struct WitnessParts {
    pub(crate) addresses: Vec<Spanned<IpAddr>>,
    /// It has addresses, and all of them are valid.
    pub(crate) complete: bool,
    pub(crate) kind: Option<WitnessKind>,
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

#[derive(Default)]
pub(crate) struct HeartbeatParts {
    pub(crate) kind: Option<HeartbeatKind>,
    /// A default has the span of the header.
    pub(crate) device: Option<Spanned<PathBuf>>,
}

#[derive(Default)]
pub(crate) struct GroupParts {
    pub(crate) added: GroupKeys,
    pub(crate) start: Vec<WithSpan<StartDependency>>,
    pub(crate) stop: Vec<WithSpan<StopDependency>>,
    pub(crate) resources: Vec<ResourceDraft>,
}

#[derive(Default)]
pub(crate) struct TypeParts {
    pub(crate) attributes: Vec<AttributeDraft>,
    /// Some attributes failed to parse, so the valid keys of its resources are unknown.
    pub(crate) has_invalid_attributes: bool,
}

pub(crate) struct DefinitionParts {
    pub(crate) resource: ResourceDraft,
    pub(crate) start: Vec<WithSpan<StartDependency>>,
    pub(crate) stop: Vec<WithSpan<StopDependency>>,
}

impl DefinitionDraft {
    /// A `vip` has its home server in their place.
    pub(crate) fn hosting_members(&self) -> &[Name] {
        self.parts.resource.home().map_or(self.names("hosting_members"), std::slice::from_ref)
    }
}

#[derive(Default)]
pub(crate) struct ResourceParts {
    pub(crate) type_name: Option<Name>,
    /// The nearest built-in type in its chain of bases.
    pub(crate) root_type: Option<&'static ResourceType>,
    /// The attributes that its type adds.
    pub(crate) attributes: BTreeMap<String, Spanned<Value>>,
    pub(crate) kind: Option<KindDraft>,
    pub(crate) added: ResourceKeys,
    /// The span of the key `ready`.
    pub(crate) ready_span: Option<Span>,
    pub(crate) critical_span: Option<Span>,
    pub(crate) check_retries_span: Option<Span>,
    pub(crate) min_replicas_span: Option<Span>,
}

impl ResourceDraft {
    /// The home server of a `vip`.
    pub(crate) fn home(&self) -> Option<&Name> {
        match &self.parts.kind {
            Some(KindDraft::FloatingIp(address)) => address.text("home"),
            _ => None,
        }
    }

    /// Its implicit dependencies, each with the span of the key that implies it.
    pub(crate) fn implicit_dependencies(&self) -> Vec<WithSpan<(Vec<StartDependency>, Vec<StopDependency>)>> {
        let ResourceParts { root_type, type_name, kind, .. } = &self.parts;
        let by_type = root_type.zip(type_name.as_ref()).map(|(of, name)| (of.brings(), name.span()));
        let of_address = match kind {
            Some(KindDraft::FloatingIp(address)) => {
                address.text(NETWORK).map(|network| (address.config.extras.brings(), network.span()))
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
    Typed(Box<TypedDraft>),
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
            Self::FloatingIp(floating) => {
                floating.parts.per_server.iter().map(|(server, _)| server).collect()
            }
            Self::Typed(typed) => typed.parts.servers.iter().collect(),
            Self::Exec(_) | Self::MirrorDisk(_) => Vec::new(),
        }
    }
}

#[derive(Default)]
pub(crate) struct TypedParts {
    /// The servers in `per_server`.
    pub(crate) servers: Vec<Name>,
    /// The span of each attribute's value; the section's header for an absent one.
    pub(crate) spans: BTreeMap<&'static str, Span>,
    /// Every required key has a valid value.
    pub(crate) complete: bool,
}

#[derive(Default)]
pub(crate) struct FloatingIpParts {
    pub(crate) address: Option<Spanned<IpAddr>>,
    pub(crate) prefix: Option<Spanned<u8>>,
    /// It may be outside every network.
    pub(crate) routed: bool,
    pub(crate) per_server: Vec<(Name, Option<Spanned<IpAddr>>)>,
}

#[derive(Default)]
pub(crate) struct MonitorParts {
    /// Its type and the keys that the type requires are valid.
    pub(crate) complete: bool,
    /// The span of each value of a probe.
    pub(crate) probe_spans: BTreeMap<&'static str, Span>,
    /// Only the whole file tells whether it is a group or a resource.
    pub(crate) recovery_target: Option<Name>,
}

impl MonitorDraft {
    pub(crate) fn kind(&self) -> Option<&MonitorKind> {
        self.parts.complete.then_some(&self.config.kind)
    }
}
