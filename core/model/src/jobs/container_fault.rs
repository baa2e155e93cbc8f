//! Launch failures that concern a container rather than its worker.
//!
//! These lists decide which failures open a circuit breaker or fail a task, which is a part of the
//! replicated state. So they may change only together with a new cluster version.

/// Beginnings of the reasons that concern only the image, the mounts or the login of one container, or the
/// shared directory of one job.
const OF_CONTAINER: [&str; 6] = [
    super::directory::DIRECTORY_FAULT,
    "image \"",
    "the registry has no image ",
    "no disk space for image ",
    "the mount ",
    "cannot use secret ",
];
/// Beginnings of the reasons that one container may cause as well as the engine or the network of the
/// worker.
const OF_ENGINE: [&str; 4] =
    ["cannot start the container: ", "cannot use image ", "cannot pull image ", "cannot reach the registry "];

/// Whether the reason of a launch failure is that the worker lacks what one container needs. It can
/// still run other jobs.
#[must_use]
pub fn is_container_fault(reason: &str) -> bool {
    OF_CONTAINER.iter().any(|beginning| reason.starts_with(beginning))
}

/// Whether the reason of a launch failure is an error of a container engine. Only failures of several
/// commands show that the worker is its cause.
#[must_use]
pub fn is_engine_error(reason: &str) -> bool {
    OF_ENGINE.iter().any(|beginning| reason.starts_with(beginning))
}
