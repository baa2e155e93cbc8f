//! A `libnvidia-ml.so` without a GPU: the symbols that the worker uses, with answers from a file.
//!
//! A test copies the shared object to its own directory ([`install()`]). The copy reads the file
//! `NAME.json` next to itself, which contains devices, links, processes, events, and calls that
//! fail or hang ([`Scenario`]). The file is read again when it changes, so a test can make a
//! healthy machine faulty while the worker runs. The loader treats each copy as a separate library,
//! so tests can run in parallel.
//!
//! Out of scope: all functions that the worker does not call, and realistic timing and power
//! values.

// The function names are those of NVML.
#![allow(non_snake_case)]

mod calls;
mod events;
pub mod install;
mod scenario;
mod state;

pub use install::{Installed, install};
pub use scenario::{Activity, Event, Failure, Gpu, Mig, NvLink, Path, Process, Remapped, Scenario};
