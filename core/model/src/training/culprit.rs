//! Names the processes that have caused the stall of a gang, and their ranks. It asks who does not wait for
//! the others, so it knows no ways to hang. A wrong name is worse than none.

use super::collectives::{Trace, fault_of_missing, faults};
use super::evidence::{Evidence, LastTraceback, Place, Probe, ProcessName, ProcessProbe, Suspect};
use super::vitals::{Rhythm, Vitals};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The other processes may finish their step within this time after an exception, ms.
const FINISHES_MS: u64 = 5_000;

/// The culprits of a stalled attempt, by the strongest evidence that there is. The position in `ranks` is the
/// rank. Empty if the evidence does not decide.
#[must_use]
pub fn suspects(ranks: &[Option<&Vitals>]) -> Vec<Suspect> {
    let suspended = suspended(ranks);
    // What all ranks of a gang have in common sets none apart.
    if !suspended.is_empty() && (ranks.len() == 1 || suspended.len() < ranks.len()) {
        return suspended;
    }
    let probes: Vec<Option<&Probe>> =
        ranks.iter().map(|vitals| vitals.and_then(|it| it.probe.as_ref())).collect();
    if let Some(raised) = raised(ranks, &probes) {
        return vec![raised];
    }
    if ranks.len() == 1 {
        return Vec::new();
    }
    let recorded = recorded(&probes);
    if !recorded.is_empty() {
        return recorded;
    }
    let count: usize = probes.iter().map(|probe| probe.map_or(1, |it| it.processes.len().max(1))).sum();
    match (behind(ranks), outside(&probes)) {
        // A rank that waits together with others may not have written its last step yet.
        (Some(behind), Some(outside)) if behind.rank == outside.rank || count > 2 => vec![outside],
        (behind, outside) => behind.or(outside).into_iter().collect(),
    }
}

fn suspended(ranks: &[Option<&Vitals>]) -> Vec<Suspect> {
    let of_rank = |(rank, vitals): (u32, &Option<&Vitals>)| {
        let vitals = vitals.filter(|it| it.suspended_ms.is_some())?;
        let process = vitals.probe.as_ref().and_then(|probe| probe.suspended);
        Some(Suspect { rank, evidence: Evidence::Suspended, process })
    };
    (0..).zip(ranks).filter_map(of_rank).collect()
}

/// The traceback of `rank`, unless the attempt has worked on after it.
pub(super) fn final_traceback(rank: &Vitals, all: &[&Vitals]) -> Option<LastTraceback> {
    let traceback = rank.probe.as_ref()?.traceback?;
    let newest =
        |sign: fn(&Vitals) -> Option<Rhythm>| all.iter().filter_map(|it| sign(it)).map(|it| it.age_ms).min();
    let progress = newest(|it| it.steps).or(newest(|it| it.output));
    let is_last = progress.is_none_or(|age_ms| traceback.age_ms <= age_ms.saturating_add(FINISHES_MS));
    is_last.then_some(traceback)
}

/// The only rank whose last output is a traceback.
fn raised(ranks: &[Option<&Vitals>], probes: &[Option<&Probe>]) -> Option<Suspect> {
    let all: Vec<&Vitals> = ranks.iter().flatten().copied().collect();
    let mut found =
        (0_u32..).zip(ranks).filter_map(|(rank, vitals)| Some((rank, final_traceback((*vitals)?, &all)?)));
    let (rank, traceback) = found.next()?;
    let own = probes.get(rank as usize).copied().flatten()?;
    // It may have handled the exception, and wait for a rank that hangs.
    let others_wait = (0_u32..).zip(ranks.iter().zip(probes)).all(|(other, (vitals, probe))| {
        let waits = probe.is_some_and(|it| processes(it).iter().all(|one| !one.place.is_outside()));
        other == rank || vitals.is_none() || waits
    });
    let exiting = own.processes.iter().find(|it| it.is_exiting).map(|it| it.name);
    let is_likely = others_wait && (traceback.is_outermost || processes(own).iter().any(is_apart_from_ranks));
    (found.next().is_none() && ((exiting.is_some() && traceback.is_outermost) || is_likely))
        .then_some(Suspect { rank, evidence: Evidence::Raised, process: traceback.process.or(exiting) })
}

fn is_apart_from_ranks(process: &ProcessProbe) -> bool {
    process.place.is_outside() || process.place == Place::Locked
}

/// A probe without a list of processes has one summary for all of them.
fn processes(probe: &Probe) -> Cow<'_, [ProcessProbe]> {
    if probe.processes.is_empty() {
        Cow::Owned(vec![ProcessProbe {
            place: probe.place,
            frame: probe.frame.clone(),
            ..ProcessProbe::default()
        }])
    } else {
        Cow::Borrowed(&probe.processes)
    }
}

fn recorded(probes: &[Option<&Probe>]) -> Vec<Suspect> {
    let (mut rank_of, mut traces) = (BTreeMap::<u32, u32>::new(), Vec::<&Trace>::new());
    for (rank, probe) in (0..).zip(probes) {
        for trace in probe.iter().flat_map(|probe| &probe.traces) {
            if rank_of.insert(trace.process, rank).is_some() {
                // The ranks run separate trainings.
                return Vec::new();
            }
            traces.push(trace);
        }
    }
    let mut found = BTreeMap::new();
    for (process, fault) in faults(&traces) {
        if let Some(rank) = rank_of.get(&process) {
            found.entry(*rank).or_insert(Evidence::Recorded { process, fault });
        }
    }
    if found.is_empty() {
        return without_dump(probes, &traces).into_iter().collect();
    }
    found.into_iter().map(|(rank, evidence)| Suspect::new(rank, evidence)).collect()
}

/// The only process that writes no dump, as one that holds the lock of its interpreter.
fn without_dump(probes: &[Option<&Probe>], traces: &[&Trace]) -> Option<Suspect> {
    let probes: Vec<&Probe> = probes.iter().copied().collect::<Option<_>>()?;
    let count: usize = probes.iter().map(|probe| processes(probe).len()).sum();
    if count != traces.len() + 1 || traces.iter().any(|trace| trace.open == 0) {
        return None;
    }
    let is_silent = |it: &ProcessProbe| it.lacks_dump && !it.place.waits_for_ranks();
    let (rank, _) = (0_u32..).zip(&probes).find(|(_, probe)| probe.processes.iter().any(is_silent))?;
    let mut numbers: Vec<u32> = traces.iter().map(|trace| trace.process).collect();
    numbers.sort_unstable();
    let process = (0_u32..).zip(numbers).take_while(|(expected, found)| expected == found).count();
    let evidence =
        Evidence::Recorded { process: u32::try_from(process).ok()?, fault: fault_of_missing(traces)? };
    Some(Suspect::new(rank, evidence))
}

fn behind(ranks: &[Option<&Vitals>]) -> Option<Suspect> {
    let steps: Vec<u64> = ranks.iter().map(|vitals| vitals.and_then(|it| it.step)).collect::<Option<_>>()?;
    let (step, rank) = steps.iter().copied().zip(0_u32..).min()?;
    let (others, _) = steps.iter().copied().zip(0_u32..).filter(|(_, other)| *other != rank).min()?;
    (step < others).then_some(Suspect::new(rank, Evidence::Behind { step, others }))
}

/// The rank of the processes that do not wait, if all others do.
fn outside(probes: &[Option<&Probe>]) -> Option<Suspect> {
    let ranks: Vec<Cow<'_, [ProcessProbe]>> =
        probes.iter().map(|probe| probe.map(processes)).collect::<Option<_>>()?;
    let all = || (0_u32..).zip(&ranks).flat_map(|(rank, own)| own.iter().map(move |it| (rank, it)));
    let count = |place: Place| all().filter(|(_, it)| it.place == place).count();
    let (certain, sockets) = (count(Place::Collective), count(Place::Socket));
    let blocked = count(Place::Blocked) + sockets;
    let is_apart = |place: Place| match place {
        Place::Apart => certain + blocked > 0,
        // A single blocked rank may be in a deadlock of its own, while the other one polls for it.
        Place::Outside => certain > 0 || blocked > 1,
        Place::Asleep => certain + sockets > 0 || blocked > 1,
        // The lock may be a collective of an unknown library, and a single socket a download that hangs.
        Place::Locked => certain + sockets > 1,
        _ => false,
    };
    let odd: Vec<(u32, &ProcessProbe)> = all().filter(|(_, it)| !it.place.waits_for_ranks()).collect();
    let &(rank, first) = odd.first()?;
    // Several processes of one worker hang together if its file system does.
    let process = (odd.len() == 1 && first.name != ProcessName::default()).then_some(first.name);
    odd.iter().all(|(other, it)| *other == rank && is_apart(it.place)).then(|| Suspect {
        rank,
        evidence: Evidence::Outside { frame: first.frame.clone() },
        process,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Token;
    use crate::training::collectives::Group;
    use Place::{Apart, Asleep, Blocked, Collective, Locked, Outside, Socket, Unknown};

    fn vitals(step: Option<u64>, place: Place) -> Vitals {
        Vitals {
            token: Token(1),
            ran_ms: 0,
            step,
            step_us: None,
            steps: None,
            checkpoints: None,
            output: None,
            suspended_ms: None,
            waits_permille: None,
            probe: Some(Probe { place, ..Probe::default() }),
            curve: Default::default(),
            start: None,
            pace: None,
        }
    }

    fn named(all: &[Vitals]) -> Vec<u32> {
        suspects(&all.iter().map(Some).collect::<Vec<_>>()).iter().map(|suspect| suspect.rank).collect()
    }

    #[test]
    fn culprit_is_the_only_rank_outside_a_collective() {
        for (places, expected) in [
            (vec![Blocked, Outside, Blocked], vec![1]),
            (vec![Outside, Collective], vec![0]),
            (vec![Outside, Blocked], vec![]),
            (vec![Socket, Socket, Locked, Socket], vec![2]),
            (vec![Socket, Asleep], vec![1]),
            (vec![Socket, Locked], vec![]),
            (vec![Socket, Outside], vec![]),
            (vec![Socket, Socket, Locked, Asleep], vec![]),
            (vec![Collective, Outside, Unknown], vec![]),
            (vec![Collective, Outside, Outside], vec![]),
            (vec![Outside], vec![]),
        ] {
            let all: Vec<Vitals> = places.iter().map(|place| vitals(None, *place)).collect();
            assert_eq!(named(&all), expected, "{places:?}");
        }
    }

    /// Workers with the same number of processes each, in these places.
    fn gang(each: usize, places: &[Place]) -> Vec<Vitals> {
        let process = |(global, place): (u32, &Place)| {
            let name = ProcessName { global: Some(global), ..ProcessName::default() };
            ProcessProbe { name, place: *place, ..ProcessProbe::default() }
        };
        let all: Vec<ProcessProbe> = (0..).zip(places).map(process).collect();
        let probe = |own: &[ProcessProbe]| Some(Probe { processes: own.to_vec(), ..Probe::default() });
        all.chunks(each).map(|own| Vitals { probe: probe(own), ..Vitals::default() }).collect()
    }

    fn probe_of(vitals: &mut Vitals) -> &mut Probe {
        vitals.probe.as_mut().unwrap()
    }

    #[test]
    fn culprit_is_a_process_and_its_worker() {
        for (each, places, expected) in [
            (2, vec![Collective, Blocked, Collective, Apart], Some((1, Some(3)))),
            (2, vec![Socket, Asleep, Socket, Socket], Some((0, Some(1)))),
            (2, vec![Blocked, Blocked, Apart, Apart], Some((1, None))),
            (2, vec![Blocked, Apart, Blocked, Apart], None),
            (2, vec![Collective, Unknown, Collective, Apart], None),
            (2, vec![Collective, Blocked, Collective, Collective], None),
            (1, vec![Blocked, Apart], Some((1, Some(1)))),
        ] {
            let all = gang(each, &places);
            let found = suspects(&all.iter().map(Some).collect::<Vec<_>>());
            let found = found.first().map(|it| (it.rank, it.process.and_then(|name| name.global)));
            assert_eq!(found, expected, "{places:?}");
        }
        let mut mixed = gang(2, &[Collective, Collective]);
        mixed.push(vitals(None, Outside));
        assert_eq!(named(&mixed), [1]);
    }

    #[test]
    fn culprit_has_the_last_traceback_unless_it_has_handled_it() {
        for (case, places, step_age_ms, expected) in [
            ("waits at its exit", [Blocked, Collective], 30_000, vec![1]),
            ("steps have followed", [Blocked, Collective], 10_000, vec![]),
            ("waits for a rank that hangs", [Apart, Collective], 30_000, vec![0]),
        ] {
            let mut all = gang(1, &places);
            all[0].steps = Some(Rhythm { count: 9, age_ms: step_age_ms, longest_ms: 1 });
            probe_of(&mut all[1]).traceback =
                Some(LastTraceback { age_ms: 30_000, process: None, is_outermost: true });
            assert_eq!(named(&all), expected, "{case}");
        }
    }

    #[test]
    fn culprit_is_the_only_process_without_a_dump() {
        let mut all = gang(1, &[Collective, Unknown, Collective]);
        for process in [0, 2] {
            let open = Some("all_reduce".to_owned());
            let groups = vec![Group { size: 3, entered: 6, completed: 5, open, ..Group::default() }];
            probe_of(&mut all[process as usize]).traces =
                vec![Trace { process, groups, open: 1, ..Trace::default() }];
        }
        assert!(named(&all).is_empty(), "it was not asked");
        probe_of(&mut all[1]).processes[0].lacks_dump = true;
        assert_eq!(named(&all), [1]);
    }

    #[test]
    fn culprit_is_suspended_or_alone_behind() {
        let at = |steps: [Option<u64>; 3]| steps.map(|step| vitals(step, Unknown));
        assert!(named(&at([Some(4), Some(4), Some(5)])).is_empty());
        assert!(named(&at([Some(4), None, Some(5)])).is_empty());
        let mut all = at([Some(5), Some(4), Some(6)]);
        assert_eq!(named(&all), [1]);
        all[2].suspended_ms = Some(1);
        assert_eq!(named(&all), [2]);
    }
}
