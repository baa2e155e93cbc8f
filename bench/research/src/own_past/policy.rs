//! The values of `--policy`: changes of the settings with which the recorded work runs again.

use crate::schedule::workload::{Job, Setup};
use anyhow::{Result, ensure};
use muster_model::queues::queue::{ALL_QUEUES, QueueSetting, WEIGHT_MAX};
use muster_model::queues::queue_order::QueueOrder;
use std::collections::BTreeSet;
use std::fmt;
use std::mem::{Discriminant, discriminant};
use std::str::FromStr;

/// One change. Several apply in their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// One queue, one user and one priority, without preemption.
    Fifo,
    /// For all queues.
    Preemption(bool),
    /// For all queues.
    Order(QueueOrder),
    Weight(String, u32),
}

impl FromStr for Change {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some((queue, weight)) = text.strip_prefix("weight:").and_then(|rest| rest.split_once('=')) {
            let weight = weight.parse().ok().filter(|weight| (1..=WEIGHT_MAX).contains(weight));
            let weight = weight.ok_or_else(|| format!("a weight is a number from 1 to {WEIGHT_MAX}"))?;
            return Ok(Self::Weight(queue.to_owned(), weight));
        }
        match text {
            "fifo" => Ok(Self::Fifo),
            "preemption=on" => Ok(Self::Preemption(true)),
            "preemption=off" => Ok(Self::Preemption(false)),
            "age" => Ok(Self::Order(QueueOrder::Age)),
            "least_attained" => Ok(Self::Order(QueueOrder::LeastAttained)),
            "least_remaining" => Ok(Self::Order(QueueOrder::LeastRemaining)),
            _ => Err("use fifo, least_attained, least_remaining, age, preemption=on, preemption=off or \
                      weight:QUEUE=N"
                .to_owned()),
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fifo => f.write_str("fifo"),
            Self::Preemption(is_on) => write!(f, "preemption={}", if *is_on { "on" } else { "off" }),
            Self::Order(order) => f.write_str(order.name()),
            Self::Weight(queue, weight) => write!(f, "weight:{queue}={weight}"),
        }
    }
}

fn kind_of(setting: &QueueSetting) -> Discriminant<QueueSetting> {
    match setting {
        QueueSetting::PreemptionIfSaved | QueueSetting::PreemptionAuto => {
            discriminant(&QueueSetting::Preemption(None))
        }
        other => discriminant(other),
    }
}

/// Gives all queues this setting, and removes their own ones of its kind.
fn set_all(setup: &mut Setup, setting: QueueSetting) {
    for (_, settings) in &mut setup.queues {
        settings.retain(|own| kind_of(own) != kind_of(&setting));
    }
    setup.queues.retain(|(queue, settings)| queue != ALL_QUEUES || !settings.is_empty());
    setup.queues.push((ALL_QUEUES.to_owned(), vec![setting]));
}

impl Change {
    /// # Errors
    /// The change names a queue that has neither settings nor work.
    pub fn apply(&self, setup: &mut Setup, jobs: &mut [Job]) -> Result<()> {
        match self {
            Self::Fifo => {
                setup.queues.clear();
                set_all(setup, QueueSetting::Preemption(Some(false)));
                let same = Job::new(0, 0, 0);
                for job in jobs {
                    job.queue.clone_from(&same.queue);
                    job.user.clone_from(&same.user);
                    job.priority = same.priority;
                }
            }
            Self::Preemption(is_on) => set_all(setup, QueueSetting::Preemption(Some(*is_on))),
            Self::Order(order) => set_all(setup, QueueSetting::Order(Some(*order))),
            Self::Weight(queue, weight) => {
                let set = setup.queues.iter().map(|(name, _)| name.as_str());
                let all = set.chain(jobs.iter().map(|job| job.queue.as_str()));
                let known: BTreeSet<&str> = all.filter(|name| *name != ALL_QUEUES).collect();
                ensure!(
                    known.contains(queue.as_str()),
                    "the replay has no queue `{queue}`; its queues: {}",
                    Vec::from_iter(known).join(", ")
                );
                setup.queues.push((queue.clone(), vec![QueueSetting::Weight(*weight)]));
            }
        }
        Ok(())
    }
}
