//! Values of the job file with several notations, such as a command as text or list, and a need as
//! name or table. Each has one visitor, whose `expecting` is the error message for users.

use std::fmt;
use std::marker::PhantomData;

use serde::de::value::MapAccessDeserializer;
use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::{Serialize, SerializeMap, Serializer};

use muster_model::values::duration::{DurationError, Millis};

/// A map that preserves the order of the file, because tasks are numbered in that order.
#[derive(Clone, Debug, PartialEq)]
pub struct Ordered<T>(pub Vec<(String, T)>);

impl<T> Default for Ordered<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> Ordered<T> {
    /// The entries in file order.
    pub fn iter(&self) -> std::slice::Iter<'_, (String, T)> {
        self.0.iter()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<T: Serialize> Serialize for Ordered<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.0.len()))?;
        for (key, value) in &self.0 {
            map.serialize_entry(key, value)?;
        }
        map.end()
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Ordered<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct V<T>(PhantomData<T>);
        impl<'de, T: Deserialize<'de>> Visitor<'de> for V<T> {
            type Value = Ordered<T>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a table of names and their values")
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut entries = Vec::new();
                while let Some(entry) = map.next_entry()? {
                    entries.push(entry);
                }
                Ok(Ordered(entries))
            }
        }
        deserializer.deserialize_map(V(PhantomData))
    }
}

/// Reads a field in which null has the same meaning as no field. Generated clients often write null
/// for fields that the program does not set.
///
/// # Errors
/// The value has the wrong type.
pub fn null_is_absent<'de, T, D>(deserializer: D) -> Result<T, D::Error>
where
    T: Default + Deserialize<'de>,
    D: Deserializer<'de>,
{
    Ok(Option::<T>::deserialize(deserializer)?.unwrap_or_default())
}

/// The command of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunFile {
    /// A text for the shell.
    Shell(String),
    /// Arguments that are executed without a shell.
    Exec(Vec<String>),
}

impl RunFile {
    /// The script, or each argument.
    pub(crate) fn texts(&self) -> &[String] {
        match self {
            Self::Shell(text) => std::slice::from_ref(text),
            Self::Exec(words) => words,
        }
    }
}

impl Serialize for RunFile {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Shell(text) => serializer.serialize_str(text),
            Self::Exec(words) => words.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for RunFile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct V;
        impl<'de> Visitor<'de> for V {
            type Value = RunFile;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a command: a string for /bin/sh, or a list of arguments")
            }
            fn visit_str<E: de::Error>(self, v: &str) -> Result<RunFile, E> {
                Ok(RunFile::Shell(v.to_owned()))
            }
            fn visit_string<E: de::Error>(self, v: String) -> Result<RunFile, E> {
                Ok(RunFile::Shell(v))
            }
            /// In YAML, `run: true` is the program `true`, not a boolean.
            fn visit_bool<E: de::Error>(self, v: bool) -> Result<RunFile, E> {
                Ok(RunFile::Shell(v.to_string()))
            }
            fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<RunFile, A::Error> {
                let mut words = Vec::new();
                while let Some(word) = seq.next_element()? {
                    words.push(word);
                }
                Ok(RunFile::Exec(words))
            }
        }
        deserializer.deserialize_any(V)
    }
}

/// One text or a list of texts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Texts(pub Vec<String>);

impl Serialize for Texts {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Texts {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        one_or_many(deserializer, "a string or a list of strings").map(Self)
    }
}

/// A need: the name of a task, or a table with `task` and `when`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NeedFile {
    pub task: String,
    /// The result that satisfies the need. `None` if only the trigger rule decides.
    pub when: Option<WhenEnd>,
}

/// Which result of a needed task satisfies the need.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
// Generated clients in Go have one namespace for the constants of all enums.
#[schemars(extend("x-enum-varnames" = ["WHEN_SUCCEEDED", "WHEN_FAILED", "WHEN_FINISHED", "WHEN_SKIPPED"]))]
pub enum WhenEnd {
    /// The task succeeded.
    Succeeded,
    /// The task failed or was cancelled.
    Failed,
    /// The task ended with any result.
    Finished,
    /// The task was skipped.
    Skipped,
}

/// A need as a table.
#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NeedTable {
    /// Name of the task.
    task: String,
    /// The result that satisfies the need.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    when: Option<WhenEnd>,
}

impl Serialize for NeedFile {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.when {
            None => serializer.serialize_str(&self.task),
            when => NeedTable { task: self.task.clone(), when }.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for NeedFile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct V;
        impl<'de> Visitor<'de> for V {
            type Value = NeedFile;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("the name of a task, or a table with task and when")
            }
            fn visit_str<E: de::Error>(self, v: &str) -> Result<NeedFile, E> {
                Ok(NeedFile { task: v.to_owned(), when: None })
            }
            fn visit_u64<E: de::Error>(self, v: u64) -> Result<NeedFile, E> {
                self.visit_str(&v.to_string())
            }
            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<NeedFile, A::Error> {
                let table = NeedTable::deserialize(MapAccessDeserializer::new(map))?;
                Ok(NeedFile { task: table.task, when: table.when })
            }
        }
        deserializer.deserialize_any(V)
    }
}

/// One need or a list of needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NeedsFile(pub Vec<NeedFile>);

impl Serialize for NeedsFile {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for NeedsFile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        one_or_many(deserializer, "the name of a task, or a list of needs").map(Self)
    }
}

/// A number of CPUs in thousandths, written as `2` or `0.5`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cpus(pub u64);

impl Cpus {
    /// Parses `2` or `0.5`.
    ///
    /// # Errors
    /// The text is not a number of CPUs.
    pub fn parse(text: &str) -> Result<Self, String> {
        let milli =
            muster_model::values::size::scaled(text.trim(), 1_000).ok().filter(|m| *m <= 1_000_000_000);
        milli.map(Self).ok_or_else(|| format!("invalid number of CPUs `{text}`: write `2` or `0.5`"))
    }
}

impl Serialize for Cpus {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0.is_multiple_of(1_000) {
            serializer.serialize_u64(self.0 / 1_000)
        } else {
            serializer.collect_str(&format_args!("{}.{:03}", self.0 / 1_000, self.0 % 1_000))
        }
    }
}

impl<'de> Deserialize<'de> for Cpus {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        muster_model::values::scalar::read(deserializer, "a number of CPUs such as 2 or 0.5", Self::parse)
    }
}

/// Parses a duration. The error for a clock time such as `1:30:00` contains the same duration with
/// a unit.
///
/// # Errors
/// The text is not a duration.
pub(crate) fn duration(text: &str) -> Result<Millis, String> {
    Millis::parse(text).map_err(|error| match error {
        DurationError::Unit { unit, .. } if unit.is_empty() => {
            let example = match clock_time(text) {
                Some(time) => format!("`{time}`"),
                None => "a number and a unit, as in `90s`, `30m` or `2h`".to_owned(),
            };
            format!("`{text}` is not a duration: write {example}")
        }
        error => error.to_string(),
    })
}

/// The duration of a text with hours, minutes and seconds, such as `1:30:00`, or with days, such as
/// `1-12:00:00`.
fn clock_time(text: &str) -> Option<Millis> {
    let (days, clock) = text.trim().split_once('-').unwrap_or(("0", text.trim()));
    let days = days.parse::<u64>().ok().filter(|days| *days < 1_000)?;
    let parts = clock.split(':').map(|part| part.parse::<u64>().ok()).collect::<Option<Vec<u64>>>()?;
    match parts.as_slice() {
        [hours, minutes, seconds] if *hours < 10_000 && *minutes < 60 && *seconds < 60 => {
            Some(Millis::from_secs((days * 24 + hours) * 3_600 + minutes * 60 + seconds))
        }
        _ => None,
    }
}

/// The working directory: a path, or a table with `path`, `start`, `ignore` and `gitignore`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkdirFile {
    /// Path relative to the job file.
    pub path: String,
    /// The folder of the directory in which tasks start.
    pub start: Option<String>,
    /// Patterns of files that are not uploaded.
    pub ignore: Vec<String>,
    /// Whether the files that git ignores are left out.
    pub gitignore: bool,
}

/// A working directory as a table.
#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct WorkdirTable {
    /// Path relative to the job file.
    path: String,
    /// Folder in the directory in which tasks start, such as `packages/app`. Default: its top.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    start: Option<String>,
    /// Patterns of files that are not uploaded, with the syntax of `.gitignore`.
    #[serde(default, deserialize_with = "null_is_absent")]
    #[schemars(with = "Option<Vec<String>>")]
    ignore: Vec<String>,
    /// Whether the files that git ignores are left out. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    gitignore: Option<bool>,
}

impl Serialize for WorkdirFile {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.gitignore && self.start.is_none() && self.ignore.is_empty() {
            serializer.serialize_str(&self.path)
        } else {
            let (path, ignore) = (self.path.clone(), self.ignore.clone());
            WorkdirTable {
                path,
                start: self.start.clone(),
                ignore,
                gitignore: (!self.gitignore).then_some(false),
            }
            .serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for WorkdirFile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct V;
        impl<'de> Visitor<'de> for V {
            type Value = WorkdirFile;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a path, or a table with path, start, ignore and gitignore")
            }
            fn visit_str<E: de::Error>(self, v: &str) -> Result<WorkdirFile, E> {
                Ok(WorkdirFile { path: v.to_owned(), start: None, ignore: Vec::new(), gitignore: true })
            }
            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<WorkdirFile, A::Error> {
                let table = WorkdirTable::deserialize(MapAccessDeserializer::new(map))?;
                Ok(WorkdirFile {
                    path: table.path,
                    start: table.start,
                    ignore: table.ignore,
                    gitignore: table.gitignore.unwrap_or(true),
                })
            }
        }
        deserializer.deserialize_any(V)
    }
}

/// Deserializes one `T` or a list. `expecting` is the error message for users.
fn one_or_many<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
    expecting: &'static str,
) -> Result<Vec<T>, D::Error> {
    struct V<T>(&'static str, PhantomData<T>);
    impl<'de, T: Deserialize<'de>> Visitor<'de> for V<T> {
        type Value = Vec<T>;
        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str(self.0)
        }
        fn visit_str<E: de::Error>(self, v: &str) -> Result<Vec<T>, E> {
            T::deserialize(de::value::StrDeserializer::new(v)).map(|t| vec![t])
        }
        fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Vec<T>, A::Error> {
            T::deserialize(MapAccessDeserializer::new(map)).map(|t| vec![t])
        }
        fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Vec<T>, A::Error> {
            let mut all = Vec::new();
            while let Some(one) = seq.next_element()? {
                all.push(one);
            }
            Ok(all)
        }
    }
    deserializer.deserialize_any(V(expecting, PhantomData))
}
