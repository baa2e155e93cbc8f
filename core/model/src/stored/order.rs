//! A start order in the positional format, as in the journal of a worker of 0.2.0: its settings are variables.

use super::settings::{Variables, from_json, parsed};
use crate::artifacts::task_artifacts::TaskArtifacts;
use crate::ids::JobId;
use crate::workers::instruction::{LaunchOrder, Terms};
use muster_format::Read;
use serde::{Deserialize, Deserializer, Serializer, de::Error};
use std::collections::BTreeMap;

/// Always fails: no order is written in this format, and no stored hash covers one. The derives of the types
/// that contain an order need the function.
pub(crate) fn serialize<S: Serializer>(_: &LaunchOrder, _: S) -> Result<S::Ok, S::Error> {
    Err(serde::ser::Error::custom("a start order is only written in the tagged format"))
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<LaunchOrder, D::Error> {
    lift(LaunchOrder::deserialize(from)?).map_err(D::Error::custom)
}

fn lift(mut order: LaunchOrder) -> Read<LaunchOrder> {
    let mut all: BTreeMap<String, String> = order.env.drain(..).collect();
    let mut env = Variables(&mut all);
    env.lift_process(&mut order.process, false)?;
    // The leader has sent it, but no worker has read it.
    env.text("AFTER");
    let timeout_ms = env.take("TIMEOUT_MS", parsed)?;
    order.terms = env.take("LEASE_MS", parsed)?.map(|lease_ms| Terms { lease_ms, timeout_ms });
    order.objects = env.take("ARTIFACTS", from_json::<TaskArtifacts>)?.unwrap_or_default().inputs;
    order.batch = env.take("BATCH", from_json)?;
    order.batch_seconds = env.take("BATCH_SECONDS", parsed)?;
    order.directory = env.text("DIRECTORY");
    order.listening = env.take("LISTENING", from_json)?;
    order.service_job = env.take("SERVICE_JOB", parsed)?.map(JobId);
    order.submitter = env.text("SUBMITTER").unwrap_or_default();
    Ok(LaunchOrder { env: all.into_iter().collect(), ..order })
}
