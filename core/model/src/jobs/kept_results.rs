//! The results that a checkpoint has, and the rules for their reports. The log uses these to decide, and the leader
//! to answer from its view. Out of scope: what results are, and their keys ([`crate::training::results`]).

use super::attempt::Attempt;
use super::checkpoint::{Checkpoint, Progress, SaveId};
use crate::ids::Token;
use crate::training::lineage::candidates;
use crate::training::results::{
    Coverage, RankResults, RankResultsOrder, ResultsAnswer, ResultsId, ResultsReport,
};
use muster_format::Stored;
use std::collections::BTreeSet;

/// The results of all ranks at one save. A rank without results takes no space.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct CheckpointResults {
    /// The attempt and the save that they belong to. An amendment of logs changes only those of the checkpoint.
    token: Token,
    save: SaveId,
    /// Those that are pending or stored, by rank.
    ranks: Vec<(u32, RankResults)>,
    /// A bit for each rank of which nothing is known.
    unheard: Vec<u64>,
    /// The number of ranks that are pending or unheard.
    lacking: u32,
}

impl CheckpointResults {
    /// `all` is in the order of the ranks, with `None` for one of which nothing is known. The result is `None` if
    /// no rank has any.
    #[must_use]
    pub fn of(
        token: Token,
        save: SaveId,
        all: impl Iterator<Item = Option<RankResults>>,
    ) -> Option<Box<Self>> {
        let mut new = Self { token, save, ranks: Vec::new(), unheard: Vec::new(), lacking: 0 };
        for (rank, results) in (0_u32..).zip(all) {
            new.lacking += u32::from(is_lacking(results));
            match results {
                Some(RankResults::Empty) => {}
                Some(results) => new.ranks.push((rank, results)),
                None => {
                    let (word, bit) = bit_of(rank);
                    new.unheard.resize(word + 1, 0);
                    new.unheard[word] |= bit;
                }
            }
        }
        (!new.is_empty()).then(|| Box::new(new))
    }

    fn is_empty(&self) -> bool {
        self.lacking == 0 && self.ranks.is_empty()
    }

    /// `None` if nothing is known of the rank.
    #[must_use]
    pub fn of_rank(&self, rank: u32) -> Option<RankResults> {
        let (word, bit) = bit_of(rank);
        if self.unheard.get(word).is_some_and(|bits| bits & bit != 0) {
            return None;
        }
        Some(self.place_of(rank).map_or(RankResults::Empty, |place| self.ranks[place].1))
    }

    fn place_of(&self, rank: u32) -> Result<usize, usize> {
        self.ranks.binary_search_by_key(&rank, |(of, _)| *of)
    }

    fn takes(&self, token: Token, rank: u32, report: &ResultsReport) -> bool {
        self.token == token && report.completes(self.save, self.of_rank(rank))
    }

    /// Enters the results of a rank that has lacked them.
    fn enter(&mut self, rank: u32, results: RankResults) {
        match (self.place_of(rank), results) {
            (Ok(place), RankResults::Empty) => {
                self.ranks.remove(place);
            }
            (Ok(place), _) => self.ranks[place].1 = results,
            (Err(_), RankResults::Empty) => {}
            (Err(place), _) => self.ranks.insert(place, (rank, results)),
        }
        let (word, bit) = bit_of(rank);
        if let Some(bits) = self.unheard.get_mut(word) {
            *bits &= !bit;
        }
        self.lacking = self.lacking.saturating_sub(1);
        if self.lacking == 0 {
            self.unheard = Vec::new();
        }
    }
}

fn bit_of(rank: u32) -> (usize, u64) {
    ((rank / u64::BITS) as usize, 1 << (rank % u64::BITS))
}

fn is_lacking(results: Option<RankResults>) -> bool {
    matches!(results, None | Some(RankResults::Pending(_)))
}

fn id_of(results: RankResults) -> Option<ResultsId> {
    match results {
        RankResults::Empty => None,
        RankResults::Pending(id) => Some(id),
        RankResults::Stored(stored) => Some(stored.id),
    }
}

impl ResultsReport {
    fn results(&self) -> RankResults {
        self.stored.map_or(RankResults::Empty, RankResults::Stored)
    }

    /// Whether it has the results for a save, of which `known` is all that the rank has told.
    fn completes(&self, save: SaveId, known: Option<RankResults>) -> bool {
        // A first save can have a lower step than the logs before it, whose results are older.
        let is_of_other_save = matches!(self.coverage, Coverage::UpTo(other) if other != save);
        let is_older = known.and_then(id_of).zip(self.stored).is_some_and(|(own, stored)| stored.id < own);
        is_lacking(known) && self.coverage >= Coverage::UpTo(save) && !(is_of_other_save && is_older)
    }

    /// Whether an `other` report of the same rank adds nothing to this one.
    fn includes(&self, other: &Self) -> bool {
        let is_later = self.stored.zip(other.stored).is_some_and(|(own, other)| own.id >= other.id);
        self == other || self.coverage > other.coverage || (self.coverage == other.coverage && is_later)
    }
}

impl Checkpoint {
    /// Whether the results of a rank are not stored, or unknown.
    #[must_use]
    pub fn lacks_results(&self) -> bool {
        self.results.as_ref().is_some_and(|results| results.lacking > 0)
    }

    /// Enters a report of the attempt with this token, if the checkpoint lacks what it has.
    pub fn take_results(&mut self, token: Token, rank: u32, report: &ResultsReport) {
        if let Some(results) = self.results.as_mut().filter(|it| it.takes(token, rank, report)) {
            results.enter(rank, report.results());
        }
        self.results.take_if(|results| results.is_empty());
    }

    /// What one of `ranks` ranks gets with this checkpoint. The ranks of a larger gang are dealt out in turn.
    #[must_use]
    pub fn results_for(&self, rank: u32, ranks: usize) -> Vec<RankResultsOrder> {
        let Some(all) = self.results.as_deref() else { return Vec::new() };
        let listed = all.ranks.last().map_or(0, |(last, _)| last + 1);
        let end = listed.max(all.unheard.len() as u32 * u64::BITS);
        let own = (rank..end).step_by(ranks.max(1));
        own.map(|rank| RankResultsOrder { rank, results: all.of_rank(rank) })
            .filter(|order| order.results != Some(RankResults::Empty))
            .collect()
    }
}

impl Progress {
    fn place_of_results(&self, rank: u32) -> Result<usize, usize> {
        self.early_results.binary_search_by_key(&rank, |(of, _)| *of)
    }

    fn early_results_of(&self, rank: u32) -> Option<&ResultsReport> {
        self.place_of_results(rank).ok().map(|place| &self.early_results[place].1)
    }

    /// Whether a commit that is still to come may need this report, and no earlier one serves it.
    fn needs_results(&self, rank: u32, report: &ResultsReport) -> bool {
        let is_early = self.last_save().is_none_or(|last| report.coverage > Coverage::UpTo(last));
        let is_offered = self.offer(rank).is_some_and(|it| report.completes(it.id(), Some(it.results)));
        (is_early || is_offered) && self.early_results_of(rank).is_none_or(|known| !known.includes(report))
    }

    /// Keeps a report for the commits that are still to come.
    pub fn remember_results(&mut self, rank: u32, report: &ResultsReport) {
        if self.needs_results(rank, report) {
            match self.place_of_results(rank) {
                Ok(place) => self.early_results[place].1 = *report,
                Err(place) => self.early_results.insert(place, (rank, *report)),
            }
        }
    }

    /// The results of a rank at a save that is being committed. `own` came with its part.
    #[must_use]
    pub fn results_at(&self, save: SaveId, rank: u32, own: Option<RankResults>) -> Option<RankResults> {
        let early = self.early_results_of(rank).filter(|report| report.completes(save, own));
        early.map(ResultsReport::results).or(own)
    }

    /// Forgets the reports that cover nothing after this save.
    pub fn forget_results_up_to(&mut self, save: SaveId) {
        self.early_results.retain(|(_, report)| report.coverage > Coverage::UpTo(save));
    }
}

/// The answer to a rank's report if the log has all that it tells. `kept` are the checkpoints of the index.
#[must_use]
pub fn known_answer(
    attempt: &Attempt,
    kept: &[Checkpoint],
    rank: u32,
    report: &ResultsReport,
) -> Option<ResultsAnswer> {
    let progress = &attempt.progress;
    let all = || kept.iter().filter_map(|checkpoint| checkpoint.results.as_deref());
    if progress.needs_results(rank, report) || all().any(|it| it.takes(attempt.token, rank, report)) {
        return None;
    }
    let offered = progress.offer(rank).map(|offer| offer.results);
    let early = progress.early_results_of(rank).map(ResultsReport::results);
    let named = all().filter_map(|it| it.of_rank(rank)).chain(offered).chain(early);
    let ids: BTreeSet<ResultsId> = named.filter_map(id_of).collect();
    Some(ResultsAnswer { coverage: report.coverage, kept: Some(ids.into_iter().collect()) })
}

/// The checkpoint that an attempt gets in place of the `chosen` one among the `kept` ones: the save before it, if
/// only that has its results.
#[must_use]
pub fn with_results<'a>(kept: &'a [Checkpoint], chosen: &'a Checkpoint) -> &'a Checkpoint {
    save_in_reserve(kept, chosen).filter(|before| !before.lacks_results()).unwrap_or(chosen)
}

/// The position of the save that has to stay, because the newest one lacks its results.
#[must_use]
pub fn reserve_position(kept: &[Checkpoint]) -> Option<usize> {
    let before = save_in_reserve(kept, candidates(kept).next_back()?)?;
    kept.iter().position(|it| std::ptr::eq(it, before))
}

fn save_in_reserve<'a>(kept: &'a [Checkpoint], chosen: &Checkpoint) -> Option<&'a Checkpoint> {
    if !chosen.lacks_results() {
        return None;
    }
    candidates(kept).take_while(|it| !std::ptr::eq(*it, chosen)).last()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAVE: SaveId = SaveId { step: 10, revision: 0 };

    fn checkpoint(all: impl Iterator<Item = Option<RankResults>>) -> Checkpoint {
        Checkpoint { results: CheckpointResults::of(Token(1), SAVE, all), ..Checkpoint::default() }
    }

    #[test]
    fn results_of_a_larger_gang_are_dealt_out_in_turn() {
        let pending = Some(RankResults::Pending(ResultsId { token: Token(1), serial: 1 }));
        let saved = checkpoint([pending, Some(RankResults::Empty), None, pending, pending].into_iter());
        for (rank, ranks, expected) in [
            (0, 5, vec![(0, pending)]),
            (1, 5, vec![]),
            (0, 2, vec![(0, pending), (2, None), (4, pending)]),
            (1, 2, vec![(3, pending)]),
            (6, 8, vec![]),
        ] {
            let orders = saved.results_for(rank, ranks).into_iter();
            assert_eq!(
                orders.map(|it| (it.rank, it.results)).collect::<Vec<_>>(),
                expected,
                "{rank} of {ranks}"
            );
        }
    }

    #[test]
    fn results_take_no_space_once_all_ranks_have_reported_none() {
        let mut saved = checkpoint(std::iter::repeat_n(None, 4_096));
        let report = ResultsReport { coverage: Coverage::UpTo(SAVE), stored: None };
        for rank in 0..4_096 {
            assert!(saved.lacks_results());
            saved.take_results(Token(1), rank, &report);
            saved.take_results(Token(1), rank, &report);
        }
        assert_eq!(saved, Checkpoint::default());
    }
}
