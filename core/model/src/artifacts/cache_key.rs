//! The key of a result in the cache. It has a digest for each part, so that an explanation can name the
//! part that differs. The leader computes the parts that need templates, and `apply` the others.

use crate::jobs::container::Container;
use crate::jobs::job_spec::{JobSpec, Run, TaskCommon};
use crate::jobs::process::{EXIT_ZERO_VARIABLE, ProcessSpec};
use crate::stored::settings::container_text;
use muster_format::Stored;
use muster_format::{Encode, Writer, stored::hashed};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The names of the parts, in the order of the bits that [`differing`] returns.
pub const PARTS: [&str; 8] =
    ["command", "environment", "image", "code", "inputs", "outputs", "secrets", "hardware"];

/// The first 128 bits of a BLAKE3 hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, Stored)]
pub struct Digest(pub [u8; 16]);

impl Digest {
    /// The digest of the encoding of a value.
    #[must_use]
    pub fn of(value: &(impl Encode + Serialize)) -> Self {
        let hash = blake3::hash(&hashed(value));
        Self(std::array::from_fn(|i| hash.as_bytes()[i]))
    }
}

/// The parts that templates decide, so that they may differ between indices.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct Own {
    pub command: Digest,
    pub environment: Digest,
    pub image: Digest,
}

impl Own {
    /// The parts of an index with this rendered command, environment and container.
    /// `None` if its image can change.
    #[must_use]
    pub fn of(
        spec: &JobSpec,
        common: &TaskCommon,
        run: &Run,
        mut env: BTreeMap<String, String>,
        container: Option<Container>,
    ) -> Option<Self> {
        if container.as_ref().is_some_and(|container| !is_pinned(&container.image)) {
            return None;
        }
        let image = container.map(|container| container_text(&Container { login: None, ..container }));
        env.extend(common.process.exit_zero.map(|it| (EXIT_ZERO_VARIABLE.to_owned(), it.name().to_owned())));
        // Scripts for Slurm read the name of the job and their resources from variables.
        let slurm = spec.compat_slurm.then_some((&spec.name, &common.resources));
        let mut environment = Digest::of(&(env, slurm));
        // These settings belong to another part, or only decide when and where the task runs.
        let mut rest: ProcessSpec = common.process.clone();
        (rest.container, rest.secrets, rest.secrets_namespace, rest.contracts, rest.exit_zero) =
            Default::default();
        (rest.has_stated_cpus, rest.has_no_end, rest.gpu_speeds, rest.expected_ms) = Default::default();
        rest.stall = None;
        rest.start_timeout_ms = None;
        rest.has_fixed_image = false;
        rest.secret_sources.clear();
        if !rest.is_unset() {
            environment = Digest::of(&(environment, Writer::append(Vec::new(), &rest)));
        }
        Some(Self { command: Digest::of(run), environment, image: Digest::of(&image) })
    }

    /// Adds the rendered `checkpoint.resume` to the command, because that command may produce the result.
    #[must_use]
    pub fn with_resume(self, resume: Option<&Run>) -> Self {
        let command = resume.map_or(self.command, |resume| Digest::of(&(self.command, Digest::of(resume))));
        Self { command, ..self }
    }
}

/// Whether the name of an image always means the same files.
#[must_use]
pub fn is_pinned(image: &str) -> bool {
    !crate::jobs::container::is_file(image) && image.contains("@sha256:")
}

/// The parts that all indices of a task have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct Shared {
    /// The namespace, and the name of the task, which its program can read.
    pub owner: Digest,
    pub code: Digest,
    pub inputs: Digest,
    pub outputs: Digest,
    pub secrets: Digest,
    /// GPUs, constraints and the number of workers.
    pub hardware: Digest,
}

impl Shared {
    /// The key of a result. `index` is the value of `MUSTER_INDEX`.
    #[must_use]
    pub fn key(&self, index: Option<u32>, own: &Own) -> Digest {
        Digest::of(&(self, index, own))
    }

    /// The name under which the last key of an index is stored.
    #[must_use]
    pub fn name(&self, job_name: &str, index: Option<u32>) -> Digest {
        Digest::of(&(self.owner, job_name, index))
    }
}

/// The parts in which two keys differ, as bits in the order of [`PARTS`].
#[must_use]
pub fn differing(one: (&Shared, &Own), other: (&Shared, &Own)) -> u8 {
    let parts = |(shared, own): (&Shared, &Own)| {
        let Shared { owner: _, code, inputs, outputs, secrets, hardware } = *shared;
        [own.command, own.environment, own.image, code, inputs, outputs, secrets, hardware]
    };
    let pairs = parts(one).into_iter().zip(parts(other)).enumerate();
    pairs.fold(0, |bits, (bit, (one, other))| bits | (u8::from(one != other) << bit))
}
