//! The patterns of `checkpoint.watch` and `checkpoint.done`.

use super::classes::{FileClass, TEMPORARY, has_tmp};
use super::{ancestors, name_of};
use globset::{GlobBuilder, GlobMatcher};

/// The pattern for the checkpoint directory itself.
const WHOLE: &str = ".";
/// The checkpoint directory at the beginning of a pattern.
const VARIABLES: [&str; 2] = ["$MUSTER_CHECKPOINT_DIR", "${MUSTER_CHECKPOINT_DIR}"];
/// Names of directories with logs, which `*` leaves out.
const LOG_DIRS: [&str; 6] = ["runs", "logs", "tensorboard", "wandb", "mlruns", "__pycache__"];

/// A glob for paths in a folder.
#[derive(Debug, Clone)]
pub struct Pattern(GlobMatcher);

impl Pattern {
    /// `dir`: `checkpoint.dir` as the job names it. The pattern may begin with it.
    ///
    /// # Errors
    /// The text is no glob.
    pub fn new(text: &str, dir: Option<&str>) -> Result<Self, globset::Error> {
        // No shell expands the variable, but what it means is clear.
        let mut below =
            VARIABLES.into_iter().find_map(|variable| text.strip_prefix(variable)).unwrap_or(text);
        while let Some(rest) = below.strip_prefix("./") {
            below = rest.trim_start_matches('/');
        }
        let dir = dir.map(|dir| dir.trim_start_matches("./").trim_end_matches('/'));
        let below = dir.and_then(|dir| below.strip_prefix(dir)?.strip_prefix('/')).unwrap_or(below);
        let below = Some(below.trim_matches('/').trim_start_matches("./")).filter(|it| !it.is_empty());
        Ok(Self(GlobBuilder::new(below.unwrap_or(WHOLE)).literal_separator(true).build()?.compile_matcher()))
    }

    #[must_use]
    pub fn text(&self) -> &str {
        self.0.glob().glob()
    }

    /// Whether the glob matches, whatever the name.
    pub fn is_match(&self, path: &str) -> bool {
        self.0.is_match(path)
    }

    /// Whether it matches a save: no temporary name, and no log unless the pattern asks for one.
    pub fn selects(&self, path: &str) -> bool {
        let is_log = FileClass::of(path).only_grows() || LOG_DIRS.contains(&name_of(path));
        self.is_match(path) && !self.is_temporary(path) && !(self.is_open() && is_log)
    }

    /// Whether it selects the path, or a directory above it.
    pub fn covers(&self, path: &str) -> bool {
        self.is_whole() || ancestors(path).any(|above| self.selects(above))
    }

    /// Whether it asks for this file, so that the file is a save whatever its class.
    pub fn names(&self, path: &str) -> bool {
        let stem = name_of(path).split('.').next().unwrap_or_default();
        let is_description = FileClass::of(path) == FileClass::Description && !self.text().contains(stem);
        !self.is_open() && self.selects(path) && !is_description
    }

    /// Whether the whole directory is one checkpoint.
    pub fn is_whole(&self) -> bool {
        self.text() == WHOLE
    }

    /// Whether it is a name and no glob, so that it selects one path at most.
    pub fn is_single(&self) -> bool {
        !self.is_whole() && !self.text().contains(['*', '?', '[', '{'])
    }

    /// Whether it selects all names.
    fn is_open(&self) -> bool {
        name_of(self.text()).chars().all(|c| c == '*')
    }

    /// Whether a name on the path is temporary, unless the pattern asks for such names.
    fn is_temporary(&self, path: &str) -> bool {
        let asked = name_of(self.text());
        let is_unasked = |name: &str| {
            (name.starts_with('.') && !asked.starts_with('.'))
                || TEMPORARY.iter().any(|end| name.ends_with(end) && !asked.ends_with(end))
                || (has_tmp(name) && !has_tmp(asked))
        };
        // `**` matches everything below a directory.
        let mut above =
            path.split('/').filter(|name| self.text().contains("**") && !self.text().contains(name));
        is_unasked(name_of(path)) || above.any(is_unasked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_selects_saves_and_no_temporary_names() {
        for (text, path, is_selected) in [
            ("*", "model.pt", true),
            ("*", "train.log", false),
            ("*", "runs", false),
            ("*.log", "train.log", true),
            ("*", "model.pt.tmp", false),
            ("*.tmp", "model.tmp", true),
            ("*.pt", "a/model.pt", false),
            ("**/*.pt", "a/b/model.pt", true),
            ("**/*.pt", "tmp-5/model.pt", false),
            ("$MUSTER_CHECKPOINT_DIR/step-*", "step-5", true),
            ("./out/step-*/", "step-5", true),
        ] {
            assert_eq!(Pattern::new(text, Some("out")).unwrap().selects(path), is_selected, "{text} {path}");
        }
    }
}
