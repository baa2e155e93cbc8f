//! Measures the [`Vitals`] of one attempt from outside, with its files and `/proc`. So sandboxes and
//! containers need nothing of their own. Everything here blocks.

use super::first_end::EndWatch;
use super::rank_failure::FinalTraceback;
use super::sign::{Interval, Sign};
use super::steps::Steps;
use super::suspended::Suspended;
use super::waits::Waits;
use crate::logs_upload::AttemptLogs;
use crate::shim::client::logs::tail;
use crate::shim::logs::head_bytes;
use crate::usage::{METRICS_FILE, Processes, tensorboard};
use muster_checkpoints::Saver;
use muster_format::{Reader, Stored, Writer};
use muster_host::clock::{boot_ms, wall_ms};
use muster_model::training::evidence::Probe;
use muster_model::training::pace::Pace;
use muster_model::training::vitals::Vitals;
use muster_stacks::prober::Prober;
use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;

/// The file in the directory of an attempt from which the next agent continues.
pub(crate) const LEARNED_FILE: &str = "vitals";
const LEARNED_BYTES_MAX: u64 = 16 << 10;
/// It is written at this interval, and with each sample of an attempt that is younger, ms.
const KEEP_EVERY_MS: u64 = 15_000;
/// The same holds for so many samples with a new step.
const FIRST_STEPS: u64 = 60;
const COMMITS_MAX: usize = 16;
/// After this time without steps and output, the end of stderr is read once, ms.
const QUIET_MS: u64 = 2_000;
const PROCESSES_MAX: usize = 1_024;
/// A checkpoint directory that grows by this much between two samples gets a save, and not only a log.
const SAVING_BYTES: u64 = 1 << 20;
const CHECKPOINT_FILES_MAX: usize = 512;
/// With less free space, output and metrics may be missing only because they cannot be written.
const FULL_BYTES: u64 = 1 << 20;

/// An attempt whose processes run.
#[derive(Debug)]
pub struct Subject {
    /// Its first process.
    pub pid: u32,
    /// Boot time, ms.
    pub started: u64,
    pub logs: Arc<AttemptLogs>,
    /// Also has its token and its directories.
    pub saver: Arc<Saver>,
    /// A process spins while it waits for a real GPU, so its state does not tell waiting from work.
    pub has_real_gpus: bool,
    /// It has the curve of a trial.
    pub watch: Option<Arc<crate::usage::nan_watch::NanWatch>>,
}

/// What outlasts the agent. Times are boot times in ms.
#[derive(Debug, Clone, Default, PartialEq, Eq, Stored)]
struct Learned {
    sampled: u64,
    reader: Steps,
    steps: Sign,
    checkpoints: Sign,
    output: Sign,
    /// The length of both streams, including what the cap has removed.
    output_bytes: u64,
    committed: Option<u64>,
    /// When the program started.
    started: u64,
    resumed: u64,
    /// The times of the newest commits.
    commits: Vec<u64>,
}

/// The pace of an attempt whose program has ended after `ran_ms`, and whose event files are read. It comes from
/// the files, so it needs no agent that has seen the start.
pub(crate) fn last_pace(root: &Path, ran_ms: u64) -> Option<Pace> {
    let mut learned = Learned::read(root).filter(|learned| learned.started > 0)?;
    let now = boot_ms();
    if let Some(file) = open(&root.join(METRICS_FILE), File::options().read(true)) {
        learned.reader.read(&file, Interval { from: learned.sampled.min(now), now });
    }
    let pace = learned.pace(root, now).or_else(|| {
        learned.reader.clock.pace_of_one_report(learned.started, ran_ms, learned.resumed, &learned.commits)
    })?;
    Some(Pace { ran_ms, last_ms: pace.last_ms.min(ran_ms), is_final: true, ..pace })
}

impl Learned {
    /// Event files are flushed late, so the times in them count, which are those of the wall clock.
    fn pace(&self, root: &Path, now: u64) -> Option<Pace> {
        let logged = tensorboard::step_clock(root).and_then(|clock| {
            let wall = wall_ms();
            let on_wall = |at: u64| wall.saturating_sub(now.saturating_sub(at));
            let commits: Vec<u64> = self.commits.iter().copied().map(on_wall).collect();
            clock.pace(on_wall(self.started), wall, self.resumed, &commits)
        });
        logged.or_else(|| self.reader.clock.pace(self.started, now, self.resumed, &self.commits))
    }

    fn read(root: &Path) -> Option<Self> {
        let (file, mut bytes) = (open(&root.join(LEARNED_FILE), File::options().read(true))?, Vec::new());
        file.take(LEARNED_BYTES_MAX).read_to_end(&mut bytes).ok()?;
        Reader::whole(&bytes).ok()
    }

    /// After an error, the next agent learns the rhythm again.
    fn write(&self, root: &Path) {
        let path = root.join(LEARNED_FILE);
        let _ = std::fs::remove_file(&path);
        if let Some(mut file) = open(&path, File::options().write(true).create_new(true).mode(0o600)) {
            let _ = file.write_all(&Writer::append(Vec::new(), self));
        }
    }
}

/// Takes the samples of one attempt.
#[derive(Debug)]
pub struct Monitor {
    subject: Subject,
    learned: Learned,
    kept_at: u64,
    /// The processes of the attempt, as of the last call of [`Monitor::follow`].
    pids: Vec<u32>,
    suspended: Suspended,
    waits: Waits,
    checkpoint_bytes: Option<u64>,
    /// The rank of a gang has a hostfile, and that of a group a file of peers.
    is_of_gang: bool,
    prober: Prober,
    ends: EndWatch,
    /// The traceback at the end of the output, and the length of the output in which it was searched.
    traceback: Option<FinalTraceback>,
    searched_bytes: u64,
}

impl Monitor {
    pub fn new(subject: Subject) -> Self {
        Self {
            learned: Learned::read(&subject.saver.whose.root).unwrap_or_default(),
            kept_at: 0,
            is_of_gang: ["hostfile", super::peers_file::FILE]
                .iter()
                .any(|name| subject.saver.whose.root.join(name).exists()),
            prober: Prober::default(),
            ends: EndWatch::default(),
            traceback: None,
            searched_bytes: 0,
            pids: vec![subject.pid],
            suspended: Suspended::default(),
            waits: Waits::default(),
            checkpoint_bytes: None,
            subject,
        }
    }

    /// Finds the current processes of the attempt.
    pub fn follow(&mut self, all: &Processes) {
        self.pids = all.members(self.subject.pid).into_iter().flatten().collect();
        self.pids.sort_unstable();
        self.pids.truncate(PROCESSES_MAX);
        if !self.subject.has_real_gpus {
            self.waits.follow(&self.pids);
        }
    }

    pub fn sample(&mut self, now: u64) -> Vitals {
        let interval = Interval { from: self.learned.sampled.max(self.subject.started).min(now), now };
        let has_stepped = self.sample_steps(interval);
        self.sample_output(interval);
        self.sample_checkpoints(interval, has_stepped);
        let suspended_ms = self.suspended.sample(&self.pids, now);
        let probe = self.probe(has_stepped, suspended_ms.is_some(), now);
        let (whose, learned) = (&self.subject.saver.whose, &mut self.learned);
        if !has_stepped && is_full(&whose.root) {
            learned.steps.excuse(now);
            learned.output.excuse(now);
        }
        learned.sampled = now;
        learned.started = self.subject.started;
        learned.resumed = whose.resumed.unwrap_or(0);
        let scores = self.subject.watch.as_ref().and_then(|watch| watch.scores());
        let vitals = Vitals {
            token: whose.token,
            start: None,
            curve: scores.map(|it| Box::new(it.curve)).filter(|curve| curve.is_reported()),
            ran_ms: now.saturating_sub(self.subject.started),
            step: learned.reader.step(),
            step_us: learned.reader.step_us(),
            pace: learned.reader.step().and_then(|_| learned.pace(&whose.root, now)),
            steps: learned.steps.rhythm(now),
            checkpoints: learned.checkpoints.rhythm(now),
            output: learned.output.rhythm(now),
            suspended_ms,
            waits_permille: self.waits.report(),
            probe,
        };
        // The directory of a silent attempt stays empty, so that it can be reused.
        let has_signs = vitals.steps.or(vitals.checkpoints).or(vitals.output).is_some();
        // The pace at the end of the attempt needs the first steps, and the start even if its events come late.
        let has_first_steps = has_stepped && vitals.steps.is_some_and(|steps| steps.count <= FIRST_STEPS);
        let is_due = vitals.ran_ms < KEEP_EVERY_MS || self.kept_at + KEEP_EVERY_MS <= now || has_first_steps;
        let awaits_events = self.kept_at == 0 && whose.root.join(tensorboard::FILE).exists();
        // A resumed program may be silent until one step, and end before the next sample.
        let awaits_step = self.kept_at == 0 && whose.resumed.is_some();
        if (has_signs && is_due) || awaits_events || awaits_step {
            learned.write(&whose.root);
            self.kept_at = now;
        }
        vitals
    }

    /// A task on one worker needs a probe only to judge a suspended process or a traceback.
    fn probe(&mut self, has_stepped: bool, is_suspended: bool, now: u64) -> Option<Probe> {
        let age_ms = |sign: &Sign| sign.rhythm(now).map_or(u64::MAX, |it| it.age_ms);
        let is_quiet = age_ms(&self.learned.output).min(age_ms(&self.learned.steps)) >= QUIET_MS;
        let root = &self.subject.saver.whose.root;
        if has_stepped {
            self.traceback = None;
        } else if is_quiet && self.searched_bytes != self.learned.output_bytes {
            self.searched_bytes = self.learned.output_bytes;
            self.traceback = FinalTraceback::find(&self.subject.logs, root);
        }
        if !(self.is_of_gang || is_suspended || self.traceback.is_some()) {
            return None;
        }
        let probe = self.prober.sample(&self.pids, has_stepped, now);
        if self.is_of_gang {
            self.ends.follow(self.prober.members(), root);
        }
        let is_searched = self.searched_bytes == self.learned.output_bytes;
        Some(Probe {
            traceback: self.traceback.as_ref().filter(|_| is_searched).map(FinalTraceback::report),
            suspended: self.suspended.longest().map(|pid| self.prober.name_of(pid)),
            is_debugged: self.suspended.is_debugged(),
            ..probe?
        })
    }

    fn sample_steps(&mut self, interval: Interval) -> bool {
        let file = open(&self.subject.saver.whose.root.join(METRICS_FILE), File::options().read(true));
        let Some(at) = file.and_then(|file| self.learned.reader.read(&file, interval)) else { return false };
        self.learned.steps.appeared(at, interval);
        true
    }

    fn sample_output(&mut self, interval: Interval) {
        let streams = [false, true].map(|stderr| {
            let log = self.subject.logs.file(stderr);
            (log, tail(&log.path, log.cap, 0).unwrap_or(0))
        });
        let bytes: u64 = streams.iter().map(|(_, length)| length).sum();
        if bytes <= self.learned.output_bytes {
            return;
        }
        let written = streams.iter().filter_map(|(log, length)| {
            let head = std::fs::metadata(&log.path).ok()?;
            Some(if *length < head_bytes(log.cap) { interval.written(&head) } else { interval.now })
        });
        self.learned.output.appeared(written.max().unwrap_or(interval.now), interval);
        self.learned.output_bytes = bytes;
    }

    /// A save counts while it is written or uploaded, but not while it waits for other ranks: one may hang.
    fn sample_checkpoints(&mut self, interval: Interval, has_stepped: bool) {
        let saver = &self.subject.saver;
        let bytes = (!has_stepped).then(|| saver.folder_bytes().unwrap_or_else(|| size(&saver.whose.dir)));
        let before = std::mem::replace(&mut self.checkpoint_bytes, bytes);
        let grows =
            bytes.zip(before).is_some_and(|(bytes, before)| bytes.saturating_sub(before) >= SAVING_BYTES);
        let committed = saver.saved_at().filter(|at| Some(*at) > self.learned.committed);
        self.learned.commits.extend(committed);
        self.learned.commits.drain(..self.learned.commits.len().saturating_sub(COMMITS_MAX));
        self.learned.committed = self.learned.committed.max(committed);
        if let Some(at) = (grows || saver.is_storing()).then_some(interval.now).or(committed) {
            self.learned.checkpoints.appeared(at, interval);
        }
    }
}

/// Opens a regular file. The task may have replaced it with a link or a pipe.
pub(super) fn open(path: &Path, options: &mut OpenOptions) -> Option<File> {
    let file = options.custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK | libc::O_NOCTTY).open(path).ok()?;
    file.metadata().ok()?.is_file().then_some(file)
}

fn size(dir: &Path) -> u64 {
    let entries = walkdir::WalkDir::new(dir).follow_root_links(false).into_iter().take(CHECKPOINT_FILES_MAX);
    entries.flatten().filter_map(|entry| Some(entry.metadata().ok()?.len())).fold(0, u64::saturating_add)
}

fn is_full(dir: &Path) -> bool {
    rustix::fs::statvfs(dir)
        .is_ok_and(|disk| disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < FULL_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn learned_rhythm_is_read_again_unless_it_is_damaged() {
        let root = tempfile::tempdir().unwrap();
        let mut learned = Learned { sampled: 9, output_bytes: 7, ..Learned::default() };
        learned.output.appeared(8, Interval { from: 1, now: 9 });
        learned.write(root.path());
        assert_eq!(Learned::read(root.path()), Some(learned));
        std::fs::write(root.path().join(LEARNED_FILE), "damaged").unwrap();
        assert_eq!(Learned::read(root.path()), None);
    }
}
