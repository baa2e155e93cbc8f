//! `sbatch`: submits a script. `muster_client::jobs::batch` makes the job.

use crate::cluster::Cluster;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::jobs::batch::Batch;
use muster_client::jobs::watch;
use muster_client::{Client, output};
use muster_model::jobs::short_id;

/// # Errors
/// The script or an option is invalid, the job is rejected, or no member is reachable.
pub async fn run(words: &[String]) -> Done {
    let mut batch = Batch::read(words)?;
    if batch.line.test_only || batch.line.verbose {
        output::withheld::release();
    }
    if batch.line.test_only {
        batch.job.warn_of_unchecked_segment();
        batch.job.print_warnings();
        output::talk("sbatch: the script is valid; `muster plan --compat slurm FILE` estimates its start");
        return Ok(DONE);
    }
    let mut client = Client::new(&Global::default())?;
    let job = batch.submit(&mut client).await?;
    // The job has the warnings now.
    output::withheld::discard();
    let spec = &batch.job.spec;
    let last = spec.tasks.iter().find_map(|task| task.array()?.index(task.array()?.count.checked_sub(1)?));
    if last.is_some() && short_id::is_wanted(spec) && short_id::id_of(job, last).is_none() {
        let (jobs, indices) = (short_id::JOBS, short_id::INDICES);
        output::talk(&format!(
            "sbatch: warning: only jobs below {jobs} and indices below {indices} get short IDs"
        ));
    }
    if batch.line.parsable {
        output::data(&job.to_string())?;
    } else if !batch.line.quiet {
        output::data(&format!("Submitted batch job {job}"))?;
    }
    let code = if batch.line.wait { watch::until_final(&mut client, job, |_| ()).await?.code } else { DONE };
    if code == DONE || last.is_none() {
        return Ok(code);
    }
    // An array has the highest code of its indices.
    let rows = Cluster::default().job(job).await.map(|job| job.rows).unwrap_or_default();
    Ok(rows.iter().filter_map(|row| u8::try_from(row.exit_code).ok()).fold(code, u8::max))
}
