//! The faults that would make the loss of all members final.

use super::{ClusterFaultDoc, FaultKind};
use crate::{ClusterDoc, RecoveryKeyState};

impl ClusterDoc {
    pub(super) fn backup_faults(&self) -> impl Iterator<Item = ClusterFaultDoc> {
        let missing = self.missing_backup.as_deref().map(missing_backup);
        missing.into_iter().chain(self.recovery_key.as_ref().and_then(of_key))
    }
}

fn missing_backup(why: &str) -> ClusterFaultDoc {
    ClusterFaultDoc::new(
        FaultKind::BackupMissing,
        format!("no current backup is known outside the members: {why}"),
    )
    .with_hint("correct that; until then, keep the files of `muster cluster backup` on another machine")
}

fn of_key(key: &RecoveryKeyState) -> Option<ClusterFaultDoc> {
    let (kind, text, hint) = match key {
        RecoveryKeyState::Missing => (
            FaultKind::BackupMissing,
            "the cluster has no recovery key, so it writes no backups into the store",
            "create one, on a machine that is no member: muster cluster secure authority --recovery-key FILE",
        ),
        RecoveryKeyState::Unconfirmed => (
            FaultKind::RecoveryKey,
            "the recovery key may exist only on a member, and no backup in the store opens without it",
            "move `recovery-key` from the first member's data directory to another machine, and run there: muster \
             cluster secure key-copy --recovery-key FILE; if the key is lost, use the step `recovery-key`",
        ),
        _ => return None,
    };
    Some(ClusterFaultDoc::new(kind, text).with_hint(hint))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::FaultLevel;

    #[test]
    fn stored_backup_faults_are_warnings_with_a_next_step() {
        for (missing_backup, recovery_key, kinds) in [
            (None, None, vec![]),
            (None, Some(RecoveryKeyState::Copied), vec![]),
            (None, Some(RecoveryKeyState::Missing), vec![FaultKind::BackupMissing]),
            (
                Some("the store is full".to_owned()),
                Some(RecoveryKeyState::Unconfirmed),
                vec![FaultKind::BackupMissing, FaultKind::RecoveryKey],
            ),
        ] {
            let faults = ClusterDoc { missing_backup, recovery_key, ..ClusterDoc::default() }.faults();
            assert!(faults.iter().all(|it| it.level == FaultLevel::Warning && it.hint.is_some()));
            assert_eq!(faults.into_iter().map(|it| it.kind).collect::<Vec<_>>(), kinds);
        }
    }
}
