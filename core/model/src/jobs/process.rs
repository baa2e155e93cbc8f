//! The settings of a task that its worker gets. The leader copies them into each start order.

use super::container::Container;
use crate::access::secret::SecretUse;
use crate::artifacts::contract::TaskContracts;
use crate::training::guard::{Continued, Guard};
use muster_format::Stored;
use std::collections::BTreeMap;

/// The variable with which a user can set [`ExitZero`] too, and from which programs learn it.
pub const EXIT_ZERO_VARIABLE: &str = "MUSTER_EXIT_ZERO";

/// Maximum size of a compiled [`ProcessSpec::pattern`] in bytes. The time for a byte of output grows with it.
pub const PATTERN_COMPILED_MAX: usize = 4 << 20;

/// A new field counts for the cache where it is set, unless [`crate::artifacts::cache_key`] excludes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Stored)]
pub struct ProcessSpec {
    pub container: Option<Box<Container>>,
    /// The names of the secrets that the task gets, and in which form.
    pub secrets: BTreeMap<String, SecretUse>,
    /// The namespace of these secrets. `None` if it is that of the job's queue.
    pub secrets_namespace: Option<String>,
    pub contracts: Option<TaskContracts>,
    pub exit_zero: Option<ExitZero>,
    /// Whether the CPUs are a limit even if their number is the default.
    pub has_stated_cpus: bool,
    /// Whether the task runs until a user stops it. No reservation waits for its end.
    pub has_no_end: bool,
    /// GPU models, and the speed of the task on each in thousandths.
    pub gpu_speeds: Vec<(String, u64)>,
    /// The run time that a task without a deadline states.
    pub expected_ms: Option<u64>,
    /// Whether a text in `run` ends at its first failed command.
    pub is_strict: bool,
    /// How long the task may make no progress.
    pub stall: Option<Box<crate::training::stall::StallSpec>>,
    pub guard: Option<Box<Guard>>,
    /// Set by `muster rerun --from-step` and `from_checkpoint`. The result differs from that of a whole run, and so does its key.
    pub continues: Option<Box<Continued>>,
    /// The file of the workdir from which the worker builds an environment.
    pub packages: Option<Box<str>>,
    pub wanted: Option<Box<crate::search::table::Wanted>>,
    /// The directory whose event files have metrics. It may have variables of the task.
    pub tensorboard: Option<Box<str>>,
    /// The extras and groups of `packages`.
    pub selection: Option<Box<super::packages::Selection>>,
    /// The longest time in which a worker prepares an attempt.
    pub start_timeout_ms: Option<u64>,
    /// For each name in `secrets` that is not that of its secret: the name of the secret.
    pub secret_sources: BTreeMap<String, String>,
    /// The regular expression whose named groups in the output are metrics.
    pub pattern: Option<Box<str>>,
    /// Whether steps of `srun` may only use the image of their script, which a rule of the queue has checked.
    pub has_fixed_image: bool,
    /// The folder of the workdir in which the task starts, as plain names between slashes. `None` for its top.
    pub start: Option<Box<str>>,
}

/// What exit code 0 means after an order to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Stored)]
pub enum ExitZero {
    Done,
    Evicted,
}

impl ExitZero {
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Evicted => "evicted",
        }
    }

    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Done, Self::Evicted].into_iter().find(|known| known.name() == name)
    }
}

impl ProcessSpec {
    /// Whether an evicted attempt that exits with 0 is done. By default, it is queued again.
    #[must_use]
    pub fn exit_zero_is_done(&self) -> bool {
        self.exit_zero == Some(ExitZero::Done)
    }

    /// The variables that tell a program about these settings.
    pub(crate) fn variables(&self) -> [(&'static str, Option<String>); 4] {
        let speeds = self.gpu_speeds.iter().map(|(model, speed)| format!("{model}={speed}"));
        [
            (EXIT_ZERO_VARIABLE, self.exit_zero.map(|it| it.name().to_owned())),
            ("MUSTER_RUNS", self.has_no_end.then(|| "forever".to_owned())),
            ("MUSTER_GPU_SPEEDS", speeds.reduce(|all, next| format!("{all},{next}"))),
            ("MUSTER_EXPECTED_MS", self.expected_ms.map(|ms| ms.to_string())),
        ]
    }
}
