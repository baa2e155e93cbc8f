//! Whether the store has a current backup, as this member knows it. Out of scope: the backups themselves
//! (`backup::daily`).

use parking_lot::Mutex;
use std::sync::Arc;

/// The folder of the store that has the backups, with one folder for each cluster.
pub const FOLDER: &str = "backups";

/// What this member knows about the daily backup. Cloning it is cheap.
#[derive(Debug, Clone, Default)]
pub struct DailyBackup(Arc<Mutex<Standing>>);

#[derive(Debug, Default)]
enum Standing {
    /// The cluster makes none: `muster dev`.
    #[default]
    Off,
    NoFault,
    /// With the reason.
    Missing(String),
}

impl DailyBackup {
    #[must_use]
    pub fn is_on(&self) -> bool {
        !matches!(*self.0.lock(), Standing::Off)
    }

    /// Why no current backup would survive the members. Only the leader knows.
    #[must_use]
    pub fn missing(&self) -> Option<String> {
        match &*self.0.lock() {
            Standing::Missing(why) => Some(why.clone()),
            Standing::Off | Standing::NoFault => None,
        }
    }

    pub(crate) fn set_missing(&self, why: Option<String>) {
        *self.0.lock() = why.map_or(Standing::NoFault, Standing::Missing);
    }
}
