//! Planted bugs in the publication and the retention of artifacts.

use super::Plant;
use super::state::rebuilt;
use crate::machines::workers::artifact;
use crate::world::World;
use muster_model::command::{Command, ReportKind};
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_state::Row;

impl World {
    /// Changes this member's state or the command before it is applied.
    pub(crate) fn plant_in_catalog(&mut self, m: usize, command: &mut Command) {
        match command {
            Command::ChangeCatalog { .. } if self.planted.is(Plant::ForgetsReaders) => {
                let state = &self.members[m].state;
                if !state.version_readers().is_empty() {
                    self.members[m].state = rebuilt(state, None, forget_inputs);
                }
            }
            Command::Reports { reports, .. } if self.planted.is(Plant::PublishesStale) => {
                for report in reports {
                    let earlier =
                        self.oracle.granted.range(..report.token).rfind(|(_, (at, _))| *at == report.at);
                    if let (Some((stale, _)), ReportKind::Ended { artifacts, .. }) =
                        (earlier, &mut report.kind)
                    {
                        artifacts.fill(artifact(*stale));
                    }
                }
            }
            _ => {}
        }
    }
}

fn forget_inputs(row: &mut Row) {
    let Row::Spec(bytes) = row else { return };
    let mut job = bytes.decode().expect("the workload's own");
    for common in &mut job.commons {
        if let Some(mut artifacts) = common.artifacts.clone() {
            artifacts.inputs.clear();
            common.artifacts = Some(artifacts);
        }
    }
    *bytes = SpecBytes::encode(&job);
}
