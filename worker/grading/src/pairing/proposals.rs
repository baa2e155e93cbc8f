//! How a rank above 0 answers a proposal of rank 0. It stores its snapshot of the same save, waits if it lags, and
//! declines if it has passed it. A rank that makes no saves stores its folder as it is.

use super::facts::{FolderState, HeldSave, Phase, RankFacts};
use super::identity::{Distance, Evidence, SaveId, SaveOrder, evidence, order};
use super::notes::{Participation, Proposal};
use super::step::{Content, Decision, Mismatch, Refusal};

/// Minimum time for which a rank that has never saved may be about to, ms.
const FIRST_LAG_MIN_MS: u64 = 2_000;
/// How long first saves must stay the only ones, if nothing else shows that they belong together, ms.
const FIRST_REST_MS: u64 = 2_000;
/// A save that goes on after its snapshot is complete again after at most this many times `settle`.
const COMPLETING_SETTLES: u64 = 2;

pub(super) fn answer(rank: &RankFacts, proposal: &Proposal, waited_ms: u64) -> Decision {
    let proposal = &as_understood(rank, proposal);
    if let Some(decision) =
        same_save(rank, proposal, waited_ms).or_else(|| first_saves(rank, proposal, waited_ms))
    {
        decision
    } else if proposal.is_amendment
        && let Some(mismatch) = rank.history.last_mismatch
    {
        // Rank 0 does not know that the checkpoint is doubtful, and its amendment must not make it complete.
        Decision::unpaired(Content::Folder, mismatch)
    } else if proposal.is_doubtful || has_given_part(rank, proposal) || is_beside_saves(rank, proposal) {
        present_folder(proposal)
    } else if takes_part(rank, proposal) {
        missing_save(rank, proposal, waited_ms)
    } else {
        no_save(rank, proposal, waited_ms)
    }
}

/// The proposal without what the history of this rank refutes.
fn as_understood(rank: &RankFacts, proposal: &Proposal) -> Proposal {
    let mut understood = proposal.clone();
    understood.is_addition &= !brings_new_save(rank, proposal);
    understood.id.is_counted &= !rank.history.have_counts_slipped && !is_paired_too_early(rank, proposal);
    understood
}

/// An addition can take the place of its save before rank 0 has proposed that, and then needs the same parts.
fn brings_new_save(rank: &RankFacts, proposal: &Proposal) -> bool {
    proposal.id.is_save() && !proposal.is_amendment && !is_of_last_pair(rank, proposal)
}

/// Whether rank 0 has proposed this save before, and has got a part of this rank for it.
fn is_of_last_pair(rank: &RankFacts, proposal: &Proposal) -> bool {
    let Some(pair) = &rank.history.last_pair else { return false };
    pair.proposed.ended_ms == proposal.id.ended_ms
        || evidence(&pair.proposed, &proposal.id, rank.settle_ms).is_some()
}

/// Whether the last part of this rank belongs to this proposal, and has gone with a lone write of rank 0 before it.
fn is_paired_too_early(rank: &RankFacts, proposal: &Proposal) -> bool {
    let Some(pair) = &rank.history.last_pair else { return false };
    evidence(&pair.own, &proposal.id, rank.settle_ms) >= Some(Evidence::Coincidence)
        && !is_of_last_pair(rank, proposal)
}

/// The rank holds the proposed save. A doubtful snapshot must not replace a checkpoint.
fn same_save(rank: &RankFacts, proposal: &Proposal, waited_ms: u64) -> Option<Decision> {
    let matches =
        rank.held.iter().enumerate().filter_map(|(position, save)| {
            Some((evidence_for(save, &proposal.id, rank.settle_ms)?, position))
        });
    let (evidence, position) = matches.max()?;
    if rank.held[position].is_doubtful && proposal.is_addition {
        None
    } else if evidence == Evidence::Count && has_nearer_save(rank, position, &proposal.id) {
        Some(Decision::unpaired(Content::Held(position), Mismatch::Ambiguous))
    } else if (evidence < Evidence::Coincidence
        && may_make_nearer_save(rank, position, &proposal.id, waited_ms))
        || is_completing(rank, position, &proposal.id, waited_ms)
    {
        Some(Decision::Wait)
    } else {
        Some(offer(rank, position, proposal))
    }
}

fn evidence_for(save: &HeldSave, proposed: &SaveId, settle_ms: u64) -> Option<Evidence> {
    if !proposed.is_save() || (proposed.has_data && !save.id.has_data) {
        return None;
    }
    evidence(&save.id, proposed, settle_ms)
}

/// Whether the times speak for another held save than the one at `position`.
fn has_nearer_save(rank: &RankFacts, position: usize, proposed: &SaveId) -> bool {
    let pause_ms = Distance::of(&rank.held[position].id, proposed).pause_ms;
    let mut distances = rank.held.iter().map(|save| Distance::of(&save.id, proposed));
    distances.any(|distance| distance.is_near() && distance.pause_ms < pause_ms)
}

/// Whether the newest save has ended before the proposed one, and the rank may only lag with the next.
fn may_make_nearer_save(rank: &RankFacts, position: usize, proposed: &SaveId, waited_ms: u64) -> bool {
    let own = &rank.held[position].id;
    if position + 1 < rank.held.len() || own.ended_ms >= proposed.ended_ms || rank.has_ended() {
        return false;
    }
    match rank.folder {
        FolderState::InSave => !rank.is_overdue(waited_ms),
        FolderState::AtRest => waited_ms < Distance::of(own, proposed).pause_ms.min(rank.settle_ms),
    }
}

/// Whether the rank is adding to its newest save, which lacks a file that rank 0 has. No later proposal would ask for it.
fn is_completing(rank: &RankFacts, position: usize, proposed: &SaveId, waited_ms: u64) -> bool {
    let own = &rank.held[position].id;
    let is_newest = rank.newest_save.as_ref().is_some_and(|newest| newest.serial == own.serial);
    let lacks_file = proposed.counts.keys().any(|role| !own.counts.contains_key(role));
    let has_time = waited_ms < rank.settle_ms.saturating_mul(COMPLETING_SETTLES) && !rank.has_ended();
    rank.is_save_continued && is_newest && lacks_file && has_time
}

/// Pairs the first saves of two ranks by the rest after them. Without that rest, the program may save so quickly that
/// the first scans of the ranks have found different versions.
fn first_saves(rank: &RankFacts, proposal: &Proposal, waited_ms: u64) -> Option<Decision> {
    let position = rank.held.iter().rposition(|save| save.id.is_first_like(&proposal.id, rank.settle_ms))?;
    let own = &rank.held[position];
    let has_later = rank.held.iter().any(|save| save.id.serial > own.id.serial);
    let has_gone_on = has_later || rank.folder == FolderState::InSave || proposal.replaced_ms.is_some();
    if has_gone_on || own.is_doubtful || proposal.is_doubtful || rank.has_ended() {
        return None;
    }
    let has_rested = waited_ms.min(own.age_ms) >= FIRST_REST_MS;
    Some(if has_rested { offer(rank, position, proposal) } else { Decision::Wait })
}

fn offer(rank: &RankFacts, position: usize, proposal: &Proposal) -> Decision {
    let own = &rank.held[position];
    let have_never_met = proposal.id.has_missed(own.replaced_ms) || own.id.has_missed(proposal.replaced_ms);
    if have_never_met && proposal.revision == 0 {
        Decision::unpaired(Content::Held(position), Mismatch::NeverMet)
    } else {
        Decision::paired(Content::Held(position))
    }
}

/// An addition replaces a checkpoint, so it must not have half a save.
fn present_folder(proposal: &Proposal) -> Decision {
    let needs_rest = proposal.is_addition && !proposal.is_doubtful;
    Decision::paired(if needs_rest { Content::FolderAtRest } else { Content::Folder })
}

/// Whether the rank has given its part of this save already, and has begun no other since.
fn has_given_part(rank: &RankFacts, proposal: &Proposal) -> bool {
    let Some((pair, own)) = rank.history.last_pair.as_ref().zip(rank.newest_save.as_ref()) else {
        return false;
    };
    let is_same_save =
        proposal.is_addition || is_of_last_pair(rank, proposal) || is_paired_too_early(rank, proposal);
    own.ended_ms == pair.own.ended_ms && is_same_save && rank.folder == FolderState::AtRest
}

/// Whether the proposal is an addition that cannot mix saves: only one of the two ranks makes any, or this one has
/// made none since its start.
fn is_beside_saves(rank: &RankFacts, proposal: &Proposal) -> bool {
    let do_both_save = takes_part(rank, proposal) && (proposal.id.is_save() || proposal.makes_saves);
    proposal.is_addition && (!do_both_save || rank.newest_save.is_none())
}

/// Whether the proposed save needs a part of this rank.
fn takes_part(rank: &RankFacts, proposal: &Proposal) -> bool {
    let proposed = &proposal.id;
    let own = rank.newest_save.as_ref();
    let has_like_save = own.is_some_and(|own| own.step_in_name.is_some() || own.shares_role(proposed));
    let has_joined = rank.history.last_pair.as_ref().is_some_and(|pair| pair.proposed.shares_role(proposed));
    rank.has_recurring_data || proposed.has_parts || has_like_save || has_joined
}

/// The rank saves, but does not hold the proposed save.
fn missing_save(rank: &RankFacts, proposal: &Proposal, waited_ms: u64) -> Decision {
    let has_passed = has_passed(rank, proposal);
    // No better snapshot follows the end, and a refusal would discard the work of both ranks.
    let is_last_chance = rank.has_ended() && (!has_passed || rank.steps.complete.is_none());
    if is_last_chance && proposal.revision == 0 {
        Decision::unpaired(Content::Folder, Mismatch::Ended)
    } else if proposal.is_addition || has_passed || rank.has_ended() {
        Decision::Decline(Refusal::OtherSave)
    } else if rank.is_overdue(waited_ms) && rank.folder == FolderState::AtRest {
        Decision::unpaired(Content::Folder, Mismatch::Overdue)
    } else {
        Decision::Wait
    }
}

/// Whether the rank has made a later save. Whatever the counts say, that is so for one that it has made together with
/// the next one of rank 0.
fn has_passed(rank: &RankFacts, proposal: &Proposal) -> bool {
    let Some(own) = &rank.newest_save else { return false };
    let is_with_next = proposal.id.step_in_name.is_none()
        && proposal.replaced_ms.is_some_and(|at_ms| rank.held.iter().any(|save| save.id.ends_with(at_ms)));
    is_with_next || order(own, &proposal.id, rank.settle_ms) == SaveOrder::Later
}

/// The rank has made no such save so far. One that is about to make its first looks like one that never saves.
fn no_save(rank: &RankFacts, proposal: &Proposal, waited_ms: u64) -> Decision {
    let is_known = is_known_as_silent(rank, proposal);
    match (rank.phase, rank.folder) {
        (Phase::Ended(_), _) if rank.has_failed && !is_known => {
            Decision::unpaired(Content::Folder, Mismatch::Ended)
        }
        (Phase::Ended(_), _) => present_folder(proposal),
        (_, FolderState::InSave) if rank.is_overdue(waited_ms) => {
            Decision::unpaired(Content::Folder, Mismatch::Overdue)
        }
        (_, FolderState::InSave) => Decision::Wait,
        _ if is_known || waited_ms >= first_lag_ms(rank) => present_folder(proposal),
        _ => Decision::Wait,
    }
}

/// Whether the rank has let such a save pass before, in this attempt or in the resumed one.
fn is_known_as_silent(rank: &RankFacts, proposal: &Proposal) -> bool {
    let has_skipped = rank.history.skipped.as_ref().is_some_and(|skipped| skipped.shares_role(&proposal.id));
    has_skipped || (rank.history.reported == Some(Participation::Silent) && rank.steps.resumed.is_some())
}

/// How long after rank 0 a rank may begin its first save.
fn first_lag_ms(rank: &RankFacts) -> u64 {
    if rank.phase == Phase::Stopping { FIRST_LAG_MIN_MS } else { rank.settle_ms.max(FIRST_LAG_MIN_MS) }
}
