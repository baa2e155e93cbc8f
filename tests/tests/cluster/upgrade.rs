//! Members and workers of a released program beside those of the current program.

mod rolling;
mod small_files;
mod too_old;
mod version_rise;

use muster_tests::{CLUSTER_VERSION, Cluster, until};
use nix::sys::signal::{Signal, kill};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(60);
const OWN_VERSION: &str = env!("CARGO_PKG_VERSION");
const WORKER: [&str; 4] = ["--cpus", "8", "--notice-sources", ""];

/// A released program.
struct Release {
    commit: &'static str,
    version: &'static str,
    cluster_version: u64,
}

/// The old side of a rolling upgrade.
const LAST: Release = Release { commit: "1ec8edf", version: "0.6.0", cluster_version: 6 };
/// The newest release that is refused.
const TOO_OLD: Release = Release { commit: "4c02021", version: "0.5.0", cluster_version: 5 };

impl Release {
    /// The released program, unoptimised. Reports the test as skipped if it is not in the cache.
    fn program(&self) -> Option<PathBuf> {
        let folder = |name: &str| std::env::var_os(name).filter(|path| !path.is_empty()).map(PathBuf::from);
        let cache = folder("MUSTER_CACHE")
            .unwrap_or_else(|| folder("HOME").unwrap_or_default().join(".cache/muster"));
        let path = cache.join("released").join(self.commit).join("debug/muster");
        if path.is_file() {
            return Some(path);
        }
        muster_tests::skip(format_args!(
            "no program of {} at {}; scripts/released.sh {} builds it",
            self.version,
            path.display(),
            self.commit
        ));
        None
    }
}

#[test]
fn old_side_is_the_last_release() {
    assert_eq!(LAST.version, muster_model::compat::version::LAST_RELEASE);
}

/// Restarts one of three members with `cluster.program`, and waits until all vote.
fn restart_member(cluster: &mut Cluster, at: usize) {
    assert_eq!(cluster.stop_member(at), Some(0), "{}", cluster.member_log(at));
    cluster.restart_member(at);
    cluster.wait_voters(&[1, 2, 3]);
}

/// Stops the agent of a worker. Its tasks continue.
fn stop_agent(cluster: &mut Cluster, name: &str) {
    kill(cluster.agent(name), Signal::SIGTERM).unwrap();
    until("the end of the agent", WITHIN, || cluster.agent_ended(name).ok_or("it runs"));
}

/// Restarts the agent of a worker with `cluster.program`, which has this version.
fn restart_worker(cluster: &mut Cluster, name: &str, version: &str) {
    stop_agent(cluster, name);
    cluster.start_worker(name);
    wait_worker(cluster, name, version);
}

fn wait_worker(cluster: &Cluster, name: &str, version: &str) {
    until(&format!("worker {name} with version {version}"), WITHIN, || {
        let doc = cluster.cli.json(&["worker", "show", name])?;
        let is_ready = doc["version"] == version && doc["state"] == "ready";
        is_ready.then_some(()).ok_or_else(|| doc.to_string() + &cluster.logs())
    });
}

fn transfer_leader(cluster: &Cluster, to: usize) {
    let moved = cluster.cli.run(&["cluster", "transfer-leader", &cluster.member_id(to).to_string()]);
    assert_eq!(moved.code, Some(0), "{}{}", moved.stderr, cluster.logs());
    until("the new leader", WITHIN, || {
        let (leader, _) = cluster.leader();
        (leader == to).then_some(()).ok_or(leader)
    });
}

/// Waits until an upgraded member reports the state in which exactly these members and workers run
/// the last release. They count as outdated only if they keep the cluster version from rising.
fn wait_versions(cluster: &Cluster, members: &[usize], workers: &[&str]) {
    let version =
        if members.is_empty() && workers.is_empty() { CLUSTER_VERSION } else { LAST.cluster_version };
    let old_ids: BTreeSet<u64> = members.iter().map(|at| cluster.member_id(*at)).collect();
    let upgraded = (0..3).find(|at| !members.contains(at)).expect("an upgraded member");
    let address = |at: usize| cluster.member_address(at);
    let members = members.iter().map(|at| format!("member {} ({})", at + 1, address(*at)));
    let workers = workers.iter().map(|name| format!("worker {name}"));
    let outdated: BTreeSet<String> = if version == CLUSTER_VERSION {
        BTreeSet::new()
    } else {
        members.chain(workers).map(|name| format!("{name} runs version {}", LAST.version)).collect()
    };
    until(
        &format!("cluster version {version} with old members {old_ids:?} and outdated {outdated:?}"),
        WITHIN,
        || {
            let status = cluster.cli.json(&["cluster", "status", "--address", &address(upgraded)])?;
            let listed = status["outdated"].as_array().ok_or_else(|| status.to_string())?;
            let listed: BTreeSet<&str> = listed.iter().filter_map(|name| name.as_str()).collect();
            let all = status["members"].as_array().ok_or_else(|| status.to_string())?;
            let others = all.iter().filter(|member| member["version"] != OWN_VERSION);
            let ids: BTreeSet<u64> = others.filter_map(|member| member["id"].as_u64()).collect();
            let is_so =
                status["cluster_version"] == version && ids == old_ids && listed.iter().eq(outdated.iter());
            is_so.then_some(()).ok_or_else(|| status.to_string() + &cluster.logs())
        },
    );
}

/// Starts a task on this worker. It saves step 1 at once, and step 2 when the test lets it end.
fn start_long_task(cluster: &Cluster, worker: &str) -> u64 {
    let dir = cluster.dir.path();
    let text = format!(
        r#"name: {worker}
tasks:
  t:
    constraints: ["worker.name == '{worker}'"]
    run: |
      set -e
      cd $MUSTER_CHECKPOINT_DIR
      save() {{ mkdir $1; echo $1 > $1/x; muster checkpoint commit $1 --step $1; }}
      save 1
      touch {0}/started-{worker}
      until test -e {0}/end-{worker}; do sleep 0.05; done
      save 2
"#,
        dir.display()
    );
    let job = cluster.submit(&cluster.file(&format!("long-{worker}.yaml"), &text));
    until(&format!("the long task on {worker}"), WITHIN, || {
        dir.join(format!("started-{worker}")).exists().then_some(()).ok_or_else(|| cluster.logs())
    });
    job
}

/// Lets the long task end. Its first attempt must have lived the whole time.
fn end_long_task(cluster: &Cluster, worker: &str, job: u64) {
    cluster.file(&format!("end-{worker}"), "");
    let doc = cluster.finished(job, WITHIN);
    assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
    assert_eq!(doc["tasks"][0]["attempts"].as_array().map(Vec::len), Some(1), "{doc:#}");
    let saved = cluster.cli.json(&["checkpoint", "list", &job.to_string()]).unwrap();
    let steps: BTreeSet<_> =
        saved["checkpoints"].as_array().unwrap().iter().filter_map(|saved| saved["step"].as_u64()).collect();
    assert_eq!(steps, BTreeSet::from([1, 2]), "{saved:#}");
}
