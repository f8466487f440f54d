//! A mirrored disk without a mount, alone in a group on the first two servers of a running cluster.

use std::{
    io,
    path::{Path, PathBuf},
};

use serde_json::Value;

use super::{Cluster, NAMES, await_some, await_true};
use crate::process::succeeded;

pub struct RawDisk<'a> {
    pub name: &'a str,
    cluster: &'a Cluster,
    dir: &'a Path,
}

impl<'a> RawDisk<'a> {
    /// Its areas are files in `dir`. The disk exists once its [`section`](Self::section) is pushed.
    #[must_use]
    pub fn new(cluster: &'a Cluster, name: &'a str, dir: &'a Path) -> Self {
        Self { name, cluster, dir }
    }

    #[must_use]
    pub fn data_area(&self, server: usize) -> PathBuf {
        self.dir.join(format!("{}-{}.data", self.name, NAMES[server]))
    }

    /// The configuration of its group, with extra keys for the disk, one per line.
    #[must_use]
    pub fn section(&self, keys: &str) -> String {
        self.section_on(&[0, 1], keys)
    }

    /// The same with replicas on these servers, the first of which is server 0.
    #[must_use]
    pub fn section_on(&self, servers: &[usize], keys: &str) -> String {
        let areas = |server: usize, separator: &str| {
            let data = self.data_area(server);
            let metadata = data.with_extension("meta");
            format!("data = \"{}\"{separator}metadata = \"{}\"", data.display(), metadata.display())
        };
        let others = servers
            .iter()
            .skip(1)
            .map(|server| format!("{} = {{ {} }}", NAMES[*server], areas(*server, ", ")));
        format!(
            r#"
[[group]]
name = "{group}"
servers = {servers:?}
failback = "manual"

[[group.resource]]
name = "{name}"
type = "mirror_disk"
{first}
per_server = {{ {others} }}
{keys}
"#,
            group = self.group(),
            servers = servers.iter().map(|server| NAMES[*server]).collect::<Vec<_>>(),
            name = self.name,
            first = areas(0, "\n"),
            others = others.collect::<Vec<_>>().join(", "),
        )
    }

    /// Adds the disk to the cluster's initial configuration, or changes its keys.
    pub fn push(&self, keys: &str) -> io::Result<()> {
        self.cluster.push(0, &(self.cluster.config() + &self.section(keys)))
    }

    /// Runs `tasuki mirror VERB NAME ARGS`; returns its output, as an error if it failed.
    pub fn command(&self, verb: &str, args: &[&str]) -> io::Result<String> {
        let all = [&["mirror", verb, self.name][..], args].concat();
        succeeded(&self.cluster.tasuki(0, &all)?)
    }

    pub fn status(&self) -> io::Result<Value> {
        let all: Value = serde_json::from_str(&self.command("status", &["--json"])?)?;
        Ok(all[0].clone())
    }

    /// Waits for a status that satisfies `is_wanted`, and returns it.
    pub fn await_status(&self, what: &str, is_wanted: impl Fn(&Value) -> bool) -> io::Result<Value> {
        let found = await_some(what, || Ok(self.status().ok().filter(&is_wanted)));
        found.map_err(|error| {
            let detail = self.command("detail", &[]).unwrap_or_else(|error| error.to_string());
            io::Error::other(format!("{error}\n{detail}\n{}", self.cluster.last_words(40)))
        })
    }

    /// Waits until the disk is open and both replicas are in sync; returns the primary.
    pub fn await_in_sync(&self) -> io::Result<usize> {
        let status = self.await_status("open disk with replicas in sync", |status| {
            let is_green = |server: usize| status["copies"][server]["colour"] == "green";
            let has_device = |server: usize| status["copies"][server]["here"]["device"].is_string();
            let are_good = status["good"].as_array().is_some_and(|good| good.len() == 2);
            are_good && (0..2).all(is_green) && (0..2).any(has_device) && status["owner"].is_string()
        })?;
        Ok(usize::from(status["owner"] == NAMES[1]))
    }

    /// Waits for the primary's block device, and returns a path that is valid on the host too.
    pub fn device(&self, primary: usize) -> io::Result<PathBuf> {
        let link = format!("/dev/tasuki/{}", self.name);
        await_some("device", || {
            let target = succeeded(&self.cluster.lab().run(primary, &["readlink", "-e", &link])?);
            Ok(target.ok().map(|target| PathBuf::from(target.trim())))
        })
    }

    /// Retries, because placement passes over a server that has only just joined.
    pub fn move_to(&self, server: usize) -> io::Result<()> {
        let group = self.group();
        await_true("move of the disk", || {
            let is_there = self.status().is_ok_and(|status| status["owner"] == NAMES[server]);
            if !is_there {
                self.cluster.tasuki(server, &["group", "move", &group, "--to", NAMES[server]])?;
            }
            Ok(is_there)
        })
    }

    fn group(&self) -> String {
        format!("{}-group", self.name)
    }
}
