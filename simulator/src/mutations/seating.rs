//! Planted bugs in the spares of gangs.

use super::Plant;
use crate::world::World;
use muster_model::command::Command;
use muster_model::jobs::spec_bytes::SpecBytes;

impl World {
    /// Changes a command before it enters the log.
    pub(super) fn plant_spares(&self, mut command: Command) -> Command {
        if self.planted.is(Plant::HoardsSpares)
            && let Command::Submit { spec, parts: 0, .. } = &mut command
            && let Ok(mut job) = spec.decode()
        {
            job.commons
                .iter_mut()
                .filter_map(|common| common.gang.as_mut())
                .for_each(|gang| gang.spares += 1);
            *spec = SpecBytes::encode(&job);
        }
        command
    }
}
