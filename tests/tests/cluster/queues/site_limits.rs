//! The time limits and rules of a queue, on each way into it.

use crate::access::teams::{User, cluster_with, idle_service};
use muster_tests::{Cluster, until};
use serde_json::json;
use std::os::unix::process::CommandExt;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

fn wait_for(user: &User, line: &str, text: &str) {
    until(text, SOON, || Some(user.does(line, "")).filter(|all| !all.contains(text)).map_or(Ok(()), Err));
}

#[track_caller]
fn slurm_prints(cluster: &Cluster, line: &str, text: &str) {
    let words: Vec<&str> = line.split(' ').collect();
    let mut command = cluster.cli.command(&words[1..]);
    let ran = command.arg0(words[0]).current_dir(cluster.dir.path()).output().unwrap();
    let all = String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap();
    assert!(all.contains(text), "{line}: {all}");
}

#[test]
fn site_limits_hold_on_each_way_into_a_queue() {
    let cluster = cluster_with("", &[]);
    let admin = User::first(&cluster);
    // No role in a namespace lifts a limit.
    let ann = User::new(&cluster, "ann", "operator", "default");
    times(&cluster, &admin, &ann);
    rules(&cluster, &admin, &ann);
}

fn times(cluster: &Cluster, admin: &User, ann: &User) {
    let too_long = "allows at most 1h";
    admin.does("queue set lab --time 1s --max-time 1h", "jobs can create queues");
    admin.does("queue set team --parent lab --max-time 2d", "inherits a maximum of 1h");
    ann.does("queue show team", "time: 1s max time: 1h");
    slurm_prints(cluster, "sinfo -h -p team -o %L/%l", "0:01/1:00:00");
    slurm_prints(cluster, "scontrol show partition team", "MaxTime=01:00:00");

    admin.does("queue set lab --max-grace 2m", "");
    ann.does("queue show team", "max time: 1h max grace: 2m");

    let forgotten = ann.submit(&json!({"queue": "team", "tasks": {"t": {"run": "exec sleep 600"}}}));
    ann.cannot("run --queue team --time forever -- true", too_long);
    cluster.file("endless.sh", "#!/bin/sh\n#SBATCH -p team -t UNLIMITED\ntrue\n");
    std::fs::create_dir(cluster.dir.path().join("empty")).unwrap();
    ann.cannot("submit --compat slurm --workdir empty endless.sh", too_long);

    let job =
        ann.submit(&json!({"queue": "team", "tasks": {"t": {"run": "exec sleep 600", "timeout": "1h"}}}));
    wait_for(ann, &format!("explain {job}"), "is running");
    ann.cannot(&format!("update {job} --time 2h"), too_long);
    admin.does(&format!("update {job} --time 2h"), "above the maximum of 1h");
    slurm_prints(cluster, &format!("squeue -h -j {job} -o %l"), "2:00:00");
    ann.does(&format!("cancel {job}"), "");
    let _ = cluster.finished(job, SOON);
    ann.cannot(&format!("rerun {job} --failed"), too_long);
    ann.does(&format!("rerun {job} --from t"), "the time limit is now 1h");

    let ended = cluster.finished(forgotten, SOON);
    assert_eq!(ended["tasks"][0]["attempts"][0]["cause"], "timeout", "{ended}");
    admin.does("queue set lab --time 1m", "");
    ann.does(&format!("rerun {forgotten} --from t"), "keeps the time limit of 1s");

    let waiting = json!({"t": {"run": "true", "constraints": ["worker.name == 'none'"]}});
    let moved = ann.submit(&json!({"queue": "team", "tasks": waiting}));
    ann.does(&format!("update {moved} --queue default"), "in queue default is none instead of 1m");
}

fn rules(cluster: &Cluster, admin: &User, ann: &User) {
    let refusal = "name-a-project";
    let service = json!({"queue": "team", "tasks": {"web": idle_service(&json!({"name": "web"}))}});
    let deployment = ann.submit(&service);
    wait_for(ann, "service list", "web");
    cluster.file(
        "nightly.yaml",
        "name: nightly\nqueue: team\nschedule: {cron: '0 3 1 1 *'}\ntasks: {t: {run: 'true'}}",
    );
    ann.does("job put nightly.yaml", "");

    admin.cannot("queue set lab --require has(job.label.project)", "`job` has name");
    let rule = "has(job.labels.project)&&tasks.all(t,t.memory<='64MiB')";
    let set = format!("queue set lab --require {rule} --require-message {refusal}");
    admin.does(&set, "the runs of the stored job nightly will be refused");

    let answer = ann.post("/v1/jobs", &service).json().to_string();
    assert!(answer.contains("QUEUE_REFUSES") && answer.contains(refusal), "{answer}");
    ann.cannot("service scale web --max 5", refusal);
    ann.does(&format!("cancel {deployment}"), "");
    ann.cannot("service rollout web --revision 1", refusal);
    ann.cannot(&format!("rerun {deployment} --failed"), refusal);
    ann.cannot("rerun 1 --from t", refusal);
    ann.does("job put nightly.yaml", refusal);
    ann.cannot("plan nightly.yaml", refusal);
    ann.cannot("submit @nightly", refusal);
    ann.does("backfill nightly --from 2020-01-01 --to 2020-01-02", "");
    wait_for(ann, "schedule show nightly", refusal);

    let waiting = json!({"t": {"run": "true", "constraints": ["worker.name == 'none'"]}});
    let outside = ann.submit(&json!({"tasks": waiting}));
    ann.cannot(&format!("update {outside} --queue team"), refusal);
    let inside = ann.submit(&json!({"queue": "team", "labels": {"project": "a"}, "tasks": waiting}));
    ann.cannot(&format!("update {inside} --memory 128MiB"), refusal);
    admin.does("queue set lab --require none", "");
    ann.does(&format!("update {outside} --queue team"), "");
}

#[test]
fn partition_list_keeps_only_those_that_allow_the_time() {
    let cluster = cluster_with("", &[]);
    let admin = User::first(&cluster);
    admin.does("queue set short --max-time 1h", "");
    admin.does("queue set long --max-time 2d", "");
    let cases = [
        ("short,long -t 1-0", "long"),
        ("long,short -t 1-0", "long"),
        ("long,short", "long"),
        ("long,short -t 30", "long,short"),
    ];
    for (job, (options, left)) in (1..).zip(cases) {
        slurm_prints(&cluster, &format!("sbatch -H --wrap true -p {options}"), "Submitted");
        slurm_prints(&cluster, &format!("squeue -h -j {job} -o <%P>"), &format!("<{left}>"));
    }
    slurm_prints(&cluster, "sbatch --wrap true -p short,typo -t 1-0", "invalid partition specified: typo");
    slurm_prints(&cluster, "scontrol update JobId=1 Partition=long,short", "");
    slurm_prints(&cluster, "squeue -h -j 1 -o <%P>", "<long>");
    User::new(&cluster, "ann", "operator", "default").cannot("update 4 --time 2h", "partition short");
    slurm_prints(&cluster, "sbatch --wrap true -p short,long -t 3-0", "allows at most 2d");
    slurm_prints(&cluster, "sbatch -v -H --wrap true -p short,long", "time limit of 1h from queue short");
}
