//! Queries the OCF agents installed on this server: reads their metadata, validates resources against it, and
//! sets up their environment.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use futures::future::join_all;
use tasuki_app::{
    internal::push_findings::PushFindings,
    ocf_parameters::{mismatches, missing},
    ports::ResourceFinding,
    shim,
    types::AttributeView,
};
use tasuki_core::{
    config::{AgentMetadata, AgentParameter, ExecConfig, GroupConfig, ResourceKind, TypedConfig},
    ids::{BootId, GroupName, ResourceName, TypeName},
    internal::rehearsal::Part,
    types::{Call, OcfAgent, OcfCode, PARAMETER, POSTGRESQL_AGENT, REASON, postgresql_metadata},
};
use tasuki_system::{
    agent_metadata,
    exec::{CheckOutput, CheckProgram, ExecError, run_check},
    internal::read_all_with_permit,
    layout::Layout,
};

use crate::rehearsal::{
    Candidate, Objection,
    rota::{Permit, too_slow},
};

/// Size limit of an agent's output, and the timeout of a query.
pub(super) const MAX_OUTPUT: usize = 1 << 20;
const QUERY_TIMEOUT: Duration = Duration::from_secs(4);
/// The variable that names the agents' state directory.
const STATE_DIR_VARIABLE: &str = "HA_RSCTMP";
/// The world-accessible state directory of the `resource-agents` package.
const SHARED_STATE_DIR: &str = "/run/resource-agents";
/// The file that records the boot id of a state directory.
const BOOT_ID_FILE: &str = ".boot";

/// The agents' state directory, and the directory of the cluster command shims.
#[derive(Clone, Debug)]
pub struct AgentDirs {
    dir: PathBuf,
    shim_dir: PathBuf,
    data: PathBuf,
}

impl AgentDirs {
    pub fn of(layout: &Layout) -> Self {
        let (own, commands) = (layout.run_dir().join("agents"), layout.run_dir().join("agents-commands"));
        // Some agents leave files there for programs of other users. An existing directory stays in use,
        // because running resources know it.
        let use_own = own.join(BOOT_ID_FILE).exists()
            || is_world_traversable(layout.run_dir())
            || !Path::new(SHARED_STATE_DIR).is_dir();
        let dir = if use_own {
            own
        } else {
            Path::new(SHARED_STATE_DIR).join(format!("tasuki-{}", layout.instance()))
        };
        Self { dir, shim_dir: commands, data: layout.data_dir().to_owned() }
    }

    /// Creates the state directory, clearing any state of an earlier boot.
    pub(super) fn init(&self, boot: &BootId) -> io::Result<()> {
        self.link_shims()?;
        let mark = self.dir.join(BOOT_ID_FILE);
        if fs::read_to_string(&mark).is_ok_and(|of| of == boot.as_str()) {
            return Ok(());
        }
        match fs::remove_dir_all(&self.dir) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => fs::create_dir_all(&self.dir)?,
        }
        fs::write(mark, boot.as_str())
    }

    /// Links this binary under the names of the commands that it emulates, and of its built-in agent.
    fn link_shims(&self) -> io::Result<()> {
        fs::create_dir_all(&self.shim_dir)?;
        let program = std::env::current_exe()?;
        for name in shim::NAMES.into_iter().chain([POSTGRESQL_AGENT]) {
            let link = self.shim_dir.join(name);
            if fs::read_link(&link).is_ok_and(|there| there == program) {
                continue;
            }
            match fs::remove_file(&link) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => std::os::unix::fs::symlink(&program, link)?,
            }
        }
        Ok(())
    }

    /// Adds these directories to an OCF agent's environment, and leaves other programs' alone.
    pub fn add_to_environment(&self, environment: &mut BTreeMap<String, String>) {
        if !environment.contains_key("OCF_ROOT") {
            return;
        }
        environment.insert(STATE_DIR_VARIABLE.to_owned(), self.dir.display().to_string());
        let (commands, path) =
            (self.shim_dir.display(), environment.get("PATH").cloned().unwrap_or_default());
        let path = if path.starts_with(&commands.to_string()) { path } else { format!("{commands}:{path}") };
        environment.insert("PATH".to_owned(), path);
        environment.insert("HA_SBIN_DIR".to_owned(), self.shim_dir.display().to_string());
        environment.insert("TASUKI_DATA".to_owned(), self.data.display().to_string());
    }
}

/// Whether every user may enter a directory.
fn is_world_traversable(dir: &Path) -> bool {
    let opens = |dir: &Path| fs::metadata(dir).is_ok_and(|found| found.mode() & 0o001 != 0);
    dir.ancestors().all(opens)
}

/// Runs the agent action in `programs`: its check command, or else its start command.
pub(super) async fn run_action(programs: &ExecConfig, base: &Path) -> Result<CheckOutput, ExecError> {
    let command = programs.check.as_ref().map(|check| (&check.command, check.timeout));
    let (command, limit) = command.unwrap_or((&programs.start, QUERY_TIMEOUT));
    run_check(check_program(command, limit, &programs.environment), base, ()).await
}

pub(super) fn check_program<'a>(
    command: &'a [String],
    limit: Duration,
    environment: &'a BTreeMap<String, String>,
) -> CheckProgram<'a> {
    CheckProgram { command, user: None, directory: None, nice: 0, limit, environment }
}

/// Why an agent returned no metadata, or why it could not run a resource.
#[derive(Clone)]
pub(super) struct Fault {
    why: String,
    cause: Cause,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// The agent itself is missing or broken.
    Agent,
    /// The agent misses a program, a file or a privilege.
    Installation,
    /// The agent rejects a parameter: exit codes 2 and 6.
    Parameters,
    /// A query has failed by itself, so a start may work nevertheless.
    Uncertain,
    /// The resource does not match the agent's metadata, which is often wrong.
    Mismatch,
    MalformedMetadata,
    Timeout,
}

impl Cause {
    fn of(error: &ExecError) -> Self {
        match error {
            ExecError::Missing { .. } | ExecError::NotExecutable { .. } | ExecError::NotExecuted { .. } => {
                Self::Agent
            }
            ExecError::Timeout { .. } => Self::Timeout,
            _ => Self::Uncertain,
        }
    }

    /// Whether a push accepts it. A busy machine is no reason to refuse a configuration.
    fn is_tolerable(self) -> bool {
        matches!(self, Self::MalformedMetadata | Self::Timeout)
    }
}

impl Fault {
    /// The fault as a rehearsal reports it. `runs_here` proves that the resource's dependencies are up.
    pub(super) fn objection(self, candidate: &Candidate<'_>, runs_here: bool) -> Objection {
        let text = |remedy: &str| format!("{}; {remedy}", self.why);
        let may_be_provided = match self.cause {
            Cause::Agent => return Objection::failed(Part::Program, text("reinstall the agent")),
            Cause::Timeout => return too_slow(Part::Program),
            Cause::Uncertain => return Objection::unknown(Part::Program, text("run the agent by hand")),
            Cause::Mismatch | Cause::MalformedMetadata => {
                return Objection::doubtful(Part::Program, text("run the agent by hand"));
            }
            Cause::Installation => candidate.has_provider,
            Cause::Parameters => candidate.has_dependencies,
        };
        let refusal = Objection::failed(Part::Program, text("supply what it asks for"));
        if may_be_provided && !runs_here { refusal.unless_provided() } else { refusal }
    }
}

/// Queries agents before they run any resource.
#[derive(Debug)]
pub(super) struct OcfAgents {
    dirs: AgentDirs,
    base: PathBuf,
}

impl OcfAgents {
    pub(super) fn new(layout: &Layout) -> Self {
        Self { dirs: AgentDirs::of(layout), base: layout.data_dir().to_owned() }
    }

    async fn metadata(&self, name: &TypeName) -> Result<AgentMetadata, Fault> {
        self.query_metadata(name, None).await
    }

    async fn query_metadata(&self, name: &TypeName, permit: Option<Permit>) -> Result<AgentMetadata, Fault> {
        let silence = |why| Fault { why, cause: Cause::Agent };
        let agent = OcfAgent::of(name.as_str()).ok_or_else(|| silence(format!("{name} names no agent")))?;
        if agent.is_postgresql() {
            return agent_metadata::parse(&postgresql_metadata()).map_err(|error| silence(error.to_string()));
        }
        let typed = TypedConfig { name: name.clone(), values: BTreeMap::new(), per_server: BTreeMap::new() };
        let kind = ResourceKind::Typed(typed);
        let programs = kind.programs(&"metadata".into(), Call::Probe);
        let mut environment = programs.map(|programs| programs.environment.clone()).unwrap_or_default();
        self.dirs.add_to_environment(&mut environment);
        let command = [agent.program(), "meta-data".to_owned()];
        let (code, output) = read_all_with_permit(
            check_program(&command, QUERY_TIMEOUT, &environment),
            &self.base,
            MAX_OUTPUT,
            permit,
        )
        .await
        .map_err(|error| match error {
            ExecError::Missing { path } => silence(format!(
                "there is no agent {} on this server; install the package that has it, such as \
                     resource-agents",
                path.display()
            )),
            other => Fault { why: other.to_string(), cause: Cause::of(&other) },
        })?;
        agent_metadata::parse(&output).map_err(|error| Fault {
            why: format!("{} printed no valid metadata (exit code {code}): {error}", agent.program()),
            cause: if code == 0 { Cause::MalformedMetadata } else { Cause::Agent },
        })
    }

    /// The agent's objection to a resource, from `validate-all`.
    async fn validation_error(&self, of: &OcfResource<'_>, permit: Option<Permit>) -> Option<Fault> {
        let mut programs =
            ResourceKind::Typed(of.typed.clone()).programs(of.name, Call::Validate)?.into_owned();
        self.dirs.add_to_environment(&mut programs.environment);
        let check = programs.check?;
        let program = check_program(&check.command, check.timeout.min(QUERY_TIMEOUT), &programs.environment);
        match read_all_with_permit(program, &self.base, MAX_OUTPUT, permit).await {
            Ok((code, output)) => match OcfCode::of(code) {
                OcfCode::Unfit | OcfCode::Misconfigured if code != 3 => {
                    let (meaning, why) = (OcfCode::meaning(code), error_message(&output));
                    let cause = if matches!(code, 2 | 6) { Cause::Parameters } else { Cause::Installation };
                    Some(Fault {
                        why: format!("its agent refuses it: {meaning} (exit code {code}): {why}"),
                        cause,
                    })
                }
                // Not every agent implements validation.
                _ => None,
            },
            Err(error) => Some(Fault {
                why: format!("its agent could not check it: {error}"),
                cause: Cause::of(&error),
            }),
        }
    }

    /// What is wrong with a resource: its agent, a missing parameter, or whatever `validate-all` objects to.
    async fn faults(
        &self,
        of: &OcfResource<'_>,
        metadata: &Result<AgentMetadata, Fault>,
        permit: Option<Permit>,
    ) -> Vec<Fault> {
        let mut found = match metadata {
            Ok(metadata) => {
                let absent = missing(&to_views(&of.typed.name, metadata), &of.typed);
                absent.into_iter().map(|why| Fault { why, cause: Cause::Mismatch }).collect()
            }
            Err(fault) if fault.cause.is_tolerable() => Vec::new(),
            Err(fault) => vec![fault.clone()],
        };
        // The agent may need files on a disk that is not mounted here now.
        if found.is_empty() && !of.group_has_storage {
            found.extend(self.validation_error(of, permit).await);
        }
        found
    }

    /// [`Self::faults`], for a rehearsal.
    pub(super) async fn faults_of(&self, candidate: &Candidate<'_>, permit: Permit) -> Vec<Fault> {
        let ResourceKind::Typed(typed) = candidate.kind.clone() else { return Vec::new() };
        let one = OcfResource { name: candidate.name, typed, group_has_storage: candidate.has_storage() };
        match self.query_metadata(&one.typed.name, Some(permit.clone())).await {
            Err(fault) if fault.cause == Cause::Timeout => vec![fault],
            metadata => self.faults(&one, &metadata, Some(permit)).await,
        }
    }

    /// Why these OCF resources cannot run here: a missing agent or required parameter, or a failed `validate-all`.
    pub(super) async fn validate(&self, groups: &BTreeMap<GroupName, GroupConfig>) -> PushFindings {
        let mut seen = BTreeSet::new();
        // Instances of one resource are identical, so check only one.
        let all: Vec<_> =
            groups.values().flat_map(ocf_resources).filter(|one| seen.insert(one.name)).collect();
        let types: BTreeSet<&TypeName> = all.iter().map(|one| &one.typed.name).collect();
        let metadata_by_type = types.into_iter().map(|name| async move { (name, self.metadata(name).await) });
        let metadata_by_type: BTreeMap<&TypeName, Result<AgentMetadata, Fault>> =
            join_all(metadata_by_type).await.into_iter().collect();
        let checks =
            all.iter().filter_map(|one| Some(self.validate_one(one, metadata_by_type.get(&one.typed.name)?)));
        let mut validation = PushFindings::default();
        for PushFindings { findings, unchecked } in join_all(checks).await {
            validation.findings.extend(findings);
            validation.unchecked.extend(unchecked);
        }
        validation
    }

    async fn validate_one(
        &self,
        one: &OcfResource<'_>,
        metadata: &Result<AgentMetadata, Fault>,
    ) -> PushFindings {
        let (tolerated, faults): (Vec<_>, Vec<_>) =
            self.faults(one, metadata, None).await.into_iter().partition(|fault| fault.cause.is_tolerable());
        let presumes_dependencies = faults.iter().any(|fault| fault.cause == Cause::Parameters);
        let mut reasons: Vec<String> = faults.into_iter().map(|fault| fault.why).collect();
        // A mismatch alone is only a warning, but it may explain a refusal.
        if let (Ok(metadata), false) = (metadata, reasons.is_empty()) {
            reasons.extend(mismatches(&to_views(&one.typed.name, metadata), &one.typed));
        }
        let finding = |what: String| ResourceFinding {
            resource: Some(one.name.clone()),
            message: format!("resource {} ({}): {what}", one.name, one.typed.name),
            presumes_dependencies,
        };
        PushFindings {
            findings: reasons.into_iter().map(|why| finding(format!("{why} (TSK-1080)"))).collect(),
            unchecked: tolerated.into_iter().map(|fault| finding(fault.why)).collect(),
        }
    }

    /// Whether the agent can reload these parameters while the resource runs.
    pub(super) async fn can_reload(&self, name: &TypeName, parameters: &BTreeSet<String>) -> bool {
        let Ok(metadata) = self.metadata(name).await else { return false };
        let reloadable =
            |name: &String| metadata.parameters.iter().any(|one| one.name == *name && one.reloadable);
        metadata.actions.contains("reload-agent") && parameters.iter().all(reloadable)
    }

    /// The agent's description and parameters.
    pub(super) async fn describe(&self, name: &TypeName) -> Result<(String, Vec<AttributeView>), String> {
        let metadata = self.metadata(name).await.map_err(|silence| silence.why)?;
        let parameters = to_views(name, &metadata);
        Ok((metadata.about, parameters))
    }
}

fn to_views(name: &TypeName, metadata: &AgentMetadata) -> Vec<AttributeView> {
    let view = |one: &AgentParameter| AttributeView {
        name: format!("{PARAMETER}{}", one.name),
        kind: one.kind.clone(),
        default: Some(one.default.clone()).filter(|default| !default.is_empty()),
        required: one.required,
        min: None,
        max: None,
        from: name.clone(),
        comment: one.about.clone(),
    };
    metadata.parameters.iter().map(view).collect()
}

/// Extracts an agent's error message. Its log is preferred, because the exit reason often says less.
pub(super) fn error_message(output: &str) -> &str {
    let last =
        |mark: &'static str| output.lines().rev().find_map(|line| Some(line.split_once(mark)?.1.trim()));
    let first = || output.lines().map(str::trim).find(|line| !line.is_empty());
    last("ERROR: ").or_else(|| last(REASON)).or_else(first).unwrap_or("no reason given")
}

/// A resource with an OCF agent.
struct OcfResource<'a> {
    name: &'a ResourceName,
    typed: TypedConfig,
    group_has_storage: bool,
}

fn ocf_resources(group: &GroupConfig) -> impl Iterator<Item = OcfResource<'_>> {
    let beside_a_disk = group.resources.values().any(|other| other.kind.is_storage());
    group.resources.iter().filter_map(move |(name, resource)| match resource.kind.clone().into_agent() {
        ResourceKind::Typed(typed) if OcfAgent::of(typed.name.as_str()).is_some() => {
            Some(OcfResource { name, typed, group_has_storage: beside_a_disk })
        }
        _ => None,
    })
}

/// The parameters of a locally installed agent, for callers without a node.
pub async fn told_here(name: &TypeName) -> Result<Vec<AttributeView>, String> {
    // `meta-data` writes no state. The shims' directory is in its `PATH`, so no user may write to that one.
    let nowhere = std::env::temp_dir();
    let notes = AgentDirs { dir: nowhere.clone(), shim_dir: "/nonexistent".into(), data: nowhere.clone() };
    Ok(OcfAgents { dirs: notes, base: nowhere }.describe(name).await?.1)
}

// Former names.
#[doc(hidden)]
pub use self::AgentDirs as Notes;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_complains_by_its_log_or_by_its_reason() {
        let log = "Dec 23 17:00:51 ERROR: IP address [x] not valid.\nocf-exit-reason:[findif] failed\n";
        assert_eq!(error_message(log), "IP address [x] not valid.");
        assert_eq!(error_message("INFO: a\nocf-exit-reason:no such file\nmore"), "no such file");
        assert_eq!(error_message("\n it cannot\nmore"), "it cannot");
        assert_eq!(error_message(""), "no reason given");
    }
}
