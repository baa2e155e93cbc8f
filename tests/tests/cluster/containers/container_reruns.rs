//! Tests of processes that run a second time, with their tasks in containers.

use crate::containers::{IMAGE, with_programs, with_workers};

/// Runs a test on a cluster with this number of workers. They have four CPUs and no GPUs.
fn rerun(workers: usize, test: fn()) {
    let Some(cluster) = with_workers(workers) else { return };
    let fields = with_programs(&[cluster.dir.path()]);
    muster_tests::in_containers(cluster, IMAGE, fields, test);
}

/// Declares a test for each `module => test: number of workers`.
macro_rules! reruns {
    ($($($module:ident)::+ => $test:ident: $workers:literal,)*) => {$(
        #[test]
        fn $test() {
            rerun($workers, crate::$($module)::+::$test);
        }
    )*};
}

reruns! {
    checkpoints => checkpoint_exit_85_is_no_failure_after_a_new_commit: 1,
    checkpoints => checkpoint_saved_before_the_signal_ends_the_program_is_committed: 2,
    jobs::first_steps => run_streams_output_and_returns_the_exit_code_of_the_task: 1,
    jobs::job_control => rerun_of_a_task_that_still_stops_starts_it_again_later: 1,
    jobs::job_control => run_cancels_its_job_when_the_client_ends: 1,
    jobs::job_control => run_passes_stdin_to_its_command: 1,
    jobs => dag_runs_in_order_with_rules_retries_and_conditions: 1,
    jobs => logs_remain_after_the_loss_of_their_worker: 1,
    jobs => timeout_ends_a_run_with_exit_code_124: 1,
    jobs::log_times => log_of_a_progress_bar_has_the_time_of_its_last_state_in_a_pipe: 1,
    jobs::task_environment => kept_files_are_all_that_a_task_wrote_and_did_not_store: 1,
    jobs::task_environment => kept_files_of_a_cancelled_task_are_next_to_its_stored_output: 1,
    jobs::workdirs => output_with_links_is_stored_and_passed_on: 1,
    jobs::workdirs => workdir_keeps_links_and_leaves_out_sockets_and_muster_data: 1,
    jobs::workdirs => workdir_keeps_modification_times: 1,
}
