//! `directory:` of a job, and the constraints that are no expressions: a worker must share the directory, or
//! have the features of Slurm's `--constraint`. Users cannot write them, because they are not valid CEL.

use std::collections::BTreeMap;
use std::path::Path;

use crate::workers::resources::model_matches;

/// The label with the shared directories of a worker, one in each line. The worker sets it. A machine that
/// has not started yet has no such label, and may share every directory.
pub const SHARED_LABEL: &str = "muster_shared";
/// The label of a worker that isolates tasks, with the users in its `isolation.accounts`, one in each line. `*`
/// stands for all. The worker sets it.
pub const ACCOUNTS_LABEL: &str = "muster_accounts";
/// The label of a worker with the partitions that it belongs to.
pub const PARTITION_LABEL: &str = "partition";
/// The beginnings of the constraints.
pub const SHARES: &str = "directory: ";
pub const HAS_FEATURES: &str = "--constraint=";
pub const IN_PARTITION: &str = "--partition=";
/// Maximum number of nested brackets in features.
const DEPTH_MAX: usize = 8;

/// What these constraints need to know about a worker.
#[derive(Clone, Copy, Debug)]
pub struct Traits<'a> {
    pub pool: &'a str,
    pub labels: &'a BTreeMap<String, String>,
    pub gpu_model: &'a str,
}

impl Traits<'_> {
    /// Whether the worker satisfies a constraint. `None` if that is an expression.
    #[must_use]
    pub fn satisfy(&self, constraint: &str) -> Option<bool> {
        if let Some(directory) = constraint.strip_prefix(SHARES) {
            let shares = |dirs: &String| dirs.lines().any(|dir| Path::new(directory).starts_with(dir));
            return Some(self.labels.get(SHARED_LABEL).is_none_or(shares));
        }
        if let Some(names) = constraint.strip_prefix(IN_PARTITION) {
            let listed = |name: &str| self.labels.get(PARTITION_LABEL).is_some_and(|own| lists(own, name));
            return Some(names.split(',').any(|name| name == self.pool || listed(name)));
        }
        let features = constraint.strip_prefix(HAS_FEATURES)?;
        Some(has_features(features, &|name| self.has(name)).unwrap_or(false))
    }

    /// A feature is the name or a value of a label, or the model of the GPUs.
    fn has(&self, feature: &str) -> bool {
        let is_label = |(name, value): (&String, &String)| {
            let is_named = name == feature && value != "false";
            !name.starts_with("muster_") && (is_named || lists(value, feature))
        };
        self.labels.iter().any(is_label)
            || (!self.gpu_model.is_empty() && model_matches(feature, self.gpu_model))
    }
}

/// The names in the value of a label, such as `a+b`.
pub fn listed_names(value: &str) -> impl Iterator<Item = &str> {
    value.split(['+', ',', ' '])
}

fn lists(value: &str, name: &str) -> bool {
    listed_names(value).any(|own| own == name)
}

/// Evaluates features such as `a&(b|c)` from left to right, as Slurm does. `None` if they are invalid.
#[must_use]
pub fn has_features(text: &str, has: &dyn Fn(&str) -> bool) -> Option<bool> {
    let mut rest = text;
    let result = chain(&mut rest, has, 0)?;
    rest.is_empty().then_some(result)
}

fn chain(rest: &mut &str, has: &dyn Fn(&str) -> bool, depth: usize) -> Option<bool> {
    let mut result = feature(rest, has, depth)?;
    while let Some(after) = rest.strip_prefix(['&', ',', '|']) {
        let is_or = rest.starts_with('|');
        *rest = after;
        let next = feature(rest, has, depth)?;
        result = if is_or { result || next } else { result && next };
    }
    Some(result)
}

fn feature(rest: &mut &str, has: &dyn Fn(&str) -> bool, depth: usize) -> Option<bool> {
    for (open, close) in [('(', ')'), ('[', ']')] {
        if let Some(inner) = rest.strip_prefix(open).filter(|_| depth < DEPTH_MAX) {
            *rest = inner;
            let result = chain(rest, has, depth + 1)?;
            *rest = rest.strip_prefix(close)?;
            return Some(result);
        }
    }
    let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && !"_-.:".contains(c)).unwrap_or(rest.len());
    let (name, after) = rest.split_at(end);
    *rest = after;
    (!name.is_empty()).then(|| has(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_features_and_partition_select_workers() {
        let labels =
            [(SHARED_LABEL, "/home\n/data/a"), ("partition", "gpu+long"), ("ib", "true"), ("cpu", "zen4")];
        let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let worker = Traits { pool: "spot", labels: &labels, gpu_model: "A100-80GB" };
        for (constraint, expected) in [
            ("directory: /home/ann", Some(true)),
            ("directory: /data/a", Some(true)),
            ("directory: /data/ab", Some(false)),
            ("--partition=short,long", Some(true)),
            ("--partition=spot", Some(true)),
            ("--partition=short", Some(false)),
            ("--constraint=ib&(zen3|zen4)", Some(true)),
            ("--constraint=[h100|a100]", Some(true)),
            ("--constraint=ib|x&y", Some(false)),
            ("worker.spot", None),
        ] {
            assert_eq!(worker.satisfy(constraint), expected, "{constraint}");
        }
        for invalid in ["", "a|", "(a", "a*2", "a b"] {
            assert_eq!(has_features(invalid, &|_| true), None, "{invalid}");
        }
    }
}
