//! [`CoreMachine`]: connects `muster_state::State` to the replicated log. After the rows of an entry
//! are stored, its changes are published to the leader's thread and to watchers, in log order.

use crate::gateway_table;
use crate::leader::thread::{LeaderHandle, ToLeader};
use crate::learnt::Learnt;
use crate::unrenewed::Unrenewed;
use crate::watch::Hub;
use muster_failpoint::{Point, pass};
use muster_model::automation::notify::JOB_EVENTS_MAX;
use muster_model::cluster_event::EVENTS_MAX;
use muster_model::command::{Batch, Command};
use muster_model::cost::budget::usd;
use muster_model::event::Event;
use muster_model::reply::Replies;
use muster_model::row_key::Key;
use muster_model::time::{Tick, Wall};
use muster_raft::{Applied, ChangedRows, Machine, RestoreError, Rows};
use muster_state::stored::FIRST_VERSION;
use muster_state::{Changes, Delta, Entry, Row, State};
use muster_storage::util::clock::{boot_ms, wall_ms};
use muster_storage::{keys, rows};
use muster_telemetry::traces::Tracker;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Maximum time in ms by which the tick is extrapolated. A leader writes at least one entry per
/// minute. After a longer pause, the log has stopped, and so has its tick.
const AHEAD_MAX_MS: u64 = 90_000;

/// The state and its publication.
pub struct CoreMachine {
    state: State,
    hub: Arc<Hub>,
    leader: LeaderHandle,
    /// Whether the leader's thread receives deltas.
    leading: bool,
    /// Boot time at which the last entry was applied. `None` if no entry was applied since the
    /// start.
    applied_at: Option<u64>,
    /// Index of the last entry that the state contains. Its rows may not be stored yet.
    applied: u64,
    /// Version of the table of gateways, from 1.
    table_version: u64,
    /// Workers with leases that no leader renews any more.
    unrenewed: Unrenewed,
    /// Events of entries that are applied but not stored yet.
    events: Vec<Event>,
    changes: Changes,
    /// Finds what belongs to the traces of jobs.
    traces: Tracker,
    learnt: Learnt,
}

impl CoreMachine {
    /// Creates an empty state. It publishes to `hub` and, after [`CoreMachine::start_leading`], to
    /// `leader`.
    #[must_use]
    pub fn new(hub: Arc<Hub>, leader: LeaderHandle) -> Self {
        Self {
            state: State::new(),
            hub,
            leader,
            leading: false,
            applied_at: None,
            applied: 0,
            table_version: 1,
            unrenewed: Unrenewed::default(),
            events: Vec::new(),
            changes: Changes::default(),
            traces: Tracker::default(),
            learnt: Learnt::default(),
        }
    }

    /// An empty state that publishes to no leader and no watcher.
    pub(crate) fn unwatched() -> Self {
        Self::new(Arc::default(), LeaderHandle::channel().0)
    }

    /// Also passes ended attempts and jobs to `traces`.
    #[must_use]
    pub fn with_traces(self, traces: Tracker) -> Self {
        Self { traces, ..self }
    }

    /// The state after the last applied entry.
    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }

    /// What this member has learnt for start estimates.
    #[must_use]
    pub fn learnt(&self) -> &Learnt {
        &self.learnt
    }

    /// Index of the last entry that the state contains. Its rows may not be stored yet.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Version of the table of gateways in the state.
    #[must_use]
    pub fn table_version(&self) -> u64 {
        self.table_version
    }

    /// This member's estimate of the log's current tick. Only for documents, never for decisions.
    #[must_use]
    pub fn tick_now(&self) -> Tick {
        let since = self.applied_at.map_or(0, |at| boot_ms().saturating_sub(at));
        self.state.tick().plus(since.min(AHEAD_MAX_MS))
    }

    /// Time since the last entry was applied. `None` if none was applied since the start.
    #[must_use]
    pub fn applied_ago(&self) -> Option<Duration> {
        self.applied_at.map(|at| Duration::from_millis(boot_ms().saturating_sub(at)))
    }

    /// Starts to send deltas to the leader's thread. The whole state is sent first, through the
    /// same channel and under the same lock as the deltas, so that no delta is lost or sent before
    /// it. A delta is read from the state when it is sent, so it never contains outdated values.
    pub fn start_leading(&mut self, term: u64, whole: Delta) {
        self.leading = true;
        // An earlier leader may have sent these signals.
        self.changes.signals.clear();
        let unrenewed = self.unrenewed.ages(boot_ms());
        let state = Box::new(Delta { unrenewed, ..whole });
        self.leader.send(ToLeader::Elected { term, state });
    }

    /// Stops sending deltas.
    pub fn stop_leading(&mut self) {
        if std::mem::take(&mut self.leading) {
            self.leader.send(ToLeader::Deposed);
        }
    }

    /// Migrates a state from before the baseline that ends with the entry `index`. Returns its rows.
    pub(crate) fn migrate(&mut self, index: u64) -> ChangedRows {
        let mut changes = self.state.migrate(index, Wall(wall_ms())).changes;
        changed_rows(&self.state, &mut changes)
    }

    /// Logs spent budgets and attempts with idle GPUs as warnings, on the leader only.
    fn warn(&self, events: &[Event]) {
        for event in events.iter().filter(|_| self.leading) {
            if let Event::AttemptIdle { at, number, action, after_ms, .. } = event {
                let (job, task, index, idle_s) = (at.job.0, at.task.0, at.index, after_ms / 1_000);
                tracing::warn!(job, task, index, number, idle_s, ?action, "the GPUs of an attempt are idle");
            }
            if let Event::BudgetPassed { scope, percent, spent, budget } = event {
                let (spent, limit, then) = (usd(*spent), usd(budget.micro_usd), budget.on_exceed.as_str());
                tracing::warn!(%scope, percent, spent, limit, then, "budget limit reached");
            }
        }
    }

    fn publish(&mut self) {
        let changes = std::mem::take(&mut self.changes);
        self.hub.publish(std::mem::take(&mut self.events), &changes);
        self.hub.tables.publish(self.table_version);
    }
}

/// The failpoints before and after this command, at which a test may kill the member.
fn points(command: &Command) -> (Option<Point>, Option<Point>) {
    match command {
        Command::ApplyPlan { .. } => (Some(Point::LeaseGrantBefore), Some(Point::LeaseGrantAfter)),
        Command::Reports { .. } => (Some(Point::ResultAcceptBefore), Some(Point::ResultAcceptAfter)),
        Command::Register { .. } => (Some(Point::SessionRegister), None),
        Command::SetVersion { .. } => (Some(Point::VersionRaiseBefore), Some(Point::VersionRaiseAfter)),
        _ => (None, None),
    }
}

/// The rows to write for these changes, with those of the history.
fn changed_rows(state: &State, changes: &mut Changes) -> ChangedRows {
    let count = changes.keys.len() + changes.history.len() + changes.audit.len();
    let mut touched: ChangedRows = Vec::with_capacity(count);
    for key in changes.keys.iter().chain(&std::mem::take(&mut changes.rewritten)) {
        touched.push((keys::encode(key), state.row(key).map(|row| rows::encode(&row))));
    }
    touched.extend(
        changes
            .history
            .iter()
            .map(|ended| (keys::history(ended.at, ended.number), Some(rows::encode(ended)))),
    );
    for event in std::mem::take(&mut changes.job_events) {
        touched.push((keys::job_event(event.number), Some(rows::encode(&event))));
        let old = event.number.checked_sub(JOB_EVENTS_MAX).filter(|old| *old > 0);
        touched.extend(old.map(|old| (keys::job_event(old), None)));
    }
    for event in &changes.cluster_events {
        touched.push((keys::event(event.number), Some(rows::encode(event))));
        let old = event.number.checked_sub(EVENTS_MAX).filter(|old| *old > 0);
        touched.extend(old.map(|old| (keys::event(old), None)));
    }
    touched.extend(
        std::mem::take(&mut changes.audit)
            .into_iter()
            .map(|(number, row)| (keys::audit(number), row.map(|row| rows::encode(&row)))),
    );
    touched.extend(
        std::mem::take(&mut changes.archives)
            .into_iter()
            .map(|(job, rows)| (keys::archive(job), rows.map(|rows| rows::encode(&rows)))),
    );
    touched
}

impl Machine for CoreMachine {
    type Batch = Batch;
    type Replies = Replies;
    /// Ended attempts and the rows of archived jobs are excluded: there are many, each is written
    /// once, and no decision reads them.
    const DIGEST_BELOW: &'static [u8] = &[keys::HISTORY];

    fn apply(&mut self, index: u64, batch: &Batch, _rows: &dyn Rows) -> Applied<Replies> {
        let mut replies = Vec::with_capacity(batch.commands.len());
        let mut changes = Changes::default();
        self.applied_at = Some(boot_ms());
        self.applied = index;
        for command in &batch.commands {
            let (before, after) = points(command);
            before.into_iter().for_each(pass);
            let applied = self.state.apply(Entry { index, stamp: batch.stamp, command });
            after.into_iter().for_each(pass);
            if self.leading {
                let (reply, events) = (&applied.reply, &applied.events);
                let counters = self.leader.counters();
                counters.applied(&self.state, batch.stamp.tick, reply, events);
                counters.settle_crashes(&self.state, batch.stamp.tick, &applied.changes.excused);
                counters.happened(&applied.changes.cluster_events);
            }
            self.traces.applied(&self.state, batch.stamp, command, &applied, self.leading);
            self.learnt.on_applied(&self.state, &applied, batch.stamp.tick);
            replies.push(applied.reply);
            self.warn(&applied.events);
            self.events.extend(applied.events);
            changes.append(applied.changes);
        }
        changes.sort_keys();
        self.unrenewed.learn(&self.state, &changes, boot_ms());
        if gateway_table::is_changed(&self.state, &changes, index) {
            self.table_version = index.max(1);
        }
        let rows = changed_rows(&self.state, &mut changes);
        // From here on, only the keys and the leader's hints are needed.
        changes.history.clear();
        changes.cluster_events.clear();
        self.changes.append(changes);
        Applied { replies, rows }
    }

    fn is_comparison(batch: &Batch) -> bool {
        batch.commands.iter().any(|command| matches!(command, Command::CompareStates))
    }

    fn check(&self, batch: &Batch) -> io::Result<()> {
        if !self.state.is_blank() || matches!(batch.commands.first(), Some(Command::Bootstrap { .. })) {
            return Ok(());
        }
        Err(io::Error::other(
            "the log begins with entries of an earlier release, which this program would apply differently; \
             finish the upgrade of the other members, then replace this one",
        ))
    }

    fn stored(&mut self, _index: u64) {
        self.changes.sort_keys();
        if self.leading && self.changes != Changes::default() {
            let delta = self.state.delta(&self.changes);
            self.leader.send(ToLeader::Delta(Box::new(delta)));
        }
        self.publish();
    }

    fn restore(&mut self, stored: &dyn Rows, applied: u64) -> Result<(), RestoreError> {
        let mut all = Vec::new();
        let mut bad = None;
        stored.scan(&[0], Some(&[keys::HISTORY]), &mut |key, value| {
            let row = keys::decode(key)
                .ok_or_else(|| "unknown kind of row".to_owned())
                .and_then(|k| Ok((k, rows::decode(value)?)));
            match row {
                Ok(pair) => all.push(pair),
                Err(reason) => bad = Some(RestoreError::BadRow { key: key.to_vec(), reason }),
            }
            bad.is_none()
        })?;
        if let Some(bad) = bad {
            return Err(bad);
        }
        if !all.is_empty() && !all.iter().any(|(key, _)| *key == Key::Version) {
            all.push((Key::Version, Row::Version(FIRST_VERSION)));
        }
        self.state = State::restore(all.into_iter())
            .map_err(|error| RestoreError::BadRow { key: Vec::new(), reason: error.to_string() })?;
        (self.applied_at, self.applied) = (None, applied);
        self.unrenewed = Unrenewed::of(&self.state, boot_ms());
        self.learnt.restore(&self.state, stored);
        self.traces.restored();
        self.events.clear();
        self.changes = Changes::default();
        self.table_version = applied.max(1);
        self.hub.tables.publish(self.table_version);
        self.hub.resync();
        Ok(())
    }
}
