//! The form of a lower layer: `CACHE/NAME/layer/NAME`. The directory with the files repeats the name, so that the
//! layers of several trees do not merge in one overlay.

use super::kernel;
use std::io;
use std::path::{Path, PathBuf};

pub(super) const LAYER: &str = "layer";

/// The directory with the files of the layer `name`.
#[must_use]
pub fn files_of(cache: &Path, name: &str) -> PathBuf {
    cache.join(name).join(LAYER).join(name)
}

/// Makes a view show the layer `parent` below `files`, without its `removed` entries.
///
/// # Errors
/// The worker is not root, or the file system cannot be a layer.
pub fn lay_over(files: &Path, parent: &str, mut removed: impl Iterator<Item = PathBuf>) -> io::Result<()> {
    kernel::set_redirect(files, &format!("/{parent}"))?;
    removed.try_for_each(|path| kernel::create_whiteout(&files.join(path)))
}

/// Whether [`lay_over`] was called for `files`.
#[must_use]
pub fn lies_over(files: &Path, parent: &str) -> bool {
    kernel::has_redirect(files, &format!("/{parent}"))
}
