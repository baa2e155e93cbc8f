//! Copies the files that a program changes in place at any time, such as databases and maps, as they were at one
//! instant. It tries three ways: while they happen to rest, during a pause, and while they change.

use super::held::{CopyDirectory, HeldFile, changed, digest, is_changed, open_original};
use super::pause::Pause;
use super::scan::Node;
use crate::listing::Stamp;
use muster_grading::names::FileClass;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A program is paused for at most one part in this many of its run time: 2 %.
const DELAY_SHARE: u32 = 50;
/// No pause is longer. Peers and health checks wait for the program meanwhile.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// What a pause takes besides its copy, and the speed of a copy until one is measured, bytes/s.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const SPEED: u64 = 500 << 20;
/// Files up to this size are tried several times without a pause, bytes, with this time in between.
const SMALL: u64 = 8 << 20;
const TRIES: u32 = 5;
const BETWEEN: Duration = Duration::from_millis(7);

/// A file that may change during its copy. It need not exist.
#[derive(Debug)]
pub(crate) struct BusyFile {
    pub place: PathBuf,
    /// A version that needs no copy, if the file is still that.
    pub known: Option<Node>,
    pub is_mapped: bool,
}

/// One of them at the instant.
#[derive(Debug)]
pub(crate) struct BusyCopy {
    pub node: Node,
    /// `None` if it is the known version.
    pub held: Option<Arc<HeldFile>>,
    /// It has changed during the copy.
    pub is_doubtful: bool,
}

pub(crate) type BusyFiles = BTreeMap<String, BusyFile>;
pub(crate) type BusyCopies = BTreeMap<String, BusyCopy>;

/// Whether a snapshot can wait for a pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    Now,
    Later,
    /// It is doubtful in any case, and not worth a pause.
    Doubtful,
}

/// Runs work on files with the rights of the task. A pause needs those of the worker.
pub(crate) type WithRights<'a> = &'a dyn Fn(&mut dyn FnMut());

/// What the copies of one attempt have cost so far.
#[derive(Debug)]
pub(crate) struct BusyCopier {
    started: Instant,
    /// The sum of all pauses.
    pub delay: Duration,
    speed: u64,
    /// The last copy without a pause has failed.
    is_restless: bool,
}

/// One pass over the files.
struct Pass<'a> {
    files: &'a BusyFiles,
    directory: &'a mut CopyDirectory,
    with_rights: WithRights<'a>,
}

/// How a pass deals with a file that changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Check {
    /// It fails. Each file is read twice, because a write can be under way when its time is read.
    Unpaused,
    /// It fails, also after the deadline. `has_all_threads`: nothing can write through a map.
    Paused { deadline: Instant, has_all_threads: bool },
    /// The file is doubtful.
    Lenient,
}

impl BusyCopier {
    pub fn new() -> Self {
        Self { started: Instant::now(), delay: Duration::ZERO, speed: SPEED, is_restless: false }
    }

    /// `writers`: the processes that have the files open.
    ///
    /// # Errors
    /// [`changed`] if the snapshot should be tried later, or errors of the file system.
    pub fn copy(
        &mut self,
        files: &BusyFiles,
        writers: Vec<i32>,
        urgency: Urgency,
        directory: &mut CopyDirectory,
        with_rights: WithRights<'_>,
    ) -> io::Result<BusyCopies> {
        let mut pass = Pass { files, directory, with_rights };
        let bytes = pass.bytes();
        let needed = PAUSE_MIN + Duration::from_secs_f64(bytes as f64 / self.speed as f64);
        let allowed = (self.started.elapsed() / DELAY_SHARE).saturating_sub(self.delay).min(PAUSE_MAX);
        let can_pause = !writers.is_empty() && urgency != Urgency::Doubtful && needed <= PAUSE_MAX;
        let should_wait = can_pause && needed > allowed && urgency == Urgency::Later;
        if should_wait && self.is_restless && bytes > SMALL {
            return Err(changed());
        }
        // 1. Most files rest often enough.
        for _ in 0..if bytes <= SMALL { TRIES } else { 1 } {
            match pass.run(Check::Unpaused) {
                Err(error) if is_changed(&error) => std::thread::sleep(BETWEEN),
                copied => {
                    self.is_restless = false;
                    return copied;
                }
            }
        }
        self.is_restless = true;
        // 2. Pause their writers.
        if should_wait {
            return Err(changed());
        }
        if can_pause && needed <= allowed {
            match self.copy_paused(&mut pass, writers, allowed) {
                Err(error) if is_changed(&error) => {}
                copied => return copied,
            }
        }
        // 3. A doubtful file is better than none.
        let began = Instant::now();
        let copied = pass.run(Check::Lenient)?;
        self.measure(bytes, began.elapsed());
        Ok(copied)
    }

    fn copy_paused(
        &mut self,
        pass: &mut Pass<'_>,
        writers: Vec<i32>,
        allowed: Duration,
    ) -> io::Result<BusyCopies> {
        let bytes = pass.bytes();
        let began = Instant::now();
        // The end of a pause takes a moment too.
        let deadline = began + allowed.saturating_sub(PAUSE_MIN / 5);
        let pause = Pause::begin(writers, deadline).ok_or_else(changed)?;
        let copied = pass.run(Check::Paused { deadline, has_all_threads: pause.is_whole });
        let took = pause.end().saturating_duration_since(began);
        self.delay += took;
        match copied {
            Ok(_) => self.measure(bytes, took),
            // The next pause waits until there is more time for it.
            Err(_) if Instant::now() >= deadline => self.measure(bytes, took * 2),
            Err(_) => {}
        }
        copied
    }

    /// Keeps a quarter of the measured speed in reserve.
    fn measure(&mut self, bytes: u64, took: Duration) {
        if bytes > SMALL {
            self.speed = ((bytes as f64 / took.as_secs_f64() * 0.75) as u64).max(1);
        }
    }
}

impl Pass<'_> {
    fn list(files: &BusyFiles) -> BTreeMap<&str, Node> {
        let nodes = files.iter().filter_map(|(path, file)| Some((path.as_str(), Node::at(&file.place)?)));
        nodes.filter(|(_, node)| node.stamp().is_some()).collect()
    }

    /// The size of what has to be copied.
    fn bytes(&self) -> u64 {
        let mut bytes = 0;
        (self.with_rights)(&mut || {
            let listed = Self::list(self.files).into_iter();
            bytes = listed
                .filter(|(path, node)| !is_known(&self.files[*path], node))
                .map(|(_, it)| it.size())
                .sum();
        });
        bytes
    }

    fn run(&mut self, check: Check) -> io::Result<BusyCopies> {
        let mut copied = Err(changed());
        let with_rights = self.with_rights;
        with_rights(&mut || copied = self.copy_all(check));
        copied
    }

    fn copy_all(&mut self, check: Check) -> io::Result<BusyCopies> {
        let before = Self::list(self.files);
        let mut copies = BusyCopies::new();
        for (path, node) in &before {
            let file = &self.files[*path];
            let held = match self.copy_one(path, file, node, check) {
                // The program has removed it, as a database does with its journal.
                Err(error) if check == Check::Lenient && error.kind() == io::ErrorKind::NotFound => continue,
                held => held?,
            };
            copies.insert((*path).to_owned(), BusyCopy { node: node.clone(), held, is_doubtful: false });
        }
        // All copies exist before the first is compared, so there is an instant at which all were right.
        for (path, copy) in &mut copies {
            let file = &self.files[path];
            let is_unchanged = Node::at(&file.place).as_ref() == Some(&copy.node);
            let is_read_again = match check {
                Check::Paused { has_all_threads, .. } => file.is_mapped && !has_all_threads,
                Check::Unpaused | Check::Lenient => true,
            };
            copy.is_doubtful = !is_unchanged || (is_read_again && !has_same_bytes(file, copy));
            if copy.is_doubtful && check != Check::Lenient {
                return Err(changed());
            }
        }
        let is_late = matches!(check, Check::Paused { deadline, .. } if Instant::now() >= deadline);
        if check != Check::Lenient && (is_late || Self::list(self.files) != before) {
            return Err(changed());
        }
        Ok(copies)
    }

    fn copy_one(
        &mut self,
        path: &str,
        file: &BusyFile,
        node: &Node,
        check: Check,
    ) -> io::Result<Option<Arc<HeldFile>>> {
        let Some(listed) = node.stamp().filter(|_| !is_known(file, node)) else { return Ok(None) };
        // A text that is written again and again is empty for a moment.
        let is_text = matches!(FileClass::of(path), FileClass::Text | FileClass::Description);
        if check == Check::Unpaused && is_text && listed.size == 0 {
            return Err(changed());
        }
        let opened = open_original(&file.place)?;
        let is_wanted = || match check {
            Check::Unpaused => Stamp::of_file(&opened).is_ok_and(|now| now == *listed),
            Check::Paused { deadline, .. } => Instant::now() < deadline,
            Check::Lenient => true,
        };
        let stamp = if check == Check::Lenient { Stamp::of_file(&opened)? } else { *listed };
        Ok(Some(Arc::new(self.directory.copy(&opened, &stamp, &is_wanted)?)))
    }
}

fn is_known(file: &BusyFile, node: &Node) -> bool {
    !file.is_mapped && file.known.as_ref() == Some(node)
}

/// A file that cannot be read is not known to be the same.
fn has_same_bytes(file: &BusyFile, copy: &BusyCopy) -> bool {
    let Some(held) = &copy.held else { return true };
    let now = open_original(&file.place).and_then(|opened| digest(&opened));
    now.is_ok_and(|now| held.digest().is_ok_and(|copied| copied == now))
}
