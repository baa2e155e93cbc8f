//! The summary of a search.

use super::index::matrix;
use muster_documents::{SearchDoc, TrialDoc};
use muster_model::ids::TaskNo;
use muster_model::jobs::job::IndexState;
use muster_model::search::trial::Trial;
use muster_state::Job;
use serde_json::Number;

pub(super) fn summary(job: &Job, no: TaskNo) -> Option<SearchDoc> {
    let search = job.search(no)?;
    let best = job.winner(no).and_then(|index| {
        let value = Number::from_f64(job.trial(no, index)?.curve.value()?)?;
        Some(TrialDoc { index, values: matrix(&job.spec, no, index), value })
    });
    let saved = |ms: fn(&Trial) -> u64| {
        let times =
            |state: IndexState| job.trials(no).filter(move |it| it.1 == state).map(move |it| ms(it.2));
        let count = job.task(no).indices.count(IndexState::Succeeded);
        let whole = times(IndexState::Succeeded).sum::<u64>().checked_div(count.into())?;
        let saved =
            times(IndexState::Pruned).map(|ran| whole.saturating_sub(ran)).reduce(u64::saturating_add)?;
        Number::from_f64((saved as f64 / 3_600.0).round() / 1_000.0)
    };
    let (saved_hours, saved_gpu_hours) = (saved(|trial| trial.ran_ms), saved(|trial| trial.gpu_ms));
    Some(SearchDoc {
        metric: search.metric.clone(),
        goal: search.goal().to_owned(),
        best,
        saved_hours,
        saved_gpu_hours,
    })
}

/// The note on a finished search whose winner has ended worse than a pruned trial was.
pub(super) fn overtaken_note(job: &Job, no: TaskNo) -> Option<String> {
    let search = job.search(no).filter(|_| job.task(no).indices.is_over())?;
    let won = job.trial(no, job.winner(no)?)?.curve.value()?;
    let pruned = job.trials(no).filter(|it| it.1 == IndexState::Pruned);
    let values = pruned.filter_map(|(index, _, trial)| Some((index, trial.curve.value()?)));
    let (index, value) = values.min_by(|a, b| search.loss(a.1).total_cmp(&search.loss(b.1)))?;
    let name = &job.spec.task(no)?.name;
    (search.loss(value) < search.loss(won)).then(|| {
        format!(
            "the pruned trial {index} had a better {} than the winner at its end: {value} against {won}; \
             `muster rerun '{}.{name}[{index}]' --failed` continues it",
            search.metric, job.id
        )
    })
}
