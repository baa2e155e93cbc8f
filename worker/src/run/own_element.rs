//! Gives an attempt one entry of a directory, for an input with `own`. No other attempt reads that entry, so
//! it does not pass through the cache.

use super::prepare::{Preparer, unplaced};
use crate::artifacts::items::may_link_to_other;
use crate::shim::client::AttemptDirs;
use muster_blobs::{STORE_PATIENCE, patiently, unpack_part};
use muster_model::artifacts::artifact::InputOrder;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::CauseKind;
use std::path::PathBuf;
use tokio_util::sync::CancellationToken;

impl Preparer {
    /// Places a directory with only the element. `None` if the attempt needs the whole input.
    pub(super) async fn place_element(
        &self,
        input: &InputOrder,
        dirs: &AttemptDirs,
        cancel: &CancellationToken,
    ) -> Result<Option<PathBuf>, Outcome> {
        let (Some(element), [(_, manifest)]) = (input.element.as_deref(), input.manifests.as_slice()) else {
            return Ok(None);
        };
        let what = format!("input {}", input.name);
        let tree = patiently(STORE_PATIENCE, &input.name, || self.cache.tree(*manifest)).await;
        let tree = tree.map_err(|error| unplaced(&what, &error))?;
        let Some(part) = tree.select(&[element]).ok().filter(|_| !tree.single) else {
            let why = if tree.single {
                "it is a file, and not a directory; remove `own`".to_owned()
            } else {
                format!("its directory has no entry {element:?}; take the indices from it with `array.from`")
            };
            return Err(CauseKind::Input.because(format!("{what} has `own`, but {why}")).into());
        };
        if part.entries.iter().any(may_link_to_other) {
            return Ok(None);
        }
        let top = dirs.input(&input.name);
        let place =
            patiently(STORE_PATIENCE, &input.name, || unpack_part(&tree, &part, &top, self.cache.store()));
        let placed = cancel.run_until_cancelled(Box::pin(place)).await.ok_or(Outcome::Fenced)?;
        placed.map_err(|error| unplaced(&what, &error))?;
        Ok(Some(top))
    }
}
