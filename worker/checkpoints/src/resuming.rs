//! What a program does with its checkpoint: whether it opens it, how it numbers its saves, and whether it gets
//! its best one back. Out of scope: the verdict, for which the state compares this with the checkpoint.
//!
//! Nothing here outlasts the agent. The next one then knows less, and so never causes a false alarm.

mod best;
#[cfg(target_os = "linux")]
mod opens;
#[cfg(target_os = "linux")]
mod relevance;
/// Other systems have only clients.
#[cfg(not(target_os = "linux"))]
mod opens {
    #[derive(Debug)]
    pub(super) enum Opens {}

    impl Opens {
        pub fn watch(_: &super::Restored) -> Option<Self> {
            None
        }

        pub fn look(&mut self, _: bool) -> super::Use {
            match *self {}
        }

        pub fn skip(&self) {}

        pub fn is_of_folder(&self) -> bool {
            false
        }
    }
}

use crate::folder::change_order::order_changes;
use crate::folder::place::{SavesRecord, Start};
use crate::resume_all;
use crate::saver::Whose;
use crate::savers::Savers;
use best::Best;
use muster_grading::Habits;
use muster_host::file_system::FileSystem;
use muster_model::ids::Token;
use muster_model::training::bearing::{Bearing, MetricSteps, ResumeNews, SaveNumber};
use opens::Opens;
use parking_lot::Mutex;
use std::io;
use std::path::PathBuf;

/// What a program has done with its checkpoint. A later finding never returns to an earlier one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Use {
    Unread,
    /// It has overwritten or removed a save in its folder without reading any.
    Replaced,
    #[default]
    Unknown,
    Read,
}

/// Where a checkpoint was put.
#[derive(Debug)]
struct Restored {
    tops: Vec<PathBuf>,
    /// Only for the folder of `checkpoint.dir`, in which the program also writes.
    habits: Option<Habits>,
}

/// The observation of a checkpoint, until its result is final.
#[derive(Debug, Default)]
struct Observation {
    opens: Option<Opens>,
    found: Use,
    /// A program can also resume by listing its folder, so only a replaced save shows that it does not.
    needs_replacement: bool,
}

impl Observation {
    fn look(&mut self, is_thorough: bool) {
        if let Some(opens) = &mut self.opens {
            self.found = opens.look(is_thorough);
        }
        self.opens.take_if(|_| self.found == Use::Read);
    }

    fn add_to(&self, bearing: Bearing) -> Bearing {
        let is_unopened =
            self.found == Use::Replaced || (self.found == Use::Unread && !self.needs_replacement);
        Bearing { is_unopened, is_opened: self.found == Use::Read, ..bearing }
    }
}

/// The observations about one rank.
#[derive(Debug, Default)]
pub struct Resuming {
    observation: Mutex<Observation>,
    best: Mutex<Option<Best>>,
    saves: Mutex<Bearing>,
}

impl Resuming {
    /// Begins to observe a downloaded checkpoint, just before the program starts. Blocks.
    fn begin(&self, whose: &Whose) -> io::Result<()> {
        let restored = if whose.spec.dir.is_some() {
            let place = Start::read(&whose.root)?.place;
            // Other machines read a shared folder unnoticed.
            if place.is_shared {
                return Ok(());
            }
            let clock = FileSystem::of(&whose.root).clock;
            place.with_rights(|| order_changes(&place.path, clock))?;
            Restored { tops: vec![place.path], habits: Some(SavesRecord::read(&whose.root).habits) }
        } else {
            // The worker reads what it needs now, because its opens look like those of the program.
            let copies = vec![whose.root.join("resume"), whose.root.join(resume_all::DIRECTORY)];
            *self.best.lock() =
                muster_isolation::with_rights_of(&whose.dir, || Best::missing(&copies, &whose.root));
            Restored { tops: copies, habits: None }
        };
        let opens = Opens::watch(&restored);
        let found = if opens.is_some() { Use::Unread } else { Use::Unknown };
        // A rank that saves nothing replaces nothing either.
        let needs_replacement = restored.habits.is_some() && whose.rank == 0;
        *self.observation.lock() = Observation { opens, found, needs_replacement };
        Ok(())
    }

    /// Runs `work`, in which the worker opens files of the checkpoint. Blocks.
    pub(crate) fn unobserved<T>(&self, work: impl FnOnce() -> T) -> T {
        self.look();
        let opens = self.observation.lock().opens.take();
        let result = work();
        opens.iter().for_each(Opens::skip);
        self.observation.lock().opens = opens;
        result
    }

    /// Ends the observation if the program has read a file. Blocks.
    pub fn look(&self) {
        self.observation.lock().look(false);
    }

    /// Ends the observation with what is known now, because the worker is about to read the files.
    pub fn conclude(&self) {
        let mut observation = self.observation.lock();
        // The copies of a checkpoint are no outputs, and no snapshot reads them.
        if observation.opens.as_ref().is_some_and(Opens::is_of_folder) {
            observation.look(false);
            observation.opens = None;
        }
    }

    /// Records the number of the save that is committed next.
    pub(crate) fn note_save(&self, number: Option<SaveNumber>) {
        let mut saves = self.saves.lock();
        saves.first = saves.first.or(number);
        saves.newest = number;
    }

    /// Records that the program asks for a commit, which may be refused.
    pub(crate) fn note_commit(&self, step: u64, whose: &Whose) {
        self.note_save(Some(stated(step)));
        // The worker may raise the step of a folder.
        self.saves.lock().commits_itself = whose.spec.dir.is_none();
    }

    /// The bearing of the save of this step. Blocks.
    pub fn bearing(&self, step: u64, steps: Option<MetricSteps>) -> Bearing {
        let saves = *self.saves.lock();
        // Another request may be waiting already.
        let newest = if saves.commits_itself { Some(stated(step)) } else { saves.newest };
        let mut observation = self.observation.lock();
        observation.look(true);
        observation.add_to(Bearing { newest, steps, ..saves })
    }

    /// What is known while the program runs.
    pub fn news(&self, steps: Option<MetricSteps>) -> ResumeNews {
        let missing_best =
            self.best.lock().as_ref().filter(|best| !best.is_resumed).map(|best| best.name.clone());
        let is_opened = self.observation.try_lock().is_some_and(|it| it.found == Use::Read);
        ResumeNews { bearing: Bearing { steps, is_opened, ..*self.saves.lock() }, missing_best }
    }

    /// What is known after its end. Blocks.
    pub fn last_news(&self, whose: &Whose, steps: Option<MetricSteps>) -> ResumeNews {
        let mut news = self.news(steps);
        let mut observation = self.observation.lock();
        observation.look(true);
        observation.opens = None;
        news.bearing = observation.add_to(news.bearing);
        drop(observation);
        let best = self.best.lock().clone();
        let is_lacking =
            |best: &Best| muster_isolation::with_rights_of(&whose.dir, || best.is_lacking_in(&whose.dir));
        news.missing_best = news.missing_best.or_else(|| best.filter(is_lacking).map(|best| best.name));
        news
    }
}

fn stated(step: u64) -> SaveNumber {
    SaveNumber { number: step, series: 0, is_step: true }
}

impl Savers {
    /// Observes what the program of this attempt does with its checkpoint. The worker has finished with it.
    pub async fn observe_resume(&self, token: Token) {
        let Some(saver) = self.get(token) else { return };
        let begun = muster_proto::tasks::blocking(move || saver.resuming.begin(&saver.whose)).await;
        if let Err(error) = begun.unwrap_or_else(|error| Err(io::Error::other(error))) {
            tracing::warn!(%token, %error, "cannot observe whether a task opens its checkpoint");
        }
    }
}
