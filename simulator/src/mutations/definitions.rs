//! Planted bugs in schedules and triggers.

use super::Plant;
use super::state::rebuilt;
use crate::world::World;
use muster_model::automation::definition::{DefinitionRow, FiringState, FiringStep, Reason};
use muster_model::command::Command;
use muster_model::reply::Reply;
use muster_state::{Applied, Row};

impl World {
    /// A step of a definition leaves a part of its effect out.
    pub(super) fn plant_in_firing(&mut self, m: usize, command: &Command, applied: &Applied) {
        let Command::Fire(step) = command else { return };
        match (&**step, &applied.reply) {
            (FiringStep::Due { after, .. }, Reply::Done) if self.planted.is(Plant::RepeatsDates) => {
                self.members[m].state = rebuilt(&self.members[m].state, None, |row| {
                    if let Row::Definition(row) = row
                        && let DefinitionRow::Head(head) = &mut **row
                    {
                        head.cursor = *after;
                    }
                });
            }
            (FiringStep::Submit { .. }, Reply::Submitted { job, .. })
                if self.planted.is(Plant::FiresAgain) =>
            {
                self.members[m].state = rebuilt(&self.members[m].state, None, |row| {
                    if let Row::Definition(row) = row
                        && let DefinitionRow::Firing(run) = &mut **row
                        && run.reason != Reason::Schedule
                        && run.state == FiringState::Running(*job)
                    {
                        run.state = FiringState::Pending;
                    }
                });
            }
            _ => {}
        }
    }
}
