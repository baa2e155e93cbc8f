//! The faults that the comparison of the members' states has found.

use super::{ClusterFaultDoc, FaultKind};
use crate::{MemberDoc, StateVerdict};

impl MemberDoc {
    /// Whether the member is reachable, and does not withhold its state until a comparison or a repair.
    #[must_use]
    pub fn answers_reads(&self) -> bool {
        self.role != "unreachable"
            && !matches!(self.state_verdict, Some(StateVerdict::Migrated | StateVerdict::Differs))
    }

    /// What is wrong with the member's state, each with its next step.
    #[must_use]
    pub fn state_faults(&self) -> Vec<ClusterFaultDoc> {
        let of_verdict = self.state_verdict.as_ref().and_then(|verdict| self.verdict_fault(verdict));
        let of_replaced = self.replaced_state.as_ref().map(|folder| {
            let text =
                format!("its state differed from that of the majority and was replaced; {folder} has it");
            self.state_fault(FaultKind::StateReplaced, &text).with_hint(format!(
                "please report this as a bug, then delete that folder on member {} to end this warning",
                self.id
            ))
        });
        of_verdict.into_iter().chain(of_replaced).collect()
    }

    /// `None` for a verdict of a later version.
    fn verdict_fault(&self, verdict: &StateVerdict) -> Option<ClusterFaultDoc> {
        let (kind, text, hint) = match verdict {
            StateVerdict::Migrated => (
                FaultKind::StateMigrated,
                "its state was migrated, and it answers no reads until the members have compared their states",
                "start the other members with the same version of `muster`",
            ),
            StateVerdict::Differs => (
                FaultKind::Member,
                "its state differs from that of the majority, so it answers no reads",
                "the member repairs itself from a snapshot of the majority; if this lasts, read its log",
            ),
            StateVerdict::NoMajority => (
                FaultKind::Member,
                "the states of the members differ, and no majority has the same one, so nothing is repaired",
                "start the members that are down; otherwise decide which member is right and replace the \
                 others (`muster cluster add ADDRESS --replace ID`), or restore a backup",
            ),
            StateVerdict::Unknown(_) => return None,
        };
        Some(self.state_fault(kind, text).with_hint(hint))
    }

    fn state_fault(&self, kind: FaultKind, text: &str) -> ClusterFaultDoc {
        ClusterFaultDoc::new(kind, format!("member {} ({}): {text}", self.id, self.address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ClusterDoc;
    use crate::faults::FaultLevel;

    #[test]
    fn compared_state_is_a_fault_of_its_member() {
        let only_fault = |state_verdict, replaced_state: Option<&str>| {
            let replaced_state = replaced_state.map(str::to_owned);
            let member = MemberDoc {
                id: 2,
                address: "m2:1".into(),
                state_verdict,
                replaced_state,
                ..MemberDoc::default()
            };
            let mut faults = ClusterDoc { members: vec![member], ..ClusterDoc::default() }.faults();
            assert!(faults.len() <= 1 && faults.iter().all(|it| it.text.starts_with("member 2 (m2:1): ")));
            faults.pop()
        };
        let level = |verdict| only_fault(verdict, None).map(|fault| fault.level);
        assert_eq!(level(None), None);
        assert_eq!(level(Some(StateVerdict::Migrated)), Some(FaultLevel::Warning));
        assert_eq!(level(Some(StateVerdict::Differs)), Some(FaultLevel::Degraded));
        assert_eq!(level(Some(StateVerdict::NoMajority)), Some(FaultLevel::Degraded));
        let replaced = only_fault(None, Some("/data/old")).expect("a fault");
        assert!(replaced.level == FaultLevel::Warning && replaced.text.contains("/data/old"), "{replaced:?}");
    }
}
