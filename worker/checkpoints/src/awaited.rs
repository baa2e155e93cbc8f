//! The last save of a cancelled attempt. No other attempt waits for it, so it outlasts a slow upload, and a store
//! that is full or denies access. Out of scope: a store that does not answer, which each last save outlasts.

use crate::CommitError;
use crate::folder::RECORDS;
use crate::saver::Saver;
use muster_blobs::Trouble;
use std::path::PathBuf;

impl Saver {
    /// Lets the last save take its time, because the attempt is cancelled.
    pub fn set_awaited(&self) {
        if !self.patience.set_awaited() || !self.is_busy() {
            return;
        }
        // A restarted agent tries the save before it hears from the leader.
        if let Err(error) = std::fs::File::create_new(self.awaited_mark())
            && error.kind() != std::io::ErrorKind::AlreadyExists
        {
            tracing::debug!(token = %self.whose.token, %error, "cannot record the cancel of an attempt");
        }
    }

    /// Whether this agent or an earlier one has heard of the cancel.
    pub(crate) fn is_awaited(&self) -> bool {
        self.patience.is_awaited() || self.awaited_mark().symlink_metadata().is_ok()
    }

    /// Whether an upload is tried again after this error.
    pub(crate) fn outlasts(&self, error: &CommitError) -> bool {
        let needs_operator = matches!(error, CommitError::Store(error)
            if matches!(error.trouble(), Trouble::Full | Trouble::Denied));
        error.is_transient() || (needs_operator && self.is_awaited())
    }

    fn awaited_mark(&self) -> PathBuf {
        self.whose.root.join(format!("{RECORDS}-awaited"))
    }
}

#[cfg(test)]
mod tests {
    use crate::CommitError;
    use crate::checkpoint_test::{Rig, TOKEN};
    use muster_blobs::BlobError;
    use muster_store::StoreError;

    #[tokio::test]
    async fn cancelled_save_outlasts_denied_access_also_in_the_next_agent() {
        let denied = StoreError::Denied { key: "k".into(), reason: "ExpiredToken".into() };
        let denied = CommitError::Store(BlobError::Store(denied));
        let rig = Rig::watching("*.pt");
        rig.saver.watch();
        assert!(!rig.saver.outlasts(&denied));

        rig.saver.set_awaited();

        let next = Rig::agent_of("*.pt", rig.top.clone(), rig.log.clone(), TOKEN, None);
        assert!(rig.saver.outlasts(&denied) && next.saver.outlasts(&denied));
        assert!(!rig.saver.outlasts(&CommitError::StepTaken { step: 1 }));
    }
}
