//! Captures the results of a rank as one disk had them at one moment: finds the moment, asks [`select`] about the
//! unfinished files, and holds the others. A file that an earlier capture has is not read. Everything here blocks.

use super::debts::{Beginning, Debts, Proof};
use super::holding::{Copies, Holder, Wish};
use super::listing::ResultListing;
use super::manifest::{DirFacts, Layout, LinkFacts, Origin};
use super::moment::{Activity, KeptFile, Moment, Observer, is_outdated, is_unheld};
use super::places::{OUT, ResultPlaces, Scope};
use super::records::Record;
use super::snapshot::{CapturedFile, CapturedFiles, Content, RestoredFile, ResultsSnapshot};
use crate::Whose;
use crate::listing::Kind;
use crate::snapshot::scan::{Node, now_ms};
use crate::snapshot::{Claim, PauseGate, PauseTerms, Paused};
use muster_grading::Form;
use muster_grading::names::{FileClass, ancestors, is_table};
use muster_model::training::results::ResultsId;
use muster_saving::results::{CaptureOrder, Debt, History, ResultFile, Treatment, Writer, select};
use std::collections::{BTreeMap, HashSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often one capture starts again, because a file has changed before it was held.
const ROUNDS: u32 = 4;
/// Observations without a pause: how many there are at least and at most, and for how long they go on.
const TRIES_MIN: u32 = 2;
const TRIES_MAX: u32 = 8;
const TRYING_MAX: Duration = Duration::from_millis(200);
/// The time between them. It is no multiple of a usual period of a program.
const BETWEEN: Duration = Duration::from_millis(3);
/// After a pause that was too short, the next one waits for twice its time, but not for more than this.
const NEEDED_MAX: Duration = Duration::from_secs(4);

#[derive(Debug)]
pub(crate) enum Captured {
    /// There are no results and no debts.
    Empty,
    /// They are as in the last [`Captured::Changed`].
    Same,
    Changed(Arc<ResultsSnapshot>),
    /// There was no moment, or a later one is better. An urgent capture never ends like this.
    Unsettled,
}

#[derive(Debug)]
pub(crate) struct ResultsCapturer {
    whose: Whose,
    pauses: PauseGate,
    /// `None` before the first capture.
    memory: Option<Memory>,
}

/// What one capture leaves for the next one.
#[derive(Debug)]
struct Memory {
    scope: Scope,
    copies: Copies,
    activity: Activity,
    /// The files of the last capture, or else the restored ones, and what unfinished captures have held since.
    last: CapturedFiles,
    held: CapturedFiles,
    /// The files whose content the program was ever seen to replace.
    rewritten: HashSet<String>,
    /// The files of which the last capture has only the beginning.
    unfinished: HashSet<String>,
    /// The debts of earlier attempts.
    inherited: Debts,
    returned: Option<Arc<ResultsSnapshot>>,
    serials: Vec<u64>,
    /// An upload has failed on a file that was not copied.
    copies_all: bool,
    /// What the next pause needs at least.
    needed: Duration,
}

/// One call of [`ResultsCapturer::capture`].
struct Capture<'a> {
    whose: &'a Whose,
    pauses: &'a PauseGate,
    order: &'a CaptureOrder,
    memory: &'a mut Memory,
}

/// The content of a moment.
#[derive(Default)]
struct Holding {
    files: CapturedFiles,
    debts: Debts,
    unfinished: HashSet<String>,
    /// The files that no longer have the bytes of the moment.
    outdated: Vec<String>,
}

impl ResultsCapturer {
    pub fn new(whose: &Whose, pauses: PauseGate) -> Self {
        Self { whose: whose.clone(), pauses, memory: None }
    }

    /// # Errors
    /// An error of the disk that is not that of single files, or the work of this thread is stopped.
    pub fn capture(&mut self, order: &CaptureOrder) -> io::Result<Captured> {
        let Some(places) = &self.whose.results else { return Ok(Captured::Empty) };
        let memory = match self.memory.take() {
            Some(memory) => memory,
            None => Memory::load(&self.whose, places)?,
        };
        let memory = self.memory.insert(memory);
        Capture { whose: &self.whose, pauses: &self.pauses, order, memory }.run()
    }

    /// The last snapshot cannot be uploaded. The next capture is no [`Captured::Same`], and has a copy of each file
    /// that the store lacks.
    pub fn spoiled(&mut self) {
        let Some(memory) = &mut self.memory else { return };
        memory.returned = None;
        memory.copies_all = true;
        for file in memory.last.values().chain(memory.held.values()).filter(|file| file.is_original()) {
            *file.content.lock() = Content::Absent;
        }
    }
}

impl Memory {
    fn load(whose: &Whose, places: &ResultPlaces) -> io::Result<Self> {
        let restored: BTreeMap<String, RestoredFile> = Record::Restored.read(&whose.root)?;
        let rewritten = restored.iter().filter(|(_, file)| file.facts.was_rewritten);
        let rewritten = rewritten.map(|(path, _)| path.clone()).collect();
        Ok(Self {
            scope: Scope::of(places, &whose.root, whose.spec.dir.is_some())?,
            copies: Copies::new(&whose.root),
            activity: Activity::default(),
            last: restored
                .into_iter()
                .map(|(path, it)| (path, Arc::new(CapturedFile::restored(it))))
                .collect(),
            held: CapturedFiles::new(),
            rewritten,
            unfinished: HashSet::new(),
            inherited: Record::Debts.read(&whose.root)?,
            returned: None,
            serials: Vec::new(),
            copies_all: false,
            needed: Duration::ZERO,
        })
    }

    /// How a file differs from the last capture. It needs the rights of the task.
    fn history(&self, moment: &Moment, path: &str, node: &Node) -> History {
        let Some(last) = self.last.get(path) else { return History::New };
        let unchanged = if self.unfinished.contains(path) { History::Grown } else { History::Same };
        if node.stamp() == Some(&last.version.stamp) {
            return unchanged;
        }
        let before = last.facts.content;
        // A file that cannot be read now is not known to be rewritten, which would make its debt easier to pay.
        let has_old_bytes = || moment.open(&self.scope, path).ok().is_none_or(|file| before.is_in(&file));
        if node.size() < before.size || !has_old_bytes() {
            History::Rewritten
        } else if node.size() > before.size {
            History::Grown
        } else {
            unchanged
        }
    }

    /// The facts about each file of the moment, in the order of the listing. It needs the rights of the task.
    fn describe(&self, moment: &Moment) -> Vec<ResultFile> {
        let clock = self.copies.system.clock;
        let describe = |(path, node): (&str, &Node)| ResultFile {
            path: path.to_owned(),
            size: node.size(),
            // A restored or unpacked file was written before it was born.
            born_ms: node.born.filter(|born| *born <= node.modified).map(|born| clock.earliest_ms(born)),
            written_ms: clock.earliest_ms(node.modified),
            is_renamed: node.changed > node.modified,
            writer: moment.writer(path),
            history: self.history(moment, path, node),
        };
        moment.listing.files().map(describe).collect()
    }
}

/// What an earlier capture has of this version of a file.
fn known<'a>(all: [&'a CapturedFiles; 2], path: &str, node: &Node) -> Option<&'a Arc<CapturedFile>> {
    all.into_iter().filter_map(|files| files.get(path)).find(|file| file.is_current(node))
}

impl Capture<'_> {
    fn run(mut self) -> io::Result<Captured> {
        for _ in 0..ROUNDS {
            let Some(moment) = self.find_moment()? else { break };
            let Some(holding) = self.hold(&moment, false)? else { return Ok(Captured::Unsettled) };
            if holding.outdated.is_empty() {
                return Ok(self.finish(moment.listing, holding));
            }
            // The first retry takes a sample at the moment, which is enough for a file that grows.
            let Activity { hot, in_place } = &mut self.memory.activity;
            for path in holding.outdated {
                if !hot.insert(path.clone()) {
                    in_place.insert(path);
                }
            }
        }
        if !self.order.is_urgent {
            return Ok(Captured::Unsettled);
        }
        let moment = self.observe(None)?;
        let holding = self.hold(&moment, true)?;
        let mut holding = holding.ok_or_else(|| io::Error::other("an urgent capture was put off"))?;
        // A table that has come back may count them already.
        for path in &moment.late {
            holding.debts.add(path, self.whose.attempt, Proof::Exists);
        }
        Ok(self.finish(moment.listing, holding))
    }

    /// `None` if the results never rest, and the program cannot be paused now.
    fn find_moment(&mut self) -> io::Result<Option<Moment>> {
        // 1. Most programs rest often enough.
        let give_up = Instant::now() + TRYING_MAX;
        let mut shortest = Duration::MAX;
        for tries in 1..=TRIES_MAX {
            let began = Instant::now();
            let moment = self.observe(None)?;
            if moment.is_still {
                return Ok(Some(moment));
            }
            shortest = shortest.min(began.elapsed());
            if tries >= TRIES_MIN && Instant::now() >= give_up {
                break;
            }
            std::thread::sleep(BETWEEN);
        }
        // 2. Pause them.
        let pauses = self.pauses;
        let whose = self.whose;
        let needed = shortest.max(self.memory.needed);
        let programs = whose.processes.visible().programs;
        let paused = pauses
            .pause(Claim::Results, needed, &whose.processes, programs, |terms| self.observe(Some(terms)));
        let Some(Paused { value: moment, took, is_late }) = paused else { return Ok(None) };
        self.memory.needed = if is_late { (took * 2).min(NEEDED_MAX) } else { Duration::ZERO };
        Ok(Some(moment?).filter(|moment| moment.is_still))
    }

    fn observe(&mut self, pause: Option<PauseTerms>) -> io::Result<Moment> {
        let Memory { scope, copies, activity, last, held, .. } = &mut *self.memory;
        let earlier = [&*held, &*last];
        let processes = self.order.end.is_none().then_some(&self.whose.processes);
        let is_known = |path: &str, node: &Node| known(earlier, path, node).is_some();
        let moment = Observer { scope, processes, activity, copies, is_known: &is_known }.observe(pause)?;
        activity.hot.extend(moment.changed.iter().cloned());
        Ok(moment)
    }

    /// Holds the files that [`select`] wants. `None` if it prefers a later moment.
    fn hold(&mut self, moment: &Moment, is_lenient: bool) -> io::Result<Option<Holding>> {
        let memory = &*self.memory;
        let scope = &memory.scope;
        // The form of a file that cannot be read does not matter, because it is not held either.
        let form = |path: &str| {
            let read = moment.open(scope, path).and_then(|file| crate::formats::form(Path::new(path), &file));
            read.unwrap_or(Form::Unknown)
        };
        let files = scope.with_rights(|| memory.describe(moment));
        let Some(treatments) = scope.with_rights(|| select(&files, self.order, &form)) else {
            return Ok(None);
        };
        // A database that is changed in place collects its rows, as a table does.
        let is_in_place = |path: &str| {
            moment.is_mapped(path)
                || FileClass::of(path) == FileClass::Database
                || matches!(form(path), Form::InPlace | Form::Unflushed)
        };
        let rewritten =
            files.iter().filter(|file| file.history == History::Rewritten && !is_in_place(&file.path));
        let rewritten: Vec<String> = scope.with_rights(|| rewritten.map(|file| file.path.clone()).collect());
        self.memory.rewritten.extend(rewritten);
        if self.order.end.is_none() {
            self.await_tick(moment);
        }
        let out = self.memory.scope.place(OUT);
        muster_isolation::with_rights_of(&out, || self.hold_all(moment, &files, treatments, is_lenient))
            .map(Some)
    }

    /// Waits until a write to a listed file would change its times.
    fn await_tick(&self, moment: &Moment) {
        let copies = &self.memory.copies;
        let latest = moment.listing.files().map(|(_, node)| copies.trusted_ms(node)).max();
        let left_ms = latest.and_then(|latest| u64::try_from(latest - now_ms()).ok());
        if let Some(left_ms) = left_ms {
            std::thread::sleep(Duration::from_millis(left_ms).min(copies.system.clock.trusted_after() * 2));
        }
    }

    fn hold_all(
        &mut self,
        moment: &Moment,
        files: &[ResultFile],
        treatments: Vec<Treatment>,
        is_lenient: bool,
    ) -> io::Result<Holding> {
        let attempt = self.whose.attempt;
        let origin = Origin { attempt, token: self.whose.token.0, serial: self.order.serial };
        let has_ended = self.order.end.is_some();
        let Memory { scope, copies, last, held, rewritten, copies_all, .. } = &mut *self.memory;
        held.retain(|path, file| moment.listing.tree.get(path).is_some_and(|node| file.is_current(node)));
        let open = last.values().chain(held.values()).filter(|file| file.is_original()).count();
        let mut holder = Holder { scope, moment, copies, origin, has_ended, is_lenient, open };
        let mut holding = Holding::default();
        for (((path, node), file), treatment) in moment.listing.files().zip(files).zip(treatments) {
            if muster_store::stoppable::is_stopped() {
                return Err(io::Error::other("the attempt has ended"));
            }
            let (is_beginning, debt) = match treatment {
                Treatment::Store => (false, None),
                Treatment::StoreBeginning(debt) => (true, debt),
                Treatment::LeaveOut(debt) => {
                    if debt.is_some() {
                        let beginning = lost_beginning(holder.scope, moment, path, node);
                        holding.debts.add(
                            path,
                            attempt,
                            Proof::of_lost(path, rewritten.contains(path), beginning),
                        );
                    }
                    continue;
                }
            };
            holding.unfinished.extend(is_beginning.then(|| path.to_owned()));
            let wish = Wish {
                path,
                node,
                is_beginning,
                is_cut: is_beginning && is_table(path),
                was_rewritten: rewritten.contains(path),
                is_at_rest: !*copies_all
                    && file.writer == Writer::Gone
                    && matches!(file.history, History::New | History::Same),
            };
            let earlier = known([&*held, &*last], path, node).filter(|it| it.is_cut == wish.is_cut);
            let captured = match earlier.filter(|_| !moment.is_mapped(path)).cloned() {
                Some(earlier) => Ok(earlier),
                None => holder.hold(wish).map(Arc::new).inspect(|new| {
                    held.insert(path.to_owned(), Arc::clone(new));
                }),
            };
            match captured {
                Ok(captured) => holding.add(path, captured, debt, attempt),
                Err(error) if is_outdated(&error) && !is_lenient => holding.outdated.push(path.to_owned()),
                Err(error) if is_unheld(&error) => {
                    let beginning = lost_beginning(holder.scope, moment, path, node);
                    holding.debts.add(path, attempt, Proof::of_lost(path, wish.was_rewritten, beginning));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(holding)
    }

    fn finish(&mut self, listing: ResultListing, holding: Holding) -> Captured {
        let Holding { files, debts: own, unfinished, .. } = holding;
        let mut debts = self.unpaid(&listing, &files);
        debts.merge(own);
        for path in &listing.unlisted {
            debts.add(path, self.whose.attempt, Proof::Impossible);
        }
        debts.unknown = debts.unknown.or(listing.is_cut.then_some(self.whose.attempt));
        let memory = &mut *self.memory;
        // A file that has rested since the last capture is no longer hot.
        let is_active = |path: &String| memory.held.contains_key(path) || debts.files.contains_key(path);
        memory.activity.hot.retain(is_active);
        memory.activity.in_place.retain(is_active);
        memory.rewritten.retain(|path| listing.tree.contains_key(path));
        memory.held.clear();
        memory.unfinished = unfinished;
        memory.last.clone_from(&files);
        memory.copies_all = false;
        let layout = layout_of(listing, debts);
        if files.is_empty() && layout == Layout::default() {
            memory.returned = None;
            return Captured::Empty;
        }
        if memory.returned.as_ref().is_some_and(|last| last.has(&files, &layout)) {
            return Captured::Same;
        }
        memory.serials.push(self.order.serial);
        let id = ResultsId { token: self.whose.token, serial: self.order.serial };
        let snapshot = Arc::new(ResultsSnapshot { id, files, layout, serials: memory.serials.clone() });
        memory.returned = Some(snapshot.clone());
        Captured::Changed(snapshot)
    }

    /// Drops the inherited debts that these files pay, and returns the others.
    fn unpaid(&mut self, listing: &ResultListing, files: &CapturedFiles) -> Debts {
        let Memory { scope, inherited, .. } = &mut *self.memory;
        let before = inherited.files.len();
        let kept_size = |path: &str, node: &Node| match node.kind {
            Kind::File { .. } => files.get(path).map(|file| file.facts.content.size),
            Kind::Dir { .. } | Kind::Link { .. } => Some(0),
        };
        scope.with_rights(|| inherited.drop_paid(&scope.root, &listing.tree, &kept_size));
        if inherited.files.len() < before
            && let Err(error) = Record::Debts.write(&scope.root, &*inherited)
        {
            tracing::warn!(%error, "cannot record the results that a task has written again; its end checks them");
        }
        inherited.clone()
    }
}

impl Holding {
    fn add(&mut self, path: &str, file: Arc<CapturedFile>, debt: Option<Debt>, attempt: u32) {
        match debt {
            Some(Debt::Continue) => {
                let proof = Proof::Differs { size: file.facts.content.size, modified: file.facts.modified };
                self.debts.add(path, attempt, proof);
            }
            // The file itself would pay this debt, so it does not come back.
            Some(Debt::WriteAgain) => return self.debts.add(path, attempt, Proof::Exists),
            None => {}
        }
        self.files.insert(path.to_owned(), file);
    }
}

/// What is known of the bytes of a file that cannot be held.
fn lost_beginning(scope: &Scope, moment: &Moment, path: &str, node: &Node) -> Option<Beginning> {
    if let Some(KeptFile::Open { beginning, .. }) = moment.kept.get(path) {
        return Some(*beginning);
    }
    Beginning::of(&moment.open(scope, path).ok()?, node.size()).ok()
}

fn layout_of(listing: ResultListing, debts: Debts) -> Layout {
    let ResultListing { tree, above, others, removed, .. } = listing;
    let mut layout = Layout { others, removed, debts, ..Layout::default() };
    for (path, node) in &tree {
        if let Kind::Link { to } = &node.kind {
            layout.links.insert(path.clone(), LinkFacts { to: to.clone(), modified: node.modified });
        }
        for dir in ancestors(path).skip(usize::from(!node.is_dir())) {
            if layout.dirs.contains_key(dir) {
                break;
            }
            if let Some(Node { kind: Kind::Dir { mode }, modified, .. }) =
                tree.get(dir).or_else(|| above.get(dir))
            {
                layout.dirs.insert(dir.to_owned(), DirFacts { mode: *mode, modified: *modified });
            }
        }
    }
    layout
}
