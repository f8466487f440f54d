//! Converts DRBD's configuration (`drbd.conf` and `.res` files of DRBD 8 and 9) into mirrored disks.

mod mirror;
mod options;
mod resource;
mod syntax;
#[cfg(test)]
mod tests;

pub(crate) use self::{mirror::unknown_disk, resource::Resource};
use self::{
    resource::{Setting, add_settings, block_of},
    syntax::Statement,
};
use crate::{ImportError, Includes, Kind, Location, Model, Section, Source};

const MAX_RESOURCES: usize = 1000;

/// Writes one group for each resource. DRBD does not know what uses its devices, so that is all they contain.
pub(crate) fn convert(sources: &[Source], model: &mut Model) -> Result<(), ImportError> {
    let resources = parse(sources, model)?;
    let mut converted = 0;
    for resource in &resources {
        let disks = resource.mirror_disks(model);
        if disks.is_empty() {
            continue;
        }
        converted += 1;
        let name = model.name(Kind::Group, &format!("{}-group", resource.name));
        let servers: Vec<String> = resource.replicas().into_iter().map(|host| model.server(host)).collect();
        let text =
            format!("add `mount` and `filesystem` to the disk of {name}, and the services that use it");
        model.note(resource.at.clone(), text);
        let group =
            Section::new("[[group]]").origin(&resource.at).with("name", name).with("servers", servers);
        model.sections.push(group);
        model.sections.extend(disks.into_iter().map(|(_, disk)| disk));
    }
    if converted > 0 {
        return Ok(());
    }
    let whole =
        Location { file: sources.first().map(|source| source.name.clone()).unwrap_or_default(), line: 0 };
    Err(ImportError::refused(
        resources.first().map_or(whole, |resource| resource.at.clone()),
        "no DRBD resource has two `on HOST` sections with a disk",
        "import /etc/drbd.conf, or the .res files; stacked and floating resources have no equivalent",
    ))
}

/// The resources in the files and in those that they include. Reports the statements outside resources.
pub(crate) fn parse(sources: &[Source], model: &mut Model) -> Result<Vec<Resource>, ImportError> {
    let mut files = Files::default();
    for source in sources {
        files.read(source, model)?;
    }
    let (mut inherited, others): (Vec<_>, Vec<_>) = files.common.into_iter().partition(options::is_converted);
    others.iter().for_each(|option| options::report(option, model));
    // The last of each key applies.
    inherited.reverse();
    inherited.sort_by(|one, other| one.key.cmp(&other.key));
    inherited.dedup_by(|later, first| later.key == first.key);
    for resource in &mut files.resources {
        resource.inherited.clone_from(&inherited);
    }
    Ok(files.resources)
}

#[derive(Default)]
struct Files {
    includes: Includes,
    common: Vec<Setting>,
    resources: Vec<Resource>,
}

impl Files {
    fn read(&mut self, source: &Source, model: &mut Model) -> Result<(), ImportError> {
        for statement in &syntax::parse(source)? {
            match statement.keyword.as_str() {
                "include" => self.include(source, statement, model)?,
                "resource" => self.add(Resource::read(statement)?)?,
                "common" => {
                    block_of(statement)?.iter().try_for_each(|one| add_settings(one, &mut self.common))?
                }
                "global" => model.note(statement.at.clone(), "`global` only configures DRBD's own tools"),
                "require-drbd-module-version-eq"
                | "require-drbd-module-version-ne"
                | "require-drbd-module-version-gt"
                | "require-drbd-module-version-ge"
                | "require-drbd-module-version-lt"
                | "require-drbd-module-version-le" => {
                    model.note(statement.at.clone(), "no kernel module of DRBD is needed");
                }
                _ => {
                    let expected = "expected `resource`, `common`, `global` or `include`";
                    return Err(ImportError::malformed(statement.at.clone(), expected));
                }
            }
        }
        Ok(())
    }

    fn include(
        &mut self,
        from: &Source,
        statement: &Statement,
        model: &mut Model,
    ) -> Result<(), ImportError> {
        let pattern = statement.argument()?;
        let found = self.includes.read(from, &statement.at, pattern)?;
        if found.is_empty() {
            model.unsupported(statement.at.clone(), format!("`include` finds no file {pattern}"));
        }
        found.iter().try_for_each(|source| self.read(source, model))
    }

    fn add(&mut self, resource: Resource) -> Result<(), ImportError> {
        if let Some(first) = self.resources.iter().find(|first| first.name == resource.name) {
            let message =
                format!("resource {} is defined twice, or its file is also included", resource.name);
            return Err(
                ImportError::malformed(resource.at, message).also(first.at.clone(), "first defined here")
            );
        }
        if self.resources.len() >= MAX_RESOURCES {
            return Err(ImportError::too_large(resource.at, format!("more than {MAX_RESOURCES} resources")));
        }
        self.resources.push(resource);
        Ok(())
    }
}
