//! The variables of Slurm that the tasks of a job file get.

use crate::{Format, load};
use muster_model::ids::JobId;
use muster_model::jobs::slurm::SlurmProcess;

fn variables(task: &str, rank: u32, workers: usize) -> Vec<String> {
    of("x", task, rank, workers)
}

fn of(run: &str, task: &str, rank: u32, workers: usize) -> Vec<String> {
    let text = format!("name: sim\ncompat: slurm\ntasks: {{a: {{run: {run}, {task}}}}}");
    let none: [&str; 0] = [];
    let spec = load(text.as_bytes(), Format::Yaml, "x.yaml", &none).expect(task).1.spec;
    let task = &spec.tasks[0];
    let (job, position, restarts, pool) = (JobId(7), 1, 0, "spot");
    let process =
        SlurmProcess { job, spec: &spec, task, position, rank, workers, restarts, pool, hosts: &[] };
    process.variables().into_iter().map(|(name, value)| format!("{name}={value}")).collect()
}

#[test]
fn slurm_variables_of_an_index_are_those_of_its_array() {
    let all = variables("array: \"2-9:3\", resources: {cpus: 1.5, memory: 2GiB}", 0, 1);
    for expected in [
        "SLURM_JOB_ID=7",
        "SLURM_JOBID=7",
        "SLURM_JOB_PARTITION=spot",
        "SLURM_JOB_CPUS_PER_NODE=2",
        "SLURM_MEM_PER_NODE=2048",
        "SLURM_NPROCS=1",
        "OMPI_MCA_ras=^slurm",
        "SLURM_JOB_NAME=sim",
        "SLURM_CPUS_PER_TASK=2",
        "SLURM_NNODES=1",
        "SLURM_NTASKS=1",
        "SLURM_PROCID=0",
        "SLURM_ARRAY_JOB_ID=7",
        "SLURM_ARRAY_TASK_ID=5",
        "SLURM_ARRAY_TASK_COUNT=3",
        "SLURM_ARRAY_TASK_MIN=2",
        "SLURM_ARRAY_TASK_MAX=8",
        "SLURM_ARRAY_TASK_STEP=3",
    ] {
        assert!(all.iter().any(|variable| variable == expected), "{expected} in {all:?}");
    }
    let has = |all: &[String], name: &str| all.iter().any(|variable| variable.starts_with(name));
    assert!(!has(&all, "SLURM_RESTART_COUNT") && !has(&all, "SLURM_GPUS"), "{all:?}");
    let irregular = variables("array: \"0-2,7\"", 0, 1);
    assert!(!has(&irregular, "SLURM_ARRAY_TASK_STEP"), "{irregular:?}");
}

#[test]
fn slurm_variables_of_a_rank_name_it() {
    let all = variables("workers: 2, resources: {cpus: 4, gpus: 8}", 1, 2);
    for expected in [
        "SLURM_JOB_CPUS_PER_NODE=4(x2)",
        "SLURM_NNODES=2",
        "SLURM_NODEID=1",
        "SLURM_PROCID=1",
        "SLURM_GPUS_ON_NODE=8",
    ] {
        assert!(all.iter().any(|variable| variable == expected), "{expected} in {all:?}");
    }
    let starts_more = |variable: &String| variable.starts_with("SLURM_NTASKS");
    assert!(!all.iter().any(starts_more), "Lightning starts the other processes itself: {all:?}");
    let all = of("srun -n $SLURM_NTASKS x", "workers: 2, resources: {gpus: 8}", 1, 2);
    assert!(all.iter().any(|variable| variable == "SLURM_NTASKS=2"), "{all:?}");
}
