use crate::fields::batch::{Submitter, with_defaults};
use crate::script::{Script, parse_submitted};
use crate::{Checked, RunOptions, SpecErrors, check};
use muster_model::ids::TaskNo;
use muster_model::stored::constraints::WORKER_0_6;

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

/// A script with these `#SBATCH` lines, which `;` separates.
fn script(lines: &str, command_line: &str, commands: &str) -> Result<Script, SpecErrors> {
    let head: Vec<String> = lines.split(';').map(|line| format!("#SBATCH {line}\n")).collect();
    let text = format!("#!/bin/bash\n{}{commands}\n", head.concat());
    let here = Submitter { options: words(command_line), ..Submitter::default() };
    parse_submitted(text.as_bytes(), "job.sh", true, &RunOptions::default(), &here)
}

fn job(lines: &str, command_line: &str, commands: &str) -> Checked {
    check(&script(lines, command_line, commands).expect(lines).job, None).expect(lines)
}

/// The name, the workers, the CPUs, the GPUs and the memory in MiB of each component.
fn sizes(lines: &str, command_line: &str) -> Vec<String> {
    let spec = job(lines, command_line, "true").spec;
    let describe = |(offset, task)| {
        let common = spec.common(task);
        let name = spec.batch_of(TaskNo(offset)).and_then(|batch| batch.name.clone()).expect("a name");
        let (cpus, gpus) = (common.resources.cpu_milli / 1_000, common.resources.gpu_count());
        format!("{name} {} {cpus} {gpus} {}", common.ranks(), common.resources.memory >> 20)
    };
    (0..).zip(&spec.tasks).map(describe).collect()
}

#[test]
fn sbatch_components_are_one_group_that_ends_with_the_script() {
    let uses = "echo $SLURM_HET_SIZE $SLURM_JOB_NODELIST_HET_GROUP_2 $SLURM_NTASKS_HET_GROUP_3";
    let submitted = script("-C a;hetjob;-N2;PackJob -C b", "", uses).expect("a script");
    let Checked { spec, warnings } = check(&submitted.job, None).expect("a job");
    assert!(
        spec.commons.iter().all(|it| it.constraints.iter().any(|text| text == WORKER_0_6)) && spec.is_sound()
    );
    assert_eq!((spec.groups[0].tasks.len(), spec.groups[0].ends_with), (3, Some(TaskNo(0))));
    let features = |at: usize| spec.common(&spec.tasks[at]).constraints.len();
    assert_eq!([features(0), features(2)], [features(1) + 1; 2]);
    let positions = [0, 2, 3, 4].map(|position| spec.component_at(position));
    assert_eq!(positions, [Some((TaskNo(0), 0)), Some((TaskNo(1), 1)), Some((TaskNo(2), 0)), None]);
    assert!(warnings.len() == 1 && warnings[0].message.contains("HET_GROUP_3 is not set"), "{warnings:?}");
}

#[test]
fn sbatch_passes_on_what_slurm_passes_on() {
    for (lines, command_line, expected) in [
        ("-J a -c4 --gpus=2 --mem=8;hetjob;-N2-3", "", ["a 1 4 2 8", "a 2 1 0 8"]),
        ("--mem-per-cpu=8;hetjob;-J b -c2", "", ["job.sh 1 1 0 8", "b 1 2 0 0"]),
        ("-c2;hetjob", "--cpus-per-task=3", ["job.sh 1 3 0 0", "job.sh 1 3 0 0"]),
        ("-J a -c2", "--gpus=1 : --nodes=2", ["a 1 2 1 0", "a 2 1 0 0"]),
    ] {
        assert_eq!(sizes(lines, command_line), expected, "{lines}");
    }
    let all = with_defaults("sbatch", &words("-pa"), &words("-n1 : -n2 job.sh : x"));
    assert_eq!(all.join(" "), "-pa -n1 : -pa -n2 job.sh : x");
}

#[test]
fn sbatch_job_waits_for_what_any_component_waits_for() {
    let found =
        script("-d afterok:1?afterok:2;hetjob;-H;hetjob;-d afterany:3", "", "true").expect("a script");
    let jobs: Vec<_> = found.job.after.iter().map(|entry| (entry.job, entry.or)).collect();
    assert_eq!(jobs, [(Some(1), None), (Some(2), Some(true)), (Some(3), None)]);
    assert!(found.hold);
}

#[test]
fn sbatch_refuses_with_the_line_what_components_cannot_do() {
    let many = "hetjob;".repeat(128);
    for (lines, commands, line, message) in [
        ("-a 1-2;hetjob", "true", 2, "cannot be an array"),
        ("-t 10;hetjob;-t 5", "true", 4, "would end before the script"),
        ("-n1;hetjob;-t 5", "true", 4, "would end before the script"),
        ("-t 10;hetjob;--signal=USR1@60", "true", 4, "one signal"),
        ("-n1;hetjob;--container-image=a", "true", 4, "only the first component"),
        ("-n1;hetjob;-n x", "true", 4, "invalid number"),
        ("hetjob", "#MUSTER --gpus 1", 3, "names no component"),
        ("hetjob", "srun --het-group=1-2 $A", 3, "has only 0 to 1"),
        ("hetjob", "srun a : b : $C", 3, "has only 0 to 1"),
        ("hetjob", "srun --het-group=1 a : b", 3, "two parts"),
        ("-N2", "srun --het-group=0 a", 3, "not heterogeneous"),
        ("-N2", "srun a : b : c", 3, "needs its own node"),
        (&many, "true", 129, "the maximum is 128"),
    ] {
        let errors = script(lines, "", commands).expect_err(lines).0;
        assert_eq!((errors.len(), errors[0].line), (1, Some(line)), "{lines}: {errors:?}");
        assert!(errors[0].message.contains(message) && errors[0].hint.is_some(), "{lines}: {errors:?}");
    }
    job("-t 5 --container-image=a;hetjob;-t 10 --container-image=a", "", "srun $OPTIONS a : --het-group=0 b");
}

#[test]
fn srun_with_parts_needs_a_worker_that_knows_them() {
    let waits =
        |commands| job("-N2", "", commands).spec.commons[0].constraints.iter().any(|it| it == WORKER_0_6);
    assert_eq!(["srun -N1 a : -N1 b", "srun a"].map(waits), [true, false]);
}
