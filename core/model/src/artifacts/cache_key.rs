//! The key of a result in the cache. It has a digest for each part, so that an explanation can name the
//! part that differs. The leader computes the parts that need templates, and `apply` the others.

use super::task_artifacts::ARTIFACTS_VARIABLE;
use crate::access::secret::SECRETS_VARIABLE;
use crate::jobs::container::{CONTAINER_VARIABLE, Container};
use crate::jobs::job_spec::{CPUS_VARIABLE, JobSpec, LEASE_VARIABLE, NO_END_VARIABLE, Run, TaskCommon};
use crate::queues::queue_order::{EXPECTED_VARIABLE, SPEEDS_VARIABLE};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The names of the parts, in the order of the bits that [`differing`] returns.
pub const PARTS: [&str; 8] =
    ["command", "environment", "image", "code", "inputs", "outputs", "secrets", "hardware"];

/// Reserved variables of a task that are no part of its environment: they only decide when and where it
/// runs, or they belong to another part. A new variable counts until it is listed here.
const NOT_ENVIRONMENT: [&str; 9] = [
    "MUSTER_CONTRACTS",
    ARTIFACTS_VARIABLE,
    CONTAINER_VARIABLE,
    CPUS_VARIABLE,
    EXPECTED_VARIABLE,
    LEASE_VARIABLE,
    NO_END_VARIABLE,
    SECRETS_VARIABLE,
    SPEEDS_VARIABLE,
];

/// The first 128 bits of a BLAKE3 hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct Digest(pub [u8; 16]);

impl Digest {
    /// The digest of the encoding of a value.
    #[must_use]
    pub fn of(value: &impl Serialize) -> Self {
        let hash = blake3::hash(&postcard::to_extend(value, Vec::new()).unwrap_or_default());
        Self(std::array::from_fn(|i| hash.as_bytes()[i]))
    }
}

/// The parts that templates decide, so that they may differ between indices.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Own {
    pub command: Digest,
    pub environment: Digest,
    pub image: Digest,
}

impl Own {
    /// The parts of an index with this rendered command and environment. `None` if its image can change.
    #[must_use]
    pub fn of(
        spec: &JobSpec,
        common: &TaskCommon,
        run: &Run,
        env: &BTreeMap<String, String>,
    ) -> Option<Self> {
        let container = env.get(CONTAINER_VARIABLE).map(|text| Container::read(text));
        let container = container.transpose().ok()?;
        if container.as_ref().is_some_and(|container| !is_pinned(&container.image)) {
            return None;
        }
        let image = container.map(|container| Container { login: None, ..container }.write());
        // Reserved variables of the whole job are its settings, such as notifications.
        let counts = |name: &str| {
            !name.starts_with("MUSTER_")
                || (common.env.contains_key(name) && !NOT_ENVIRONMENT.contains(&name))
        };
        let env: Vec<(&String, &String)> = env.iter().filter(|(name, _)| counts(name)).collect();
        // Scripts for Slurm read the name of the job and their resources from variables.
        let slurm = spec.compat_slurm.then_some((&spec.name, &common.resources));
        Some(Self {
            command: Digest::of(run),
            environment: Digest::of(&(env, slurm)),
            image: Digest::of(&image),
        })
    }
}

/// Whether the name of an image always means the same files.
#[must_use]
pub fn is_pinned(image: &str) -> bool {
    !crate::jobs::container::is_file(image) && image.contains("@sha256:")
}

/// The parts that all indices of a task have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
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
