//! The JSON Schema of a contract. Clients, members and workers compile it with this code. It reads
//! nothing: the caller supplies the files of the workdir, and every other `$ref` is an error.

use boon::{CompileError, Compiler, ErrorKind, InstanceToken, SchemaIndex, Schemas, Type, ValidationError};
use muster_model::values::text_file;
use serde_json::Value;
use std::collections::BTreeMap;
use std::error::Error;
use std::rc::Rc;

use muster_model::artifacts::contract::SchemaSource;

/// Maximum size of a schema file, in bytes.
pub const FILE_BYTES: u64 = 4 << 20;
/// Maximum number of files of one schema.
const FILES: usize = 64;
/// Number of tables and lists after which no further file is read. Twenty other values count as one.
const TABLES: usize = 250_000;
/// The address of the workdir. A `$ref` with too many `..` leaves it.
const BASE: &str = "muster://job/workdir/";
/// Keywords that say nothing about a value.
const NOTES: [&str; 9] =
    ["$schema", "$id", "$comment", "$defs", "definitions", "title", "description", "examples", "default"];
/// Each schema that is meant as one has one of these keywords.
const KEYWORDS: &str = "$ref $dynamicRef type enum const allOf anyOf oneOf not if properties required items \
    prefixItems patternProperties additionalProperties propertyNames dependencies dependentRequired \
    dependentSchemas minProperties maxProperties minItems maxItems uniqueItems contains minimum maximum \
    exclusiveMinimum exclusiveMaximum multipleOf minLength maxLength pattern format";

/// Parsed files of the workdir, by path.
#[derive(Clone, Debug, Default)]
pub struct Files(Rc<BTreeMap<String, Value>>);

/// Why a schema was not compiled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchemaError {
    /// Add this file of the workdir, and compile again.
    Needs(String),
    Invalid(String),
}

/// A compiled schema.
pub struct Schema {
    all: Schemas,
    whole: SchemaIndex,
    /// The schema of one row: that of the items if the schema is for an array, else the whole one. `None` if
    /// the schema has rules for the array that need all rows at once.
    row: Option<SchemaIndex>,
    /// Whether the schema is for an array.
    pub is_array: bool,
    /// `minItems` and `maxItems` of such an array.
    pub rows: muster_model::artifacts::contract::RowRange,
}

/// A place where a value does not match a schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mismatch {
    /// Names of fields and positions in lists, from the outside.
    pub path: Vec<String>,
    /// The value there. `None` if a required field is missing, or the value is a whole row.
    pub value: Option<Value>,
    pub reason: String,
    /// Whether another type would have to be there, or one of a list of values.
    pub is_of_type: bool,
    /// Whether a string could match.
    pub allows_string: bool,
}

impl boon::UrlLoader for Files {
    fn load(&self, url: &str) -> Result<Value, Box<dyn Error>> {
        path_of(url).and_then(|path| self.0.get(&path).cloned()).ok_or_else(|| "unknown file".into())
    }
}

/// The path in the workdir. `None` for other addresses.
fn path_of(url: &str) -> Option<String> {
    let mut parts = url.strip_prefix(BASE)?.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        bytes.push(u8::from_str_radix(part.get(..2)?, 16).ok()?);
        bytes.extend(part.bytes().skip(2));
    }
    String::from_utf8(bytes).ok().filter(|path| path.split('/').all(|part| !matches!(part, "" | "." | "..")))
}

fn url_of(path: &str) -> String {
    let byte = |byte: u8| match byte {
        b'/' | b'.' | b'-' | b'_' => char::from(byte).to_string(),
        _ if byte.is_ascii_alphanumeric() => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    format!("{BASE}{}", path.bytes().map(byte).collect::<String>())
}

impl Files {
    /// Adds a file, which is JSON, or YAML if its name says so.
    ///
    /// # Errors
    /// The file cannot be a schema.
    pub fn add(&mut self, path: &str, bytes: &[u8]) -> Result<(), String> {
        if self.0.len() >= FILES {
            return Err(format!("the schema has more than {FILES} files"));
        }
        if self.0.values().map(tables).sum::<usize>() > TABLES {
            return Err(format!(
                "the schema has more than {TABLES} tables and lists before {path}; use fewer files"
            ));
        }
        if bytes.len() as u64 > FILE_BYTES {
            return Err(format!("{path} is larger than 4 MiB, the maximum size of a schema"));
        }
        let text = &*text_file::decode(bytes).map_err(|error| format!("{path} is not text: {error}"))?;
        let value = if path.ends_with(".yaml") || path.ends_with(".yml") {
            // The parser is recursive.
            let options = serde_saphyr::options! {
                budget: serde_saphyr::budget! { max_depth: 32, flow_nesting_limit: 32, },
                alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: 100_000, },
                strict_booleans: true,
                with_snippet: false,
            };
            serde_saphyr::from_str_with_options::<Value>(text, options)
                .map_err(|error| format!("{path} is not YAML: {}", error.without_snippet()))?
        } else {
            serde_json::from_str(text).map_err(|error| format!("{path} is not JSON: {error}"))?
        };
        Rc::make_mut(&mut self.0).insert(path.to_owned(), value);
        Ok(())
    }
}

impl Schema {
    /// Compiles a schema. `read` returns a file of the workdir.
    ///
    /// # Errors
    /// Those of `read`, or the reason why this is no schema.
    pub fn load(
        source: &SchemaSource,
        mut read: impl FnMut(&str) -> Result<Vec<u8>, String>,
    ) -> Result<Self, String> {
        let mut files = Files::default();
        loop {
            match Self::compile(source, &files) {
                Ok(schema) => return Ok(schema),
                Err(SchemaError::Needs(path)) => files.add(&path, &read(&path)?)?,
                Err(SchemaError::Invalid(reason)) => return Err(reason),
            }
        }
    }

    /// Compiles a schema with the files that are known so far.
    ///
    /// # Errors
    /// A file is missing, or this is no schema.
    pub fn compile(source: &SchemaSource, files: &Files) -> Result<Self, SchemaError> {
        let (url, name, root) = match source {
            SchemaSource::Inline(map) => (BASE.to_owned(), "the schema", Value::Object(map.clone())),
            SchemaSource::File(written) => {
                let path = written.trim_start_matches("./");
                let url = url_of(path);
                if path.contains("://") || path_of(&url).is_none() {
                    return Err(outside(written));
                }
                let root = files.0.get(path).ok_or_else(|| SchemaError::Needs(path.to_owned()))?;
                (url, path, root.clone())
            }
        };
        if !KEYWORDS.split_whitespace().any(|keyword| root.get(keyword).is_some()) {
            return Err(SchemaError::Invalid(format!(
                "{name} is no JSON Schema: it has no keyword such as \"type\", \"properties\" or \"required\""
            )));
        }
        let mut compiler = Compiler::new();
        compiler.use_loader(Box::new(files.clone()));
        compiler.enable_format_assertions();
        let mut all = Schemas::new();
        let failed = |error: CompileError| failure(&error, files);
        compiler.add_resource(&url, root.clone()).map_err(failed)?;
        let whole = compiler.compile(&url, &mut all).map_err(failed)?;
        let is_array = root["type"] == "array";
        let is_of_rows = |key: &String| {
            NOTES.contains(&key.as_str()) || ["type", "items", "minItems", "maxItems"].contains(&key.as_str())
        };
        let has_rows =
            root["items"].is_object() && root.as_object().is_some_and(|root| root.keys().all(is_of_rows));
        let row = match (is_array, has_rows) {
            (false, _) => Some(whole),
            (true, true) => Some(compiler.compile(&format!("{url}#/items"), &mut all).map_err(failed)?),
            (true, false) => None,
        };
        let count = |key: &str| root[key].as_u64().filter(|_| is_array);
        let rows =
            muster_model::artifacts::contract::RowRange { min: count("minItems"), max: count("maxItems") };
        Ok(Self { all, whole, row, is_array, rows })
    }

    /// Whether each row can be checked on its own.
    #[must_use]
    pub fn has_rows(&self) -> bool {
        self.row.is_some()
    }

    /// Where a whole document does not match.
    #[must_use]
    pub fn of_document(&self, document: &Value) -> Vec<Mismatch> {
        self.mismatches(document, self.whole)
    }

    /// Where a row does not match.
    #[must_use]
    pub fn of_row(&self, row: &Value) -> Vec<Mismatch> {
        self.mismatches(row, self.row.unwrap_or(self.whole))
    }

    fn mismatches(&self, value: &Value, schema: SchemaIndex) -> Vec<Mismatch> {
        let Err(error) = self.all.validate(value, schema) else { return Vec::new() };
        let mut found = Vec::new();
        leaves(&error, &mut found);
        let mut found: Vec<Mismatch> = found.into_iter().map(|leaf| mismatch(leaf, value)).collect();
        // The library's order differs between runs. A wrong type is often only one of several alternatives.
        found.sort_by_cached_key(|one| {
            let path: Vec<_> = one.path.iter().map(|part| (part.parse::<u64>().ok(), part.clone())).collect();
            (path, one.is_of_type, one.reason.clone())
        });
        found
    }
}

fn leaves<'e, 's, 'v>(error: &'e ValidationError<'s, 'v>, found: &mut Vec<&'e ValidationError<'s, 'v>>) {
    let is_whole = matches!(error.kind, ErrorKind::Contains | ErrorKind::PropertyName { .. });
    if error.causes.is_empty() || is_whole {
        found.push(error);
    } else {
        error.causes.iter().for_each(|cause| leaves(cause, found));
    }
}

fn mismatch(error: &ValidationError<'_, '_>, root: &Value) -> Mismatch {
    let (mut path, mut value) = (Vec::new(), root);
    for token in &error.instance_location.tokens {
        let (part, inner) = match token {
            InstanceToken::Prop(name) => (name.to_string(), &value[&**name]),
            InstanceToken::Item(position) => (position.to_string(), &value[*position]),
        };
        path.push(part);
        value = inner;
    }
    let mut value = (!path.is_empty() || !(value.is_object() || value.is_array())).then(|| value.clone());
    let reason = match &error.kind {
        ErrorKind::Required { want } => {
            path.extend(want.first().map(|name| (*name).to_owned()));
            value = None;
            "the value is missing".to_owned()
        }
        ErrorKind::Type { want, .. } => {
            let names: Vec<String> = want.iter().map(|kind| kind.to_string()).collect();
            format!("is not of type {}", names.join(" or "))
        }
        ErrorKind::Minimum { want, .. } => format!("is below the minimum {want}"),
        ErrorKind::Maximum { want, .. } => format!("is above the maximum {want}"),
        ErrorKind::Enum { want } => format!("is not one of {}", Value::from(want.to_vec())),
        ErrorKind::Pattern { want, .. } => format!("does not match the pattern {want}"),
        other => format!("does not match the schema: {other}"),
    };
    let (is_of_type, allows_string) = match &error.kind {
        ErrorKind::Type { want, .. } => (true, want.contains(Type::String)),
        ErrorKind::Enum { want } => (true, want.iter().any(Value::is_string)),
        ErrorKind::Const { want } => (true, want.is_string()),
        _ => (false, false),
    };
    Mismatch { path, value, reason, is_of_type, allows_string }
}

fn outside(address: &str) -> SchemaError {
    SchemaError::Invalid(format!(
        "\"{address}\" is not a file of the workdir; a schema fetches nothing, so copy the file there"
    ))
}

fn failure(error: &CompileError, files: &Files) -> SchemaError {
    let local = |url: &str| path_of(url.split('#').next().unwrap_or_default());
    match error {
        CompileError::LoadUrlError { url, .. } => match path_of(url) {
            Some(path) if !files.0.contains_key(&path) => SchemaError::Needs(path),
            _ => outside(&url.replace(BASE, "").replace("muster://job/", "../")),
        },
        CompileError::ValidationError { url, src } => {
            let mut found = Vec::new();
            leaves(src, &mut found);
            let mut texts: Vec<String> =
                found.iter().map(|leaf| format!("at {}: {}", leaf.instance_location, leaf.kind)).collect();
            texts.sort();
            let name = local(url).unwrap_or_else(|| "the schema".to_owned());
            SchemaError::Invalid(format!("{name} is no JSON Schema: {}", texts.first().map_or("", |t| t)))
        }
        other => SchemaError::Invalid(format!("invalid JSON Schema: {other:#}").replace(BASE, "")),
    }
}

fn tables(value: &Value) -> usize {
    match value {
        Value::Object(map) => 1 + map.len() / 20 + map.values().map(tables).sum::<usize>(),
        Value::Array(items) => 1 + items.len() / 20 + items.iter().map(tables).sum::<usize>(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn load(source: Value) -> Result<Schema, String> {
        let source: SchemaSource = serde_json::from_value(source).unwrap();
        Schema::load(&source, |path| match path {
            "my schemas/row.json" => Ok(br#"{"properties": {"age": {"$ref": "../age.yaml"}}}"#.to_vec()),
            "age.yaml" => Ok("\u{feff}type: integer\nminimum: 0\n".into()),
            "data.json" => Ok(br#"{"age": 3}"#.to_vec()),
            "text.json" => Ok(b"age".to_vec()),
            _ => Err(format!("no file {path}")),
        })
    }

    #[test]
    fn contract_schema_refers_to_other_files_of_the_workdir() {
        let schema = load(json!("./my schemas/row.json")).unwrap();
        assert_eq!(schema.of_row(&json!({"age": 3})), []);
        let found = schema.of_row(&json!({"age": -1})).remove(0);
        assert_eq!((found.path, found.value), (vec!["age".to_owned()], Some(json!(-1))));
        assert_eq!(found.reason, "is below the minimum 0");
    }

    #[test]
    fn contract_schema_that_is_none_or_leaves_the_workdir_is_refused() {
        for (source, reason) in [
            (json!({"type": "intger"}), "the schema is no JSON Schema: at /type: "),
            (json!({"age": "integer"}), "the schema is no JSON Schema: it has no keyword"),
            (json!({"pattern": "("}), "JSON Schema"),
            (json!({"$ref": "#/$defs/none"}), "invalid JSON Schema: "),
            (json!("data.json"), "data.json is no JSON Schema"),
            (json!("text.json"), "text.json is not JSON"),
            (json!("none.json"), "no file none.json"),
            (json!("../a.json"), "\"../a.json\" is not a file of the workdir"),
            (json!("/a.json"), "\"/a.json\" is not a file of the workdir"),
            (json!({"$ref": "../a.json"}), "\"../a.json\" is not a file of the workdir"),
            (json!({"$ref": "%2E%2E%2Fa.json"}), "is not a file of the workdir"),
            (json!({"$ref": "file:///none/a.json"}), "is not a file of the workdir"),
            (json!({"$ref": "https://schemas.invalid/a.json"}), "is not a file of the workdir"),
        ] {
            let error = load(source.clone()).err().unwrap_or_default();
            assert!(error.contains(reason), "{source}: {error}");
        }
    }

    #[test]
    fn contract_schema_of_an_array_checks_rows_with_its_items() {
        let schema = load(json!({"type": "array", "minItems": 2, "items": {"required": ["a"]}})).unwrap();
        assert!(schema.is_array && schema.has_rows() && schema.rows.min == Some(2));
        assert_eq!(schema.of_row(&json!({}))[0].path, ["a"]);
        assert!(!load(json!({"type": "array", "uniqueItems": true, "items": {}})).unwrap().has_rows());
    }
}
