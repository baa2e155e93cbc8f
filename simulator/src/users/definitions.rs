//! Job definitions: one with a schedule, and one with triggers. Each member that believes that it leads does
//! what `coordinator/api/src/automation/definitions/firings.rs` does, with its own state and clock. Old steps arrive
//! again, as after a timeout. Only some runs have definitions, and these have fewer other jobs.

use crate::event::Event;
use crate::options::{MEMBERS, Options};
use crate::replicas::member::Origin;
use crate::rng::Rng;
use crate::world::World;
use muster_expr::calendar::Calendar;
use muster_job_file::{Format, load};
use muster_model::access::grants::DEFAULT_NAMESPACE;
use muster_model::automation::definition::{
    Automation, CatchUp, DefinitionChange, DefinitionId, FiringStep, Overlap, Owner, Schedule, Trigger,
};
use muster_model::command::{Command, Request};
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::time::Wall;

/// The definition with the schedule.
pub(crate) const TIMED: &str = "timed";
/// The definition with the triggers.
pub(crate) const TRIGGERED: &str = "triggered";
/// The jobs whose ends are triggers.
pub(crate) const SOURCES: [&str; 3] = ["job-0", "job-1", TIMED];
/// Time between two dates, ms. The clock of schedules is [`SPEED`] times as fast as the others.
pub(crate) const MINUTE_MS: i64 = 60_000;
const SPEED: i64 = 4;
/// The clock of each member is this much behind that of the previous one, ms.
const SKEW_MS: i64 = 20_000;
/// Interval between the looks of a leader, ms.
const LOOK_MS: u64 = 500;
/// A leader with more waiting proposals adds none.
const QUEUED_MAX: usize = 3;

/// What the definitions of a run need.
pub struct Automata {
    rng: Rng,
    overlap: Overlap,
    /// The clock of schedules, ms. It stops with the faults, so that the run can end.
    pub(crate) clock: i64,
    calls: u64,
    proposed: Vec<Command>,
}

pub(crate) fn id(name: &str) -> DefinitionId {
    DefinitionId { namespace: DEFAULT_NAMESPACE.to_owned(), name: name.to_owned() }
}

impl Automata {
    pub(crate) fn new(options: &Options) -> Self {
        let mut rng = Rng::new(options.seed, "definitions");
        let overlap = rng.pick(&[Overlap::Queue, Overlap::Allow]);
        Self { rng, overlap, clock: 0, calls: 0, proposed: Vec::new() }
    }

    fn put(&self, name: &str) -> Command {
        let (cron, timezone) = ("* * * * *".to_owned(), "Europe/Madrid".to_owned());
        let schedule = Schedule {
            cron,
            timezone,
            overlap: self.overlap,
            catch_up: CatchUp::All,
            backfill: String::new(),
        };
        let ends = SOURCES.map(|name| Trigger::Job {
            name: name.to_owned(),
            succeeded: None,
            is_stored: false,
            user: None,
        });
        let triggers = ends.into_iter().chain([Trigger::Webhook("hook".to_owned())]).collect();
        let automation = match name {
            TIMED => Automation { schedule: Some(schedule), ..Automation::default() },
            _ => Automation { triggers, ..Automation::default() },
        };
        let file = String::new();
        let owner = Owner { user: "sim".to_owned(), ..Owner::default() };
        let change = DefinitionChange::Put {
            file,
            workdir: None,
            owner,
            automation,
            backfill: Vec::new(),
            commit: None,
        };
        let request = Request { id: format!("put-{name}"), user: "sim".to_owned() };
        Command::ChangeDefinition { request, id: id(name), change: Box::new(change) }
    }
}

fn submit(name: &str, number: u64) -> FiringStep {
    let file = format!("{{name: {name}, queue: automatic, tasks: {{t0: {{run: [/bin/true]}}}}}}");
    let (_, checked) = load(file.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).expect("a job");
    let spec = SpecBytes::encode(&checked.spec).0;
    FiringStep::Submit { id: id(name), number, user: "sim".to_owned(), spec, forecast_micro_usd: None }
}

impl World {
    /// The periodic look of all leaders at the definitions.
    pub(crate) fn automate(&mut self) {
        self.at(LOOK_MS, Event::Automate);
        if !self.healed {
            self.automata.clock = self.now as i64 * SPEED;
        }
        for m in 0..MEMBERS {
            let member = &self.members[m];
            let leads = member.led.as_ref().is_some_and(|led| led.is_ready && led.queue.len() <= QUEUED_MAX);
            if leads && !member.paused {
                let commands = self.steps_of(m);
                if !commands.is_empty() {
                    self.propose(m, commands, Origin::NoCaller);
                }
            }
        }
    }

    fn steps_of(&mut self, m: usize) -> Vec<Command> {
        let (all, automata) = (self.members[m].state.definitions(), &mut self.automata);
        let now = Wall(automata.clock - if self.healed { 0 } else { m as i64 * SKEW_MS });
        let (mut commands, mut steps) = (Vec::new(), Vec::new());
        for name in [TIMED, TRIGGERED] {
            let id = id(name);
            let Some(head) = all.heads().get(&id) else {
                commands.extend((!self.healed).then(|| automata.put(name)));
                continue;
            };
            // Most looks find no date, and need no calendar.
            if head.automation.schedule.is_some() && now.0 / MINUTE_MS > head.cursor.0 / MINUTE_MS {
                let calendar = Calendar::of(head.automation.schedule.as_ref()).expect("a valid schedule");
                steps.extend(calendar.due(&id, head, now));
            }
            steps.extend(all.ready(&id).map(|number| submit(name, number)));
        }
        if !self.healed && automata.rng.chance(20) {
            automata.calls += 1;
            let (namespace, call) = (DEFAULT_NAMESPACE.to_owned(), automata.calls.to_string());
            steps.push(FiringStep::Hook { namespace, name: "hook".to_owned(), call });
        }
        let known = automata.proposed.len();
        automata.proposed.extend(steps.into_iter().map(|step| Command::Fire(Box::new(step))));
        commands.extend_from_slice(&automata.proposed[known..]);
        if !self.healed && known > 0 && automata.rng.chance(150) {
            commands.push(automata.proposed[automata.rng.index(known)].clone());
        }
        commands
    }

    /// Whether no date and no event waits for its job.
    pub(crate) fn definitions_are_done(&self) -> bool {
        let all = self.members[self.most_applied()].state.definitions();
        all.heads().iter().all(|(id, head)| {
            let has_date = head.cursor.0 / MINUTE_MS < self.automata.clock / MINUTE_MS;
            all.open(id).next().is_none() && !(has_date && head.automation.schedule.is_some())
        })
    }
}
