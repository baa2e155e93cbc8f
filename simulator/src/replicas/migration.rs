//! The change to the tagged format. With an odd seed, the cluster begins with the version before it, and
//! migrates between the other faults. In all runs, entries, rows and instructions pass through their bytes.

use crate::options::Options;
use crate::world::World;
use muster_format::{Decode, Encode, Format, Kind};
use muster_model::command::Command;
use muster_model::compat::version::{CURRENT, ClusterVersion, OLDEST};
use muster_state::Changes;
use serde::{Serialize, de::DeserializeOwned};

/// Rows in one step. Few, so that faults happen between the steps.
const ROWS_AT_ONCE: usize = 6;

pub(super) fn first_version(options: &Options) -> ClusterVersion {
    if options.seed % 2 == 1 && !options.mixed { OLDEST } else { CURRENT }
}

/// The value as its receiver reads it.
pub(super) fn sent<T: Encode + Decode + Serialize + DeserializeOwned>(format: Format, value: &T) -> T {
    muster_format::decode(Kind::Message, &format.encode(Kind::Message, value)).expect("what was just written")
}

/// Whether the migration has added this command to an entry.
pub(super) fn is_step(command: &Command) -> bool {
    matches!(command, Command::SetVersion { .. } | Command::RewriteRows { .. })
}

impl World {
    /// The next step for a leader with this format.
    pub(super) fn migration_step(&self, format: Format) -> Option<Command> {
        if format == Format::Positional {
            let is_due = self.cluster.log.len() as u64 > 20 + self.options.seed * 37 % 200;
            return is_due.then_some(Command::SetVersion { version: CURRENT });
        }
        let keys: Vec<_> = self.cluster.old_rows.iter().take(ROWS_AT_ONCE).cloned().collect();
        (!keys.is_empty()).then_some(Command::RewriteRows { keys })
    }

    /// Notes the format in which the rows of a new entry are written.
    pub(super) fn note_written(&mut self, format: Format, changes: &Changes) {
        self.stats.rewritten_rows += changes.rewritten.len() as u64;
        for key in changes.keys.iter().chain(&changes.rewritten) {
            match format {
                Format::Positional => self.cluster.old_rows.insert(key.clone()),
                Format::Tagged => self.cluster.old_rows.remove(key),
            };
        }
    }
}
