//! Edits one resource, type or pool of the current configuration. The result is validated like a file, on
//! every server, before it is proposed. An edit of an outdated configuration is refused (R12).

mod addition;

use tasuki_config::{ConfigErrors, Kind};
use tasuki_core::{
    config::{
        ClusterConfig,
        pool::{FREE, GENERIC},
        type_tree::TypeTree,
    },
    ids::{PoolName, ResourceName, TypeName},
    registry::{Key, State},
};

use self::addition::Addition;
pub use self::addition::{NewAttribute, NewObject};
use super::{
    App, AppError, Caller, Role,
    config::{Push, problem},
    error::Exit,
    idempotent,
    pools::no_such_pool,
    resources::{ResourceError, no_such_resource},
    types::{build_type_tree, no_such_type},
};

impl App {
    /// The reply to an idempotent edit, if the current configuration `has_it` already.
    pub(crate) async fn already_configured(
        &self,
        dry_run: bool,
        has_it: impl FnOnce(&ClusterConfig) -> bool,
    ) -> Result<Option<Push>, AppError> {
        if !idempotent::is_requested() {
            return Ok(None);
        }
        let state = self.node.read().await?;
        if !state.config().as_ref().is_some_and(has_it) {
            return Ok(None);
        }
        idempotent::record(false);
        let revision = state.versions.back().map(|version| version.revision).filter(|_| !dry_run);
        Ok(Some(Push { revision, servers: Vec::new(), warnings: Vec::new(), consequences: Vec::new() }))
    }

    /// Adds a resource outside every group.
    ///
    /// # Errors
    /// Not allowed, an invalid configuration, a server's refusal, no quorum.
    pub async fn resource_add(
        &self,
        by: &Caller,
        new: NewObject,
        type_name: &str,
        dry_run: bool,
    ) -> Result<Push, AppError> {
        by.must_be(Role::Admin)?;
        let add = new.addition(Kind::Resource, &[("type", type_name)], "")?;
        self.add(by, dry_run, &add).await
    }

    /// Changes attributes of a resource; those not named stay as they are.
    ///
    /// # Errors
    /// Not allowed, no such resource, invalid values, a server's refusal, no quorum.
    pub async fn resource_modify(
        &self,
        by: &Caller,
        name: &ResourceName,
        changes: Vec<(String, String)>,
        dry_run: bool,
    ) -> Result<Push, AppError> {
        self.edit(
            by,
            dry_run,
            |state| check_resource_exists(state, name),
            |config| tasuki_config::edit_modify(config, Kind::Resource, name.as_str(), &changes),
        )
        .await
    }

    /// Removes a resource from the configuration, and stops its instances.
    ///
    /// # Errors
    /// Not allowed, no such resource, still in use, a server's refusal, no quorum.
    pub async fn resource_delete(
        &self,
        by: &Caller,
        name: &ResourceName,
        dry_run: bool,
    ) -> Result<Push, AppError> {
        self.delete(by, dry_run, |state| check_resource_exists(state, name), Kind::Resource, name.as_str())
            .await
    }

    /// Enables or disables a resource. A disabled resource cannot be started.
    ///
    /// # Errors
    /// Not allowed, no such resource, no quorum.
    pub async fn resource_enable(
        &self,
        by: &Caller,
        name: &ResourceName,
        enabled: bool,
    ) -> Result<Push, AppError> {
        let changes = [("enabled".to_owned(), enabled.to_string())];
        let there = |state: &State| match state.definitions.contains_key(name) {
            true => Ok(()),
            // A member is enabled with its group.
            false => Err(no_such_resource(state, name).into()),
        };
        by.must_be(Role::Operator)?;
        self.apply_edit(by, false, there, |config| {
            tasuki_config::edit_modify(config, Kind::Resource, name.as_str(), &changes)
        })
        .await
    }

    /// Adds a resource type.
    ///
    /// # Errors
    /// Not allowed, an invalid configuration, no quorum.
    pub async fn type_add(
        &self,
        by: &Caller,
        new: NewObject,
        base: &str,
        attributes: Vec<NewAttribute>,
        dry_run: bool,
    ) -> Result<Push, AppError> {
        let lines: String = attributes.iter().map(NewAttribute::line).collect();
        by.must_be(Role::Admin)?;
        let add = new.addition(Kind::Type, &[("base", base)], &lines)?;
        self.add(by, dry_run, &add).await
    }

    /// Removes a resource type.
    ///
    /// # Errors
    /// Not allowed, no such type, a built-in one, still in use, no quorum.
    pub async fn type_delete(&self, by: &Caller, name: &TypeName, dry_run: bool) -> Result<Push, AppError> {
        let there = |state: &State| {
            let tree: TypeTree = build_type_tree(state)?;
            match () {
                () if !tree.contains(name) => Err(no_such_type(&tree, name).into()),
                () if tree.is_built_in(name) => Err(ResourceError::BuiltIn(format!("type {name}")).into()),
                () => Ok(()),
            }
        };
        self.delete(by, dry_run, there, Kind::Type, name.as_str()).await
    }

    /// Adds a server pool.
    ///
    /// # Errors
    /// Not allowed, an invalid configuration, no quorum.
    pub async fn pool_add(&self, by: &Caller, new: NewObject, dry_run: bool) -> Result<Push, AppError> {
        by.must_be(Role::Admin)?;
        let add = new.addition(Kind::Pool, &[], "")?;
        self.add(by, dry_run, &add).await
    }

    /// Changes a server pool; other attributes are unchanged.
    ///
    /// # Errors
    /// Not allowed, no such pool, a built-in one, invalid values, no quorum.
    pub async fn pool_modify(
        &self,
        by: &Caller,
        name: &PoolName,
        changes: Vec<(String, String)>,
        dry_run: bool,
    ) -> Result<Push, AppError> {
        self.edit(
            by,
            dry_run,
            |state| check_pool_exists(state, name),
            |config| tasuki_config::edit_modify(config, Kind::Pool, name.as_str(), &changes),
        )
        .await
    }

    /// Removes a server pool.
    ///
    /// # Errors
    /// Not allowed, no such pool, a built-in one, still in use, no quorum.
    pub async fn pool_delete(&self, by: &Caller, name: &PoolName, dry_run: bool) -> Result<Push, AppError> {
        self.delete(by, dry_run, |state| check_pool_exists(state, name), Kind::Pool, name.as_str()).await
    }

    async fn add(&self, by: &Caller, dry_run: bool, add: &Addition<'_>) -> Result<Push, AppError> {
        if let Some(push) = self.already_configured(dry_run, |config| add.is_in(config)).await? {
            return Ok(push);
        }
        self.edit(by, dry_run, |_| Ok(()), |config| add.apply(config)).await
    }

    /// `exists` refuses a name that is unknown or built in.
    async fn delete(
        &self,
        by: &Caller,
        dry_run: bool,
        exists: impl Fn(&State) -> Result<(), AppError>,
        kind: Kind,
        name: &str,
    ) -> Result<Push, AppError> {
        by.must_be(Role::Admin)?;
        let is_absent =
            |_: &ClusterConfig| exists(&self.applied()).is_err_and(|error| error.exit() == Exit::NotFound);
        if let Some(push) = self.already_configured(dry_run, is_absent).await? {
            return Ok(push);
        }
        self.edit(by, dry_run, exists, |config| tasuki_config::edit_delete(config, kind, name)).await
    }

    /// Edits the configuration after a quorum read.
    pub(super) async fn edit(
        &self,
        by: &Caller,
        dry_run: bool,
        may: impl FnOnce(&State) -> Result<(), AppError>,
        change: impl FnOnce(&ClusterConfig) -> Result<ClusterConfig, ConfigErrors>,
    ) -> Result<Push, AppError> {
        by.must_be(Role::Admin)?;
        self.apply_edit(by, dry_run, may, change).await
    }

    async fn apply_edit(
        &self,
        by: &Caller,
        dry_run: bool,
        may: impl FnOnce(&State) -> Result<(), AppError>,
        change: impl FnOnce(&ClusterConfig) -> Result<ClusterConfig, ConfigErrors>,
    ) -> Result<Push, AppError> {
        let state = self.node.read().await?;
        let present = state
            .config()
            .ok_or_else(|| AppError::Failed("the registry has no configuration yet".to_owned()))?;
        may(&state)?;
        let config = change(&present)
            .map_err(|errors| AppError::Config(errors.problems().iter().map(problem).collect()))?;
        let read = vec![(Key::Configuration, state.revision_of(&Key::Configuration))];
        let warnings = tasuki_config::stored_fault_warnings(&config).iter().map(problem).collect();
        self.adopt(by, &state, config, warnings, dry_run, read).await
    }
}

/// Accepts a standalone resource or a member of a group.
fn check_resource_exists(state: &State, name: &ResourceName) -> Result<(), AppError> {
    if state.definitions.contains_key(name) {
        return Ok(());
    }
    match no_such_resource(state, name) {
        ResourceError::MemberOf { .. } => Ok(()),
        missing => Err(missing.into()),
    }
}

fn check_pool_exists(state: &State, name: &PoolName) -> Result<(), AppError> {
    match state.pools.contains_key(name) {
        true => Ok(()),
        false if [FREE, GENERIC].contains(&name.as_str()) => {
            Err(ResourceError::BuiltIn(format!("server pool {name}")).into())
        }
        false => Err(no_such_pool(state, name).into()),
    }
}
