//! The aliases that users have set, which a job that was submitted earlier does not move.

use crate::store::State;
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::catalog::CollectionId;
use muster_model::ids::JobId;
use std::sync::Arc;

/// Maximum number of such aliases in the row of one version.
const CHOSEN_MAX: usize = 64;

impl State {
    /// Records that a user sets the alias to this version now.
    pub(crate) fn note_choice(&mut self, id: &CollectionId, alias: &str, number: u64) {
        let newest = self.last_job();
        if let Some(version) = self.catalog.versions.get_mut(&(id.clone(), number)) {
            let chosen = &mut Arc::make_mut(version).chosen;
            chosen.retain(|(known, _)| known != alias);
            chosen.insert(0, (alias.to_owned(), newest));
            chosen.truncate(CHOSEN_MAX);
        }
    }

    /// The version of the alias, if it has other content and a user chose it after the submission of `job`.
    pub(crate) fn later_choice(
        &self,
        job: JobId,
        id: &CollectionId,
        alias: &str,
        new: BlobId,
    ) -> Option<u64> {
        let number = *self.catalog.aliases.get(&(id.clone(), alias.to_owned()))?;
        let version = self.catalog.versions.get(&(id.clone(), number))?;
        let is_later = version.chosen.iter().any(|(known, newest)| known == alias && job <= *newest);
        (is_later && version.manifest != new).then_some(number)
    }
}
