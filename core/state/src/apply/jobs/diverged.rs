//! A loss that ends as NaN or infinite: which results it rejects, and what that means for a sweep. Out of scope: the
//! metrics of `guard` (`guard`) and of a search (`trials`), which take the place of the loss.

use super::task_transitions::waits;
use crate::apply::Apply;
use crate::jobs::job::Job;
use crate::rows::History;
use muster_documents::metric_order::main_losses;
use muster_model::artifacts::late::LastMetrics;
use muster_model::ids::{IndexRef, TaskNo};
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::cause_kind::BadOutput;
use muster_model::jobs::flaw::{Flaw, Remnant};
use muster_model::jobs::job::{IndexState, TaskOutcome};
use muster_model::training::guard::{Course, Divergence};

impl Apply<'_> {
    /// The cause that replaces the success of an index with the `flaws` of all its ranks and these last `metrics`.
    pub(super) fn divergence_cause<'f>(
        &self,
        at: IndexRef,
        flaws: impl Iterator<Item = &'f Flaw>,
        metrics: &LastMetrics,
    ) -> Option<Cause> {
        let job = self.state.jobs.get(&at.job)?;
        let is_judged = self.state.rules().results_are_checked() && job.common(at.task).process.is_strict;
        if !is_judged || !job.is_judged_by_loss(at.task) {
            return None;
        }
        let found = diverged_loss(flaws, metrics)?;
        let cause = Cause::Contract(BadOutput::Flawed(Box::new(Flaw::NotFinite(found))));
        job.spec.reaches_publication(at.task).then_some(cause)
    }
}

/// The loss, if it is not finite at the end. Only rank 0 has `metrics`, which also cover earlier attempts.
fn diverged_loss<'f>(flaws: impl Iterator<Item = &'f Flaw>, metrics: &LastMetrics) -> Option<Divergence> {
    let lasting = flaws.filter_map(|flaw| match flaw {
        Flaw::NotFinite(found) if found.course != Course::Recovered => Some(found),
        _ => None,
    });
    let lasting: Vec<&Divergence> = lasting.collect();
    let names = metrics.keys().chain(lasting.iter().map(|found| &found.metric));
    main_losses(names.map(String::as_str)).into_iter().find_map(|name| {
        if let Some(found) = lasting.iter().find(|found| found.metric == name) {
            return Some((*found).clone());
        }
        let last: f64 = metrics.get(name)?.parse().ok()?;
        let found = Divergence { metric: name.to_owned(), step: None, rank: 0, course: Course::Lasting };
        (!last.is_finite()).then_some(found)
    })
}

impl Job {
    fn is_judged_by_loss(&self, no: TaskNo) -> bool {
        let common = self.common(no);
        common.process.guard.is_none() && self.search(no).is_none() && !common.allows_divergence
    }

    /// The loss of an index that has succeeded, if it has ended as NaN or infinite. The row of a job has the flaws of
    /// only a few indices, so those of the `last` attempt count, unless the result is a reused one.
    #[must_use]
    pub fn final_divergence(&self, no: TaskNo, i: u32, last: Option<&History>) -> Option<Divergence> {
        let mut metrics = self.index_metrics(no, i);
        if metrics.is_empty() && self.spec.task(no)?.array().is_some() {
            // Its metrics are not kept. It may have had a finite training loss, so no other loss counts.
            metrics.insert("loss".to_owned(), String::new());
        }
        let found = if let Some(attempt) = last.filter(|attempt| attempt.cause == Cause::Exit(0)) {
            diverged_loss(attempt.remnants.iter().filter_map(Remnant::flaw), &metrics)
        } else {
            let own = self.flaws.iter().filter(|one| one.task == no && one.index == Some(i));
            diverged_loss(own.map(|one| &one.flaw), &metrics)
        };
        found.filter(|_| self.is_judged_by_loss(no))
    }

    /// Whether an index that fails with this cause leaves its sweep a success.
    pub(crate) fn tolerates(&self, no: TaskNo, cause: &Cause) -> bool {
        cause.is_final_divergence() && self.spec.tasks[no.0 as usize].array().is_some()
    }

    /// The positions of the failed indices of a task, each with its cause.
    fn failures(&self, no: TaskNo) -> impl Iterator<Item = (u32, Option<&Cause>)> {
        let indices = &self.task(no).indices;
        let failed = indices.ranges(IndexState::Failed).into_iter().flat_map(|(first, last)| first..=last);
        failed.map(move |i| (i, indices.memory(i).and_then(|memory| memory.cause.as_ref())))
    }

    /// Whether a sweep has results, and lacks only those of diverged indices.
    pub(crate) fn has_only_diverged(&self, no: TaskNo) -> bool {
        let indices = &self.task(no).indices;
        let succeeded = indices.count(IndexState::Succeeded);
        let failed = indices.count(IndexState::Failed);
        succeeded > 0
            && failed > 0
            && succeeded + failed == indices.len()
            && self.failures(no).all(|(_, cause)| cause.is_some_and(Cause::is_final_divergence))
    }

    /// Fails the waiting indices whose own share of an input is the result of a diverged index, with its cause. So
    /// the rest of a sweep passes through further arrays. Returns whether there were any.
    pub(super) fn fail_readers_of_diverged(&mut self, no: TaskNo) -> bool {
        let task = &self.spec.tasks[no.0 as usize];
        let mut readers: Vec<(u32, Cause)> = Vec::new();
        for input in task.inputs().iter().filter(|input| input.is_own) {
            let producer = self.spec.tasks[input.task.0 as usize].array();
            let reader = |(i, cause): (u32, Option<&Cause>)| {
                let position = task.array()?.position(producer?.index(i)?)?;
                let cause = cause.filter(|cause| cause.is_final_divergence())?;
                self.task(no).indices.state(position).is_some_and(waits).then(|| (position, cause.clone()))
            };
            readers.extend(self.failures(input.task).filter_map(reader));
        }
        let has_any = !readers.is_empty();
        for (position, cause) in readers {
            self.set_index(no, position, IndexState::Failed);
            self.remember(no, position).cause = Some(cause);
        }
        has_any
    }
}

/// The result of a task that has this one as an array. Some values make a training diverge, so such indices only
/// fail a sweep if it has no other result.
pub(super) fn outcome(job: &mut Job, no: TaskNo, usual: TaskOutcome) -> TaskOutcome {
    if usual != TaskOutcome::Failed {
        return usual;
    }
    if job.has_only_diverged(no) {
        return TaskOutcome::Succeeded;
    }
    if let Some(cause) = super::rerun::first_cause(job.task(no)).filter(|cause| job.tolerates(no, cause)) {
        job.facts_mut().first_failure.get_or_insert(cause);
    }
    usual
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::{TestState, at};
    use muster_job_file::{Format, load};
    use muster_model::command::{Command, Report, ReportKind};
    use muster_model::ids::{JobId, Token};
    use muster_model::jobs::attempt::Outcome;
    use muster_model::jobs::job_spec::JobSpec;
    use muster_model::jobs::spec_bytes::SpecBytes;

    fn spec_of(file: &str) -> JobSpec {
        load(file.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).expect("a job").1.spec
    }

    #[test]
    fn nan_counts_for_the_input_of_a_service() {
        for (reader, expected) in [("", false), (", service: {}", true)] {
            let spec = spec_of(&format!(
                "tasks:
  a: {{run: x, outputs: {{m: {{path: m}}}}}}
  b: {{run: x, inputs: {{m: a.m}}, outputs: {{m: {{path: m}}}}}}
  c: {{run: x, inputs: {{m: b.m}}{reader}}}"
            ));
            assert_eq!(spec.reaches_publication(TaskNo(0)), expected, "{reader}");
        }
    }

    #[test]
    fn reader_of_a_sweep_learns_which_index_has_diverged() {
        let mut spec = spec_of(
            "tasks:
  a: {run: x, array: 0-1, outputs: {m: {path: m}}}
  b: {run: x, inputs: {m: a.m}, outputs: {m: {path: m, publish: m}}}",
        );
        spec.set_artifacts(&muster_job_file::render_artifacts(&spec, "default").expect("valid names"));
        let mut test = TestState::with_worker(0);
        let request = test.request();
        let spec = SpecBytes::encode(&spec);
        test.apply(Command::Submit { request, spec, parts: 0, forecast_micro_usd: None });
        for (index, loss) in [(0, "1"), (1, "NaN")] {
            let at = at(1, 0, index);
            let token = Token(test.place(at, &[]).expect("placed"));
            let remnants = vec![Remnant::LastMetrics([("loss".to_owned(), loss.to_owned())].into())];
            let kind =
                ReportKind::Ended { outcome: Outcome::Exit(0), artifacts: Vec::new(), ran_ms: 5, remnants };
            test.report(1, Report { token, rank: 0, at, kind });
        }
        let text = test.state.job(JobId(1)).expect("a job").success_text();
        assert!(
            text.ends_with("is missing for index 1 of task a, whose loss ended as NaN or infinite"),
            "{text}"
        );
    }

    #[test]
    fn nan_counts_only_if_it_is_the_last_value_of_the_loss() {
        let of_rank = |metric: &str, course| {
            Some(Flaw::NotFinite(Divergence { metric: metric.into(), step: Some(3), rank: 1, course }))
        };
        for (last, flaw, expected) in [
            ("loss=NaN", None, Some("loss")),
            ("train/loss=inf acc=0.1", None, Some("train/loss")),
            ("val_loss=NaN", None, Some("val_loss")),
            ("loss=0.5 val_loss=NaN grad_norm=NaN loss_scale=NaN", None, None),
            ("loss=0.5", of_rank("loss", Course::Recovered), None),
            ("loss=0.5", of_rank("loss", Course::Lasting), Some("loss")),
            ("", of_rank("loss", Course::NeverFinite), Some("loss")),
            ("loss=0.5", of_rank("aux_loss", Course::Lasting), None),
        ] {
            let pairs = last.split(' ').filter_map(|pair| pair.split_once('='));
            let metrics: LastMetrics = pairs.map(|(name, value)| (name.into(), value.into())).collect();
            let found = diverged_loss(flaw.iter(), &metrics).map(|found| found.metric);
            assert_eq!(found.as_deref(), expected, "{last} {flaw:?}");
        }
    }
}
