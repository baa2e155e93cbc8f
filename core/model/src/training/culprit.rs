//! Names the ranks that have caused the stall of a gang. A wrong name is worse than none.

use super::collectives::{Trace, faults};
use super::evidence::{Evidence, Place, Probe, Suspect};
use super::vitals::Vitals;
use std::collections::BTreeMap;

/// The culprits of a stalled gang, by the strongest evidence that there is. The position in `ranks` is the
/// rank. Empty if the evidence does not decide.
#[must_use]
pub fn suspects(ranks: &[Option<&Vitals>]) -> Vec<Suspect> {
    let suspended = (0..).zip(ranks).filter(|(_, vitals)| vitals.is_some_and(|it| it.suspended_ms.is_some()));
    let suspended: Vec<Suspect> =
        suspended.map(|(rank, _)| Suspect { rank, evidence: Evidence::Suspended }).collect();
    // What all ranks of a gang have in common sets none apart.
    if !suspended.is_empty() && (ranks.len() == 1 || suspended.len() < ranks.len()) {
        return suspended;
    }
    let probes: Vec<Option<&Probe>> =
        ranks.iter().map(|vitals| vitals.and_then(|it| it.probe.as_ref())).collect();
    let recorded = recorded(&probes);
    if !recorded.is_empty() {
        return recorded;
    }
    match (behind(ranks), outside(&probes)) {
        // A rank that waits together with others may not have written its last step yet.
        (Some(behind), Some(outside)) if behind.rank != outside.rank && ranks.len() > 2 => vec![outside],
        (behind, outside) => behind.or(outside).into_iter().collect(),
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
    found.into_iter().map(|(rank, evidence)| Suspect { rank, evidence }).collect()
}

fn behind(ranks: &[Option<&Vitals>]) -> Option<Suspect> {
    let steps: Vec<u64> = ranks.iter().map(|vitals| vitals.and_then(|it| it.step)).collect::<Option<_>>()?;
    let (step, rank) = steps.iter().copied().zip(0_u32..).min()?;
    let (others, _) = steps.iter().copied().zip(0_u32..).filter(|(_, other)| *other != rank).min()?;
    (step < others).then_some(Suspect { rank, evidence: Evidence::Behind { step, others } })
}

fn outside(probes: &[Option<&Probe>]) -> Option<Suspect> {
    let probes: Vec<&Probe> = probes.iter().copied().collect::<Option<_>>()?;
    let count = |place: Place| probes.iter().filter(|probe| probe.place == place).count();
    let (rank, probe) = (0..).zip(&probes).find(|(_, probe)| !probe.place.waits_for_ranks())?;
    let (certain, sockets) = (count(Place::Collective), count(Place::Socket));
    let blocked = count(Place::Blocked) + sockets;
    let is_apart = match probe.place {
        // A single blocked rank may be in a deadlock of its own, while the other one polls for it.
        Place::Outside => certain > 0 || blocked > 1,
        Place::Asleep => certain + sockets > 0 || blocked > 1,
        // The lock may be a collective of an unknown library, and a single socket a download that hangs.
        Place::Locked => certain + sockets > 1,
        _ => false,
    };
    (is_apart && certain + blocked + 1 == probes.len())
        .then(|| Suspect { rank, evidence: Evidence::Outside { frame: probe.frame.clone() } })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Token;
    use Place::{Asleep, Blocked, Collective, Locked, Outside, Socket, Unknown};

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
