//! The commits that a program asks for. It waits for each one, and asks a new agent for the same step again.

use crate::event::Event;
use crate::machines::folders::{grade_of, has_dir, revision_of};
use crate::machines::habits::SavingProgram;
use crate::rng::mix;
use crate::world::World;
use muster_agent::Input;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::checkpoint::{SaveId, Saved};
use muster_saving::{Event as SaverEvent, Request, RequestId};

/// Delay before a task asks again if its worker has no agent that answers, ms.
const ASK_AGAIN_MS: u64 = 500;

impl World {
    fn saving_program(&mut self, w: usize, token: Token) -> Option<&mut SavingProgram> {
        self.machines[w].processes.get_mut(&token)?.program.as_mut()
    }

    /// Schedules the next save of a process.
    pub(crate) fn plan_save(&mut self, w: usize, token: Token) {
        let boot = self.machines[w].boot;
        let Some(program) = self.saving_program(w, token) else { return };
        let wait = program.habit.every_ms / 2 + mix(token.0 ^ 3) % program.habit.every_ms;
        self.at(wait, Event::SaveDue { worker: w, boot, token });
    }

    /// A stop or a move requests a checkpoint first.
    pub(crate) fn save_before_end(&mut self, w: usize, token: Token) {
        let boot = self.machines[w].boot;
        self.at(1, Event::SaveDue { worker: w, boot, token });
    }

    /// The commit in progress has died with the old agent.
    pub(crate) fn repeat_save(&mut self, w: usize, token: Token) {
        let Some(program) = self.saving_program(w, token) else { return };
        program.reported = None;
        if program.asked.take().is_some() {
            self.plan_save(w, token);
        }
    }

    /// A process wants to save.
    pub(crate) fn save_due(&mut self, w: usize, boot: u32, token: Token) {
        let machine = &mut self.machines[w];
        let is_away = machine.agent.is_none() || machine.paused;
        if machine.boot != boot {
            return;
        }
        let Some(process) = machine.processes.get_mut(&token).filter(|p| !p.is_over()) else { return };
        let (at, rank) = (process.at, process.rank);
        let Some(program) = process.program.as_mut().filter(|it| it.asked.is_none()) else { return };
        if is_away {
            self.at(ASK_AGAIN_MS, Event::SaveDue { worker: w, boot, token });
            return;
        }
        let step = program.next(at);
        program.asked = Some(step);
        let is_single = program.habit.single && rank == 0;
        let request =
            Request { id: RequestId(step), path: String::new(), step, is_single, timeout_ms: u64::MAX };
        self.step_saver(w, token, SaverEvent::Requested(request));
    }

    /// Gives a stored save to the agent. That of a folder gets what a watch would have found in it.
    pub(super) fn report_save(&mut self, w: usize, token: Token, at: IndexRef, rank: u32, mut saved: Saved) {
        if has_dir(self, at) {
            saved.mark = self.mark_of(at, token, saved.step);
            saved.grade = grade_of((token, saved.step, rank));
            if let Some(program) = self.saving_program(w, token) {
                program.reported = Some(saved.clone());
            }
        }
        self.step_agent(w, Input::Saved { token, saved });
    }

    /// Whether the program waits for this revision, which its saver knows nothing of.
    pub(super) fn awaits_revision(&mut self, w: usize, token: Token, id: SaveId) -> bool {
        let reported = self.saving_program(w, token).and_then(|program| program.reported.as_ref());
        id.revision > 0 && reported.is_some_and(|it| it.id() == id)
    }

    /// The program continues, also after a failed commit, unless a revision follows.
    pub(super) fn on_commit_ended(&mut self, w: usize, token: Token, is_committed: bool) {
        let machine = &mut self.machines[w];
        let Some(program) = machine.processes.get_mut(&token).and_then(|it| it.program.as_mut()) else {
            return;
        };
        let revision = program.reported.take().filter(|_| is_committed).and_then(|it| revision_of(token, it));
        if let Some((revision, saver)) = revision.zip(machine.savers.get(&token)) {
            let saved = Saved { results: saver.results(), ..revision };
            program.reported = Some(saved.clone());
            self.oracle.seen.insert("Revised".to_owned());
            self.step_agent(w, Input::Saved { token, saved });
        } else if let Some(step) = program.asked.take() {
            program.step = step;
            self.plan_save(w, token);
        }
    }
}
