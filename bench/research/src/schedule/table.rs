//! CSV files of traces, without quoted fields.

use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::path::Path;

/// A line, with its fields by the name of their column.
pub struct Row(BTreeMap<String, String>);

impl Row {
    pub fn text(&self, column: &str) -> Result<&str> {
        self.0.get(column).map(String::as_str).with_context(|| format!("a line has no `{column}`"))
    }

    pub fn number(&self, column: &str) -> Result<f64> {
        let text = self.text(column)?;
        let number = text.parse().ok().filter(|number: &f64| number.is_finite() && *number >= 0.0);
        number.with_context(|| format!("`{text}` in column `{column}` is not a number"))
    }
}

/// The lines of `DIR/FOLDER/NAME`, which may be compressed.
pub fn read(dir: &Path, folder: &str, name: &str) -> Result<Vec<Row>> {
    let text = crate::replay::text(&dir.join(folder), name).map_err(|error| {
        let (path, cause) = (dir.join(folder).join(name), error.root_cause().to_string());
        anyhow::anyhow!(
            "cannot read {}: {cause}; name the directory that holds {folder} with --traces",
            path.display()
        )
    })?;
    let mut lines = text.lines().map(|line| line.split(',').map(|field| field.trim().to_owned()));
    let columns: Vec<String> = lines.next().into_iter().flatten().collect();
    Ok(lines.map(|fields| Row(columns.iter().cloned().zip(fields).collect())).collect())
}

/// The directory in `MUSTER_TRACES`, or else `../shared/traces`, if it has this folder. Otherwise
/// prints why the test is skipped.
#[cfg(test)]
pub fn for_test(folder: &str) -> Option<std::path::PathBuf> {
    let beside = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../shared/traces");
    let dir = std::env::var_os("MUSTER_TRACES").map_or_else(beside, std::path::PathBuf::from);
    if !dir.join(folder).is_dir() {
        muster_bench::say(&format!("skipped: set MUSTER_TRACES to the directory that holds {folder}"));
        return None;
    }
    Some(dir)
}
