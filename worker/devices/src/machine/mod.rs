//! A machine as a file: the raw answers of NVML and the kernel's files about GPUs and RDMA ports.
//!
//! ```text
//!  discovery and health ──► NVML ──► `stub` ──► `recorder` ──► NVIDIA's library
//!                      │                   └──► `player` ◄──┐
//!                      └──► sys, proc, dev ◄── `unpack` ◄───┴── `file`
//! ```
//! The code that finds and judges devices does not know about a replay. It only gets another library and
//! another root. A new call of NVML needs a line in `calls`, and a new file one in `kernel_files`.
//!
//! Out of scope: CUDA, the processors and the memory of the machine, and changes over time.

mod calls;
mod exchange;
mod file;
mod kernel_files;
mod layout;
#[cfg(test)]
mod machine_test;
mod player;
mod privacy;
mod recorder;
mod stub;
mod tools;
mod unpack;

pub use file::{MachineError, MachineFile};
pub use kernel_files::Places;

use crate::nvml::Options;
use muster_host::processes::field;
use std::path::{Path, PathBuf};

/// The label of a worker whose devices come from a file.
pub const REPLAYED_LABEL: &str = "replayed_machine";
/// The directory of the cards for RDMA, below the root.
pub const CARDS: &str = "sys/class/infiniband";
/// A file that only a recording has, if its process was given only some of the machine's GPUs.
pub(crate) const RESTRICTED: &str = "dev/restricted";

/// Whether the files below `root` are those of another machine.
pub(crate) fn is_replay(root: &Path) -> bool {
    root != Path::new("/")
}

/// The bytes of memory of the machine in `root`, which an integrated GPU uses too. 0 if unknown.
pub(crate) fn memory(root: &Path) -> u64 {
    if !is_replay(root) {
        return muster_host::capacity::memory();
    }
    let sizes = std::fs::read_to_string(root.join("proc/meminfo")).unwrap_or_default();
    let kib = field(&sizes, "MemTotal:").and_then(|size| size.strip_suffix(" kB")?.parse::<u64>().ok());
    kib.unwrap_or(0).saturating_mul(1024)
}

/// Records this machine, without what identifies it or its users. A driver that is missing, fails or hangs
/// is a part of the recording. `replayed`: the file of the machine, if it is a replay itself.
///
/// # Errors
/// This process cannot stand between the worker's code and NVML.
pub fn record(
    options: &Options,
    places: &Places,
    replayed: Option<&MachineFile>,
) -> Result<MachineFile, MachineError> {
    let mut file = MachineFile::empty();
    recorder::record(options, &mut file)?;
    file.files = kernel_files::read(places, &file.pids(), options.deadline);
    file.tools = replayed.map_or_else(|| tools::versions(options.deadline), |source| source.tools.clone());
    privacy::rename(&mut file, "");
    Ok(file)
}

/// Replays a machine until this process ends. Its files replace the content of `root`. Its UUIDs are derived
/// from the name of the `worker`, so that several workers can replay one file. Returns the path of its NVML,
/// which only this process can load, or `None` if the machine has no such library.
///
/// # Errors
/// The files cannot be written, or this process replays too many machines.
pub fn replay(mut file: MachineFile, root: &Path, worker: &str) -> Result<Option<PathBuf>, MachineError> {
    privacy::rename(&mut file, worker);
    unpack::unpack(&file.files, root)?;
    file.library_error.is_none().then(|| player::install(file)).transpose()
}
