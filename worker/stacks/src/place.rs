//! Tells whether one process waits for other ranks, from its library, its main thread and its stack. It
//! knows how each library waits. Whatever else a process does is outside.

use super::look::{Backend, Doing};
use super::spy::FRAMES_MAX;
use muster_documents::FrameDoc;
use muster_model::training::evidence::Place;

/// Files in which a process waits for others, also at its start and its end.
const COLLECTIVE_FILES: [&str; 3] = ["distributed_c10d.py", "jax/_src/distributed.py", "multihost_utils.py"];
const COLLECTIVE_NAMES: [&str; 5] = ["allreduce", "allgather", "alltoall", "reducescatter", "barrier"];

/// How the main thread of a process has moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Motion {
    /// It has been in one wait, or in none, since the last sample.
    Rests,
    /// It wakes every few seconds and waits again, as a `DataLoader` does.
    Wakes,
    /// It has only just begun to move.
    Starts,
    Moves,
}

fn is_collective(frame: &FrameDoc) -> bool {
    let name = frame.function.to_lowercase().replace('_', "");
    // A sharded checkpoint is written within functions with these names.
    let has_name = COLLECTIVE_NAMES.iter().any(|it| name.ends_with(*it))
        && !frame.file.contains("distributed/checkpoint/");
    has_name || COLLECTIVE_FILES.iter().any(|file| frame.file.ends_with(*file))
}

/// Whether the main program has ended, so that only handlers for the exit run.
pub(super) fn is_exiting(frames: &[FrameDoc]) -> bool {
    let is_main = |frame: &FrameDoc| ["<module>", "_run_module_as_main"].contains(&frame.function.as_str());
    frames.len() < FRAMES_MAX && frames.last().is_some_and(|outermost| !is_main(outermost))
}

/// `frames`: innermost first, and empty if unknown.
pub(super) fn place(backend: Backend, doing: Doing, motion: Motion, frames: &[FrameDoc]) -> Place {
    let is_in =
        |files: &[&str]| frames.first().is_some_and(|frame| files.iter().any(|it| frame.file.ends_with(*it)));
    if doing != Doing::Reads && frames.iter().any(is_collective) {
        return Place::Collective;
    }
    if doing == Doing::Reads || frames.iter().any(|frame| frame.file.ends_with("utils/data/dataloader.py")) {
        return Place::Apart;
    }
    let rests = motion == Motion::Rests;
    let is_boosting = is_in(&["xgboost/core.py"]) && frames.first().is_some_and(|it| it.function == "update");
    match (backend, doing) {
        // A wait for a GPU spins, sleeps or locks, at any line.
        (Backend::Nccl, _) | (_, Doing::Suspended) => Place::Unknown,
        (Backend::Other, Doing::Receives) if rests => Place::Socket,
        (Backend::Other, Doing::Sleeps) if rests => Place::Asleep,
        // `XGBoost` waits for the thread that has its sockets. Its stack does not prove a collective.
        (Backend::Other, Doing::Locks) if rests && is_boosting => Place::Blocked,
        (Backend::Other, Doing::Locks) if rests || motion == Motion::Wakes => Place::Locked,
        (Backend::Other, Doing::Runs | Doing::Sleeps | Doing::Disk) => Place::Outside,
        (Backend::Other, _) => Place::Unknown,
        // In a rendezvous, clients wait for the store, and its server polls for them.
        (Backend::Transport, Doing::Receives | Doing::Other) if frames.is_empty() => Place::Socket,
        (Backend::Transport, Doing::Sleeps | Doing::Runs) if frames.is_empty() && !rests => Place::Socket,
        (_, Doing::Locks) if is_in(&["threading.py"]) => Place::Outside,
        // While JAX waits for a result, it wakes several times a second to look for signals.
        (Backend::Xla, Doing::Locks) => Place::Blocked,
        // Gloo waits for a lock, and does not wake.
        (_, Doing::Locks) => match motion {
            Motion::Rests | Motion::Wakes if is_in(&["autograd/graph.py", "parallel/distributed.py"]) => {
                Place::Collective
            }
            Motion::Rests => Place::Blocked,
            Motion::Starts => Place::Unknown,
            Motion::Wakes | Motion::Moves => Place::Outside,
        },
        (_, Doing::Runs | Doing::Disk) => Place::Apart,
        (_, Doing::Sleeps) if rests => Place::Apart,
        _ => Place::Outside,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Backend::{Gloo, Nccl, Other, Transport, Xla};
    use Doing::{Locks, Reads, Receives, Runs, Sleeps};
    use Motion::{Moves, Rests, Starts, Wakes};

    /// Reads `FUNCTION FILE, FUNCTION FILE`.
    fn stack(text: &str) -> Vec<FrameDoc> {
        let frame = |(function, file): (&str, &str)| FrameDoc {
            function: function.to_owned(),
            file: file.to_owned(),
            line: 1,
        };
        text.split(", ").filter_map(|it| it.split_once(' ')).map(frame).collect()
    }

    #[test]
    fn place_follows_from_library_state_and_stack() {
        for (backend, doing, motion, frames, expected) in [
            (Gloo, Locks, Rests, "f t.py", Place::Blocked),
            (Gloo, Locks, Starts, "f t.py", Place::Unknown),
            (Gloo, Locks, Wakes, "", Place::Outside),
            (Gloo, Locks, Rests, "f torch/autograd/graph.py", Place::Collective),
            (Gloo, Locks, Rests, "f threading.py", Place::Outside),
            (Gloo, Sleeps, Moves, "f t.py", Place::Outside),
            (Gloo, Doing::Other, Wakes, "", Place::Outside),
            (Transport, Doing::Other, Rests, "", Place::Socket),
            (Transport, Sleeps, Moves, "", Place::Socket),
            (Other, Receives, Rests, "f t.py", Place::Socket),
            (Other, Locks, Rests, "f threading.py", Place::Locked),
            (Other, Locks, Rests, "update xgboost/core.py", Place::Blocked),
            (Other, Locks, Rests, "f t.py, update xgboost/core.py", Place::Locked),
            (Other, Sleeps, Rests, "f t.py", Place::Asleep),
            (Other, Sleeps, Moves, "f t.py", Place::Outside),
            (Nccl, Runs, Rests, "f t.py", Place::Unknown),
            (Nccl, Sleeps, Moves, "f torch/distributed/distributed_c10d.py", Place::Collective),
        ] {
            assert_eq!(
                place(backend, doing, motion, &stack(frames)),
                expected,
                "{backend:?} {doing:?} {frames}"
            );
        }
    }

    /// Shortened stacks of the Trainer, Lightning, FSDP2 and JAX with a fault.
    #[test]
    fn place_of_the_processes_of_real_frameworks() {
        const LOADER: &str = "select selectors.py, _try_get_data torch/utils/data/dataloader.py";
        const SAVE: &str = "write_data torch/distributed/checkpoint/filesystem.py, all_reduce torch/distributed/checkpoint/utils.py";
        const JOINS: &str = "_create_c10d_store torch/distributed/rendezvous.py, init_process_group torch/distributed/distributed_c10d.py";
        for (backend, doing, motion, frames, expected) in [
            (Gloo, Doing::Other, Wakes, LOADER, Place::Apart),
            (Gloo, Reads, Rests, SAVE, Place::Apart),
            (Gloo, Runs, Rests, SAVE, Place::Apart),
            (Transport, Sleeps, Moves, JOINS, Place::Collective),
            (Other, Locks, Rests, "initialize jax/_src/distributed.py", Place::Collective),
            (Xla, Locks, Rests, "<module> t.py", Place::Blocked),
            (Xla, Locks, Moves, "<module> t.py", Place::Blocked),
            (Xla, Reads, Rests, "__getitem__ common.py, <module> t.py", Place::Apart),
        ] {
            assert_eq!(place(backend, doing, motion, &stack(frames)), expected, "{frames}");
        }
        assert!(is_exiting(&stack("shutdown jax/_src/distributed.py, clean_up jax/_src/api.py")));
        assert!(!is_exiting(&stack("f t.py, <module> t.py")) && !is_exiting(&[]));
    }
}
