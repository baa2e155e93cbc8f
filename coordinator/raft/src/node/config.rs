//! The configuration of a member and the default timing.

use std::path::PathBuf;
use std::time::Duration;

use crate::elections::Timing;
use crate::secret::PeerSecret;
use muster_proto::channel::Tls;
use openraft::SnapshotPolicy;

/// The configuration of a member.
#[derive(Clone)]
pub struct Config {
    /// The data directory. It contains `log/`, `state/`, `promised` and `member.toml`.
    pub dir: PathBuf,
    /// The cluster's ID. A directory of another cluster is rejected.
    pub cluster: String,
    /// The member's ID, starting at 1 and never reused.
    pub member: u64,
    /// The secret with which members authenticate to each other.
    pub secret: PeerSecret,
    /// Certificates for the calls to other members.
    pub tls: Option<Tls>,
    /// Interval between the leader's heartbeats.
    pub heartbeat: Duration,
    /// Range of the election timeout. Each timeout is drawn from this range.
    pub election: (Duration, Duration),
    /// Number of entries between snapshots.
    pub snapshot_entries: u64,
    /// Number of entries kept before the end of a snapshot, so that a follower that is slightly
    /// behind does not need the snapshot. The leader keeps more for a member that catches up.
    pub keep_entries: u64,
}

impl Config {
    /// A configuration with the default timing: a heartbeat every 150 ms, an election timeout of
    /// 1,100 to 1,500 ms, and a snapshot every 20,000 entries.
    ///
    /// Seven heartbeats may be lost or late before an election starts, which a loaded machine
    /// needs. Heartbeats do not wait for the disk. The range of 400 ms is many times the duration
    /// of a vote and its sync, so two followers rarely start an election at the same time.
    #[must_use]
    pub fn new(
        dir: impl Into<PathBuf>,
        cluster: impl Into<String>,
        member: u64,
        secret: impl Into<PeerSecret>,
    ) -> Self {
        Self {
            dir: dir.into(),
            cluster: cluster.into(),
            member,
            secret: secret.into(),
            tls: None,
            heartbeat: Duration::from_millis(150),
            election: (Duration::from_millis(1100), Duration::from_millis(1500)),
            snapshot_entries: 20_000,
            keep_entries: 5_000,
        }
    }

    /// The election timeouts. After a failed election, the timeout is between one and two times the
    /// width of the range.
    #[must_use]
    pub fn timing(&self) -> Timing {
        let width = self.election.1.saturating_sub(self.election.0);
        Timing { first: self.election, again: (width, 2 * width) }
    }

    /// openraft's configuration. openraft does not start elections itself, see
    /// [`crate::elections`]. Its maximum timeout is the leader's lease, during which no
    /// member grants a vote. The lease ends before any member starts an election, by more than the
    /// difference in the arrival of one heartbeat at two members. Its minimum timeout limits the
    /// duration of a vote request. Its heartbeat interval is only the limit for an answer, see
    /// [`crate::heartbeats`], and it does not purge the log, see [`crate::purge`].
    pub(crate) fn raft(&self) -> openraft::Config {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let election_timeout_max = millis(self.election.0) * 4 / 5;
        let election_timeout_min = election_timeout_max * 49 / 50;
        // An answer extends the lease from the time at which its heartbeat was due. The next answer
        // arrives up to two round trips and one interval after that time, and the lease must last
        // until then. With the default timing, an answer may take 365 ms.
        let heartbeat = millis(self.heartbeat);
        let answer = (election_timeout_max.saturating_sub(heartbeat) / 2).max(heartbeat);
        openraft::Config {
            cluster_name: self.cluster.clone(),
            heartbeat_interval: answer,
            election_timeout_min,
            election_timeout_max,
            enable_elect: false,
            enable_heartbeat: false,
            snapshot_max_chunk_size: crate::snapshot::PART_BYTES as u64,
            max_payload_entries: 1_024,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_entries),
            replication_lag_threshold: self.snapshot_entries.saturating_mul(2),
            max_in_snapshot_log_to_keep: u64::MAX,
            enable_pre_vote: Some(true),
            // A leader that lost power may have lost entries that its followers hold. If it
            // continued to lead in the same term, it would write different entries under the same
            // log IDs. It must be elected again. (Found by seed 63 of `tests/sim.rs`.)
            enable_leader_restore: Some(false),
            backoff: "50ms 100ms 200ms ...500ms".to_owned(),
            ..openraft::Config::default()
        }
    }
}
