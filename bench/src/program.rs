//! The program whose members, workers and commands a benchmark measures. With `--program`, two releases
//! share one harness. A process runs one benchmark, so the choice holds for all its clusters.

use anyhow::{Context, Result, ensure};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// This program, even if its file was replaced in the meantime.
const OWN: &str = "/proc/self/exe";

static CHOSEN: OnceLock<PathBuf> = OnceLock::new();

/// Measures the program in `file` from now on.
///
/// # Errors
/// The file does not exist, or another program was chosen before.
pub fn choose(file: &Path) -> Result<()> {
    let real = file.canonicalize().with_context(|| format!("cannot use --program {}", file.display()))?;
    ensure!(*CHOSEN.get_or_init(|| real.clone()) == real, "a process can measure only one program");
    Ok(())
}

/// The file of the measured program.
#[must_use]
pub fn path() -> &'static Path {
    CHOSEN.get().map_or(Path::new(OWN), PathBuf::as_path)
}
