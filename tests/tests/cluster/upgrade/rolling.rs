//! The rolling upgrade from the last release, under load, with equal digests after each step.

use super::{
    LAST, OWN_VERSION, WITHIN, WORKER, end_long_task, restart_member, restart_worker, start_long_task,
    transfer_leader, wait_versions,
};
use crate::access::teams::User;
use crate::{access::secrets, services::serving};
use muster_tests::digests::{self, StateDigest};
use muster_tests::process::binary;
use muster_tests::{Cluster, job_ids, until};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// Jobs that each member must accept and apply alike, with the state in which they end.
const VARIED_JOBS: [(&str, &str); 5] = [
    (
        "tasks: {t: {run: 'exit 3'}, u: {needs: [t], run: 'true'}, v: {needs: [u], rule: none_failed, run: 'true'}}",
        "failed",
    ),
    ("strict: true\ntasks: {t: {run: 'false; true'}, skipped: {needs: [t], run: 'true'}}", "failed"),
    ("tasks: {t: {run: 'exit 3', retry: {attempts: 2, backoff: {initial: 100ms}}}}", "failed"),
    ("tasks: {t: {run: 'true', checkpoint: {dir: out}}}", "succeeded"),
    (
        "tasks: {t: {run: 'mkdir -p out/1; touch out/1/DONE', checkpoint: {dir: out, done: '*/DONE'}}}",
        "succeeded",
    ),
];

/// Three members and two workers during their upgrade.
struct Upgrade {
    cluster: Cluster,
    released: PathBuf,
    /// The program of each member.
    programs: [PathBuf; 3],
    /// The jobs of the load. Each submission has waited for the end of its job.
    acknowledged: Vec<u64>,
}

impl Upgrade {
    fn start(released: PathBuf) -> Self {
        let cluster = Cluster::start_with(&released, 3, 2, &WORKER);
        Self { cluster, programs: [(); 3].map(|()| released.clone()), released, acknowledged: Vec::new() }
    }

    fn restart_member_with(&mut self, at: usize, program: PathBuf) {
        self.programs[at].clone_from(&program);
        self.cluster.program = program;
        restart_member(&mut self.cluster, at);
    }

    fn upgrade_worker(&mut self, name: &str) {
        self.cluster.program = binary();
        restart_worker(&mut self.cluster, name, OWN_VERSION);
    }

    /// Makes a step while clients submit jobs to each member, and then compares the members' states.
    fn step(&mut self, step: impl FnOnce(&mut Self)) {
        let submissions = self.cluster.submissions_of(load(&self.cluster));
        submissions.wait_more(3);
        step(self);
        submissions.wait_more(6);
        self.acknowledged.extend(submissions.end());
        self.check_digests();
    }

    /// A member of the last release reports its digest only when it starts. So all members are restarted at
    /// once, until they have stopped at the same entry.
    fn check_digests(&mut self) {
        let read = until("three members at one entry", WITHIN, || {
            let status = self.cluster.status()?;
            let applied = [0, 1, 2].map(|at| status["members"][at]["last_applied"].as_u64());
            if applied.iter().any(|index| index.is_none() || *index != applied[0]) {
                return Err(status.to_string());
            }
            let read = self.restart_all();
            if read.iter().all(|one| one.index == read[0].index) {
                Ok(read)
            } else {
                Err(format!("{read:?}"))
            }
        });
        assert!(read.iter().all(|one| *one == read[0]), "the states differ: {read:?} of {:?}", self.programs);
    }

    /// Kills all members, and returns the states with which they start again.
    fn restart_all(&mut self) -> [StateDigest; 3] {
        let cluster = &mut self.cluster;
        (0..3).for_each(|at| cluster.kill_member(at));
        let earlier = [0, 1, 2].map(|at| cluster.member_log(at).len());
        for (at, program) in self.programs.iter().enumerate() {
            cluster.program.clone_from(program);
            cluster.restart_member(at);
        }
        cluster.wait_voters(&[1, 2, 3]);
        [0, 1, 2].map(|at| digests::at_start(&cluster.member_log(at)[earlier[at]..]).expect("a start"))
    }

    /// Each job of the load is there and has run, and no attempt has run twice.
    fn check_load(&self) {
        let cluster = &self.cluster;
        let known = job_ids(&cluster.cli).unwrap();
        let ledger = std::fs::read_to_string(cluster.dir.path().join("ledger")).unwrap();
        let mut attempts = BTreeSet::new();
        for line in ledger.lines() {
            assert!(attempts.insert(line), "an attempt ran twice: {line}");
        }
        for id in &self.acknowledged {
            assert!(known.contains(id), "job {id} is lost: {known:?}");
            assert!(attempts.iter().any(|line| line.starts_with(&format!("{id} "))), "job {id} never ran");
        }
    }
}

#[test]
fn rolling_upgrade_loses_no_job_and_keeps_running_tasks() {
    let Some(released) = LAST.program() else { return };
    let mut upgrade = Upgrade::start(released);
    let cluster = &upgrade.cluster;
    let long = ["w1", "w2"].map(|worker| start_long_task(cluster, worker));
    let dir = cluster.dir.path().display().to_string();
    let text = format!(
        "tasks: {{t: {{workers: 2, run: 'touch {dir}/rank$MUSTER_RANK; until test -e {dir}/end-w2; do sleep 0.1; done'}}}}"
    );
    let gang = cluster.submit(&cluster.file("gang.yaml", &text));
    until("the gang", WITHIN, || std::fs::metadata(format!("{dir}/rank1")));
    serving::deploy(cluster, "model", "one", "", "");
    secrets::set(cluster, "KEY", "only-an-example");
    let schedule = "schedule: {cron: '* * * * *'}\ntasks: {t: {secrets: {KEY: env}, run: 'test $KEY = only-an-example'}}";
    let _ = cluster.cli.run(&["job", "put", &cluster.file("often.yaml", schedule)]).ok();
    assert_eq!(run_cached(cluster), 1);
    let [ann, bob] = ["ann", "bob"].map(|name| User::new(cluster, name, "submitter", "default"));
    std::fs::create_dir(format!("{dir}/code")).unwrap();
    cluster.file("code/f", "of the team");
    cluster.file("team.yaml", "workdir: code\ntasks: {t: {cache: true, secrets: [KEY], run: 'cp f $MUSTER_OUTPUT_DIR', outputs: {f: {path: f, publish: m@prod}}}}");
    ann.does("job put team.yaml", "");
    ann.does("submit @team --wait", "");

    upgrade.step(|upgrade| {
        upgrade.restart_member_with(2, binary());
        wait_versions(&upgrade.cluster, &[0, 1], &["w1", "w2"]);
        run_varied_jobs(&upgrade.cluster, 0);
    });
    upgrade.step(|Upgrade { cluster, .. }| {
        transfer_leader(cluster, 2);
        assert_eq!(run_cached(cluster), 1);
        bob.does(&format!("submit team.yaml --wait --address {}", cluster.member_address(2)), "");
        run_varied_jobs(cluster, 2);
    });
    // Until the version rises, a member can return to the last release.
    upgrade.step(|upgrade| upgrade.restart_member_with(2, upgrade.released.clone()));
    upgrade.step(|upgrade| {
        upgrade.restart_member_with(2, binary());
        transfer_leader(&upgrade.cluster, 2);
        upgrade.upgrade_worker("w1");
        wait_versions(&upgrade.cluster, &[0, 1], &["w2"]);
        check_exec(&upgrade.cluster, long[1]);
    });
    upgrade.step(|upgrade| {
        transfer_leader(&upgrade.cluster, 0);
        upgrade.upgrade_worker("w2");
        end_long_task(&upgrade.cluster, "w1", long[0]);
        run_varied_jobs(&upgrade.cluster, 2);
        upgrade.restart_member_with(1, binary());
        wait_versions(&upgrade.cluster, &[0], &[]);
    });
    upgrade.step(|upgrade| {
        upgrade.restart_member_with(0, binary());
        wait_versions(&upgrade.cluster, &[], &[]);
        check_exec(&upgrade.cluster, long[1]);
        end_long_task(&upgrade.cluster, "w2", long[1]);
    });

    // A repair would hide a difference from the comparisons above.
    let cluster = &upgrade.cluster;
    let logs = || (0..3).map(|at| cluster.member_log(at)).collect::<Vec<_>>();
    digests::wait_agreement(WITHIN, logs);
    assert!(!logs().concat().contains("state replaced"), "{}", cluster.logs());
    upgrade.check_load();
    assert_eq!(run_cached(cluster), 1);
    let service = serving::wait_service(cluster, "model", "its replica", |doc| doc["service"]["ready"] == 1);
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
    User::new(cluster, "cat", "contributor", "default")
        .cannot("artifact alias m@1 best", "belongs to \"ann\"");
    for line in
        ["submit team.yaml --wait", "artifact alias m@1 best", "job put team.yaml", "submit @team --wait"]
    {
        bob.does(line, "");
    }
    let names_secret = || cluster.cli.run(&["cluster", "check"]).stderr.contains("secret KEY of");
    assert!(names_secret());
    let _ = cluster.cli.run(&["owner", "set", "secret:KEY", "--open"]).ok();
    assert!(!names_secret());

    // Users upgrade their machines later.
    let file = cluster.file("later.yaml", "name: later\ntasks: {t: {run: 'true'}}\n");
    let ran = cluster.cli.command_of(&upgrade.released, &["submit", &file, "--wait"]).output().unwrap();
    assert!(ran.status.success(), "{ran:?}");
}

/// The commands of the load. Each begins with another member.
fn load(cluster: &Cluster) -> Vec<Vec<String>> {
    let dir = cluster.dir.path().display();
    // The lock fails a task while another attempt of it runs.
    let locked = format!("exec flock -n -E 99 {dir}/lock-$MUSTER_JOB_ID-$MUSTER_INDEX sh -c");
    let line = format!("echo $MUSTER_JOB_ID $MUSTER_INDEX $MUSTER_ATTEMPT >> {dir}/ledger");
    let array = format!("    array: '0-3'\n    run: {locked} '{line}; sleep 0.1'\n");
    let save = "cd $MUSTER_CHECKPOINT_DIR && mkdir 1 && echo 1 > 1/x && muster checkpoint commit 1 --step 1";
    let saves = format!("    run: {locked} '{line}; {save}'\n");
    vec![
        submit_command(cluster, "old", 0, &array),
        submit_command(cluster, "saves", 1, &saves),
        submit_command(cluster, "new", 2, &array),
    ]
}

/// Submits a job with this task, first through the member at position `first`, and waits for its end.
fn submit_command(cluster: &Cluster, name: &str, first: usize, task: &str) -> Vec<String> {
    let file = cluster.file(&format!("{name}.yaml"), &format!("name: {name}\ntasks:\n  t:\n{task}"));
    let addresses: Vec<String> = (0..3).map(|n| cluster.member_address((first + n) % 3)).collect();
    ["submit", &file, "--wait", "--address", &addresses.join(",")].map(str::to_owned).to_vec()
}

/// Submits [`VARIED_JOBS`] to the member at this position, and waits for their ends.
fn run_varied_jobs(cluster: &Cluster, at: usize) {
    let address = cluster.member_address(at);
    let jobs = VARIED_JOBS.map(|(text, end)| {
        let printed = cluster.cli.run(&["submit", &cluster.file("varied.yaml", text), "--address", &address]);
        (printed.ok().trim().parse().unwrap(), end)
    });
    for (job, end) in jobs {
        let doc = cluster.finished(job, WITHIN);
        assert_eq!(doc["state"], end, "{doc:#}{}", cluster.logs());
    }
}

/// Runs a job whose cache key depends on several settings. Returns how often its task has ever run.
fn run_cached(cluster: &Cluster) -> usize {
    let runs = cluster.dir.path().join("runs");
    let text = format!(
        "strict: true
env: {{A: '1'}}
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
