//! The evidence that ends an attempt with `stall.early`. A healthy run must never show it, however long it
//! evaluates or compiles. Out of scope: which rank is the culprit.

use super::culprit::final_traceback;
use super::evidence::{Place, Probe, ProcessProbe};
use super::quiet::held_ms;
use super::vitals::Vitals;

/// The evidence, and the time without progress, last at least this long, ms.
const CLEAR_MS: u64 = 10_000;

/// Whether these ranks cannot continue. `quiet_ms`: the time in which none of them has made progress.
#[must_use]
pub fn is_clear(ranks: &[&Vitals], quiet_ms: u64) -> bool {
    if ranks.iter().any(|rank| rank.probe.as_ref().is_some_and(|probe| probe.is_debugged)) {
        return false;
    }
    let probes = || ranks.iter().filter_map(|rank| rank.probe.as_ref());
    let stands_still = ranks.iter().all(|rank| rank.probe.as_ref().is_some_and(is_deadlocked));
    let has_peers = ranks.iter().any(|rank| final_traceback(rank, ranks).is_none());
    let computes = probes().any(|probe| probe.idle_ms == 0 && !probe.processes.is_empty());
    let has_crashed = |rank: &Vitals| {
        let (Some(probe), Some(traceback)) = (&rank.probe, final_traceback(rank, ranks)) else {
            return false;
        };
        // A program that has handled its exception computes, sleeps, or waits for a rank that does.
        let continues = probe.processes.iter().all(|it| !it.frame.is_empty() && !it.is_exiting);
        // Unless other ranks wait for this one, its socket may be a slow call that will return.
        let may_call = !has_peers && probe.processes.iter().any(|it| it.place == Place::Socket);
        let has_ended =
            (probe.is_exiting() && probe.idle_ms >= CLEAR_MS) || (stands_still && !continues && !may_call);
        traceback.age_ms >= CLEAR_MS && traceback.is_outermost && has_ended
    };
    quiet_ms >= CLEAR_MS && ranks.iter().any(|rank| is_held(rank, computes) || has_crashed(rank))
}

/// A suspended helper does not hold up an attempt in which some rank `computes`.
fn is_held(rank: &Vitals, computes: bool) -> bool {
    let is_harmless = |probe: &Probe| {
        computes && !probe.processes.is_empty() && !probe.processes.iter().any(|it| it.is_suspended)
    };
    held_ms(rank).is_some() && !rank.probe.as_ref().is_some_and(is_harmless)
}

fn is_deadlocked(probe: &Probe) -> bool {
    let waits = |it: &ProcessProbe| {
        (it.place.waits_for_ranks() || it.place == Place::Locked) && it.still_ms >= CLEAR_MS
    };
    probe.idle_ms >= CLEAR_MS && !probe.processes.is_empty() && probe.processes.iter().all(waits)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::training::evidence::LastTraceback;

    fn rank(place: Place, idle_ms: u64, is_outermost: Option<bool>, is_exiting: bool) -> Vitals {
        let traceback =
            is_outermost.map(|is_outermost| LastTraceback { age_ms: 20_000, process: None, is_outermost });
        let processes = vec![ProcessProbe { place, still_ms: 20_000, is_exiting, ..ProcessProbe::default() }];
        let probe = Some(Probe { processes, traceback, idle_ms, ..Probe::default() });
        Vitals { ran_ms: 60_000, probe, ..Vitals::default() }
    }

    #[test]
    fn early_end_needs_a_traceback_after_which_nothing_works() {
        use Place::{Asleep, Blocked, Locked, Outside, Socket};
        let waits = || rank(Socket, 20_000, None, false);
        let computes = || rank(Outside, 0, None, false);
        for (case, own, other, expected) in [
            ("waits in an exit handler", rank(Locked, 20_000, Some(true), false), waits(), true),
            ("its stack shows the exit", rank(Asleep, 20_000, Some(true), true), computes(), true),
            ("saves in an exit handler", rank(Outside, 0, Some(true), true), waits(), false),
            ("handled in a function", rank(Locked, 20_000, Some(false), false), waits(), false),
            ("handled, and sleeps", rank(Asleep, 20_000, Some(true), false), waits(), false),
            ("handled, and its threads compile", rank(Locked, 0, Some(true), false), waits(), false),
            ("handled, and another evaluates", rank(Blocked, 20_000, Some(true), false), computes(), false),
            ("evaluates alone", computes(), waits(), false),
        ] {
            assert_eq!(is_clear(&[&own, &other], 20_000), expected, "{case}");
        }
    }

    #[test]
    fn early_end_spares_a_debugger_and_a_main_program_that_continues() {
        let mut held = Vitals { suspended_ms: Some(20_000), ..rank(Place::Unknown, 20_000, None, false) };
        held.probe.as_mut().unwrap().is_debugged = true;
        assert!(!is_clear(&[&held], 20_000));
        let mut waits = rank(Place::Locked, 20_000, Some(true), false);
        waits.probe.as_mut().unwrap().processes[0].frame = "evaluate (a.py:1)".to_owned();
        assert!(!is_clear(&[&waits, &rank(Place::Socket, 20_000, None, false)], 20_000));
    }

    #[test]
    fn early_end_spares_ranks_that_all_call_a_server_after_their_traceback() {
        for (place, is_exiting, expected) in
            [(Place::Socket, false, false), (Place::Socket, true, true), (Place::Locked, false, true)]
        {
            let one = rank(place, 20_000, Some(true), is_exiting);
            assert_eq!(
                [is_clear(&[&one], 20_000), is_clear(&[&one, &one], 20_000)],
                [expected; 2],
                "{place:?}"
            );
        }
    }

    #[test]
    fn early_end_spares_a_suspended_helper_of_a_gang_that_works() {
        let held =
            |idle_ms| Vitals { suspended_ms: Some(20_000), ..rank(Place::Outside, idle_ms, None, false) };
        assert!(is_clear(&[&held(5_000)], 20_000));
        assert!(!is_clear(&[&held(5_000)], 1_000));
        assert!(!is_clear(&[&held(0)], 20_000));
        assert!(!is_clear(&[&held(5_000), &rank(Place::Outside, 0, None, false)], 20_000));
    }
}
