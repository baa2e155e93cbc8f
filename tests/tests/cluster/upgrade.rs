//! Rolling upgrades: members and workers of a released program and of the current program in one
//! cluster. The tests here begin at the last release, and those in [`earlier`] at the others.

mod earlier;

use crate::access::teams::User;
use crate::{access::secrets, services::serving};
use muster_tests::process::binary;
use muster_tests::{CLUSTER_VERSION, Cluster, job_ids, until};
use nix::sys::signal::{Signal, kill};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(60);
const WORKER: [&str; 4] = ["--cpus", "8", "--notice-sources", ""];

/// A job with a field that 0.2.0 lacks.
const STRICT: &str = "strict: true\ntasks: {t: {run: 'false; true'}}";

/// A job with a field that 0.3.0 lacks.
const WITH_DIR: &str = "tasks: {t: {run: 'true', checkpoint: {dir: out}}}";

/// A job with a field that 0.4.0 lacks.
const WITH_DONE: &str =
    "tasks: {t: {run: 'mkdir -p out/1; touch out/1/DONE', checkpoint: {dir: out, done: '*/DONE'}}}";

/// The old side of an upgrade.
struct Release {
    commit: &'static str,
    version: &'static str,
    cluster_version: u64,
}

const V0_1: Release = Release { commit: "931d86d", version: "0.1.0", cluster_version: 1 };
const V0_2: Release = Release { commit: "93e3b41", version: "0.2.0", cluster_version: 2 };
const V0_3: Release = Release { commit: "605b647", version: "0.3.0", cluster_version: 3 };
const V0_4: Release = Release { commit: "fa83d5f", version: "0.4.0", cluster_version: 4 };
const V0_5: Release = Release { commit: "4c02021", version: "0.5.0", cluster_version: 5 };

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
fn rolling_upgrade_loses_no_job_and_keeps_running_tasks() {
    check_rolling_upgrade(&V0_5);
}

fn check_rolling_upgrade(old: &Release) {
    let Some(released) = old.program() else { return };
    let mut cluster = Cluster::start_with(&released, 3, 2, &WORKER);
    let long = ["w1", "w2"].map(|worker| start_long_task(&cluster, worker));
    let dir = cluster.dir.path().display().to_string();
    let text = format!(
        "tasks: {{t: {{workers: 2, run: 'touch {dir}/rank$MUSTER_RANK; until test -e {dir}/end-w2; do sleep 0.1; done'}}}}"
    );
    let gang = cluster.submit(&cluster.file("gang.yaml", &text));
    until("the gang", WITHIN, || std::fs::metadata(format!("{dir}/rank1")));
    serving::deploy(&cluster, "model", "one", "", "");
    secrets::set(&cluster, "KEY", "only-an-example");
    let schedule = "schedule: {cron: '* * * * *'}\ntasks: {t: {secrets: {KEY: env}, run: 'test $KEY = only-an-example'}}";
    let _ = cluster.cli.run(&["job", "put", &cluster.file("often.yaml", schedule)]).ok();
    assert_eq!(run_cached(&cluster), 1);
    let [ann, bob] = ["ann", "bob"].map(|name| User::new(&cluster, name, "submitter", "default"));
    std::fs::create_dir(format!("{dir}/code")).unwrap();
    cluster.file("code/f", "of the team");
    cluster.file("team.yaml", "workdir: code\ntasks: {t: {cache: true, secrets: [KEY], run: 'cp f $MUSTER_OUTPUT_DIR', outputs: {f: {path: f, publish: m@prod}}}}");
    ann.does("job put team.yaml", "");
    ann.does("submit @team --wait", "");
    // The lock fails a task while another attempt of it runs.
    let locked = format!("exec flock -n -E 99 {dir}/lock-$MUSTER_JOB_ID-$MUSTER_INDEX sh -c");
    let line = format!("echo $MUSTER_JOB_ID $MUSTER_INDEX $MUSTER_ATTEMPT >> {dir}/ledger");
    let array = format!("    array: '0-3'\n    run: {locked} '{line}; sleep 0.1'\n");
    let save = "cd $MUSTER_CHECKPOINT_DIR && mkdir 1 && echo 1 > 1/x && muster checkpoint commit 1 --step 1";
    let saves = format!("    run: {locked} '{line}; {save}'\n");
    // The first member is the last one to be upgraded, and the third one the first.
    let submissions = cluster.submissions_of(vec![
        submit_command(&cluster, "old", 0, &array),
        submit_command(&cluster, "new", 2, &array),
        submit_command(&cluster, "saves", 1, &saves),
    ]);
    submissions.wait_more(3);

    cluster.program = binary();
    restart_member(&mut cluster, 2);
    wait_versions(&cluster, old, &[0, 1], &["w1", "w2"]);
    transfer_leader(&cluster, 2);
    submissions.wait_more(6);
    assert_eq!(run_cached(&cluster), 1);
    let upgraded = cluster.member_address(2);
    bob.does(&format!("submit team.yaml --wait --address {upgraded}"), "");
    if old.cluster_version < V0_5.cluster_version {
        check_job_is_refused(&cluster, old, WITH_DONE);
    } else {
        check_job_succeeds(&cluster, 2, WITH_DONE);
    }
    if old.cluster_version < V0_4.cluster_version {
        check_job_is_refused(&cluster, old, WITH_DIR);
    } else {
        check_job_succeeds(&cluster, 2, WITH_DIR);
    }
    if old.cluster_version < V0_3.cluster_version {
        check_additions_are_refused(&cluster, old);
    } else {
        check_strict_job_fails(&cluster);
    }
    upgrade_worker(&mut cluster, "w1");
    wait_versions(&cluster, old, &[0, 1], &["w2"]);
    check_exec(&cluster, long[1]);
    submissions.wait_more(6);

    transfer_leader(&cluster, 0);
    submissions.wait_more(6);
    upgrade_worker(&mut cluster, "w2");
    end_long_task(&cluster, "w1", long[0]);
    restart_member(&mut cluster, 1);
    wait_versions(&cluster, old, &[0], &[]);
    submissions.wait_more(6);

    restart_member(&mut cluster, 0);
    wait_versions(&cluster, old, &[], &[]);
    submissions.wait_more(6);
    check_exec(&cluster, long[1]);
    end_long_task(&cluster, "w2", long[1]);

    assert_eq!(run_cached(&cluster), 1);
    let service = serving::wait_service(&cluster, "model", "its replica", |doc| doc["service"]["ready"] == 1);
    assert_eq!(service["replicas"].as_array().map(Vec::len), Some(1), "{service:#}");
    let replica = cluster.cli.json(&["show", &service["replicas"][0]["job"].to_string()]).unwrap();
    let run = cluster.cli.run(&["schedule", "run", "often"]).ok().trim().parse().unwrap();
    for (doc, state) in [
        (replica, "running"),
        (cluster.finished(gang, WITHIN), "succeeded"),
        (cluster.finished(run, WITHIN), "succeeded"),
    ] {
        assert!(doc["state"] == state && doc["tasks"][0]["attempts"][1].is_null(), "{doc:#}");
    }
    let _ = cluster.cli.run(&["audit", "verify"]).ok();
    // Objects of the old release have owners, and submitters still share them.
    User::new(&cluster, "cat", "contributor", "default")
        .cannot("artifact alias m@1 best", "belongs to \"ann\"");
    for line in
        ["submit @team --wait", "submit team.yaml --wait", "artifact alias m@1 best", "job put team.yaml"]
    {
        bob.does(line, "");
    }

    // Each of these commands has waited for the end of its job.
    let acknowledged = submissions.end();
    let known = job_ids(&cluster.cli).unwrap();
    let ledger = std::fs::read_to_string(format!("{dir}/ledger")).unwrap();
    let mut attempts = BTreeSet::new();
    for line in ledger.lines() {
        assert!(attempts.insert(line), "an attempt ran twice: {line}");
    }
    for id in acknowledged {
        assert!(known.contains(&id), "job {id} is lost: {known:?}");
        assert!(attempts.iter().any(|line| line.starts_with(&format!("{id} "))), "job {id} never ran");
    }

    // Users upgrade their machines later.
    let file = cluster.file("later.yaml", "name: later\ntasks: {t: {run: 'true'}}\n");
    let ran = cluster.cli.command_of(&released, &["submit", &file, "--wait"]).output().unwrap();
    assert!(ran.status.success(), "{ran:?}");
}

/// The upgraded member refuses what the programs of 0.2.0 in its cluster could not read.
fn check_additions_are_refused(cluster: &Cluster, old: &Release) {
    let upgraded = cluster.member_address(2);
    let reason = format!("runs version {}", old.version);
    cluster.file("strict.yaml", STRICT);
    cluster.file("gate.yaml", "tasks: {t: {approve: {second_person: true}}}");
    for line in [
        "submit strict.yaml",
        "plan strict.yaml",
        "job put strict.yaml",
        "role grant cat contributor",
        "submit gate.yaml",
        "owner set secret:KEY --protect",
        "budget set namespace:default --usd 1",
    ] {
        User::first(cluster).cannot(&format!("{line} --address {upgraded}"), &reason);
    }
}

/// The upgraded member refuses a job with a field that the old release lacks.
fn check_job_is_refused(cluster: &Cluster, old: &Release, job: &str) {
    let upgraded = cluster.member_address(2);
    let reason = format!("runs version {}", old.version);
    cluster.file("dir.yaml", job);
    for line in ["submit dir.yaml", "job put dir.yaml"] {
        User::first(cluster).cannot(&format!("{line} --address {upgraded}"), &reason);
    }
}

/// A job with `strict` is accepted, and its worker follows that field.
fn check_strict_job_fails(cluster: &Cluster) {
    let doc = cluster.finished(cluster.submit(&cluster.file("strict.yaml", STRICT)), WITHIN);
    assert_eq!(doc["tasks"][0]["attempts"][0]["cause"], "exit(1)", "{doc:#}{}", cluster.logs());
}

/// The member at this position accepts the job, and the job succeeds.
fn check_job_succeeds(cluster: &Cluster, at: usize, job: &str) {
    let file = cluster.file("dir.yaml", job);
    let ran = cluster.cli.run(&["submit", &file, "--wait", "--address", &cluster.member_address(at)]);
    assert_eq!(ran.code, Some(0), "{ran:?}{}", cluster.logs());
}

#[test]
fn upgraded_cluster_accepts_a_worker_of_the_last_release_but_no_such_member() {
    check_only_workers_return(&V0_5, WITH_DONE);
}

/// After an upgrade, a worker of the old release runs this job with the newest fields that it knows.
fn check_only_workers_return(old: &Release, job: &str) {
    let Some(released) = old.program() else { return };
    let mut cluster = upgraded_pair(old, &released);

    cluster.program = released;
    cluster.add_worker("w1", &WORKER);
    cluster.wait_workers(1);

    check_job_succeeds(&cluster, 0, job);
    assert_eq!(cluster.status().unwrap()["outdated"][0], format!("worker w1 runs version {}", old.version));
    check_member_cannot_return(&mut cluster, 1);
}

/// Two members without workers, whose cluster the released program has created. The version has risen.
fn upgraded_pair(old: &Release, released: &Path) -> Cluster {
    let mut cluster = Cluster::start_with(released, 1, 0, &[]);
    cluster.program = binary();
    let new = cluster.join_member(None, &[]);
    cluster.wait_voters(&[1, 2]);
    wait_versions(&cluster, old, &[0], &[]);
    // Until the version rises, a member can return to the old program.
    cluster.program = released.to_owned();
    restart_member(&mut cluster, new);
    cluster.program = binary();
    restart_member(&mut cluster, new);
    restart_member(&mut cluster, 0);
    wait_versions(&cluster, old, &[], &[]);
    cluster
}

/// The released `cluster.program` refuses the data of this member of a pair, and leaves it whole. The
/// member then runs the current program again.
fn check_member_cannot_return(cluster: &mut Cluster, at: usize) {
    assert_eq!(cluster.stop_member(at), Some(0));
    cluster.restart_member(at);
    assert_eq!(cluster.ended_member(at), Some(1));
    let log = cluster.member_log(at);
    assert!(log.contains(&format!("has format {CLUSTER_VERSION}")), "{log}");
    cluster.program = binary();
    cluster.restart_member(at);
    cluster.wait_voters(&[1, 2]);
}

/// Runs a job whose cache key depends on several settings. Returns how often its task has ever run.
fn run_cached(cluster: &Cluster) -> usize {
    let runs = cluster.dir.path().join("runs");
    let text = format!(
        "env: {{A: '1'}}
tasks:
  t:
    cache: true
    lease: 1m
    secrets: {{KEY: env}}
    resources: {{cpus: 1}}
    run: test $KEY = only-an-example && echo >> {}",
        runs.display()
    );
    let doc = cluster.finished(cluster.submit(&cluster.file("cached.yaml", &text)), WITHIN);
    assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
    std::fs::read(runs).unwrap().len()
}

/// Enters a task that the old release has started, through the member that is upgraded first.
fn check_exec(cluster: &Cluster, job: u64) {
    let (upgraded, job) = (cluster.member_address(2), job.to_string());
    let enter = || cluster.cli.run(&["exec", "--address", &upgraded, &job, "--", "echo", "entered"]);

    // The worker may still be connecting after the restart of a member.
    until("a command in the old task", WITHIN, || {
        let ran = enter();
        (ran.code == Some(0) && ran.stdout == "entered\n").then_some(()).ok_or_else(|| format!("{ran:?}"))
    });
}

/// Submits a job with this task, first through the member at position `first`, and waits for its end.
fn submit_command(cluster: &Cluster, name: &str, first: usize, task: &str) -> Vec<String> {
    let file = cluster.file(&format!("{name}.yaml"), &format!("name: {name}\ntasks:\n  t:\n{task}"));
    let addresses: Vec<String> = (0..3).map(|n| cluster.member_address((first + n) % 3)).collect();
    ["submit", &file, "--wait", "--address", &addresses.join(",")].map(str::to_owned).to_vec()
}

/// Restarts a member with `cluster.program`, and waits until all vote and answer.
fn restart_member(cluster: &mut Cluster, at: usize) {
    assert_eq!(cluster.stop_member(at), Some(0), "{}", cluster.member_log(at));
    cluster.restart_member(at);
    let ids: Vec<u64> = (1..).take(cluster.members_ever()).collect();
    cluster.wait_voters(&ids);
    until("answers of all members", WITHIN, || {
        let status = cluster.status()?;
        let members = status["members"].as_array().ok_or("no members")?;
        let answers = members.iter().all(|member| member["role"] == "leader" || member["role"] == "follower");
        answers.then_some(()).ok_or_else(|| status.to_string())
    });
}

/// Restarts the agent of a worker with `cluster.program`. Its tasks continue meanwhile.
fn upgrade_worker(cluster: &mut Cluster, name: &str) {
    kill(cluster.agent(name), Signal::SIGTERM).unwrap();
    until("the end of the agent", WITHIN, || cluster.agent_ended(name).ok_or("it runs"));
    cluster.start_worker(name);
    until(&format!("the upgraded worker {name}"), WITHIN, || {
        let doc = cluster.cli.json(&["workers"])?;
        let workers = doc["workers"].as_array().ok_or("no workers")?;
        let is_new = workers.iter().any(|worker| {
            worker["name"] == name
                && worker["version"] == env!("CARGO_PKG_VERSION")
                && worker["state"] == "ready"
        });
        is_new.then_some(()).ok_or_else(|| doc.to_string() + &cluster.logs())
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

/// Waits until the newest program reports the state in which exactly these members and workers run
/// the old release. They count as outdated only if they keep the cluster version from rising.
fn wait_versions(cluster: &Cluster, old: &Release, members: &[usize], workers: &[&str]) {
    let version =
        if members.is_empty() && workers.is_empty() { CLUSTER_VERSION } else { old.cluster_version };
    let old_ids: BTreeSet<u64> = members.iter().map(|at| cluster.member_id(*at)).collect();
    let address = |at: usize| cluster.member_address(at);
    let members = members.iter().map(|at| format!("member {} ({})", at + 1, address(*at)));
    let workers = workers.iter().map(|name| format!("worker {name}"));
    let outdated: BTreeSet<String> = if version == CLUSTER_VERSION {
        BTreeSet::new()
    } else {
        members.chain(workers).map(|name| format!("{name} runs version {}", old.version)).collect()
    };
    // The last member that joined is the first one with the current program.
    let newest = address(cluster.members_ever() - 1);
    until(
        &format!("cluster version {version} with old members {old_ids:?} and outdated {outdated:?}"),
        WITHIN,
        || {
            let status = cluster.cli.json(&["cluster", "status", "--address", &newest])?;
            let listed = status["outdated"].as_array().ok_or_else(|| status.to_string())?;
            let listed: BTreeSet<&str> = listed.iter().filter_map(|name| name.as_str()).collect();
            let all = status["members"].as_array().ok_or_else(|| status.to_string())?;
            let others = all.iter().filter(|member| member["version"] != env!("CARGO_PKG_VERSION"));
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
