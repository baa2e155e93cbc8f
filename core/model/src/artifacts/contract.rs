//! Contracts: what an output must contain so that its attempt succeeds. The worker checks them.

use muster_format::{Decode, Encode, Read, Reader, Unreadable, Writer};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Number, Value};
use std::collections::BTreeMap;
use std::fmt;

/// Maximum size of the contracts of one task, in bytes of JSON.
pub const CONTRACTS_BYTES: usize = 100 << 10;

/// Contracts by the name of their output.
pub type Contracts = BTreeMap<String, Contract>;

/// The contract of one output.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Contract {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub format: Option<DataFormat>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema: Option<SchemaSource>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows: Option<RowRange>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub columns: BTreeMap<String, ColumnRules>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check: Option<String>,
}

impl Contract {
    /// Whether Muster has to read the output. Otherwise only a command checks it.
    #[must_use]
    pub fn reads(&self) -> bool {
        self.format.is_some() || self.schema.is_some() || self.rows.is_some() || !self.columns.is_empty()
    }
}

/// The contracts of a task. Schemas are JSON, so they are stored and compared as their text, which also
/// keeps the digits of their numbers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskContracts(Box<str>);

impl TaskContracts {
    /// # Errors
    /// The text is no JSON of [`Contracts`].
    pub fn parse(json: &str) -> Read<Self> {
        serde_json::from_str::<Contracts>(json).map(|_| Self(json.into())).map_err(Unreadable::new)
    }

    #[must_use]
    pub fn json(&self) -> &str {
        &self.0
    }

    #[must_use]
    pub fn by_output(&self) -> Contracts {
        serde_json::from_str(&self.0).expect("`parse` has read it")
    }
}

impl Encode for TaskContracts {
    fn put(&self, to: &mut Writer) {
        self.0.put(to);
    }
}

impl Decode for TaskContracts {
    fn take(from: &mut Reader<'_>) -> Read<Self> {
        Self::parse(from.text()?)
    }
}

/// The format of the files of an output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DataFormat {
    Csv,
    Json,
    Jsonl,
    Parquet,
    Arrow,
}

impl DataFormat {
    /// The format that the name of a file shows.
    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        let name = name.to_ascii_lowercase();
        match name.strip_suffix(".gz").unwrap_or(&name).rsplit_once('.')?.1 {
            "csv" | "tsv" => Some(Self::Csv),
            "json" => Some(Self::Json),
            "jsonl" | "ndjson" => Some(Self::Jsonl),
            "parquet" | "pq" => Some(Self::Parquet),
            "arrow" | "arrows" | "feather" | "ipc" => Some(Self::Arrow),
            _ => None,
        }
    }
}

/// A JSON Schema: the path of a file in the workdir, or the schema itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum SchemaSource {
    File(String),
    Inline(Map<String, Value>),
}

/// Limits of the number of rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RowRange {
    /// The smallest allowed number of rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min: Option<u64>,
    /// The largest allowed number of rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<u64>,
}

/// What a column must contain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ColumnRules {
    /// The type of its values. Default: any.
    #[serde(default, rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<ColumnType>,
    /// The smallest allowed number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min: Option<Number>,
    /// The largest allowed number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<Number>,
    /// The allowed values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub values: Option<Vec<Value>>,
    /// Whether a row may lack the value. Default: false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nullable: Option<bool>,
}

/// The type of a column. `integer` and `number` allow every width.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ColumnType {
    Integer,
    Number,
    String,
    Boolean,
    Date,
    Timestamp,
    Binary,
    List,
    Object,
    Int8,
    Int16,
    Int32,
    Int64,
    Uint8,
    Uint16,
    Uint32,
    Uint64,
    Float16,
    Float32,
    Float64,
    Decimal,
}

impl ColumnType {
    /// The smallest and the largest value. `None` if this is no type of integers.
    #[must_use]
    pub fn integers(self) -> Option<(i128, i128)> {
        let signed = |bits: u32| Some((-(1_i128 << (bits - 1)), (1_i128 << (bits - 1)) - 1));
        let unsigned = |bits: u32| Some((0, (1_i128 << bits) - 1));
        match self {
            Self::Integer => Some((i128::MIN, i128::MAX)),
            Self::Int8 => signed(8),
            Self::Int16 => signed(16),
            Self::Int32 => signed(32),
            Self::Int64 => signed(64),
            Self::Uint8 => unsigned(8),
            Self::Uint16 => unsigned(16),
            Self::Uint32 => unsigned(32),
            Self::Uint64 => unsigned(64),
            _ => None,
        }
    }

    #[must_use]
    pub fn is_number(self) -> bool {
        self.integers().is_some()
            || matches!(self, Self::Number | Self::Float16 | Self::Float32 | Self::Float64 | Self::Decimal)
    }

    /// Whether a column that a file declares as `declared` has this type.
    #[must_use]
    pub fn includes(self, declared: Self) -> bool {
        match self {
            Self::Integer => declared.integers().is_some(),
            Self::Number => declared.is_number(),
            exact => exact == declared,
        }
    }
}

impl fmt::Display for ColumnType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}
