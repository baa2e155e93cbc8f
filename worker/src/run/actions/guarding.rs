//! Watches the metrics of attempts for NaN: while they run, before each report of a save, and at their end.
//! Kills an attempt whose guard has tripped; the state decides what follows.

use super::{ActionRunner, Internal};
use crate::logs_upload::AttemptLogs;
use crate::run::attempt::{Local, Phase};
use crate::shim::client::logs;
use crate::usage::nan_watch::NanWatch;
use futures::future::OptionFuture;
use muster_agent::Input;
use muster_model::ids::Token;
use muster_model::jobs::checkpoint::Saved;
use muster_model::jobs::flaw::Remnant;
use muster_model::training::guard::{Course, Divergence};
use muster_model::training::protection::Mark;
use std::sync::Arc;
use tokio::task::{JoinHandle, spawn_blocking};

/// Time between two looks at a task without a guard, ms. Most attempts end before the first.
const LOOK_EVERY_MS: u64 = 2_000;

/// The watch of an attempt, which begins when it is first needed.
#[derive(Debug, Default)]
pub struct Guarding {
    pub(super) watch: Option<Arc<NanWatch>>,
    /// The last read. The next one waits for it, so that saves keep their order.
    reading: Option<JoinHandle<()>>,
    /// The age of the attempt at the last look, ms.
    looked_ms: u64,
}

pub(super) fn watch_of(local: &mut Local) -> Arc<NanWatch> {
    let new = || {
        let whose = &local.saver.whose;
        let watch = NanWatch::new(whose, local.more.guarded.clone())
            .with_search(local.more.wanted.as_ref().and_then(|it| it.search.clone()));
        Arc::new(if local.more.reports_scores { watch.with_validations(whose.resumed) } else { watch })
    };
    local.guarding.watch.get_or_insert_with(new).clone()
}

/// The watch of an ended attempt, unless there is nothing to read.
pub(super) fn last_watch(local: &mut Local, is_measured: bool) -> Option<Arc<NanWatch>> {
    (is_measured || local.more.wanted.is_some() || local.more.guarded.is_some() || found(local).is_some())
        .then(|| watch_of(local))
}

/// Reads the last metrics of an ended attempt, and completes its stderr.
pub(super) async fn remnants(watch: Option<Arc<NanWatch>>, all: &AttemptLogs) -> Vec<Remnant> {
    let Some(watch) = watch else { return Vec::new() };
    let log = all.file(true).clone();
    let read = spawn_blocking(move || {
        let (flaws, lines) = watch.finish();
        if !lines.is_empty()
            && let Err(error) = logs::append(&log.path, log.cap, &lines.join("\n"))
        {
            tracing::warn!(%error, "cannot write to the log of a task");
        }
        flaws
            .into_iter()
            .map(Remnant::Flaw)
            .chain(watch.last_metrics().map(Remnant::LastMetrics))
            .chain(watch.save_scores().map(|scores| Remnant::SaveScores(Box::new(scores))))
            .collect::<Vec<_>>()
    });
    read.await.unwrap_or_default()
}

fn found(local: &Local) -> Option<Divergence> {
    local.guarding.watch.as_ref()?.found()
}

impl ActionRunner {
    /// Reads the metrics of the running attempts, and acts on the results of the last reads.
    pub fn guard(&mut self, now: u64) {
        for (token, local) in &mut self.attempts {
            let (Phase::Launched, Some(started)) = (&local.phase, local.started) else { continue };
            let age_ms = now.saturating_sub(started);
            let is_due = (local.more.wanted.is_some() && local.guarding.watch.is_none())
                || local.more.guarded.is_some()
                || age_ms >= local.guarding.looked_ms + LOOK_EVERY_MS;
            if found(local).is_some_and(|found| found.course == Course::Guarded) {
                // A grace period would only let the program save garbage.
                self.shim.kill(*token);
                // Only the state knows whether a rollback follows.
                local.is_stopped_for_good = true;
            } else if is_due && local.guarding.reading.as_ref().is_none_or(JoinHandle::is_finished) {
                let watch = watch_of(local);
                let resuming = local.saver.resuming.clone();
                local.guarding.looked_ms = age_ms;
                local.guarding.reading = Some(spawn_blocking(move || {
                    watch.look(age_ms);
                    resuming.look();
                }));
            }
        }
    }

    /// Adds its mark to a save, which returns as [`Internal::Marked`].
    pub(super) fn mark_save(&mut self, token: Token, mut saved: Saved) -> Option<Input> {
        let Some(local) = self.attempts.get_mut(&token.0) else { return Some(Input::Saved { token, saved }) };
        let (watch, internal, step) = (watch_of(local), self.internal.clone(), saved.step);
        let resuming = local.saver.resuming.clone();
        let dirs = self.preparer.dirs.of(token.0);
        // Only rank 0 has all outputs, in the order of the task.
        let dir = local.kept.checkpoint.dir.clone().filter(|_| local.kept.rank == 0);
        let outputs = local.kept.outputs.clone();
        let saver = local.saver.clone();
        let lag_ms = saved.mark.lag_ms;
        let is_amendment = saved.grade.is_amendment && saved.part.revision > 0;
        let source = saved.grade.step_source;
        let mark = move || {
            // The log ignores the mark of an amendment, unless another rank has new work.
            let mut mark = if is_amendment { watch.preview_mark(step) } else { watch.mark(step) };
            let good_ms = crate::usage::tensorboard::good_ms(&saver.whose.root);
            // A save may have a bad value that the event files do not show yet, or show with a later step.
            let doubtful = good_ms.and_then(|good_ms| saver.first_guessed_since(good_ms));
            mark.step = mark.step.into_iter().chain(doubtful).min();
            let begun_outputs = dir.map_or(0, |dir| crate::artifacts::begun::outputs(&dirs, &dir, &outputs));
            let mark = Mark { bearing: resuming.bearing(step, watch.steps()), begun_outputs, lag_ms, ..mark };
            // An amendment is no new save, also not that of a resumed checkpoint.
            let scores = if is_amendment { watch.save_scores() } else { watch.score_save(step, source) };
            (mark, scores.map(Box::new))
        };
        let earlier = OptionFuture::from(local.guarding.reading.take());
        local.guarding.reading = Some(tokio::spawn(async move {
            let _ = earlier.await;
            (saved.mark, saved.scores) = match spawn_blocking(mark).await {
                Ok(read) => read,
                // Without its mark, a spoiled save could rotate the last good checkpoint away.
                Err(error) => {
                    tracing::error!(%token, step, %error,
                        "cannot read the metrics of a save; it is not committed, and older checkpoints stay");
                    return;
                }
            };
            let _ = internal.send(Internal::Marked { token, saved });
        }));
        None
    }

    /// The values of the validation metrics for the last saves, as tagged bytes.
    pub fn save_scores(&self) -> Option<bytes::Bytes> {
        let of_attempt = |(token, local): (&u64, &Local)| {
            Some((Token(*token), local.guarding.watch.as_ref()?.save_scores()?))
        };
        let all: Vec<_> = self.attempts.iter().filter_map(of_attempt).collect();
        (!all.is_empty()).then(|| muster_proto::convert::pack_tagged(&all))
    }

    /// What the attempts have found. `None` if there is nothing.
    pub fn divergences(&self) -> Option<Vec<(Token, Divergence)>> {
        let all = self.attempts.iter().filter_map(|(token, local)| Some((Token(*token), found(local)?)));
        Some(all.collect::<Vec<_>>()).filter(|all| !all.is_empty())
    }
}
