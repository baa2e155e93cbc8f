//! Tells how the download of an input goes: to users, to the watch of starts, and as the cause of a failure.

use crate::run::prepare::Preparer;
use crate::run::start_watch::{Gauge, StartStep};
use muster_agent::StartOrder;
use muster_model::artifacts::outside::OutsideName;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::{CauseKind, Unstarted};
use muster_store::outside::{Fault, OutsideError};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

pub(in crate::run) struct InputProgress<'a> {
    input: &'a str,
    source: &'a OutsideName,
    /// In bytes.
    pub arrived: AtomicU64,
    /// 0 until the download begins.
    pub total: AtomicU64,
}

impl<'a> InputProgress<'a> {
    pub fn new(input: &'a str, source: &'a OutsideName) -> Self {
        Self { input, source, arrived: AtomicU64::new(0), total: AtomicU64::new(0) }
    }

    /// Awaits the download as a step of this start.
    pub async fn shown<T>(
        &self,
        preparer: &Preparer,
        order: &StartOrder,
        download: impl Future<Output = T>,
    ) -> T {
        let step = StartStep::new(order.token.0, format!("fetching input {}", self.input));
        let gauge = || Gauge::of_download(self.arrived.load(Relaxed), self.total.load(Relaxed));
        let shown = Box::pin(preparer.showing(order, || self.text(), download));
        preparer.starts.during(step.about(self.source.url.clone()), gauge, shown).await
    }

    fn text(&self) -> String {
        let arrived = self.arrived.load(Relaxed);
        let total = self.total.load(Relaxed);
        let part = arrived.saturating_mul(100).checked_div(total);
        let part =
            part.map(|part| format!(": {} of {} MiB ({part}%)", arrived >> 20, total.div_ceil(1 << 20)));
        format!("is fetching input {}{}", self.input, part.unwrap_or_default())
    }

    /// The outcome of the attempt. It has this `kind` unless the fault is a passing one.
    pub fn failed(&self, kind: CauseKind, error: &OutsideError) -> Outcome {
        let because = |why: &str| {
            kind.because(format!("cannot fetch input {} from {}: {why}", self.input, self.source.url))
        };
        Outcome::Launch(match error.fault {
            Fault::Passing => {
                because(&error.reason).during_outage(&error.server_for(self.source), error.wait)
            }
            Fault::Local => because(&error.to_string()),
            Fault::Final => Unstarted { is_final: true, ..because(&error.to_string()) },
        })
    }
}
