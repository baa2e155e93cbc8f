//! SKELETON: the signatures are final.

/// Keeps the copies of an index on this worker. They are freed soon after the last hold is dropped, unless an
/// attempt of the index is placed here. Keep one hold across orders with newer checkpoints.
pub struct CopyHold;

impl Savers {
    pub fn hold_copies(&self, at: IndexRef) -> CopyHold {}

    /// Downloads what the rank will need into the copies of this worker, and removes those of older
    /// checkpoints. Dropping the future cancels it. An attempt that starts meanwhile joins it, so let it run on.
    pub async fn fetch_ahead(&self, order: &RestoreOrder) -> Result<(), Outcome> {}
}
