//! What a program does with its checkpoint: whether it opens it, how it numbers its saves, and whether it gets
//! its best one back. Out of scope: the verdict, for which the state compares this with the checkpoint.
//!
//! Nothing here outlasts the agent. The next one then knows less, and so never causes a false alarm.

mod best;
#[cfg(target_os = "linux")]
mod opens;
/// Other systems have only clients.
#[cfg(not(target_os = "linux"))]
mod opens {
    #[derive(Debug)]
    pub(super) enum Opens {}

    impl Opens {
        pub fn watch(_: Vec<std::path::PathBuf>) -> Option<Self> {
            None
        }

        pub fn take_events(&self) -> bool {
            match *self {}
        }

        pub fn has_moved(&self) -> bool {
            match *self {}
        }
    }
}

use crate::resume_all;
use crate::saver::Whose;
use crate::savers::Savers;
use crate::watch::ends_of;
use best::Best;
use muster_model::ids::Token;
use muster_model::training::bearing::{Bearing, MetricSteps, ResumeNews, SaveNumber};
use opens::Opens;
use parking_lot::Mutex;
use std::path::Path;

/// The observations about one rank.
#[derive(Debug, Default)]
pub struct Resuming {
    /// `None` once a file may have been opened.
    opens: Mutex<Option<Opens>>,
    /// Which files of the checkpoint have formats that show their ends.
    ends: Mutex<Option<Vec<(String, bool)>>>,
    best: Mutex<Option<Best>>,
    saves: Mutex<Bearing>,
}

impl Resuming {
    /// Begins to observe a downloaded checkpoint, just before the program starts. Blocks.
    fn begin(&self, whose: &Whose) {
        // The folder comes back whole, and the worker itself reads it all the time.
        if whose.spec.dir.is_some() {
            return;
        }
        let own = whose.root.join("resume");
        // The worker reads what it needs now, because its opens look like those of the program.
        *self.ends.lock() = whose.pattern().map(|_| ends_of(&own));
        let copies = [own, whose.root.join(resume_all::DIRECTORY)];
        *self.best.lock() =
            muster_isolation::with_rights_of(&whose.dir, || Best::missing(&copies, &whose.root));
        *self.opens.lock() = Opens::watch(copies.to_vec());
    }

    /// What [`ends_of`] has found in the resumed checkpoint `dir`. Blocks.
    pub(crate) fn ends(&self, dir: &Path) -> Vec<(String, bool)> {
        let known = self.ends.lock().take();
        known.unwrap_or_else(|| self.unobserved(|| ends_of(dir)))
    }

    /// Runs `work`, in which the worker opens files of the checkpoint. Blocks.
    pub(crate) fn unobserved<T>(&self, work: impl FnOnce() -> T) -> T {
        self.look();
        let observed = self.opens.lock().take();
        let result = work();
        if let Some(opens) = observed {
            opens.take_events();
            *self.opens.lock() = Some(opens);
        }
        result
    }

    /// Ends the observation if the program has opened a file. Blocks.
    pub fn look(&self) {
        self.opens.lock().take_if(|opens| opens.take_events());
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
        Bearing { newest, steps, is_unopened: self.is_unopened(), ..saves }
    }

    fn is_unopened(&self) -> bool {
        let mut opens = self.opens.lock();
        opens.take_if(|opens| opens.take_events() || opens.has_moved());
        opens.is_some()
    }

    /// What is known while the program runs.
    pub fn news(&self, steps: Option<MetricSteps>) -> ResumeNews {
        let missing_best =
            self.best.lock().as_ref().filter(|best| !best.is_resumed).map(|best| best.name.clone());
        ResumeNews { bearing: Bearing { steps, ..*self.saves.lock() }, missing_best }
    }

    /// What is known after its end. Blocks.
    pub fn last_news(&self, whose: &Whose, steps: Option<MetricSteps>) -> ResumeNews {
        let mut news = self.news(steps);
        news.bearing.is_unopened = self.is_unopened();
        self.opens.lock().take();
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
        if let Err(error) = muster_proto::tasks::blocking(move || saver.resuming.begin(&saver.whose)).await {
            tracing::warn!(%token, %error, "cannot observe whether a task opens its checkpoint");
        }
    }
}
