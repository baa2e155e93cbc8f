//! Credentials under another name: a link such as `.env` shows that its target has them.

use super::private::{Private, is_environment};
use std::path::{Path, PathBuf};

/// Whether an entry has credentials by its name. `real` is an absolute path.
pub(crate) fn has_credentials(real: &Path, is_tracked: bool) -> bool {
    let is_dir = real.is_dir();
    Private::of(real, is_dir, is_tracked) == Some(Private::Notable) && !(is_dir && is_environment(real))
}

/// The absolute path, without links, of what an entry is or leads to. `None` for a link to a folder above it, which has
/// more than credentials.
pub(crate) fn target_of(real: &Path) -> Option<PathBuf> {
    let folder = real.parent()?.canonicalize().ok()?;
    real.canonicalize().ok().filter(|end| !folder.starts_with(end))
}
