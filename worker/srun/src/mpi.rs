//! How the processes of an MPI program find each other. Without that, each one would be alone and compute the
//! whole result, and the step would succeed.
//!
//! MPICH and its relatives use PMI, which `srun` serves. Open MPI needs a server for PMIx, and only its own
//! `mpirun` has one. That starts its helpers on other workers with `srun`.

use crate::variables::Step;
use crate::{Env, STEP_VARIABLE};
use muster_job_file::slurm::srun::{CpuBind, Mpi, StepOptions};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Maximum number of bytes of a program and of a script that are searched. The names of libraries come early.
const PROGRAM_MAX: u64 = 8 << 20;
const SCRIPT_MAX: u64 = 1 << 20;
/// The beginning of the names of the libraries in a program, and the names of those that use PMI.
const LIBRARY: &str = "libmpi";
const WITH_PMI: [&str; 2] = ["libmpich", "libmpi.so.12"];
/// Packages for MPI in scripts of Python, R and Julia.
const PACKAGES: [&str; 5] = ["mpi4py", "Rmpi", "pbdMPI", "using MPI", "import MPI"];
/// Settings of Open MPI, before and since version 5: Muster limits the CPUs, and the user can be root.
const OPEN_MPI: [(&str, &str); 8] = [
    ("OMPI_ALLOW_RUN_AS_ROOT", "1"),
    ("OMPI_ALLOW_RUN_AS_ROOT_CONFIRM", "1"),
    ("OMPI_MCA_rmaps_base_oversubscribe", "1"),
    ("OMPI_MCA_hwloc_base_binding_policy", "none"),
    ("PRTE_ALLOW_RUN_AS_ROOT", "1"),
    ("PRTE_ALLOW_RUN_AS_ROOT_CONFIRM", "1"),
    ("PRTE_MCA_rmaps_default_mapping_policy", ":oversubscribe"),
    ("PRTE_MCA_hwloc_default_binding_policy", "none"),
];
/// The settings that select how Open MPI finds workers, and how it starts its helpers.
const SELECTORS: [&str; 4] = ["OMPI_MCA_plm", "OMPI_MCA_ras", "PRTE_MCA_plm", "PRTE_MCA_ras"];
/// Gives a process of Open MPI the variables of a process of Slurm.
const AS_ON_SLURM: &str = "export SLURM_PROCID=$OMPI_COMM_WORLD_RANK SLURM_LOCALID=$OMPI_COMM_WORLD_LOCAL_RANK \
    SLURM_NTASKS=$OMPI_COMM_WORLD_SIZE SLURM_NPROCS=$OMPI_COMM_WORLD_SIZE; exec \"$@\"";

/// How the processes of a step start.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Start {
    Plain,
    /// With a socket for PMI.
    Pmi,
    /// By this `mpirun` of Open MPI.
    Launcher(PathBuf),
}

/// Decides by `--mpi`, and otherwise by the program.
///
/// # Errors
/// The program needs a launcher that is missing.
pub(crate) fn start(options: &StepOptions, tasks: u32, env: &Env) -> Result<Start, String> {
    match options.mpi {
        Some(Mpi::None) => return Ok(Start::Plain),
        Some(Mpi::Pmi2) => return Ok(Start::Pmi),
        // A launcher starts its helpers from within a step.
        None if tasks == 1 || env.contains_key(STEP_VARIABLE) => return Ok(Start::Plain),
        Some(Mpi::Pmix) | None => {}
    }
    let program = options.command.first().and_then(|program| find(program, env));
    let text = program.as_ref().map(|path| beginning(path, PROGRAM_MAX)).unwrap_or_default();
    if WITH_PMI.iter().any(|library| text.contains(library)) {
        return Ok(Start::Pmi);
    }
    // An interpreter has its script as an argument, and a script can be called directly.
    let has_package = |text: &str| PACKAGES.iter().any(|package| text.contains(package));
    let mut scripts = options.command.iter().skip(1).map(Path::new).filter(|path| path.is_file());
    let is_mpi = text.contains(LIBRARY)
        || (text.starts_with("#!") && has_package(&text))
        || scripts.any(|path| has_package(&beginning(path, SCRIPT_MAX)));
    if !is_mpi && options.mpi.is_none() {
        return Ok(Start::Plain);
    }
    match find("mpirun", env).or_else(|| find("mpiexec", env)) {
        Some(launcher) if is_hydra(&launcher) => Ok(Start::Pmi),
        Some(launcher) => Ok(Start::Launcher(launcher)),
        None => Err(
            "this step needs PMIx, and there is no `mpirun` that provides it\nhint: load the MPI library in \
                     the script, as with `module load openmpi`; write --mpi=pmi2 for MPICH, or --mpi=none"
                .to_owned(),
        ),
    }
}

/// Whether this is the launcher of MPICH or Intel MPI.
fn is_hydra(launcher: &Path) -> bool {
    let file = launcher.canonicalize().unwrap_or_default();
    let is_of_open_mpi = ["orterun", "prterun"].iter().any(|name| file.ends_with(name));
    !is_of_open_mpi && file.with_file_name("mpiexec.hydra").exists()
}

/// The options of the step with one process that is the launcher for `step`.
pub(crate) fn with_launcher(launcher: &Path, step: &Step<'_>) -> StepOptions {
    let mut options = StepOptions { labels: false, cpu_bind: CpuBind::None, ..step.options.clone() };
    let words = [launcher.display().to_string(), "-n".to_owned(), step.layout.tasks().to_string()];
    let shell = ["/bin/sh", "-c", AS_ON_SLURM, "srun"].map(str::to_owned);
    let tags = step.options.labels.then(|| "--tag-output".to_owned());
    options.command = words.into_iter().chain(tags).chain(shell).chain(options.command).collect();
    let is_here = step.seats.iter().all(|seat| seat.node == step.nodes.own);
    let selected = SELECTORS.map(|name| (name, if is_here { "^slurm" } else { "slurm" }));
    let (names, counts) = (step.names(), step.layout.counts_text());
    let of_step = [("SLURM_NODELIST", names.as_str()), ("SLURM_TASKS_PER_NODE", counts.as_str())];
    let all =
        OPEN_MPI.into_iter().filter(|(name, _)| !step.env.contains_key(*name)).chain(selected).chain(of_step);
    options.env.extend(all.map(|(name, value)| (name.to_owned(), value.to_owned())));
    options
}

/// The file of a program.
fn find(program: &str, env: &Env) -> Option<PathBuf> {
    if program.contains('/') {
        return Some(PathBuf::from(program)).filter(|path| path.is_file());
    }
    let path = env.get("PATH").map(String::as_str).unwrap_or_default();
    path.split(':').map(|dir| Path::new(dir).join(program)).find(|file| file.is_file())
}

/// The first bytes of a file, for a search of ASCII text. Empty if it cannot be read.
fn beginning(path: &Path, max: u64) -> String {
    let mut bytes = Vec::new();
    let _ = File::open(path).and_then(|file| file.take(max).read_to_end(&mut bytes));
    bytes.iter_mut().for_each(|byte| *byte = if byte.is_ascii() { *byte } else { 0 });
    String::from_utf8(bytes).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env_of;

    #[test]
    fn srun_starts_mpi_programs_as_their_library_needs() {
        let top = tempfile::tempdir().unwrap();
        let env = env_of(&[("PATH", top.path().to_str().unwrap())]);
        for (name, text) in [("plain", "libc.so.6"), ("mpich", "libmpi.so.12"), ("open", "libmpi.so.40")] {
            std::fs::write(top.path().join(name), [&[0x7f, 0xff][..], text.as_bytes()].concat()).unwrap();
        }
        let of = |line: &str| {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            start(&StepOptions::read(&words).unwrap(), 2, &env)
        };
        assert_eq!([of("plain"), of("--mpi=none open")], [Ok(Start::Plain), Ok(Start::Plain)]);
        assert_eq!([of("mpich"), of("--mpi=pmi2 plain")], [Ok(Start::Pmi), Ok(Start::Pmi)]);
        for line in ["open", "--mpi=pmix plain"] {
            assert!(of(line).unwrap_err().contains("there is no `mpirun`"), "{line}");
        }
        std::fs::write(top.path().join("mpirun"), "").unwrap();
        assert_eq!(of("open"), Ok(Start::Launcher(top.path().join("mpirun"))));
    }
}
