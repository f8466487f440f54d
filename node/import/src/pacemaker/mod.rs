//! Converts a Pacemaker CIB, in the spellings of Pacemaker 1.0 to 3, with the files of its DRBD resources.
//!
//! | module | purpose |
//! |---|---|
//! | `cib`, `values` | elements, references and name-value pairs; scores, times and roles |
//! | `cluster` | nodes, properties, defaults |
//! | `resources` | primitives, with what they inherit from templates, groups and clones |
//! | `relations` | orders and colocations, as pairs of items |
//! | `disks` | DRBD and its file systems |
//! | `layout`, `graph` | merges colocated items into groups, and orders them |
//! | `dependencies` | what remains between groups and clones |
//! | `locations`, `rules` | where each may run, and prefers to |
//! | `sections`, `agents` | the resulting groups and resources |
//! | `fencing`, `fence_targets` | fencing devices and levels; the servers of each device |
//!
//! An *item* is what a constraint can name: a primitive, or the promoted role of one. A *unit* is what Tasuki
//! places: a group of items, or a standalone resource.

mod agents;
mod cib;
mod cluster;
mod dependencies;
mod disks;
mod fence_targets;
mod fencing;
mod graph;
mod layout;
mod locations;
mod non_critical;
mod relations;
mod resources;
mod rules;
mod sections;
#[cfg(test)]
mod tests;
mod values;

use self::{cib::Cib, layout::Layout, resources::Resources, sections::Plan};
use crate::{ImportError, Model, Source, drbd, xml};

pub(crate) fn convert(source: &Source, drbd_files: &[Source], model: &mut Model) -> Result<(), ImportError> {
    let document = xml::parse(source)?;
    let mut cib = Cib::new(source, document.root_element())?;
    let volumes = drbd::parse(drbd_files, model)?;
    cib.servers = cluster::servers(&cib, &volumes, model)?;
    let options = cluster::options(&cib, model)?;
    let mut resources = Resources::read(&cib, &options, model)?;
    let mut relations = relations::read(&cib, &resources, model)?;
    let disks = disks::convert(&cib, &volumes, &mut resources, &mut relations, model)?;
    let locations = locations::read(&cib, &options, &resources, model)?;
    let layout = Layout::new(&cib, &resources, &relations, &disks, &locations.nowhere(), model);
    if layout.units.is_empty() {
        let remedy =
            "import a CIB with OCF, LSB or systemd resources; bundles and remote nodes have no equivalent";
        let error = ImportError::refused(cib.at(cib.configuration), "no resource can be converted", remedy);
        let reasons = model.unsupported.iter().take(20);
        return Err(reasons.fold(error, |error, remark| error.also(remark.at.clone(), remark.text.clone())));
    }
    let dependencies = dependencies::between_units(&cib, &resources, &relations, &layout, model);
    let locations = locations.of_units(&cib, &resources, &layout, &dependencies, model);
    let plan = Plan {
        cib: &cib,
        resources: &resources,
        disks: &disks,
        layout: &layout,
        dependencies: &dependencies,
        locations: &locations,
    };
    let mounts = plan.write(model);
    fencing::convert(&cib, &options, &resources, &mounts, model)
}
