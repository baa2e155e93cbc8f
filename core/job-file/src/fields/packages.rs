//! The field `packages` as written: a file, or a table that also selects extras and groups.

use crate::value::Texts;
use muster_model::jobs::packages::Selection;
use schemars::JsonSchema;
use serde::de::{self, MapAccess, Visitor, value::MapAccessDeserializer};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

/// `packages` as written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PackagesFile {
    pub file: String,
    pub extras: Vec<String>,
    pub groups: Vec<String>,
}

/// The packages of a project with some of its optional parts.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PackagesTable {
    /// File of `workdir` that lists the packages.
    file: String,
    /// Extras of the project to install, as with `uv sync --extra`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    extras: Option<Texts>,
    /// Dependency groups to install besides the default ones, as with `uv sync --group`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    groups: Option<Texts>,
}

impl PackagesFile {
    /// The extras and groups in their normal form. `None` if it names none.
    #[must_use]
    pub fn selection(&self) -> Option<Selection> {
        Some(Selection::new(&self.extras, &self.groups)).filter(|it| !it.is_empty())
    }
}

/// A file alone is written as a text.
impl Serialize for PackagesFile {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.selection().is_none() {
            return serializer.serialize_str(&self.file);
        }
        let list = |names: &[String]| (!names.is_empty()).then(|| Texts(names.to_vec()));
        PackagesTable { file: self.file.clone(), extras: list(&self.extras), groups: list(&self.groups) }
            .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for PackagesFile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct V;
        impl<'de> Visitor<'de> for V {
            type Value = PackagesFile;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a file, or a table with file, extras and groups")
            }
            fn visit_str<E: de::Error>(self, file: &str) -> Result<PackagesFile, E> {
                Ok(PackagesFile { file: file.to_owned(), ..PackagesFile::default() })
            }
            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<PackagesFile, A::Error> {
                let table = PackagesTable::deserialize(MapAccessDeserializer::new(map))?;
                let list = |names: Option<Texts>| names.map_or_else(Vec::new, |names| names.0);
                Ok(PackagesFile { file: table.file, extras: list(table.extras), groups: list(table.groups) })
            }
        }
        deserializer.deserialize_any(V)
    }
}
