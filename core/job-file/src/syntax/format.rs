//! The formats of a job file, and the limits for reading YAML.

use muster_model::values::text_file;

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
        if text_file::searchable(bytes).trim_ascii_start().starts_with('{') { Self::Json } else { Self::Yaml }
    }

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Yaml => "YAML",
            Self::Toml => "TOML",
            Self::Json => "JSON",
        }
    }
}

/// Options of the YAML parser for a text of `len` bytes. The limits grow with the file, so that
/// 100,000 tasks are possible. Aliases do not increase them, so that a YAML bomb is rejected early.
pub(crate) fn yaml_options(len: usize) -> serde_saphyr::Options {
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
        allow_numeric_underscores: false,
        // Templates and generators write `"2"` for a number.
        coerce_quoted_scalars: true,
        with_snippet: false,
    }
}
