//! One test for each rule of [`pair`].

use super::*;
use crate::{End, Manner};
use Content::{Folder, FolderAtRest, Held, Requested};

const SETTLE_MS: u64 = 5_000;
const OTHER_SAVE: Decision = Decision::Decline(Refusal::OtherSave);

/// The save with this count, in a program that saves each 100 s.
fn save(count: u32) -> SaveId {
    SaveId {
        counts: [("shard_#.pt".to_owned(), count)].into(),
        is_counted: true,
        ended_ms: i64::from(count) * 100_000,
        idle_ms: 90_000,
        has_data: true,
        serial: count.into(),
        ..SaveId::default()
    }
}

fn named(step: u32) -> SaveId {
    SaveId { step_in_name: Some(step.into()), ..save(step) }
}

fn held(id: SaveId) -> HeldSave {
    HeldSave { id, ..HeldSave::default() }
}

fn rank_with(saves: &[SaveId]) -> RankFacts {
    RankFacts {
        settle_ms: SETTLE_MS,
        held: saves.iter().cloned().map(held).collect(),
        newest_save: saves.last().cloned(),
        ..RankFacts::default()
    }
}

fn ended(manner: Manner, rank: RankFacts) -> RankFacts {
    let phase = Phase::Ended(End { manner, signalled_ms: None });
    RankFacts { phase, has_failed: manner != Manner::Finished, ..rank }
}

fn in_save(rank: RankFacts) -> RankFacts {
    RankFacts { folder: FolderState::InSave, ..rank }
}

fn proposal(id: SaveId) -> Proposal {
    Proposal { step: Some(7), id, makes_saves: true, ..Proposal::default() }
}

fn addition(id: SaveId) -> Proposal {
    Proposal { revision: 1, is_addition: true, is_amendment: true, ..proposal(id) }
}

fn answer(rank: &RankFacts, proposal: &Proposal, waited_ms: u64) -> Decision {
    pair(rank, Request::Proposed { proposal, waited_ms })
}

fn paired_part(content: Content) -> Part {
    Part { content, bond: Bond::Paired }
}

#[test]
fn same_save_is_stored_also_after_later_ones() {
    let rank = rank_with(&[save(2), save(3), save(4)]);
    assert_eq!(answer(&rank, &proposal(save(3)), 0), Decision::paired(Held(1)));
}

/// The save with this count, at the time of the one with another.
fn save_at(count: u32, time_of: u32) -> SaveId {
    SaveId { ended_ms: save(time_of).ended_ms, ..save(count) }
}

#[test]
fn save_at_the_same_time_outranks_the_same_count_and_ends_the_trust_in_counts() {
    let mut rank = rank_with(&[save_at(3, 2), save_at(4, 3)]);
    assert_eq!(answer(&rank, &proposal(save(3)), 0), Decision::paired(Held(1)));

    rank.history.on_part(paired_part(Held(1)), &save_at(4, 3), &proposal(save(3)));

    assert_eq!(answer(&rank, &proposal(save(4)), SETTLE_MS), Decision::Wait);
}

#[test]
fn earlier_save_with_the_same_count_waits_for_a_nearer_one() {
    let rank = rank_with(&[save_at(3, 2)]);
    assert_eq!(answer(&rank, &proposal(save(3)), 0), Decision::Wait);
    assert_eq!(answer(&rank, &proposal(save(3)), SETTLE_MS), Decision::paired(Held(0)));
    assert_eq!(answer(&in_save(rank), &proposal(save(3)), SETTLE_MS), Decision::Wait);
}

#[test]
fn rank_that_adds_a_file_of_rank_0_to_its_save_waits_for_that() {
    let rank = RankFacts { is_save_continued: true, ..in_save(rank_with(&[named(3)])) };
    let mut with_best = proposal(named(3));
    with_best.id.counts.insert("best_#.pt".to_owned(), 1);
    assert_eq!(answer(&rank, &with_best, 0), Decision::Wait);
    assert_eq!(answer(&rank, &with_best, 2 * SETTLE_MS), Decision::paired(Held(0)));
    assert_eq!(answer(&rank, &proposal(named(3)), 0), Decision::paired(Held(0)));
}

#[test]
fn same_count_is_doubtful_if_another_save_is_near() {
    let near = SaveId { ended_ms: save(3).ended_ms + 40_000, ..save(2) };
    let decision = answer(&rank_with(&[near, save_at(3, 4)]), &proposal(save(3)), 0);
    assert_eq!(decision, Decision::unpaired(Held(1), Mismatch::Ambiguous));
}

#[test]
fn doubtful_snapshot_joins_a_new_save_but_no_addition() {
    let mut rank = rank_with(&[save(3)]);
    rank.held[0].is_doubtful = true;
    assert_eq!(answer(&rank, &proposal(save(3)), 0), Decision::paired(Held(0)));
    assert_eq!(answer(&rank, &addition(save(3)), 0), OTHER_SAVE);
}

#[test]
fn saves_that_have_never_met_are_doubtful() {
    let overwritten = Proposal { replaced_ms: Some(0), ..proposal(save(3)) };
    assert_eq!(
        answer(&rank_with(&[save(3)]), &overwritten, 0),
        Decision::unpaired(Held(0), Mismatch::NeverMet)
    );
}

#[test]
fn first_saves_at_the_start_are_paired_after_a_rest() {
    let first = SaveId { is_counted: false, idle_ms: 0, ..save(1) };
    let mut rank = rank_with(std::slice::from_ref(&first));
    rank.held[0].age_ms = 2_000;
    let overwritten = Proposal { replaced_ms: Some(100_050), ..proposal(first.clone()) };
    assert_eq!(answer(&rank, &proposal(first.clone()), 0), Decision::Wait);
    assert_eq!(answer(&rank, &proposal(first), 2_000), Decision::paired(Held(0)));
    assert_eq!(answer(&rank, &overwritten, 2_000), OTHER_SAVE);
}

#[test]
fn doubtful_proposal_gets_the_folder_as_it_is() {
    let doubtful = Proposal { is_doubtful: true, ..proposal(save(3)) };
    assert_eq!(answer(&in_save(rank_with(&[save(2)])), &doubtful, 0), Decision::paired(Folder));
}

#[test]
fn addition_gets_the_folder_until_the_rank_begins_its_next_save() {
    let mut rank = RankFacts { held: Vec::new(), ..rank_with(&[save(3)]) };
    rank.history.on_part(paired_part(Held(0)), &save(3), &proposal(save(3)));
    assert_eq!(answer(&rank, &addition(save(3)), 0), Decision::paired(FolderAtRest));
    assert_eq!(answer(&in_save(rank), &addition(save(3)), 0), OTHER_SAVE);
}

#[test]
fn addition_in_place_of_its_save_waits_for_the_same_save() {
    let mut rank = RankFacts { held: Vec::new(), ..rank_with(&[named(3)]) };
    rank.history.on_part(paired_part(Held(0)), &named(3), &proposal(named(3)));
    let in_place = Proposal { is_addition: true, ..proposal(named(4)) };
    assert_eq!(answer(&rank, &in_place, 0), Decision::Wait);
}

#[test]
fn save_that_has_gone_with_a_lone_write_goes_with_the_real_one_too() {
    let mut rank = RankFacts { held: Vec::new(), ..rank_with(&[save(3)]) };
    rank.history.on_part(paired_part(Held(0)), &save(3), &proposal(save_at(3, 2)));
    assert_eq!(answer(&rank, &proposal(save_at(4, 3)), 0), Decision::paired(Folder));
}

#[test]
fn amendment_of_an_unpaired_checkpoint_stays_doubtful() {
    let mut rank = RankFacts { held: Vec::new(), ..ended(Manner::Finished, rank_with(&[named(3)])) };
    rank.history.on_part(paired_part(Held(0)), &named(3), &proposal(named(3)));
    rank.history.on_part(
        Part { content: Folder, bond: Bond::Unpaired(Mismatch::Ended) },
        &named(3),
        &proposal(named(4)),
    );
    assert_eq!(answer(&rank, &addition(named(4)), 0), Decision::unpaired(Folder, Mismatch::Ended));
}

#[test]
fn new_save_of_a_rank_does_not_join_the_restored_one_of_rank_0() {
    let restored = addition(SaveId::default());
    let without_saves = Proposal { makes_saves: false, ..restored.clone() };
    let resumed = RankFacts { has_recurring_data: true, ..rank_with(&[]) };
    let saved = RankFacts { newest_save: Some(save(1)), ..resumed.clone() };
    assert_eq!(answer(&resumed, &restored, 0), Decision::paired(FolderAtRest));
    assert_eq!(answer(&saved, &restored, 0), OTHER_SAVE);
    assert_eq!(answer(&saved, &without_saves, 0), Decision::paired(FolderAtRest));
}

#[test]
fn rank_that_lags_is_awaited_until_it_is_overdue_and_at_rest() {
    let rank = rank_with(&[save(2)]);
    let next = proposal(save(3));
    assert_eq!(answer(&rank, &next, 9 * SETTLE_MS), Decision::Wait);
    assert_eq!(answer(&rank, &next, 10 * SETTLE_MS), Decision::unpaired(Folder, Mismatch::Overdue));
    assert_eq!(answer(&in_save(rank), &next, 10 * SETTLE_MS), Decision::Wait);
}

#[test]
fn rank_that_has_passed_a_save_declines() {
    assert_eq!(answer(&rank_with(&[save(4)]), &proposal(save(3)), 0), OTHER_SAVE);
}

#[test]
fn rank_that_has_saved_with_the_next_save_of_rank_0_declines_whatever_the_counts() {
    let overwritten = Proposal { replaced_ms: Some(save(4).ended_ms), ..proposal(save_at(9, 3)) };
    assert_eq!(answer(&rank_with(&[save(4)]), &overwritten, 0), OTHER_SAVE);
}

#[test]
fn ended_rank_stores_what_it_has_unless_it_is_ahead_of_a_complete_checkpoint() {
    let mut rank = ended(Manner::Killed, rank_with(&[save(3)]));
    let doubtful = Decision::unpaired(Folder, Mismatch::Ended);
    assert_eq!(answer(&rank, &proposal(save(2)), 0), doubtful);
    rank.steps.complete = Some(1);
    assert_eq!(answer(&rank, &proposal(save(2)), 0), OTHER_SAVE);
    assert_eq!(answer(&rank, &proposal(save(4)), 0), doubtful);
}

#[test]
fn rank_without_saves_delays_only_the_first_one_of_rank_0() {
    let mut rank = rank_with(&[]);
    assert_eq!(answer(&rank, &proposal(save(1)), SETTLE_MS - 1), Decision::Wait);
    assert_eq!(answer(&rank, &proposal(save(1)), SETTLE_MS), Decision::paired(Folder));
    assert_eq!(rank.participation(), None);

    rank.history.on_part(paired_part(Folder), &SaveId::default(), &proposal(save(1)));

    let mut with_best = save(2);
    with_best.counts.insert("best.pt".to_owned(), 1);
    assert_eq!(answer(&rank, &proposal(with_best), 0), Decision::paired(Folder));
    assert_eq!(rank.participation(), Some(Participation::Silent));
}

#[test]
fn rank_without_saves_is_awaited_if_it_has_begun_one_or_a_name_has_the_rank() {
    let with_rank = proposal(SaveId { has_parts: true, ..save(1) });
    assert_eq!(answer(&rank_with(&[]), &with_rank, SETTLE_MS), Decision::Wait);
    assert_eq!(answer(&in_save(rank_with(&[])), &proposal(save(1)), SETTLE_MS), Decision::Wait);
}

#[test]
fn rank_that_has_failed_before_its_first_save_may_have_had_a_part() {
    let first = proposal(save(1));
    assert_eq!(answer(&ended(Manner::Finished, rank_with(&[])), &first, 0), Decision::paired(Folder));
    assert_eq!(
        answer(&ended(Manner::Killed, rank_with(&[])), &first, 0),
        Decision::unpaired(Folder, Mismatch::Ended)
    );
}

#[test]
fn folder_as_a_part_is_outdated_by_a_new_save() {
    let without_saves = Proposal { makes_saves: false, ..addition(SaveId::default()) };
    assert!(paired_part(FolderAtRest).is_outdated_by_new_save(&addition(save(1))));
    assert!(paired_part(Folder).is_outdated_by_new_save(&proposal(save(1))));
    assert!(!paired_part(FolderAtRest).is_outdated_by_new_save(&without_saves));
    assert!(!paired_part(Held(0)).is_outdated_by_new_save(&proposal(save(1))));
}

#[test]
fn watched_save_needs_a_new_step_in_its_names() {
    let mut rank = rank_with(&[]);
    rank.steps.committed = Some(5);
    let numbered = |count: u32| SaveId { number: Some(8), ..save(count) };
    for (id, number_before, expected) in [
        (named(6), None, Decision::paired(Requested(6))),
        (named(5), None, Decision::Decline(Refusal::StepPassed)),
        (numbered(1), None, Decision::Decline(Refusal::FirstNumber)),
        (numbered(2), Some(7), Decision::paired(Requested(8))),
        (numbered(2), Some(8), Decision::Decline(Refusal::NoStep)),
        (save(1), None, Decision::Decline(Refusal::NoStep)),
    ] {
        assert_eq!(pair(&rank, Request::Named { save: &held(id), number_before }), expected);
    }
}

#[test]
fn failed_rank_stores_only_its_newest_watched_save() {
    let request = Request::Named { save: &held(named(6)), number_before: None };
    assert_eq!(pair(&ended(Manner::Killed, rank_with(&[])), request), Decision::paired(Requested(6)));
    assert_eq!(
        pair(&ended(Manner::Killed, rank_with(&[named(7)])), request),
        Decision::Decline(Refusal::Failed)
    );
}

#[test]
fn rank_0_stores_alone_if_no_other_rank_saves_or_as_its_last_chance() {
    let running = rank_with(&[]);
    let failed = ended(Manner::Killed, rank_with(&[]));
    let finished = ended(Manner::Finished, rank_with(&[]));
    let alone = Decision::Store(Part { content: Requested(7), bond: Bond::Alone });
    let doubtful = Decision::unpaired(Requested(7), Mismatch::Ended);
    for (rank, proposal, others, expected) in [
        (&running, proposal(save(1)), OtherRanks::Silent, alone),
        (&running, proposal(SaveId { has_parts: true, ..save(1) }), OtherRanks::Silent, OTHER_SAVE),
        (&running, proposal(save(1)), OtherRanks::Unknown, OTHER_SAVE),
        (&finished, proposal(save(1)), OtherRanks::Unknown, doubtful),
        (&finished, proposal(save(1)), OtherRanks::Saving, OTHER_SAVE),
        (&failed, proposal(save(1)), OtherRanks::Saving, doubtful),
        (&failed, addition(save(1)), OtherRanks::Saving, OTHER_SAVE),
    ] {
        assert_eq!(pair(rank, Request::Unanswered { proposal: &proposal, others }), expected, "{others:?}");
    }
}

#[test]
fn last_save_is_announced_under_its_step_or_the_next_free_one() {
    let announced = |id: SaveId| {
        let mut rank = ended(Manner::Finished, rank_with(&[id]));
        rank.steps.committed = Some(5);
        rank.announcement().map(|save| (save.step, save.is_step_in_name))
    };
    assert_eq!([named(9), named(5), save(9)].map(announced), [(9, true), (6, false), (6, false)].map(Some));
}

#[test]
fn ended_rank_joins_an_announced_save_unless_the_gang_has_gone_on() {
    let address = Some(Address { step: 6, revision: 0 });
    let save = UnpairedSave { after: None, step: 6, is_step_in_name: true };
    let passed = Decision::Decline(Refusal::StepPassed);
    for (steps, is_whole_folder, expected) in [
        (StepFacts::default(), true, Decision::unpaired(Folder, Mismatch::Ended)),
        (StepFacts::default(), false, OTHER_SAVE),
        (StepFacts { newest: address, ..StepFacts::default() }, true, passed),
        (StepFacts { tried: address, ..StepFacts::default() }, true, passed),
    ] {
        let rank = RankFacts { steps, ..ended(Manner::Killed, rank_with(&[])) };
        assert_eq!(pair(&rank, Request::Announced { save, is_whole_folder }), expected, "{steps:?}");
    }
}

#[test]
fn ended_rank_lingers_only_with_a_save_or_in_order() {
    let linger_ms = |manner, saves: &[SaveId]| ended(manner, rank_with(saves)).linger_ms();
    assert_eq!(linger_ms(Manner::Finished, &[save(1)]), Some(60_000));
    assert_eq!(linger_ms(Manner::Killed, &[save(1)]), Some(5_000));
    assert_eq!(linger_ms(Manner::Killed, &[]), Some(0));
    assert_eq!(rank_with(&[]).linger_ms(), None);
}

#[test]
fn rank_with_work_never_lets_rank_0_commit_alone() {
    let resumed =
        RankFacts { steps: StepFacts { resumed: Some(3), ..StepFacts::default() }, ..rank_with(&[]) };
    assert_eq!(resumed.participation(), Some(Participation::Silent));
    for rank in [
        in_save(resumed.clone()),
        RankFacts { has_new_work: true, ..resumed.clone() },
        RankFacts { has_recurring_data: true, ..resumed.clone() },
        RankFacts { held: vec![held(save(4))], ..resumed },
    ] {
        assert_eq!(rank.participation(), Some(Participation::Saves), "{rank:?}");
    }
}
