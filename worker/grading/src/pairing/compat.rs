//! What exists only for members of 0.4.0, and for ranks of 0.5.0 in a shared folder. It ends with their support.

use super::facts::RankFacts;
use super::step::{Bond, Content, Decision, Mismatch, Refusal};
use crate::{Change, Removal};
use std::collections::BTreeMap;

/// A version that lacks more than this fraction of the one before it may be half written.
const SHRINK_FRACTION: u64 = 10;

/// Members of 0.4.0 would take a doubtful checkpoint for complete.
pub(super) fn without_doubts(rank: &RankFacts, decision: Decision) -> Decision {
    let Decision::Store(part) = decision else { return decision };
    match (part.content, part.bond) {
        (Content::Held(position), _) if rank.held[position].is_doubtful => {
            Decision::Decline(Refusal::OtherSave)
        }
        (_, Bond::Paired | Bond::Alone) => decision,
        (content, Bond::Unpaired(Mismatch::NeverMet)) => Decision::paired(content),
        (_, Bond::Unpaired(Mismatch::Overdue)) => Decision::Wait,
        (_, Bond::Unpaired(Mismatch::Ended | Mismatch::Ambiguous)) => Decision::Decline(Refusal::OtherSave),
    }
}

/// A rank of 0.5.0 does not report its open files. Only a file that has become shorter shows that it may be writing.
#[derive(Debug, Clone, Default)]
pub(super) struct ShrunkFiles(BTreeMap<String, FileSizes>);

#[derive(Debug, Clone, Copy)]
struct FileSizes {
    /// The size of the last version that counts as whole, and the present one.
    whole: u64,
    present: u64,
    changed_ms: i64,
}

impl FileSizes {
    fn is_short(self) -> bool {
        self.present < self.whole - self.whole / SHRINK_FRACTION
    }
}

impl ShrunkFiles {
    pub fn observe(&mut self, changes: &[Change], removals: &[Removal], now_ms: i64) {
        for removal in removals {
            self.0.remove(&removal.path);
        }
        for change in changes {
            let before = self.0.get(&change.path).map_or(0, |sizes| sizes.whole);
            let mut sizes = FileSizes { whole: before, present: change.size, changed_ms: now_ms };
            if change.is_renamed || !sizes.is_short() {
                sizes.whole = change.size;
            }
            self.0.insert(change.path.clone(), sizes);
        }
    }

    /// The files that count as open. After `patience_ms`, the program has rather made a smaller save.
    pub fn suspects(&mut self, now_ms: i64, patience_ms: i64) -> impl Iterator<Item = &String> {
        for sizes in self.0.values_mut().filter(|sizes| now_ms - sizes.changed_ms >= patience_ms) {
            sizes.whole = sizes.present;
        }
        self.0.iter().filter(|(_, sizes)| sizes.is_short()).map(|(path, _)| path)
    }
}
