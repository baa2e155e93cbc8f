//! The state's part of the audit log: the ends of the chain, and the call that the current commands
//! carry out. The entries themselves are rows of the history.

use crate::rows::Changes;
use crate::store::State;
use muster_model::access::audit::{AuditCommand, AuditEntry, AuditHead, AuditRow, AuditedCall};
use muster_model::change_tracking::Single;
use muster_model::reply::Reply;
use muster_model::row_key::Key;
use muster_model::time::Wall;

/// Maximum number of entries that one command removes.
pub const AUDIT_REMOVED_MAX: u64 = 10_000;

/// The audit log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Audit {
    pub head: Single<AuditHead>,
    /// The call whose commands are being applied. `None` between log entries.
    open: Option<Open>,
}

/// A call whose effect is not complete.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Open {
    /// The log entry with all its commands.
    index: u64,
    call: AuditedCall,
    /// Number of commands that follow.
    left: u32,
    done: u32,
    /// The first rejection.
    rejected: Option<&'static str>,
    /// Whether a command is not the repetition of an earlier request, which has its entry already.
    is_new: bool,
}

impl State {
    /// Both ends of the audit log.
    #[must_use]
    pub fn audit_head(&self) -> AuditHead {
        *self.audit.head
    }

    /// Applies a command of the audit log at this log index and time.
    pub(crate) fn change_audit(
        &mut self,
        command: &AuditCommand,
        (index, at): (u64, Wall),
        changes: &mut Changes,
    ) {
        match command {
            AuditCommand::Call { call, commands } => {
                let call = call.clone();
                let (left, done, rejected, is_new) = (*commands, 0, None, false);
                self.audit.open = (left > 0).then_some(Open { index, call, left, done, rejected, is_new });
            }
            AuditCommand::Record { call, error, count } => {
                let entry = AuditEntry { at, call: call.clone(), error: error.clone(), count: *count };
                self.add_audit_entry(entry, changes);
            }
            AuditCommand::Remove { last, hash } => {
                let AuditHead { removed, last: newest, .. } = *self.audit.head;
                // The newest entry stays, so that the chain never begins again.
                if *last <= removed || *last >= newest || last - removed > AUDIT_REMOVED_MAX {
                    return;
                }
                changes.audit.extend((removed + 1..=*last).map(|number| (number, None)));
                let head = self.audit.head.edit();
                (head.removed, head.removed_hash) = (*last, *hash);
            }
        }
        self.collect_audit_head(changes);
    }

    /// Counts the reply to a command of the open call, and adds the entry after the last one.
    /// `is_repeated`: an earlier command with the same request ID had the effect.
    pub(crate) fn audit_reply(
        &mut self,
        (index, at): (u64, Wall),
        reply: &Reply,
        is_repeated: bool,
        changes: &mut Changes,
    ) {
        let Some(mut open) = self.audit.open.take().filter(|open| open.index == index) else { return };
        open.left -= 1;
        open.is_new |= !is_repeated;
        match reply {
            Reply::Rejected(rejection) => open.rejected = open.rejected.or(Some(rejection.code())),
            Reply::Submitted { job, .. } => {
                open.done += 1;
                open.call.object = job.to_string();
            }
            _ => open.done += 1,
        }
        if open.left > 0 {
            self.audit.open = Some(open);
            return;
        }
        if !open.is_new {
            return;
        }
        let Open { call, done, rejected, .. } = open;
        let error = rejected.filter(|_| done == 0).unwrap_or_default().to_owned();
        self.add_audit_entry(AuditEntry { at, call, error, count: done }, changes);
        self.collect_audit_head(changes);
    }

    fn collect_audit_head(&mut self, changes: &mut Changes) {
        self.audit.head.collect_changed(&mut changes.keys, || Key::Audit);
        changes.sort_keys();
    }

    fn add_audit_entry(&mut self, entry: AuditEntry, changes: &mut Changes) {
        let head = self.audit.head.edit();
        head.last += 1;
        head.hash = entry.hash(head.last, &head.hash);
        changes.audit.push((head.last, Some(AuditRow { entry, hash: head.hash })));
    }
}
