//! Recognises the format of an input file from its content.

use serde::Serialize;

use crate::{ImportError, Source, xml};

const SUPPORTED: &str = "give a keepalived.conf, a Pacemaker CIB (`cibadmin --query`), DRBD's .res files, patroni.yml or a clp.conf";
const PRINT_CIB: &str = "import the CIB instead: run `cibadmin --query > cib.xml` on one of its nodes";

/// The kind of an input file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Format {
    Keepalived,
    Pacemaker,
    Drbd,
    Clusterpro,
}

impl Format {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Keepalived => "keepalived",
            Self::Pacemaker => "pacemaker",
            Self::Drbd => "drbd",
            Self::Clusterpro => "clusterpro",
        }
    }
}

pub(crate) fn detect(source: &Source) -> Result<Format, ImportError> {
    if source.text.trim_start().starts_with('<') {
        let document = xml::parse(source)?;
        let root = document.root_element();
        return match root.tag_name().name() {
            "cib" | "configuration" => Ok(Format::Pacemaker),
            "root" => Ok(Format::Clusterpro),
            other => {
                let message = format!("XML that begins with <{other}> is neither a whole CIB nor a clp.conf");
                Err(ImportError::wrong_format(source.at(root.range().start), message, SUPPORTED))
            }
        };
    }
    for (index, line) in source.text.lines().enumerate() {
        match recognise(line.trim()) {
            Some(Ok(format)) => return Ok(format),
            Some(Err((what, remedy))) => {
                let message = format!("this is {what}, which is not imported");
                return Err(ImportError::wrong_format(source.line(index + 1), message, remedy));
            }
            None => {}
        }
    }
    Err(ImportError::wrong_format(source.line(0), "the format of this file is not recognised", SUPPORTED))
}

/// The format that a line gives away; or a description of a text that is not imported, and the remedy.
fn recognise(line: &str) -> Option<Result<Format, (&'static str, &'static str)>> {
    // keepalived's lines can begin with a condition.
    let mut words = line.split([' ', '\t', '{']).filter(|word| !word.is_empty() && !word.starts_with('@'));
    let (first, second) = (words.next()?, words.next().unwrap_or_default());
    Some(match (first, second) {
        ("include", _) if line.contains(';') && second.starts_with('"') => Ok(Format::Drbd),
        ("resource" | "common" | "global", _) => Ok(Format::Drbd),
        ("global_defs" | "virtual_server" | "virtual_server_group" | "static_ipaddress", _)
        | ("include" | "includer" | "includem" | "includew" | "includeb" | "includea", _) => {
            Ok(Format::Keepalived)
        }
        _ if first.starts_with("vrrp_") => Ok(Format::Keepalived),
        ("primitive" | "property" | "rsc_defaults", _) => {
            Err(("the text of `crm configure show`", PRINT_CIB))
        }
        ("Corosync" | "Pacemaker", "Nodes:") | ("Resource:" | "Resources:", _) => {
            Err(("the text of `pcs config`", PRINT_CIB))
        }
        ("pcs", _) => Err(("a list of `pcs` commands", PRINT_CIB)),
        ("totem", _) => Err(("a corosync.conf", PRINT_CIB)),
        _ if first.starts_with("TYPE=") => Err((
            "the output of `crsctl status resource`",
            "define your own resources with `crsctl add resource`, which `tasuki compat` provides; \
             docs/migrate/from-oracle.md lists the attributes. Oracle's `ora.*` resources need Clusterware",
        )),
        ("[cluster]", _) => Err(("a Tasuki configuration", "validate it with `tasuki config check FILE`")),
        _ => return None,
    })
}
