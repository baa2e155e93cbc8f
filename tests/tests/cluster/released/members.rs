//! Members with the current program on a copy of released data.

use super::{DataCopy, Release, WITHIN};
use muster_failpoint::{Point, VARIABLE};
use muster_tests::digests::{StateDigest, wait_agreement};
use muster_tests::{CLUSTER_VERSION, free_port, until, voters};
use serde_json::Value;
use std::net::TcpListener;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Child;

/// Members by their position.
pub(super) struct Members {
    pub copy: DataCopy,
    pub addresses: Vec<String>,
    running: Vec<Option<Child>>,
}

impl Members {
    pub fn new(copy: DataCopy, addresses: Vec<String>) -> Self {
        Self { copy, running: addresses.iter().map(|_| None).collect(), addresses }
    }

    /// A copy of a recording of `scripts/released-cluster.py`, and its document. No member runs yet.
    ///
    /// The members' addresses are part of the data, and only a running cluster can change them. So each
    /// recording has one test, which is reported as skipped if an address is not free.
    pub fn recorded(release: &Release, kind: &str) -> Option<(Self, Value)> {
        let document = release.document(&format!("{kind}.json"));
        let addresses: Vec<String> = serde_json::from_value(document["members"].clone()).unwrap();
        if let Some(taken) = addresses.iter().find(|address| TcpListener::bind(address).is_err()) {
            muster_tests::skip(format_args!(
                "{taken}, where the released members were, is in use or is no address here"
            ));
            return None;
        }
        Some((Self::new(DataCopy::of(release, &format!("{kind}.tar.gz")), addresses), document))
    }

    pub fn start_all(&mut self) {
        (0..self.addresses.len()).for_each(|at| self.start(at, &[], &[]));
    }

    /// Starts the two workers of a recording.
    pub fn start_workers(&mut self) {
        for name in ["w1", "w2"] {
            move_links(&self.copy.dir.path().join(name).join("attempts"));
            self.copy.start_worker(
                name,
                &self.addresses.join(","),
                &["--cpus", "4", "--gpus", "4xH100-80GB"],
            );
        }
    }

    /// Starts a member with more options and variables. If it runs, it is killed first.
    pub fn start(&mut self, at: usize, more: &[&str], env: &[(&str, &str)]) {
        self.kill(at);
        let data = self.copy.path(&format!("c{}", at + 1));
        let store = format!("file://{}", self.copy.path("store"));
        let args =
            ["coordinator", "--data-dir", &data, "--listen", &self.addresses[at], "--store-url", &store];
        let log = format!("{data}.log");
        self.running[at] = Some(self.copy.cli.daemon_with(&[&args, more].concat(), Path::new(&log), env));
    }

    pub fn kill(&mut self, at: usize) {
        if let Some(mut process) = self.running[at].take() {
            process.kill().unwrap();
            process.wait().unwrap();
        }
    }

    /// Starts a member, and waits until this failpoint has killed it.
    pub fn start_until_killed(&mut self, at: usize, point: Point) {
        self.start(at, &[], &[(VARIABLE, &format!("{}=abort", point.name()))]);
        let process = self.running[at].as_mut().unwrap();
        let ended =
            until(point.name(), WITHIN, || process.try_wait().unwrap().ok_or_else(|| self.copy.logs()));
        assert_eq!(ended.signal(), Some(9), "{}", self.copy.logs());
    }

    /// Adds a member with an empty directory, and waits until it votes.
    pub fn join(&mut self, more: &[&str]) {
        let known = self.addresses.join(",");
        self.addresses.push(format!("127.0.0.1:{}", free_port()));
        self.running.push(None);
        self.start(self.addresses.len() - 1, &[more, &["--join", &known]].concat(), &[]);
        self.wait_voters();
    }

    /// The log of all starts of a member.
    pub fn log(&self, at: usize) -> String {
        std::fs::read_to_string(self.copy.path(&format!("c{}.log", at + 1))).unwrap()
    }

    /// Waits until all members vote at the current cluster version, and returns the status.
    pub fn wait_voters(&self) -> Value {
        let count = self.addresses.len();
        until(&format!("{count} voters with cluster version {CLUSTER_VERSION}"), WITHIN, || {
            let status = self.copy.cli.json(&["cluster", "status"])?;
            let is_so = voters(&status) == count && status["cluster_version"] == CLUSTER_VERSION;
            if is_so { Ok(status) } else { Err(status.to_string() + &self.copy.logs()) }
        })
    }

    /// Waits for a comparison at which all members have one digest.
    pub fn wait_one_digest(&self) -> StateDigest {
        wait_agreement(WITHIN, || (0..self.addresses.len()).map(|at| self.log(at)).collect())
    }

    /// Makes the member that has joined last the leader. The members compare their states after each election.
    pub fn elect_newest(&self) {
        let newest = self.addresses.len().to_string();
        until("the transfer of the leadership", WITHIN, || {
            self.copy
                .cli
                .json(&["cluster", "transfer-leader", &newest])
                .map_err(|error| error + &self.copy.logs())
        });
    }
}

impl Drop for Members {
    /// Waits for the end of each process, so that another copy can use its address.
    fn drop(&mut self) {
        (0..self.running.len()).for_each(|at| self.kill(at));
    }
}

/// A running attempt has a link to a folder beside it, with the absolute path of the recording.
fn move_links(attempts: &Path) {
    for entry in std::fs::read_dir(attempts).unwrap() {
        let link = entry.unwrap().path();
        if let Ok(target) = std::fs::read_link(&link) {
            std::fs::remove_file(&link).unwrap();
            std::os::unix::fs::symlink(attempts.join(target.file_name().unwrap()), &link).unwrap();
        }
    }
}
