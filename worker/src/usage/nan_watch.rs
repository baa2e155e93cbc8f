//! Reads the metrics of an attempt for values that are not finite, and tells its stderr. It has a reader of
//! its own, because a save cannot wait for the next sample.

use super::METRICS_FILE;
use super::metrics::MetricsFile;
use super::onsets::Onsets;
use super::validations::Validations;
use muster_checkpoints::Whose;
use muster_documents::in_first_version;
use muster_host::attempt_processes::AttemptProcesses;
use muster_host::running_stderr;
use muster_model::artifacts::late::{LAST_METRICS_MAX, LastMetrics, UNUSABLE};
use muster_model::jobs::flaw::Flaw;
use muster_model::search::{table::Search, trial::Scores};
use muster_model::training::bearing::MetricSteps;
use muster_model::training::best::SaveScores;
use muster_model::training::grade::StepSource;
use muster_model::training::guard::{Course, Divergence};
use muster_model::training::protection::Mark;
use parking_lot::Mutex;

/// Maximum number of lines for a running task. A metric may overflow and recover again and again.
const LINES_MAX: usize = 8;
/// From this age on, rank 0 is told that the metric of its guard has no value, ms.
const UNREPORTED_AFTER_MS: u64 = 600_000;

/// The watch of one rank. All methods block but those with a result of the last read.
#[derive(Debug)]
pub struct NanWatch {
    rank: u32,
    is_resumed: bool,
    root: std::path::PathBuf,
    processes: AttemptProcesses,
    file: Mutex<MetricsFile>,
    found: Mutex<Option<Divergence>>,
    steps: Mutex<Option<MetricSteps>>,
    save_scores: Mutex<Option<SaveScores>>,
    /// The lines for the running task, and whether each has reached its stderr.
    tried: Mutex<Vec<(String, bool)>>,
}

impl NanWatch {
    #[must_use]
    pub fn new(whose: &Whose, guarded: Option<String>) -> Self {
        let mut file = MetricsFile::new(whose.root.join(METRICS_FILE));
        file.known.extend(guarded.clone());
        file.onsets = Some(Onsets::new(guarded));
        Self {
            rank: whose.rank,
            is_resumed: whose.resumed.is_some(),
            root: whose.root.clone(),
            processes: whose.processes.clone(),
            file: Mutex::new(file),
            found: Mutex::default(),
            steps: Mutex::default(),
            save_scores: Mutex::default(),
            tried: Mutex::default(),
        }
    }

    /// Also follows the metric of this search.
    #[must_use]
    pub fn with_search(mut self, search: Option<Search>) -> Self {
        let scores = Scores { rank: self.rank, ..Scores::default() };
        self.file.get_mut().known.extend(search.iter().map(|search| search.metric.clone()));
        self.file.get_mut().trial = search.map(|search| (search, scores));
        self
    }

    /// Also follows the validation metric. `resumed`: the step of the attempt's checkpoint.
    #[must_use]
    pub fn with_validations(mut self, resumed: Option<u64>) -> Self {
        let file = self.file.get_mut();
        let search = file.trial.as_ref().map(|(search, _)| search.clone());
        file.validations = Some(Validations::new(self.rank, search, resumed));
        self
    }

    /// Notes a save after its mark, and returns the values of the last saves.
    pub fn score_save(&self, step: u64, source: StepSource) -> Option<SaveScores> {
        let mut file = self.file.lock();
        let validations = file.validations.as_mut()?;
        validations.add_save(step, source);
        let scores = validations.scores();
        self.save_scores.lock().clone_from(&scores);
        scores
    }

    /// The values of the last saves at the last read.
    #[must_use]
    pub fn save_scores(&self) -> Option<SaveScores> {
        self.save_scores.lock().clone()
    }

    /// What a trial has reported until now.
    pub fn scores(&self) -> Option<Scores> {
        self.file.lock().trial.as_ref()?;
        self.read(false, |_| ());
        let file = self.file.lock();
        let (search, mut scores) = file.trial.clone()?;
        for name in file.unusable().keys() {
            scores.metrics.remove(name);
        }
        if file.folders.withdrawn().any(|(tag, _)| tag == search.metric) {
            scores.curve.withdraw();
        } else if file.unusable().contains_key(&search.metric) {
            scores.curve.forget_value();
        }
        Some(scores)
    }

    /// The result of the last read.
    #[must_use]
    pub fn found(&self) -> Option<Divergence> {
        self.found.lock().clone()
    }

    /// The steps of the metrics at the last read.
    #[must_use]
    pub fn steps(&self) -> Option<MetricSteps> {
        *self.steps.lock()
    }

    /// The times of the steps of a task that has ended after `ran_ms`. It follows [`NanWatch::finish`].
    #[must_use]
    pub fn last_pace(&self, ran_ms: u64) -> Option<muster_model::training::pace::Pace> {
        crate::training::vitals::last_pace(&self.root, ran_ms)
    }

    /// The mark of a save, from all lines that the task has written until now.
    #[must_use]
    pub fn mark(&self, step: u64) -> Mark {
        self.read(false, |onsets| onsets.mark(step))
    }

    /// The same, but the next save gets the mark that it would have got without this one.
    #[must_use]
    pub fn preview_mark(&self, step: u64) -> Mark {
        self.read(false, |onsets| onsets.clone().mark(step))
    }

    /// Reads the new lines of a running task.
    pub fn look(&self, age_ms: u64) {
        let mut tried = self.tried.lock();
        for line in self.lines(&self.flaws(false), age_ms) {
            if tried.len() < LINES_MAX && tried.iter().all(|(old, _)| *old != line) {
                let is_written = running_stderr::write(&self.processes, &line).is_ok();
                tried.push((line, is_written));
            }
        }
    }

    /// The flaws of an ended task, and the lines that its stderr still lacks.
    #[must_use]
    pub fn finish(&self) -> (Vec<Flaw>, Vec<String>) {
        let tried = self.tried.lock();
        let mut flaws = self.flaws(true);
        // A short attempt that resumes from the last save has no step left to report. Its silence says nothing
        // about the earlier ones. A gang has the warning only if rank 0 has it.
        let is_silent = tried.is_empty() && self.file.lock().last_values.is_empty();
        if self.is_resumed && self.rank == 0 && is_silent {
            flaws.retain(|flaw| !matches!(flaw, Flaw::Unguarded { .. }));
        }
        // Another metric can have diverged earlier, but the loss decides on the result.
        if let Some(loss) = self.diverged_loss().map(Flaw::NotFinite).filter(|loss| !flaws.contains(loss)) {
            flaws.insert(0, loss);
        }
        let mut lines = self.lines(&flaws, 0);
        lines.retain(|line| !tried.iter().any(|(old, is_written)| *is_written && old == line));
        (flaws, lines)
    }

    /// The loss, if the task has no guard and the last value is not finite. Some writers of JSON make that a null.
    fn diverged_loss(&self) -> Option<Divergence> {
        let file = self.file.lock();
        let onsets = file.onsets.as_ref().filter(|onsets| onsets.guarded().is_none())?;
        onsets.diverged_loss(self.rank).or_else(|| {
            let (metric, course) = file.null_loss()?;
            Some(Divergence { metric: metric.to_owned(), step: None, rank: self.rank, course })
        })
    }

    /// The metrics at the last read, on which later tasks can decide. Only rank 0 has any.
    #[must_use]
    pub fn last_metrics(&self) -> Option<LastMetrics> {
        let text =
            |value: Option<f64>| format!("{:?}", value.unwrap_or(f64::NAN)).trim_end_matches(".0").to_owned();
        let file = self.file.lock();
        let mut all: LastMetrics =
            file.last_values.iter().map(|(name, it)| (name.clone(), text(*it))).collect();
        // These also replace the values of earlier attempts.
        let unusable = file.unusable().into_iter().map(|(name, why)| (name, format!("{UNUSABLE}{why}")));
        let full =
            file.last_values.iter().filter_map(|(tag, it)| Some((file.folders.full_name(tag)?, text(*it))));
        for (name, value) in unusable.chain(full) {
            if all.len() < 2 * LAST_METRICS_MAX || all.contains_key(&name) {
                all.insert(name, value);
            }
        }
        if !file.folders.is_empty() {
            // A job file names the folder of the first attempt, whose value would otherwise stay.
            for (name, value) in all.clone() {
                if all.len() < 2 * LAST_METRICS_MAX {
                    all.entry(in_first_version(&name)).or_insert(value);
                }
            }
        }
        (self.rank == 0 && !all.is_empty()).then_some(all)
    }

    fn read<T>(&self, is_last: bool, then: impl FnOnce(&mut Onsets) -> T) -> T {
        let mut file = self.file.lock();
        super::copying::copy(&self.root, is_last);
        file.read(is_last);
        *self.steps.lock() = file.trail.steps();
        *self.save_scores.lock() = file.validations.as_ref().and_then(Validations::scores);
        let onsets = file.onsets.get_or_insert_with(Onsets::default);
        let found = onsets.gravest(self.rank);
        *self.found.lock() = found;
        then(onsets)
    }

    fn flaws(&self, is_last: bool) -> Vec<Flaw> {
        let (guarded, unreported) =
            self.read(is_last, |onsets| (onsets.guarded().map(str::to_owned), onsets.unreported()));
        let file = self.file.lock();
        let unusable = file.unusable();
        // While the task runs, its next line can still replace a stale value.
        let is_final = |name: &String| is_last || file.folders.withdrawn().any(|(tag, _)| tag == *name);
        let doubt = |name: Option<String>| {
            name.filter(is_final).and_then(|it| Some((unusable.get(&it)?.clone(), it)))
        };
        let blind = doubt(guarded).map(|(why, metric)| Flaw::BlindGuard { metric, why });
        let goal = file.trial.as_ref().map(|(search, _)| search.metric.clone());
        let unscored = doubt(goal).map(|(why, metric)| Flaw::Unscored { metric, why });
        let unguarded = blind.or(unreported.map(|metric| Flaw::Unguarded { metric }));
        let unread = file.unread().filter(|_| is_last).map(|lines| Flaw::Unread { lines });
        self.found().map(Flaw::NotFinite).into_iter().chain(unguarded).chain(unscored).chain(unread).collect()
    }

    fn lines(&self, flaws: &[Flaw], age_ms: u64) -> Vec<String> {
        let line = |flaw: &Flaw| match flaw {
            Flaw::NotFinite(found) if found.course == Course::Guarded => {
                Some(format!("[muster] {flaw}; `guard` ends the attempt"))
            }
            Flaw::Unguarded { .. } if self.rank > 0 || age_ms < UNREPORTED_AFTER_MS => None,
            // `run` and `wait` print it.
            Flaw::Unread { .. } => None,
            _ => Some(format!("[muster] {flaw}")),
        };
        flaws.iter().filter_map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::ids::{IndexRef, JobId, TaskNo, Token};
    use muster_model::jobs::job_spec::CheckpointSpec;

    /// The flaws of an attempt that has written these metrics.
    fn flaws_of(metrics: &str, resumed: Option<u64>, guarded: Option<&str>) -> Vec<Flaw> {
        let top = tempfile::tempdir().unwrap();
        std::fs::write(top.path().join(METRICS_FILE), metrics).unwrap();
        let whose = Whose {
            at: IndexRef::new(JobId(42), TaskNo(1), 0),
            attempt: 2,
            token: Token(17),
            rank: 0,
            spec: CheckpointSpec::default(),
            resumed,
            highest_kept: None,
            root: top.path().to_owned(),
            dir: top.path().join("ckpt"),
            processes: AttemptProcesses::default(),
            outlasts_deadline: false,
            packing: muster_model::artifacts::pack::Packing::Packs,
            results: None,
        };
        NanWatch::new(&whose, guarded.map(str::to_owned)).finish().0
    }

    #[test]
    fn guard_does_not_warn_of_a_resumed_attempt_without_steps() {
        let misspelled = "{\"step\": 6, \"los\": 1.5}\n";
        for (resumed, metrics, warns) in [(Some(5), "", false), (Some(5), misspelled, true), (None, "", true)]
        {
            let flaws = flaws_of(metrics, resumed, Some("loss"));
            let has_warning = flaws.iter().any(|flaw| matches!(flaw, Flaw::Unguarded { .. }));
            assert_eq!(has_warning, warns, "{resumed:?} {metrics:?}");
        }
    }

    #[test]
    fn guard_cannot_judge_a_loss_that_is_always_null() {
        let flaws = flaws_of("{\"loss\": null}\n", None, Some("loss"));
        assert!(matches!(flaws[..], [Flaw::BlindGuard { .. }]), "{flaws:?}");
    }

    #[test]
    fn null_at_the_end_of_the_loss_is_nan_except_in_the_row_of_an_evaluation() {
        let (number, null) = (r#"{"loss": 1, "lr": 1}"#, r#"{"loss": null, "lr": 1}"#);
        let (evaluation, side) = (r#"{"loss": null, "val_loss": 1}"#, r#"{"loss": 1, "lr": null}"#);
        for (lines, has_diverged) in [
            ([number, number, null], true),
            ([number, null, evaluation], true),
            ([number, null, number], false),
            ([number, number, evaluation], false),
            ([number, number, side], false),
            ([null, null, null], true),
            ([null, null, evaluation], true),
            ([null, null, number], false),
            ([evaluation; 3], false),
            ([r#"{"loss": 1, "train_loss": null, "val_loss": null}"#; 3], false),
        ] {
            let flaws = flaws_of(&(lines.join("\n") + "\n"), None, None);
            assert_eq!(
                flaws.iter().any(|flaw| matches!(flaw, Flaw::NotFinite(_))),
                has_diverged,
                "{lines:?}"
            );
        }
    }
}
