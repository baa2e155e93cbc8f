//! Installs a copy of the library for one test, with the file that controls it.

use crate::scenario::Scenario;
use std::io;
use std::path::{Path, PathBuf};

/// A library in its own directory.
#[derive(Clone, Debug)]
pub struct Installed {
    /// The path that the worker opens.
    pub library: PathBuf,
}

/// Copies the library that was built with the running test into `dir`, with `scenario`.
///
/// # Errors
/// A file system error; `NotFound` if the package `muster-fake-nvml` was not built.
pub fn install(dir: &Path, scenario: &Scenario) -> io::Result<Installed> {
    let built = built()?;
    let library = dir.join("libnvidia-ml.so.1");
    std::fs::copy(&built, &library)?;
    let installed = Installed { library };
    installed.set(scenario)?;
    Ok(installed)
}

impl Installed {
    /// Replaces the scenario of the library.
    ///
    /// # Errors
    /// A file system error.
    pub fn set(&self, scenario: &Scenario) -> io::Result<()> {
        let (file, fresh) = (self.library.with_extension("1.json"), self.library.with_extension("1.fresh"));
        std::fs::write(&fresh, serde_json::to_vec_pretty(scenario)?)?;
        std::fs::rename(fresh, file)
    }

    /// Positions of the GPUs that a process keeps open. Such a GPU cannot be reset.
    #[must_use]
    pub fn open_gpus(&self, pid: u32) -> Vec<usize> {
        let files = std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        let prefix = format!("{}.gpu", self.library.display());
        let gpu = |file: PathBuf| file.to_str()?.strip_prefix(&prefix)?.parse().ok();
        let mut open: Vec<usize> =
            files.filter_map(|file| std::fs::read_link(file.path()).ok()).filter_map(gpu).collect();
        open.sort_unstable();
        open
    }
}

/// Finds the newest build of the library. Cargo keeps each in `build/PACKAGE/HASH/out`, as it does the tests.
fn built() -> io::Result<PathBuf> {
    let exe = std::env::current_exe()?;
    let builds = exe.ancestors().flat_map(|dir| std::fs::read_dir(dir.join("build/muster-fake-nvml")));
    let files = builds.flatten().flatten().map(|build| build.path().join("out/libmuster_fake_nvml.so"));
    let dated = files.filter_map(|file| Some((file.metadata().ok()?.modified().ok()?, file)));
    dated.max().map(|(_, file)| file).ok_or_else(|| {
        let text = "libmuster_fake_nvml.so is not built: cargo build -p muster-fake-nvml";
        io::Error::new(io::ErrorKind::NotFound, text)
    })
}
