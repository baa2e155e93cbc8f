//! Which metrics of a task matter most. Progress lines and curves show how a training goes, so its loss leads.
//! The choice of the best run has its own order, because the lowest training loss is often that of an overfitted model.

use crate::TaskMetricDoc;

/// How much a metric tells about a run, the most first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum MetricRole {
    /// With its place among the metrics of `search` and `guard`.
    Watched(usize),
    /// `loss`, or `train/loss` and the like.
    TrainingLoss,
    OtherLoss,
    KnownDirection,
    Unknown,
    /// It counts, and says nothing about the quality.
    Counter,
}

const COUNTERS: [&str; 7] = ["step", "steps", "global_step", "epoch", "iter", "iteration", "time"];
/// The words that may stand beside `loss` in the name of the main one.
const TRAINING_WORDS: [&str; 5] = ["loss", "train", "training", "total", "step"];

fn role(name: &str, watched: &[&str]) -> MetricRole {
    if let Some(place) = watched.iter().position(|it| *it == name) {
        return MetricRole::Watched(place);
    }
    let lower = name.to_lowercase();
    let words: Vec<&str> = lower.split(|c: char| !c.is_alphanumeric()).collect();
    // The scaler of mixed precision reports `loss_scale`.
    if words.contains(&"scale") || words.contains(&"weight") {
        return MetricRole::Unknown;
    }
    if words.contains(&"loss") && words.iter().all(|word| TRAINING_WORDS.contains(word)) {
        MetricRole::TrainingLoss
    } else if words.iter().any(|word| word.ends_with("loss")) {
        MetricRole::OtherLoss
    } else if !TaskMetricDoc::is_direction_guessed(name) {
        MetricRole::KnownDirection
    } else if COUNTERS.contains(&lower.rsplit('/').next().unwrap_or_default()) {
        MetricRole::Counter
    } else {
        MetricRole::Unknown
    }
}

/// The names, the most telling first: those of `watched` (the metrics of `search` and `guard`), the loss, names
/// with a known direction, and the rest. Among equals, the shorter name is first.
#[must_use]
pub fn ranked_metrics<'a>(names: impl IntoIterator<Item = &'a str>, watched: &[&str]) -> Vec<&'a str> {
    let mut names: Vec<&str> = names.into_iter().collect();
    names.sort_by_cached_key(|name| (role(name, watched), name.len(), *name));
    names
}

/// The names that are "the loss" of a run: its training losses, or else its first other one.
#[must_use]
pub fn main_losses<'a>(names: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    let mut ranked = ranked_metrics(names, &[]);
    if ranked.first().is_some_and(|first| role(first, &[]) == MetricRole::OtherLoss) {
        ranked.truncate(1);
    } else {
        ranked.retain(|name| role(name, &[]) == MetricRole::TrainingLoss);
    }
    ranked
}

/// How well a metric tells which run is the best one, the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum JudgingRole {
    Searched,
    ValidationLoss,
    ValidationScore,
    /// Its name does not show its direction.
    OtherValidation,
    Other,
}

const VALIDATION_WORDS: [&str; 6] = ["val", "valid", "validation", "eval", "evaluation", "dev"];
/// A name with one of these words is about the effort or the setup of a validation, as `eval_runtime` is.
const EFFORT_WORDS: &str = "runtime time duration second seconds sec ms throughput latency mem memory size num n \
                            count samples scale weight lr std";

fn judging_role(name: &str, searched: &[&str]) -> JudgingRole {
    if searched.contains(&name) {
        return JudgingRole::Searched;
    }
    let lower = name.to_lowercase();
    let words = lower.split(|c: char| !c.is_alphanumeric());
    let (marks, rest): (Vec<&str>, Vec<&str>) =
        words.partition(|word| VALIDATION_WORDS.contains(&word.trim_end_matches("loss")));
    let is_effort = EFFORT_WORDS.split(' ').any(|word| rest.contains(&word));
    let is_counter = !rest.is_empty() && rest.iter().all(|word| COUNTERS.contains(word));
    if marks.is_empty() || is_effort || is_counter {
        JudgingRole::Other
    } else if marks.iter().chain(&rest).any(|word| word.ends_with("loss")) {
        JudgingRole::ValidationLoss
    } else if TaskMetricDoc::is_direction_guessed(name) {
        JudgingRole::OtherValidation
    } else {
        JudgingRole::ValidationScore
    }
}

/// The names, first the one by which runs are judged: a metric of `search`, else one of the validation with its loss
/// first. Equals keep the order of `ranked`, which is that of [`ranked_metrics`].
#[must_use]
pub fn judging_metrics<'a>(mut ranked: Vec<&'a str>, searched: &[&str]) -> Vec<&'a str> {
    ranked.sort_by_cached_key(|name| judging_role(name, searched));
    ranked
}

/// Whether the metric can tell which checkpoint of a run is the best one. A training loss cannot.
#[must_use]
pub fn is_validation(name: &str, searched: &[&str]) -> bool {
    judging_role(name, searched) != JudgingRole::Other
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_are_judged_by_their_search_and_else_by_their_validation() {
        for (names, searched, expected) in [
            ("train_loss val_acc val_loss", "", "val_loss"),
            ("train_loss val_acc val_loss", "train_loss", "train_loss"),
            ("loss guarded Valid/Accuracy", "", "Valid/Accuracy"),
            ("loss eval_runtime eval_samples_per_second eval_accuracy", "", "eval_accuracy"),
            ("loss val_acc val_loss_epoch", "", "val_loss_epoch"),
            ("loss valLoss", "", "valLoss"),
            ("loss dev_score", "", "dev_score"),
            ("loss eval_runtime eval/step value_loss interval std_dev", "", "loss"),
            ("loss guarded", "", "guarded"),
        ] {
            let ranked = ranked_metrics(names.split(' '), &[searched, "guarded"]);
            assert_eq!(judging_metrics(ranked, &[searched])[0], expected, "{names}");
        }
    }

    #[test]
    fn metric_of_guard_or_search_is_first_and_else_the_loss() {
        for (names, watched, expected) in [
            ("entropy epoch grad_norm loss mean_token_accuracy", "", "loss mean_token_accuracy entropy"),
            ("acc loss score", "score", "score loss acc"),
            ("acc eval/loss loss_scale train/Loss", "", "train/Loss eval/loss acc"),
            ("epoch step zeta", "absent", "zeta step epoch"),
        ] {
            let ranked = ranked_metrics(names.split(' '), &[watched]);
            assert_eq!(ranked[..3].join(" "), expected);
        }
    }
}
