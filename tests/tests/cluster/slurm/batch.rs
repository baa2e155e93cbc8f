//! Batch jobs: the directory, files, environment and signals of a script for Slurm, and what it waits for.

use muster_tests::{Cluster, Ran};
use std::path::PathBuf;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(60);

struct Project {
    cluster: Cluster,
    dir: PathBuf,
}

impl Project {
    fn new(workers: usize, more: &[&str]) -> Self {
        let cluster =
            Cluster::start(1, workers, &[&["--cpus", "4", "--notice-sources", ""][..], more].concat());
        let dir = cluster.dir.path().join("project");
        std::fs::create_dir(&dir).unwrap();
        Self { cluster, dir }
    }

    /// Submits a script with these options and commands from a shell with a variable of its own.
    fn submit(&self, options: &str, commands: &str, words: &[&str]) -> Ran {
        std::fs::write(self.dir.join("job.sh"), format!("#!/bin/bash\n#SBATCH {options}\n{commands}\n"))
            .unwrap();
        let args = [&["submit", "--compat", "slurm", "job.sh"][..], words].concat();
        self.cluster.cli.run_in(&self.dir, &[("UNIT", "furlongs")], &args)
    }

    fn run(&self, options: &str, commands: &str) -> u64 {
        let id = self.submit(options, commands, &[]).ok().trim().parse().unwrap();
        let job = self.cluster.finished(id, LIMIT);
        assert_eq!(job["state"], "succeeded", "{options}: {job:#}");
        id
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.dir.join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }
}

#[test]
fn batch_script_runs_once_in_its_directory_with_its_environment_and_files() {
    let project = Project::new(2, &[]);
    let _ = project
        .submit(
            "-N2 -n3",
            "echo $UNIT \"$1\" $SLURM_TASKS_PER_NODE >> result; echo out; echo err >&2",
            &["a b"],
        )
        .ok();
    let job = project.cluster.finished(1, LIMIT);
    assert_eq!((&job["state"], &job["slurm"]["ntasks"]), (&"succeeded".into(), &3.into()), "{job:#}");
    assert_eq!(
        (project.read("result"), project.read("slurm-1.out")),
        ("furlongs a b 2,1\n".into(), "out\nerr\n".into())
    );
    assert!(project.cluster.cli.run(&["logs", "1"]).ok().contains("err\n"));
    let files =
        std::process::Command::new("grep").args(["-rl", "furlongs"]).arg(project.cluster.dir.path()).output();
    let found = String::from_utf8(files.unwrap().stdout).unwrap();
    assert_eq!(found.lines().count(), 1, "only the result has the value: {found}");

    project
        .run("-a 1-2 -J sim -o log/%x-%3a.out -e /dev/null --export=NONE", "echo $SLURM_ARRAY_TASK_ID$UNIT");
    assert_eq!(project.read("log/sim-001.out") + &project.read("log/sim-002.out"), "1\n2\n");
    project.run("-t 0:30 --signal=B:USR1@29 -o saved", "trap 'echo saved; exit 0' USR1\nsleep 60 & wait");
    assert_eq!(project.read("saved"), "saved\n");
    project.run("-n 6 -o spread", "echo $SLURM_JOB_NUM_NODES $SLURM_JOB_CPUS_PER_NODE");
    assert_eq!(project.read("spread"), "2 3(x2)\n");
    project.run("--exclusive -o whole --mail-type=END --mail-user=a@b.example", "echo $SLURM_CPUS_ON_NODE");
    assert_eq!(project.read("whole"), "4\n");
}

#[test]
fn batch_script_gets_the_partition_of_its_worker_and_an_exported_index() {
    let project = Project::new(1, &["--label", "partition=b"]);
    let refused = project.submit("-p a,b", "true", &[]);
    assert!(refused.stderr.contains("invalid partition specified: a"), "{refused:?}");
    let _ = project.cluster.cli.run(&["queue", "set", "a", "--weight", "2"]).ok();
    let options = "-p a,b -o out-%a --export=ALL,SLURM_ARRAY_TASK_ID=5";
    let script = "echo $SLURM_JOB_PARTITION $SLURM_ARRAY_TASK_ID";
    project.run(options, script);
    assert_eq!(project.read("out-4294967294"), "b 5\n");
    project.run(&format!("{options} -a 2"), script);
    assert_eq!(project.read("out-2"), "b 2\n");
}

#[test]
fn batch_job_waits_for_other_jobs_and_its_time_over_a_restart() {
    let mut project = Project::new(1, &[]);
    let _ = project.submit("-H", "echo first >> order", &[]).ok();
    let _ = project.submit("-d afterok:1", "echo second >> order", &[]).ok();
    let _ = project.submit("-d afternotok:1", "echo never >> order", &[]).ok();
    assert!(project.submit("-d afterok:99", "true", &[]).stderr.contains("job 99, which does not exist"));
    project.cluster.kill_member(0);
    project.cluster.restart_member(0);
    project.cluster.wait_workers(1);
    assert!(project.cluster.cli.run(&["explain", "2"]).ok().contains("waits for job 1 to succeed"));
    let _ = project.cluster.cli.run(&["release", "1"]).ok();
    assert_eq!(project.cluster.finished(3, LIMIT)["state"], "cancelled");
    let began = std::time::Instant::now();
    project.run("-d afterany:2 --begin=now+2", "echo third >> order");
    assert!((2..30).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
    assert_eq!(project.read("order"), "first\nsecond\nthird\n");
}

#[test]
fn directory_selects_the_workers_that_share_it() {
    let mut project = Project::new(1, &["--shared", "/nowhere"]);
    let refused = project.submit("-c 1", "true", &[]);
    assert!(refused.stderr.contains("no worker shares this directory"), "{refused:?}");
    let dir = project.dir.display().to_string();
    project.cluster.add_worker("sharing", &["--notice-sources", "", "--shared", &dir]);
    project.cluster.wait_workers(2);
    let job = |dir: &str| {
        let text =
            format!("directory: {dir}\ntasks: {{a: {{array: 0-3, run: echo $MUSTER_WORKER >> ran}}}}\n");
        project.cluster.finished(project.cluster.submit(&project.cluster.file("job.yaml", &text)), LIMIT)
    };
    assert_eq!(job(&dir)["state"], "succeeded");
    assert_eq!(project.read("ran"), "sharing\n".repeat(4));
    let cause = format!("launch(the directory {dir}/gone does not exist on this worker)");
    assert_eq!(job(&format!("{dir}/gone"))["tasks"][0]["attempts"][0]["cause"], cause);
}

#[test]
fn batch_job_with_whole_workers_has_their_gpus_and_memory() {
    let project = Project::new(1, &["--gpus", "2xH100-80GB"]);
    project.run("--exclusive --mem=0 -o whole", "echo $SLURM_GPUS_ON_NODE ${SLURM_MEM_PER_NODE-all}");
    assert_eq!(project.read("whole"), "2 all\n");
}

#[test]
fn batch_job_has_its_workers_in_the_order_of_their_names() {
    let mut project = Project::new(1, &[]);
    project.cluster.add_worker("a1", &["--cpus", "4", "--notice-sources", ""]);
    project.cluster.wait_workers(2);
    project.run("-N 2 -o nodes", "echo $SLURM_JOB_NODELIST $SLURMD_NODENAME");
    assert_eq!(project.read("nodes"), "a1,w1 a1\n");
}

#[test]
fn batch_partition_qos_and_account_select_the_first_queue_and_are_labels() {
    let project = Project::new(1, &[]);
    assert!(project.submit("-p gpu", "true", &[]).stderr.contains("--partition=gpu is ignored"));
    for queue in ["long", "lab"] {
        let _ = project.cluster.cli.run(&["queue", "set", queue, "--weight", "2"]).ok();
    }
    for (options, queue, warning) in [
        ("-p long -A lab", "long", "--account=lab does not select the queue lab"),
        ("-q high -A lab", "lab", ""),
    ] {
        let submitted = project.submit(options, "true", &[]);
        assert!(submitted.stderr.contains(warning), "{submitted:?}");
        let job = project.cluster.finished(submitted.ok().trim().parse().unwrap(), LIMIT);
        assert_eq!((&job["queue"], &job["labels"]["account"]), (&queue.into(), &"lab".into()), "{job:#}");
    }
}

#[test]
fn stored_job_that_is_now_refused_is_a_fault_until_it_is_replaced() {
    let cluster = Cluster::start(1, 0, &[]);
    let put = |partition: &str| {
        let text = format!("name: nightly\nrun: x\ncompat: slurm\nslurm: {{partition: {partition}}}\n");
        let _ = cluster.cli.run(&["job", "put", &cluster.file("nightly.yaml", &text)]).ok();
    };
    let faults = || cluster.cli.run(&["cluster", "check"]).stderr;
    put("secrue");
    assert!(!faults().contains("nightly"));

    let _ = cluster.cli.run(&["queue", "set", "secure", "--weight", "2"]).ok();
    assert!(faults().contains("stored job nightly"), "{}", faults());
    let listed = cluster.cli.json(&["job", "list"]).unwrap();
    let warnings = listed["definitions"][0]["warnings"].to_string();
    assert!(warnings.contains("did you mean"), "{listed:#}");

    put("secure");
    assert!(!faults().contains("nightly"));
}

#[test]
fn batch_job_of_a_user_without_a_unix_account_is_rejected() {
    let Some(cluster) = crate::workers::isolation::isolated("user", &[]) else { return };
    let project = Project { dir: cluster.dir.path().to_owned(), cluster };
    let refused = project.submit("-c 1", "true", &[]);
    assert!(refused.stderr.contains("add the user to `isolation.accounts`"), "{refused:?}");
}
