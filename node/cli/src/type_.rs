//! `tasuki type add | list | show | delete`

use std::path::PathBuf;

use clap::Subcommand;
use tasuki_app::{AppError, types::TypeView};
use tasuki_core::ids::TypeName;

use super::{
    Context,
    args::EditOptions,
    config::show_push,
    output::{Cell, Style, table},
    resource::read_optional_file,
};
/// `tasuki type …`
#[derive(Debug, Subcommand)]
pub enum TypeVerb {
    /// Add a resource type to the configuration
    Add {
        /// Name of the type
        name: String,
        /// The type that it inherits from
        #[arg(long, value_name = "TYPE", required_unless_present = "file")]
        base: Option<String>,
        /// An attribute, as NAME:KIND[=DEFAULT][,required][,MIN..MAX]; KIND is string, integer,
        /// boolean or duration
        #[arg(long = "attribute", value_name = "ATTRIBUTE", value_parser = parse_attribute)]
        attributes: Vec<NewAttribute>,
        /// Also read keys from this TOML file (those of a [[type]] section)
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Dry-run option.
        #[command(flatten)]
        edit: EditOptions,
    },
    /// List all types with their base types
    List,
    /// Show a type with all its attributes, including inherited ones
    Show {
        /// The type
        name: String,
    },
    /// Delete a type from the configuration
    Delete {
        /// The type
        name: String,
        /// Dry-run option.
        #[command(flatten)]
        edit: EditOptions,
    },
}

/// An attribute that a type adds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewAttribute(pub tasuki_app::edits::NewAttribute);

/// Parses `NAME:KIND[=DEFAULT][,required][,MIN..MAX]`. Any other text after a comma is part of the default.
fn parse_attribute(text: &str) -> Result<NewAttribute, String> {
    let expected = || {
        format!("{text:?} is not NAME:KIND[=DEFAULT][,required][,MIN..MAX], like port:integer=80,1..65535")
    };
    let (name, mut rest) = text.split_once(':').ok_or_else(expected)?;
    let mut attribute = tasuki_app::edits::NewAttribute {
        name: name.trim().to_owned(),
        kind: String::new(),
        default: None,
        required: false,
        min: None,
        max: None,
    };
    while let Some((before, last)) = rest.rsplit_once(',') {
        if last == "required" {
            attribute.required = true;
        } else if let Some((min, max)) = last.split_once("..").filter(|_| !last.contains('=')) {
            attribute.min = (!min.is_empty()).then(|| min.to_owned());
            attribute.max = (!max.is_empty()).then(|| max.to_owned());
        } else {
            break;
        }
        rest = before;
    }
    let (kind, default) = match rest.split_once('=') {
        Some((kind, default)) => (kind, Some(default.to_owned())),
        None => (rest, None),
    };
    if attribute.name.is_empty() || !["string", "integer", "boolean", "duration"].contains(&kind) {
        return Err(expected());
    }
    kind.clone_into(&mut attribute.kind);
    attribute.default = default;
    Ok(NewAttribute(attribute))
}

pub(super) async fn perform(context: &Context, verb: TypeVerb) -> Result<(), AppError> {
    let client = context.connect().await?;
    let push = match verb {
        TypeVerb::Add { name, base, attributes, file, edit } => {
            let attributes = attributes.into_iter().map(|new| new.0).collect();
            let (base, text) = (base.unwrap_or_default(), read_optional_file(file.as_deref())?);
            client.unchecked().type_add(name, base, attributes, text, edit.dry_run).await?
        }
        TypeVerb::Delete { name, edit } => {
            client.unchecked().type_delete(TypeName::new(name), edit.dry_run).await?
        }
        TypeVerb::List => return context.out.show(&client.type_list().await?, |types| list(types)),
        TypeVerb::Show { name } => {
            let shown = client.type_show(TypeName::new(name)).await?;
            return context.out.show(&shown, |shown| one(shown, context.out.color));
        }
    };
    show_push(context, &push)
}

/// Renders each type with its base, in the format of Oracle's `crsctl status type`.
#[must_use]
pub fn list(types: &[TypeView]) -> String {
    types.iter().map(render_header).collect::<Vec<_>>().join("\n\n")
}

fn render_header(of: &TypeView) -> String {
    format!("TYPE_NAME={}\nBASE_TYPE={}", of.name, of.base.as_ref().map_or("", |base| base.as_str()))
}

/// Renders one type with its attributes.
#[must_use]
pub fn one(shown: &TypeView, color: bool) -> String {
    let mut text = render_header(shown);
    if !shown.comment.is_empty() {
        text.push_str(&format!("\n\n{}", shown.comment));
    }
    let rows: Vec<Vec<Cell>> = shown
        .attributes
        .iter()
        .map(|attribute| {
            let default = match (&attribute.default, attribute.required) {
                (Some(default), _) if default.is_empty() => "\"\"".to_owned(),
                (Some(default), _) => default.clone(),
                (None, true) => "(required)".to_owned(),
                (None, false) => String::new(),
            };
            let range = match (&attribute.min, &attribute.max) {
                (None, None) => String::new(),
                (min, max) => {
                    format!("{}..{}", min.as_deref().unwrap_or(""), max.as_deref().unwrap_or(""))
                }
            };
            vec![
                attribute.name.as_str().into(),
                attribute.kind.as_str().into(),
                default.into(),
                range.into(),
                Cell::new(
                    &attribute.from,
                    if attribute.from == shown.name { Style::Plain } else { Style::Dim },
                ),
                attribute.comment.as_str().into(),
            ]
        })
        .collect();
    text.push_str("\n\n");
    text.push_str(&table(&["ATTRIBUTE", "KIND", "DEFAULT", "RANGE", "FROM", "MEANING"], &rows, color));
    if !shown.resources.is_empty() {
        let names: Vec<&str> = shown.resources.iter().map(|name| name.as_str()).collect();
        text.push_str(&format!("\nResources of this type: {}", names.join(", ")));
    }
    text
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn type_attributes_are_given_as_one_argument() {
        let of = |text| {
            let a = parse_attribute(text).unwrap().0;
            (a.name, a.kind, a.default, a.required, a.min, a.max)
        };
        let some = |text: &str| Some(text.to_owned());
        let owned = |text: &str| text.to_owned();
        assert_eq!(
            of("port:integer=80,1..65535"),
            (owned("port"), owned("integer"), some("80"), false, some("1"), some("65535"))
        );
        assert_eq!(of("site:string,required"), (owned("site"), owned("string"), None, true, None, None));
        assert_eq!(
            of("grace:duration,required,..5m"),
            (owned("grace"), owned("duration"), None, true, None, some("5m"))
        );
        assert_eq!(of("list:string=a,b=c,required").2, some("a,b=c"));
        assert_eq!(of("path:string=/a..b").2, some("/a..b"));
        for wrong in ["port", "port:number", ":integer", "port:", "port:integer,maybe", "port:=80"] {
            assert!(parse_attribute(wrong).is_err(), "{wrong}");
        }
    }
}
