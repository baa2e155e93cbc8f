//! Follows the validation metric of a rank, and finds the value that belongs to each of its saves. No I/O.
//!
//! Programs validate before or after they save, and a commit can come much later than its save. So the steps
//! decide. If saves count in another unit, such as epochs, the nearest line of the metrics does.

use muster_documents::TaskMetricDoc;
use muster_documents::metric_order::{is_validation, judging_metrics, ranked_metrics};
use muster_model::search::curve::Real;
use muster_model::search::table::Search;
use muster_model::training::best::{Goal, SaveScores, Score};
use muster_model::training::grade::StepSource;
use std::collections::{BTreeMap, VecDeque};

/// Maximum number of values that wait for their save.
const VALUES_MAX: usize = 256;
/// Number of saves in a report. Older ones have left the line, unless `keep` is large.
const SAVES_MAX: usize = 8;
/// Maximum number of names whose kind is remembered.
const NAMES_MAX: usize = 1_024;
/// Steps that differ by more than this factor count in different units.
const UNIT_FACTOR: u64 = 4;
/// A value follows its save directly if at most so many other lines are between them.
const NEAR_LINES: u64 = 2;

#[derive(Debug, Clone, Copy)]
struct Value {
    /// It is the `serial`-th one of the attempt.
    serial: u64,
    step: Option<u64>,
    number: f64,
    /// As [`Validations::lines`].
    line: u64,
}

#[derive(Debug, Clone, Copy)]
struct Save {
    step: u64,
    is_counted: bool,
    /// The number of values and of other lines before its commit.
    values: u64,
    line: u64,
    /// Values up to this step, and before this serial, belong to earlier saves.
    previous_step: Option<u64>,
    first_serial: u64,
}

#[derive(Debug, Default)]
pub struct Validations {
    rank: u32,
    search: Option<Search>,
    resumed: Option<u64>,
    /// Whether each name is that of a validation.
    kinds: BTreeMap<String, bool>,
    metric: Option<String>,
    /// A save has a value of the metric, so no other one takes its place.
    is_fixed: bool,
    values: VecDeque<Value>,
    count: u64,
    /// Number of lines without a validation, which measures the work between a value and a save.
    lines: u64,
    line_validates: bool,
    saves: VecDeque<Save>,
}

impl Validations {
    pub fn new(rank: u32, search: Option<Search>, resumed: Option<u64>) -> Self {
        Self { rank, search, resumed, ..Self::default() }
    }

    fn searched(&self) -> Vec<&str> {
        self.search.iter().map(|search| search.metric.as_str()).collect()
    }

    pub fn add(&mut self, name: &str, step: Option<f64>, number: f64) {
        let known = self.kinds.get(name).copied();
        let validates = known.unwrap_or_else(|| is_validation(name, &self.searched()));
        if known.is_none() && self.kinds.len() < NAMES_MAX {
            self.kinds.insert(name.to_owned(), validates);
            if validates && self.is_preferred(name) {
                self.metric = Some(name.to_owned());
                self.values.clear();
            }
        }
        self.line_validates |= validates;
        if self.metric.as_deref() != Some(name) {
            return;
        }
        if self.values.len() == VALUES_MAX {
            self.values.pop_front();
        }
        let step = step.filter(|step| *step >= 0.0).map(|step| step.ceil() as u64);
        self.values.push_back(Value { serial: self.count, step, number, line: self.lines });
        self.count += 1;
    }

    fn is_preferred(&self, name: &str) -> bool {
        let searched = self.searched();
        let ranked = ranked_metrics(self.metric.as_deref().into_iter().chain([name]), &searched);
        !self.is_fixed && judging_metrics(ranked, &searched)[0] == name
    }

    pub fn end_line(&mut self) {
        self.lines += u64::from(!std::mem::take(&mut self.line_validates));
    }

    /// Continues the metric under another name.
    pub fn rename(&mut self, old: &str, new: &str) {
        if self.metric.as_deref() == Some(old) {
            self.metric = Some(new.to_owned());
        }
    }

    /// Notes a save, after all lines that the task has written until now. A revision is no new one.
    pub fn add_save(&mut self, step: u64, source: StepSource) {
        let last = self.saves.back().copied();
        if last.is_some_and(|last| last.step == step) {
            return;
        }
        let taken = last.and_then(|last| self.value_of(&last)).map(|(value, _)| value.serial + 1);
        self.is_fixed |= taken.is_some();
        if self.saves.len() == SAVES_MAX {
            self.saves.pop_front();
        }
        self.saves.push_back(Save {
            step,
            is_counted: source == StepSource::Counter,
            values: self.count,
            line: self.lines,
            previous_step: last.map(|last| last.step).or(self.resumed),
            first_serial: last.map_or(0, |last| last.values).max(taken.unwrap_or(0)),
        });
    }

    /// The value of a save, and whether it is final.
    fn value_of(&self, save: &Save) -> Option<(Value, bool)> {
        let before = self.values.iter().rfind(|it| it.serial < save.values).copied();
        let after = self.values.iter().find(|it| it.serial >= save.values).copied();
        let is_within = |it: &&Value| it.step > save.previous_step && it.step <= Some(save.step);
        let by_step = self.values.iter().rfind(is_within).copied();
        let is_exact = by_step.is_some_and(|it| it.step == Some(save.step));
        let is_near = |a: u64, b: u64| a <= b.saturating_add(1).saturating_mul(UNIT_FACTOR);
        // Event files are flushed late, and Lightning logs one step before that of its save.
        let has_caught_up = by_step.is_some_and(|it| it.step >= save.step.checked_sub(1));
        let reached =
            before.or(after)?.step.filter(|reached| !save.is_counted && is_near(*reached, save.step));
        if reached.is_some_and(|reached| has_caught_up || is_near(save.step, reached)) {
            return by_step.map(|value| (value, is_exact));
        }
        let before = before.filter(|it| it.serial >= save.first_serial);
        let lines_before = before.map_or(NEAR_LINES + 1, |it| save.line - it.line);
        // A value after the next save is not that of this one.
        let next = self.saves.iter().find(|next| next.step > save.step);
        let after = after.filter(|it| next.is_none_or(|next| it.serial < next.values));
        // Steps far behind that of the save may still catch up.
        let is_final = reached.is_none();
        match after.filter(|it| it.line - save.line < lines_before.min(NEAR_LINES + 1)) {
            Some(after) => Some((after, is_final)),
            None => before.map(|value| (value, is_final && lines_before == 0)),
        }
    }

    /// The values of the last saves. `None` without any.
    pub fn scores(&self) -> Option<SaveScores> {
        let metric = self.metric.as_deref()?;
        let score = |value: &Value, is_final| Score { value: Real::of(value.number), is_final };
        let scores: Vec<(u64, Score)> = if self.saves.is_empty() {
            let last = self.values.iter().skip(self.values.len().saturating_sub(SAVES_MAX));
            last.filter_map(|value| Some((value.step?, score(value, true)))).collect()
        } else {
            let of_save = |save: &Save| {
                self.value_of(save).map(|(value, is_final)| (save.step, score(&value, is_final)))
            };
            self.saves.iter().filter_map(of_save).collect()
        };
        if scores.is_empty() {
            return None;
        }
        let searched = self.search.as_ref().filter(|search| search.metric == metric);
        let is_max = searched.map_or_else(|| !TaskMetricDoc::is_lower_better(metric), |search| search.is_max);
        let goal = Goal { metric: without_folders(metric).to_owned(), is_max, rank: self.rank };
        Some(SaveScores { goal, scores, has_metric_steps: self.saves.is_empty() })
    }
}

/// The name without the folders of event files, because a resumed Lightning logs to another one.
fn without_folders(name: &str) -> &str {
    let mut ends = name.rmatch_indices('/').map(|(at, _)| &name[at + 1..]);
    ends.find(|end| is_validation(end, &[])).unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `S10` is a save of step 10, `C1` a counted one, `t` a line of the training, `3@10` a value with a step, and
    /// `3` one without. The result has `?` behind a value that is not final.
    fn scores(events: &str, resumed: Option<u64>) -> String {
        let mut all = Validations::new(0, None, resumed);
        for event in events.split(' ') {
            match (event.split_at(1), event.split_once('@')) {
                (("S", step), _) => all.add_save(step.parse().unwrap(), StepSource::Program),
                (("C", step), _) => all.add_save(step.parse().unwrap(), StepSource::Counter),
                (("t", _), _) => all.add("loss", None, 1.0),
                (_, Some((value, step))) => all.add("val_loss", step.parse().ok(), value.parse().unwrap()),
                (_, None) => all.add("val_loss", None, event.parse().unwrap()),
            }
            if !event.starts_with(['S', 'C']) {
                all.end_line();
            }
        }
        let word = |(step, score): &(u64, Score)| {
            format!("{step}={}{}", score.value.get(), if score.is_final { "" } else { "?" })
        };
        all.scores().unwrap_or_default().scores.iter().map(word).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn validation_belongs_to_the_save_of_its_step_or_else_to_the_nearest_one() {
        for (case, events, expected) in [
            ("before the save", "5@10 S10 3@20 S20", "10=5 20=3"),
            ("after the save", "S10 5@10 S20 3@20 S30", "10=5 20=3"),
            ("late commits", "5@10 3@20 S10 4@30 S20", "10=5 20=3"),
            ("late event files", "9@0 S100 S200 5@99 3@199", "100=5? 200=3?"),
            ("another interval", "S100 S200 5@250 S300 S400", "300=5?"),
            ("an open value is replaced", "5@50 S100 NaN@100", "100=NaN"),
            ("epochs, before", "t 5@500 S1 t 3@1000 S2", "1=5 2=3"),
            ("epochs, after", "t S1 5@500 t S2 3@1000 t S3", "1=5 2=3"),
            ("tokens", "t 5@10 S80000 t 3@20 S160000", "80000=5? 160000=3?"),
            ("counted saves", "5@1 C0 3@2 C1", "0=5 1=3"),
            ("no steps, after", "S1 5 S2 3 S3", "1=5 2=3"),
            ("no steps, each second save", "t t t S1 t t t 5 S2 t t t S3", "2=5"),
            ("no steps, first and after", "9 t S1 5 t S2 3", "1=5 2=3"),
            ("a rank without saves", "5@10 3@20 4", "10=5 20=3"),
            ("no validation", "t S1 t", ""),
        ] {
            assert_eq!(scores(events, None), expected, "{case}");
        }
        assert_eq!(scores("5@500 S600", Some(500)), "", "the value is that of the resumed checkpoint");
    }

    #[test]
    fn validation_metric_is_that_of_the_search_or_else_the_loss_and_then_stays() {
        let goal = |search, names: &str| {
            let mut all = Validations::new(2, search, None);
            for (step, line) in (1_u32..).zip(names.split(", ")) {
                line.split(' ').for_each(|name| all.add(name, Some(step.into()), 1.0));
                all.add_save(step.into(), StepSource::Program);
            }
            all.scores().map(|it| (it.goal.metric, it.goal.is_max))
        };
        let expected = |name: &str, is_max| Some((name.to_owned(), is_max));
        assert_eq!(goal(None, "loss val_acc val_loss val_f1"), expected("val_loss", false));
        assert_eq!(goal(None, "val_acc, val_acc, final_val_loss"), expected("val_acc", true));
        assert_eq!(goal(None, "logs/version_1/val/loss"), expected("val/loss", false));
        assert_eq!(goal(None, "loss eval_runtime"), None);
        let search = Search { metric: "energy".to_owned(), ..Search::default() };
        assert_eq!(goal(Some(search), "val_loss energy"), expected("energy", false));
    }
}
