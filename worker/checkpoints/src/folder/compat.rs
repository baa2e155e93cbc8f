//! What the saves of a folder need while the cluster has members or workers of 0.5.0.

use super::capture::Snapshot;
use muster_model::compat::version::Rules;
use muster_model::training::grade::DoubtKind;

/// Replaces a doubt that 0.5.0 cannot read by the nearest one that it can.
pub(super) fn keep_doubt_readable(snapshot: &mut Snapshot, rules: Rules) {
    for doubt in [&mut snapshot.doubt, &mut snapshot.content.doubt].into_iter().flatten() {
        if doubt.kind == DoubtKind::Unobserved && !rules.has_additions_of_0_6() {
            doubt.kind = DoubtKind::Open;
        }
    }
}
