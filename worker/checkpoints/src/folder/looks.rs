//! One look at the folder: finds complete saves, holds them, and says why there is none.

use super::Status;
use super::hold::{HELD, Hold, Scope};
use super::judge::{Doubt, Moment, PATIENCE, QUIET};
use super::naming::{Class, role_of};
use super::place::mark_stored;
use super::results::{PACE, Portion, Portions};
use super::scan::{ms, ms_of};
use super::signs::Steps;
use super::tracker::Tracker;
use super::untouched::UntouchedSpan;
use crate::saver::Saver;
use crate::watch::links::is_own;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime};

/// The beginning of the reasons that are not about one save.
pub(super) const NONE: &str = "no checkpoint was committed: ";
/// Minimum time between two looks. A shared file system serves many machines.
const EVERY: Duration = Duration::from_millis(100);
const EVERY_SHARED: Duration = Duration::from_millis(500);
/// The pause after a look is this many times its processor time, so that looks need little of a core.
const REST: u32 = 20;
/// Just after a change, the next one may follow soon. Most of the work is then the search for open files.
const REST_IN_SAVES: u32 = 5;
const EVERY_IN_SAVES: Duration = Duration::from_millis(150);
/// The user hears of a save that is not complete after this time at the earliest.
const HINT_AFTER: Duration = Duration::from_secs(10);
/// Maximum number of saves that wait for the other ranks of a gang, and the size of their copies beyond two.
const HOLDS_MAX: usize = 16;
const COPIED_MAX: u64 = 1 << 30;

#[derive(Debug)]
pub(super) struct Looker {
    tracker: Tracker,
    steps: Steps,
    /// The holds whose directories exist.
    made: Vec<Arc<Hold>>,
    /// The look of the last hold, and when the next one may be made.
    held: u64,
    next_hold: Instant,
    /// The processor time of the holds of saves in this look.
    holds_took: Duration,
    /// When the results of a program without saves are held next.
    next_results: Instant,
    doubts: Doubts,
}

/// Since when the files of each role have kept the save from being complete.
#[derive(Debug, Default)]
struct Doubts(BTreeMap<String, Instant>);

impl Doubts {
    /// For how long a file like `path` has done so. A round may be much older than its last file.
    fn age(&mut self, path: Option<&str>, now: Instant) -> Duration {
        let Some(path) = path else {
            self.0.clear();
            return Duration::ZERO;
        };
        now.saturating_duration_since(*self.0.entry(role_of(path)).or_insert(now))
    }
}

impl Looker {
    /// Removes all holds. `stored`: the look that a checkpoint has.
    pub fn close(&mut self, stored: Option<u64>) {
        for hold in std::mem::take(&mut self.made) {
            self.tracker.release(&hold);
        }
        if stored >= Some(self.tracker.changed) {
            mark_stored(&self.tracker.root, &self.tracker.place);
        }
    }

    pub fn has_written_since(&mut self, since_ms: i64) -> bool {
        /// The times of files are this much behind the clock.
        const TICK_MS: i64 = 10;
        let tracker = &mut self.tracker;
        let is_listed = tracker.look(false).is_ok();
        let ended_ms = tracker.round.ended_ms().max(tracker.save.as_ref().map_or(0, |save| save.ended_ms));
        is_listed && ended_ms + TICK_MS >= since_ms
    }

    fn hold(&mut self, saver: &Saver, scope: Scope) -> io::Result<Arc<Hold>> {
        let began = cpu_time();
        let holding = saver.folder.status.lock().holding.clone();
        // An earlier agent may have left other holds.
        let name = format!("{HELD}{}-{}-{}", ms_of(SystemTime::now()), self.tracker.looks, self.made.len());
        let dir = saver.whose.dir.join(name);
        let is_gang = self.tracker.place.ranks > 1;
        let hold = self.tracker.hold(dir, scope, &holding, is_gang);
        let took = cpu_time().saturating_sub(began);
        self.next_hold = Instant::now() + took * REST_IN_SAVES;
        if scope == Scope::LastSave {
            self.holds_took += took;
        }
        let hold = Arc::new(hold?);
        self.held = hold.look;
        self.made.push(hold.clone());
        if let Some(save) = &mut self.tracker.save {
            save.is_held = true;
        }
        Ok(hold)
    }

    /// Holds the newest complete save, if that is new. Returns why the newest one is not complete.
    fn hold_save(&mut self, saver: &Saver, moment: Moment) -> io::Result<Option<(String, Doubt)>> {
        let mut unsaved = None;
        if self.tracker.is_save() {
            match self.tracker.doubt(moment, self.steps.at_ms) {
                Some(doubt) => {
                    if matches!(doubt, Doubt::Unsettled { .. }) {
                        self.tracker.note_first_step();
                    }
                    unsaved = self.tracker.round.last().map(|(path, _)| (path.clone(), doubt));
                }
                None => {
                    self.hold_before_next(saver, moment)?;
                    self.tracker.accept();
                }
            }
        }
        let tracker = &mut self.tracker;
        // The last checkpoint of a task that succeeds has its last logs too.
        let has_more = moment == Moment::Done && tracker.traces.values().any(|trace| trace.look > self.held);
        let has_saved = tracker.save.is_some() || saver.whose.resumed.is_some();
        let is_due = moment != Moment::Running { until: None } || self.next_hold <= Instant::now();
        let scope = if has_more && has_saved && unsaved.is_none() && !tracker.place.is_shared {
            Scope::All
        } else if let Some(save) = tracker.save.as_ref().filter(|save| !save.is_held && is_due)
            && tracker.has_last_save()
        {
            let files = save.files.clone();
            if let Some(doubt) = tracker.flaw(&files, moment) {
                return Ok(unsaved.or_else(|| Some((files.into_keys().next()?, doubt))));
            }
            Scope::LastSave
        } else {
            self.hold_results(saver, moment)?;
            return Ok(unsaved);
        };
        self.add_hold(saver, scope)?;
        Ok(unsaved)
    }

    /// Holds the last save of a rank above 0 before the next one replaces it. One look can find both complete,
    /// since a first save may count only when the second begins. Rank 0 may have proposed the first by then.
    fn hold_before_next(&mut self, saver: &Saver, moment: Moment) -> io::Result<()> {
        let tracker = &mut self.tracker;
        let is_due = moment != Moment::Running { until: None } || self.next_hold <= Instant::now();
        let is_wanted = is_due && tracker.rank > 0 && tracker.has_last_save();
        let Some(save) = tracker.save.as_ref().filter(|save| is_wanted && !save.is_held) else {
            return Ok(());
        };
        let files = save.files.clone();
        if tracker.flaw(&files, moment).is_some() {
            return Ok(());
        }
        self.add_hold(saver, Scope::LastSave)
    }

    /// Holds a save, and passes it on to the commits.
    fn add_hold(&mut self, saver: &Saver, scope: Scope) -> io::Result<()> {
        match self.hold(saver, scope) {
            Ok(hold) => saver.folder.status.lock().add(hold, self.tracker.place.ranks > 1),
            // The next look sees what has changed.
            Err(error) if matches!(error.kind(), io::ErrorKind::Interrupted | io::ErrorKind::NotFound) => {}
            Err(error) => return Err(error),
        }
        saver.folder.news.notify_one();
        Ok(())
    }

    /// Holds the results of a program that makes no saves, now and then and at its end.
    fn hold_results(&mut self, saver: &Saver, moment: Moment) -> io::Result<()> {
        let is_early = matches!(moment, Moment::Running { .. }) && Instant::now() < self.next_results;
        if is_early || !self.tracker.has_only_results() {
            return Ok(());
        }
        // The round has only descriptions.
        let described = self.tracker.round.files.clone();
        if self.tracker.flaw(&described, moment).is_some() {
            return Ok(());
        }
        let Some(portions) = self.tracker.portions(moment) else { return Ok(()) };
        let is_new = |(path, portion): (&String, &Portion)| {
            *portion != Portion::Nothing && self.tracker.results.get(path) != Some(portion)
        };
        if portions.iter().any(is_new) {
            let before: Portions = std::mem::replace(&mut self.tracker.results, portions);
            match self.hold(saver, Scope::Results) {
                Ok(hold) => saver.folder.status.lock().add(hold, false),
                Err(error) => {
                    self.tracker.results = before;
                    let is_changed =
                        matches!(error.kind(), io::ErrorKind::Interrupted | io::ErrorKind::NotFound);
                    return if is_changed { Ok(()) } else { Err(error) };
                }
            }
            saver.folder.news.notify_one();
        }
        self.next_results = Instant::now() + PACE;
        Ok(())
    }

    /// Whether the program is in the middle of a save that can be complete `until` a stop.
    fn is_saving(&self, doubt: Option<&Doubt>, until: Option<Instant>) -> bool {
        let tracker = &self.tracker;
        let since = tracker.round.since;
        let is_too_late =
            since.elapsed() >= QUIET && until.is_some_and(|until| since + tracker.settle >= until);
        let is_recent =
            |at_ms: i64| ms_of(SystemTime::now()) - at_ms < QUIET.max(tracker.settle).as_millis() as i64;
        match doubt {
            Some(Doubt::DiskFull(_)) => false,
            Some(Doubt::Unsettled { .. }) => !is_too_late,
            Some(_) => true,
            None => {
                tracker.temporary.as_ref().is_some_and(|(_, at_ms)| is_recent(*at_ms))
                    || (tracker.save.as_ref().is_some_and(|save| !save.is_held) && tracker.has_last_save())
            }
        }
    }

    /// Why an attempt has made no save at all.
    fn why_none(&self, saver: &Saver) -> Option<String> {
        let tracker = &self.tracker;
        let dir = saver.whose.spec.dir.as_deref().unwrap_or_default();
        let newest = tracker.traces.keys().filter_map(|path| tracker.now.tree.get_key_value(path));
        let newest = newest.max_by_key(|(_, node)| (node.size() > 0, ms(node.changed)));
        let why = match (
            newest.map(|(path, node)| (path, tracker.class(path, node))),
            &saver.whose.spec.watch,
        ) {
            (Some((path, Class::Temporary)), _) => {
                format!(
                    "{path:?} in {dir:?} has a temporary name; if it is a save, name it in `checkpoint.watch`"
                )
            }
            (Some((path, _)), Some(watch)) => {
                format!(
                    "checkpoint.watch {watch:?} matches nothing that the task has saved in {dir:?}, such as {path:?}"
                )
            }
            _ if saver.whose.resumed.is_some() => return None,
            (Some((path, _)), None) => format!(
                "the task has written only logs and descriptions in {dir:?}, such as {path:?}; if that is a \
                 save, name it in `checkpoint.watch`"
            ),
            (None, _) if tracker.now.top.is_none() => {
                format!(
                    "the task has not created {dir:?}; let the program create it, or set `checkpoint.dir` \
                     to the folder in which it saves"
                )
            }
            (None, _) => format!("the task has saved nothing in {dir:?}"),
        };
        Some(format!("{NONE}{why}"))
    }
}

impl Status {
    fn add(&mut self, hold: Arc<Hold>, is_gang: bool) {
        self.holds.retain(|other| is_gang && other.id != hold.id);
        self.holds.push_back(hold);
        self.waiting_since.get_or_insert_with(Instant::now);
        let is_much = |holds: &std::collections::VecDeque<Arc<Hold>>| {
            holds.len() > HOLDS_MAX
                || (holds.len() > 2 && holds.iter().map(|it| it.copied).sum::<u64>() > COPIED_MAX)
        };
        while is_much(&self.holds) {
            self.holds.pop_front();
        }
    }
}

impl Saver {
    /// Looks at the folder. Returns the time until the next look.
    pub(super) async fn look_at_folder(self: &Arc<Self>, moment: Moment) -> Duration {
        let saver = self.clone();
        let look = move || {
            let mut looker = saver.folder.looker.lock();
            let (began, began_cpu) = (Instant::now(), cpu_time());
            let active = looker.as_ref().map(|looker| looker.tracker.active);
            // A look that has waited for the last one must not take the end for a pause.
            let is_over = matches!(moment, Moment::Running { .. }) && saver.unwatched.is_cancelled();
            if !is_over && let Err(error) = saver.look_now(&mut looker, moment) {
                saver.on_unreadable(&error);
            }
            // Holds of saves have their own pause. After the copy of 1 GB, no look would be made for 20 s.
            let holds_took = looker.as_mut().map_or(Duration::ZERO, |it| std::mem::take(&mut it.holds_took));
            // On a busy machine, a look takes long without any work. A save may be missed then.
            let took = cpu_time().saturating_sub(began_cpu + holds_took);
            // Looks at many files are slow and rare, so a change that this one has found counts as recent.
            let idle = looker
                .as_ref()
                .map(|looker| looker.tracker.active)
                .map(|now| if active.is_some_and(|old| old != now) { Duration::ZERO } else { now.elapsed() });
            let pause = rest(took, idle);
            let is_shared = saver.folder.status.lock().is_shared;
            pause.max(if is_shared { EVERY_SHARED.max(began.elapsed() * REST_IN_SAVES) } else { EVERY })
        };
        muster_proto::tasks::blocking(look).await.unwrap_or_else(|error| {
            self.folder.status.lock().unsaved =
                Some(format!("{NONE}the check of the saves could not run: {error}"));
            HINT_AFTER
        })
    }

    fn on_unreadable(&self, error: &io::Error) {
        let dir = self.whose.spec.dir.as_deref().unwrap_or_default();
        let why = if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
            format!(
                "the saves in {dir:?} cannot be committed, because the disk is full; free space on the worker"
            )
        } else {
            format!("the saves in {dir:?} cannot be committed: {error}")
        };
        self.hint(why.clone());
        let mut status = self.folder.status.lock();
        status.unsaved = Some(why);
        status.untouched = None;
        status.is_saving = false;
    }

    fn looker<'a>(&self, looker: &'a mut Option<Looker>) -> io::Result<&'a mut Looker> {
        if let Some(looker) = looker {
            return Ok(looker);
        }
        let mut tracker = Tracker::new(&self.whose)?;
        tracker.copy_metrics = self.copy_metrics;
        let mut status = self.folder.status.lock();
        status.ranks = tracker.place.ranks;
        status.is_shared = tracker.place.is_shared;
        let left = std::fs::read_dir(&self.whose.dir).into_iter().flatten().flatten();
        for entry in left.filter(|entry| entry.file_name().to_string_lossy().starts_with(HELD)) {
            let _ = tracker.place.with_rights(|| std::fs::remove_dir_all(entry.path()));
        }
        Ok(looker.insert(Looker {
            tracker,
            steps: Steps::default(),
            made: Vec::new(),
            held: 0,
            next_hold: Instant::now(),
            holds_took: Duration::ZERO,
            next_results: Instant::now() + PACE,
            doubts: Doubts::default(),
        }))
    }

    fn look_now(&self, looker: &mut Option<Looker>, moment: Moment) -> io::Result<()> {
        let looker = self.looker(looker)?;
        // Rank 0 looks for all.
        if self.whose.rank >= looker.tracker.place.ranks {
            return Ok(());
        }
        for hold in looker.made.extract_if(.., |hold| Arc::strong_count(hold) == 1) {
            looker.tracker.release(&hold);
        }
        let until = if let Moment::Running { until } = moment { Some(until) } else { None };
        looker.tracker.stopped_ms = self.stopped.lock().map(ms_of);
        let is_working = until.is_some() && looker.tracker.stopped_ms.is_none();
        let running_ms = is_working.then(|| ms_of(SystemTime::now()));
        looker.tracker.look(until.is_some())?;
        looker.steps.look(&self.whose.root);
        let wants_hold = {
            let mut status = self.folder.status.lock();
            // Programs remove their oldest save just after the newest. That is no checkpoint of its own.
            let is_thinned = looker.tracker.thinned == looker.tracker.looks && !status.holds.is_empty();
            std::mem::take(&mut status.wants_hold) || is_thinned
        };
        if let Some(save) = looker.tracker.save.as_mut().filter(|_| wants_hold) {
            save.is_held = false;
        }
        // A program that commits by itself knows best when a save is complete.
        let is_own = self.has_asked.load(Ordering::Relaxed);
        let unsaved = if is_own { None } else { looker.hold_save(self, moment)? };
        let doubted = looker.doubts.age(unsaved.as_ref().map(|(path, _)| path.as_str()), Instant::now());
        let tracker = &looker.tracker;
        let is_saving =
            !is_own && looker.is_saving(unsaved.as_ref().map(|(_, doubt)| doubt), until.flatten());
        let patience = HINT_AFTER.max(tracker.settle.saturating_mul(PATIENCE));
        let age = tracker.round.began.elapsed();
        let is_endless = matches!(unsaved, Some((_, Doubt::Unsettled { .. }))) && age / PATIENCE >= patience;
        let is_stuck = is_endless
            || (age >= patience
                && (tracker.round.repeated_ms.is_some() || tracker.round.since.elapsed() >= HINT_AFTER));
        let is_lost = matches!(unsaved, Some((_, Doubt::DiskFull(_))));
        let is_told = is_lost || (is_stuck && doubted >= HINT_AFTER);
        // The line stays in the log, and a running task may still complete the save.
        let verdict = if until.is_some() && !is_lost { "is not committed yet" } else { "was not committed" };
        let mut why = unsaved.map(|(path, doubt)| format!("{} {verdict}: {doubt}", path.escape_debug()));
        if until.is_some() {
            why.iter().filter(|_| is_told).for_each(|why| self.hint(why.clone()));
        } else if tracker.save.is_none() && tracker.results.is_empty() && !is_own && self.whose.rank == 0 {
            why = why.or_else(|| self.beside_folder()).or_else(|| looker.why_none(self));
        }
        let bytes = tracker.round.files.values().map(|written| written.size).sum();
        let mut status = self.folder.status.lock();
        status.id = tracker.save.as_ref().map(|save| save.id.clone());
        if status.history != tracker.history {
            status.history.clone_from(&tracker.history);
        }
        status.has_temporary = tracker.temporary.is_some();
        status.untouched = UntouchedSpan::after_look(status.untouched, tracker, running_ms);
        status.bytes = bytes;
        status.is_saving = is_saving;
        status.unsaved = why;
        Ok(())
    }

    /// The reason for a task that has saved in the wrong directory.
    fn beside_folder(&self) -> Option<String> {
        let mut names = std::fs::read_dir(&self.whose.dir).ok()?.flatten().map(|entry| entry.file_name());
        let name = names.find(|name| !name.to_str().is_some_and(is_own))?;
        Some(format!(
            "{NONE}the task has saved {name:?} in $MUSTER_CHECKPOINT_DIR, and only `checkpoint.dir` is \
             committed; let it save in {:?}",
            self.whose.spec.dir.as_deref().unwrap_or_default()
        ))
    }

    /// Holds all that the folder has now. `is_save`: the program says that it has saved.
    pub(super) async fn hold_folder(self: &Arc<Self>, is_save: bool) -> io::Result<Arc<Hold>> {
        let saver = self.clone();
        let hold = move || {
            let mut looker = saver.folder.looker.lock();
            let looker = saver.looker(&mut looker)?;
            looker.tracker.look(false)?;
            if is_save && looker.tracker.is_save() {
                looker.tracker.accept();
            }
            looker.hold(&saver, Scope::All)
        };
        muster_proto::tasks::blocking(hold).await.unwrap_or_else(|error| Err(io::Error::other(error)))
    }
}

/// The pause after a look that `took` this processor time. `idle`: for how long no save has changed.
pub(super) fn rest(took: Duration, idle: Option<Duration>) -> Duration {
    if idle.is_some_and(|idle| idle < QUIET) {
        (took * REST).min((took * REST_IN_SAVES).max(EVERY_IN_SAVES))
    } else {
        took * REST
    }
}

/// The processor time of this thread.
fn cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::new(u64::try_from(time.tv_sec).unwrap_or(0), u32::try_from(time.tv_nsec).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_doubt_of_a_new_file_is_young_in_an_old_round() {
        let mut doubts = Doubts::default();
        let began = Instant::now();
        let later = began + HINT_AFTER;
        doubts.age(Some("training.json"), began);
        assert_eq!(doubts.age(Some("snapshot"), later), Duration::ZERO);
        assert_eq!(doubts.age(Some("training.json"), later), HINT_AFTER);
        doubts.age(None, later);
        assert_eq!(doubts.age(Some("training.json"), later), Duration::ZERO);
    }
}
