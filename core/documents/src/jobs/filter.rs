//! What the filters of jobs share in the CLI, gRPC, REST and the dashboard: the names of the criteria,
//! and the meaning of a state. Out of scope: the comparison of the other criteria, which `JobFilter` does.

use super::states::{JobStateWord, ShownJobState};
use crate::CountsDoc;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Deserializer};
use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

/// The criteria of a list of jobs, as options of `muster ps` and as parameters of REST and of the dashboard.
/// A test of each compares its own declaration with this list.
pub const JOB_CRITERIA: [&str; 6] = ["label", "name", "queue", "since", "state", "user"];

/// A state by which a filter selects jobs. Unlike a document, a filter rejects an unknown word, which would
/// match nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateCriterion {
    state: ShownJobState,
    /// Whether `running` leaves out the waiting jobs.
    is_exact: bool,
}

impl StateCriterion {
    pub const PENDING: Self = Self::of(ShownJobState::Pending);
    pub const RUNNING: Self = Self::of(ShownJobState::Running);
    pub const WAITING: Self = Self::of(ShownJobState::Waiting);
    pub const HELD: Self = Self::of(ShownJobState::Held);
    pub const FAILED: Self = Self::of(ShownJobState::Failed);
    /// Only the jobs that are shown as running. No word of a filter means this.
    pub const RUNNING_NOW: Self = Self { state: ShownJobState::Running, is_exact: true };

    const fn of(state: ShownJobState) -> Self {
        Self { state, is_exact: false }
    }

    /// # Errors
    /// A word is no state of a job.
    pub fn parse_all(words: &[String]) -> Result<Vec<Self>, UnknownJobState> {
        words.iter().map(|word| word.parse()).collect()
    }

    /// Whether it selects a job with this `state`. A word selects the jobs that have it as their state or as
    /// their shown state, so `running` includes the waiting jobs, as released clients expect.
    ///
    /// Counting visits all tasks of the job, so `counts` is called only if the result depends on it.
    pub fn selects(&self, state: &JobStateWord, counts: impl FnOnce() -> CountsDoc) -> bool {
        if self.is_exact || self.state == ShownJobState::Waiting {
            *state == JobStateWord::Running && ShownJobState::of(state, &counts()) == self.state
        } else {
            self.state.as_str() == state.as_str()
        }
    }
}

impl FromStr for StateCriterion {
    type Err = UnknownJobState;

    fn from_str(word: &str) -> Result<Self, UnknownJobState> {
        match ShownJobState::from(word) {
            ShownJobState::Unknown(word) => Err(UnknownJobState { word }),
            state => Ok(Self::of(state)),
        }
    }
}

impl<'de> Deserialize<'de> for StateCriterion {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let word = String::deserialize(deserializer)?;
        word.parse::<Self>().map_err(serde::de::Error::custom)
    }
}

impl JsonSchema for StateCriterion {
    fn schema_name() -> Cow<'static, str> {
        "StateCriterion".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        generator.subschema_for::<ShownJobState>()
    }
}

/// A word in a filter that is no state of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownJobState {
    word: String,
}

impl fmt::Display for UnknownJobState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} is not a state of a job; use {}", self.word, ShownJobState::WORDS.join(", "))
    }
}

impl std::error::Error for UnknownJobState {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_criterion_selects_by_the_state_or_the_shown_state() {
        let idle = CountsDoc { total: 1, ready: 1, ..CountsDoc::default() };
        let busy = CountsDoc { total: 1, running: 1, ..CountsDoc::default() };
        let ended = CountsDoc { total: 1, failed: 1, ..CountsDoc::default() };
        for (state, counts, expected) in [
            (JobStateWord::Pending, idle, "pending"),
            (JobStateWord::Held, idle, "held"),
            (JobStateWord::Running, idle, "running waiting"),
            (JobStateWord::Running, busy, "running"),
            (JobStateWord::Failed, ended, "failed"),
        ] {
            let selects = |word: &&str| word.parse::<StateCriterion>().unwrap().selects(&state, || counts);
            let words: Vec<&str> = ShownJobState::WORDS.iter().copied().filter(selects).collect();
            assert_eq!(words.join(" "), expected);
            assert_eq!(StateCriterion::RUNNING_NOW.selects(&state, || counts), expected == "running");
        }
    }

    #[test]
    fn state_criterion_names_an_unknown_word_and_the_valid_ones() {
        let error = StateCriterion::parse_all(&["held".to_owned(), "runing".to_owned()]).unwrap_err();
        let valid = "pending, running, waiting, held, succeeded, failed, cancelled";
        assert_eq!(error.to_string(), format!("\"runing\" is not a state of a job; use {valid}"));
    }
}
