//! What the shim knows about containers: the program that starts the one of an attempt, called the engine,
//! and the names that it has in common with `crate::container`.

use muster_host::environ::Environ;
use muster_model::jobs::container::Runtime;

/// The variable that tells the shim which engine an attempt starts. It never gets into a container.
pub const ENGINE_VARIABLE: &str = "MUSTER_ENGINE";
/// The part of the engine's arguments that the shim replaces by the group of the attempt.
pub const CGROUP: &str = "{cgroup}";
/// The name of the first process in a container.
pub const INIT: &str = muster_host::processes::CONTAINER_INIT;
/// The files in the directory of an attempt: what the first process executes, and how it ended.
pub const PROGRAM: &str = "container-program";
pub const RECORD: &str = "container-record";

/// The engine that an attempt with this environment starts. `None` if it has no container.
#[must_use]
pub fn runtime_of(env: &Environ) -> Option<Runtime> {
    Runtime::parse(env.get(ENGINE_VARIABLE)?)
}
