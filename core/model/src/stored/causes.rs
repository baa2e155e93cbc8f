//! Causes in the positional format: only their message, from which the kind follows as in 0.2.0. These
//! lists replay old logs, so they never change.

use crate::jobs::cause_kind::{BadOutput, CauseKind, MACHINE_ERRORS, Unstarted};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

const BEGINNINGS: [(&str, CauseKind); 21] = [
    ("cgroup: ", CauseKind::Machine),
    ("the worker cannot write ", CauseKind::Machine),
    ("cannot start the shim", CauseKind::NoShim),
    ("its files cannot be read: the store does not answer: ", CauseKind::StoreSilent),
    ("the store cannot be reached: ", CauseKind::StoreSilent),
    ("its files cannot be read: the store denies access: ", CauseKind::StoreDenied),
    ("the disk of the worker is full", CauseKind::DiskFull),
    ("the agent of the worker restarted", CauseKind::AgentRestarted),
    ("the worker has already ended the attempt", CauseKind::AgentRestarted),
    ("the directory ", CauseKind::Mount),
    ("the mount ", CauseKind::Mount),
    ("image \"", CauseKind::Image),
    ("the registry has no image ", CauseKind::Image),
    ("no disk space for image ", CauseKind::Image),
    ("cannot use secret ", CauseKind::Image),
    ("cannot start the container: ", CauseKind::Engine),
    ("cannot use image ", CauseKind::Engine),
    ("cannot pull image ", CauseKind::Engine),
    ("cannot reach the registry ", CauseKind::Engine),
    ("cannot evaluate", CauseKind::Condition),
    ("service ", CauseKind::NotDeployed),
];
const OF_PROGRAM: [(&str, CauseKind); 3] = [
    ("\" not found", CauseKind::Program),
    ("\" is not executable", CauseKind::NotExecutable),
    ("\" is not executable in the container", CauseKind::NotExecutable),
];

impl Unstarted {
    /// What this message has meant to 0.2.0.
    #[must_use]
    pub fn of_message(text: &str) -> Self {
        let named = |(end, kind): (&str, CauseKind)| {
            Some((text.strip_prefix("program \"")?.strip_suffix(end)?.into(), kind))
        };
        let (program, kind) = OF_PROGRAM.into_iter().find_map(named).unzip();
        let begun = BEGINNINGS.into_iter().find(|(beginning, _)| text.starts_with(beginning));
        let kind = kind.or(begun.map(|(_, kind)| kind)).unwrap_or(CauseKind::Launch);
        let errno = MACHINE_ERRORS.into_iter().find(|errno| text.contains(&format!("(os error {errno})")));
        Self { errno, program, ..kind.because(text) }
    }
}

impl BadOutput {
    /// What this message has meant to 0.2.0.
    #[must_use]
    pub fn of_message(text: &str) -> Self {
        let Some((output, reason)) = text.split_once(": ") else {
            return Self::Missing { output: text.into() };
        };
        match reason.strip_prefix("violated: ") {
            Some(violation) => Self::Violated { output: output.into(), violation: violation.into() },
            None => Self::Unstored { output: output.into(), reason: reason.into() },
        }
    }
}

macro_rules! as_message {
    ($($type:ty),*) => {$(
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                to.serialize_str(&self.to_string())
            }
        }
        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                String::deserialize(from).map(|text| Self::of_message(&text))
            }
        }
    )*};
}

as_message!(Unstarted, BadOutput);
