//! Errors for output of an attempt or rank that does not exist.

use super::LogQuery;
use super::attempts::Scope;
use crate::service::Service;
use muster_node::error::ApiError;
use std::collections::BTreeSet;

impl Service {
    /// Called if nothing was found. With `follow`, an attempt may still start.
    ///
    /// # Errors
    /// The requested attempt or rank does not exist. Nothing is wrong if none was requested.
    pub(super) async fn check_missing(&self, query: &LogQuery, scope: &Scope) -> Result<(), ApiError> {
        if query.attempt.is_none() && query.rank.is_none() {
            return Ok(());
        }
        let what = name(query);
        let has_gang = query.spec.as_deref().map(|spec| {
            let asked = |no: usize| scope.task.is_none_or(|task| task.0 as usize == no);
            spec.tasks.iter().enumerate().any(|(no, task)| asked(no) && spec.common(task).gang.is_some())
        });
        if let Some(rank) = query.rank.filter(|rank| *rank > 0 && has_gang == Some(false)) {
            return Err(ApiError::NoRank { what, rank, known: "it runs on one worker".to_owned() });
        }
        if query.follow && !self.is_terminal(scope.job)? {
            return Ok(());
        }
        let wider = Scope { attempt: None, rank: None, ..*scope };
        let all = self.scan(&wider).await?;
        let attempts: BTreeSet<u32> = all.keys().map(|(_, number, _)| *number).collect();
        if let Some(attempt) = query.attempt.filter(|attempt| !attempts.contains(attempt)) {
            return Err(ApiError::NoAttempt { what, attempt, known: known("attempt", &attempts) });
        }
        let ranks: BTreeSet<u32> = all.keys().map(|(_, _, rank)| *rank).collect();
        match query.rank.filter(|rank| !ranks.is_empty() && !ranks.contains(rank)) {
            Some(rank) => Err(ApiError::NoRank { what, rank, known: known("rank", &ranks) }),
            None => Ok(()),
        }
    }
}

/// The requested object without its attempt and rank.
fn name(query: &LogQuery) -> String {
    match (&query.task, query.index) {
        (None, _) => format!("job {}", query.job),
        (Some(task), None) => format!("{}.{task}", query.job),
        (Some(task), Some(index)) => format!("{}.{task}[{index}]", query.job),
    }
}

/// The existing numbers, which have no gaps.
fn known(word: &str, numbers: &BTreeSet<u32>) -> String {
    match (numbers.first(), numbers.last()) {
        (Some(first), Some(last)) if first == last => format!("the only {word} is {first}"),
        (Some(first), Some(last)) => format!("its {word}s are {first} to {last}"),
        _ => "it has not started yet".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::ids::JobId;

    #[test]
    fn missing_output_names_what_exists() {
        let known = |numbers: &[u32]| known("attempt", &numbers.iter().copied().collect());
        assert_eq!(known(&[]), "it has not started yet");
        assert_eq!(known(&[1]), "the only attempt is 1");
        assert_eq!(known(&[1, 2, 3]), "its attempts are 1 to 3");
        let query = LogQuery { job: JobId(4), task: Some("a".into()), index: Some(7), ..LogQuery::default() };
        assert_eq!(name(&query), "4.a[7]");
        assert_eq!(name(&LogQuery { task: None, index: None, ..query }), "job 4");
    }
}
