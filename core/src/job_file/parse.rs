//! Parses bytes to a `JobFile`, for the CLI and the members. A valid file is parsed directly into
//! the structs. An invalid one is parsed again as a tree, to report every error with its line.

use serde::de::IgnoredAny;

use super::error::{SpecCode, SpecError, SpecErrors};
use super::file::JobFile;
use super::text::{correct_line_ends, read_text};
use super::{diagnose, limits, param_file, syntax, tables, tree};

/// Format of a job file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// YAML 1.2.
    Yaml,
    /// TOML 1.
    Toml,
    /// JSON. Programs use it to send job files.
    #[default]
    Json,
}

impl Format {
    /// The format for a file extension: `.yaml`, `.yml`, `.toml` or `.json`.
    #[must_use]
    pub fn of_path(path: &str) -> Option<Self> {
        let ending = path.rsplit_once('.')?.1.to_ascii_lowercase();
        match ending.as_str() {
            "yaml" | "yml" => Some(Self::Yaml),
            "toml" => Some(Self::Toml),
            "json" => Some(Self::Json),
            _ => None,
        }
    }

    /// The format of a text without a file name (stdin): JSON if it begins with `{`, else YAML.
    #[must_use]
    pub fn guess(bytes: &[u8]) -> Self {
        let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
        match bytes.iter().find(|b| !b.is_ascii_whitespace()) {
            Some(b'{') => Self::Json,
            _ => Self::Yaml,
        }
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Yaml => "YAML",
            Self::Toml => "TOML",
            Self::Json => "JSON",
        }
    }
}

/// Parses the structure of a job file. A job without a name gets the name of the file. Checks that
/// concern several fields come later.
///
/// # Errors
/// All errors in the structure with their lines: not UTF-8, over 64 MiB, invalid YAML, TOML or
/// JSON, unknown keys, and wrong types.
pub fn parse(bytes: &[u8], format: Format, file: &str) -> Result<JobFile, SpecErrors> {
    let text = read_text(bytes, file)?;
    let text = &*text;
    let parsed = match format {
        Format::Yaml => serde_saphyr::from_str_with_options::<JobFile>(text, yaml_options(text.len()))
            .map_err(|e| {
                let error = e.without_snippet();
                (error.to_string(), error.location().map(|l| (l.line(), l.column())))
            }),
        Format::Json if !text.trim_start().starts_with('{') => {
            Err(("expected a table in braces".to_owned(), None))
        }
        Format::Json => json(text).or_else(|e| {
            json_with_numbers_as_text(text).ok_or_else(|| {
                (syntax::without_json_place(&e.to_string()), Some((e.line() as u64, e.column() as u64)))
            })
        }),
        Format::Toml => toml::Deserializer::parse(text).and_then(tables::read::<JobFile, _>).map_err(|e| {
            (e.message().to_owned(), e.span().map(|s| (u64::from(tree::Lines::of(text).at(s.start)), 0)))
        }),
    };
    match parsed {
        Ok(mut job) => {
            if format == Format::Yaml
                && let Some(error) =
                    super::joined_lines::dropped_interpreter(text).or_else(|| empty_service(text))
            {
                return Err(SpecErrors::from(error).in_file(file));
            }
            if job.name.is_none() {
                job.name = Some(name_of_file(file));
            }
            param_file::restore(&mut job, text, format);
            correct_line_ends(&mut job);
            Ok(job)
        }
        Err((message, place)) => Err(syntax::faults(text, format, &message, place).in_file(file)),
    }
}

/// Finds a `service:`, `canary:` or `shadow:` in YAML that lacks its value. It would count as absent, like the
/// `null` that programs write.
fn empty_service(text: &str) -> Option<SpecError> {
    let keys = ["service", "deploy.canary", "deploy.shadow"];
    if !["service:", "canary:", "shadow:"].iter().any(|key| text.contains(key)) {
        return None;
    }
    let root = tree::read(text, Format::Yaml)?;
    let tree::Kind::Table(tasks) = &root.get("tasks")?.kind else { return None };
    tasks.iter().find_map(|task| {
        let is_null = |key: &&str| task.value.get(key).is_some_and(|it| matches!(it.kind, tree::Kind::Null));
        let key = keys.into_iter().find(is_null)?;
        let (path, name) = (format!("tasks.{}.{key}", task.key), key.trim_start_matches("deploy."));
        let line = Some(root.line_of(&path));
        let error = SpecError::at(SpecCode::InvalidValue, path, format!("`{name}` is empty"));
        let hint = format!("write {name}: {{}} for the defaults, indent its fields, or remove it");
        Some(SpecError { line, ..error.hint(hint) })
    })
}

fn json(text: &str) -> serde_json::Result<JobFile> {
    let mut parser = serde_json::Deserializer::from_str(text);
    let job = tables::read(&mut parser)?;
    parser.end()?;
    Ok(job)
}

/// Parses JSON in which a number or truth value stands for a text, as in `"env": {"A": 1.50}`. The
/// YAML parser reads it as the text `1.50`; the JSON parser would reject it. `None` if the file has
/// another error.
fn json_with_numbers_as_text(text: &str) -> Option<JobFile> {
    // The YAML parser accepts more than JSON.
    serde_json::from_str::<IgnoredAny>(text).ok()?;
    let root = tree::read(text, Format::Yaml)?;
    if !diagnose::faults(&root).is_empty() {
        return None;
    }
    serde_saphyr::from_str_with_options(text, yaml_options(text.len())).ok()
}

/// Options of the YAML parser for a text of `len` bytes. The limits grow with the file, so that
/// 100,000 tasks are possible. Aliases do not increase them, so that a YAML bomb is rejected early.
pub(super) fn yaml_options(len: usize) -> serde_saphyr::Options {
    serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            max_events: 1_000 + len * 2,
            max_nodes: 1_000 + len * 2,
            max_documents: 1,
            max_aliases: 1_000,
            max_anchors: 1_000,
            max_merge_keys: 1_000,
            // The parsers are recursive. 32 levels fit in the 2 MiB stack of a thread, even without
            // optimization.
            max_depth: 32,
            flow_nesting_limit: 32,
            alias_anchor_min_aliases: 1_000,
        },
        alias_limits: serde_saphyr::alias_limits! {
            max_total_replayed_events: 100_000,
            max_replay_stack_depth: 16,
            max_alias_expansions_per_anchor: 1_000,
        },
        duplicate_keys: serde_saphyr::DuplicateKeyPolicy::Error,
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        underscored_numbers_as_strings: true,
        with_snippet: false,
    }
}

/// Converts a file name to a job name: `jobs/My Job.yaml` → `my-job`.
pub(super) fn name_of_file(file: &str) -> String {
    let base = file.rsplit(['/', '\\']).next().unwrap_or(file);
    let stem = base.split_once('.').map_or(base, |(stem, _)| stem);
    let mut name = String::new();
    for c in stem.chars().take(limits::JOB_NAME) {
        let c = c.to_ascii_lowercase();
        if c.is_ascii_lowercase() || c.is_ascii_digit() {
            name.push(c);
        } else if !name.ends_with('-') {
            name.push('-');
        }
    }
    let name = name.trim_matches('-');
    if name.is_empty() { "job".to_owned() } else { name.to_owned() }
}
