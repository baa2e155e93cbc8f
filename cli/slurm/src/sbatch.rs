//! `sbatch`: submits a script. `muster_client::jobs::batch` makes the job.

use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::jobs::batch::Batch;
use muster_client::jobs::watch;
use muster_client::{Client, output};

/// # Errors
/// The script or an option is invalid, the job is rejected, or no member is reachable.
pub async fn run(words: &[String]) -> Done {
    let batch = Batch::read(words)?;
    if batch.line.test_only {
        batch.job.print_warnings();
        output::talk("sbatch: the script is valid; `muster plan --compat slurm FILE` estimates its start");
        return Ok(DONE);
    }
    let mut client = Client::new(&Global::default())?;
    let job = batch.submit(&mut client).await?;
    if batch.line.parsable {
        output::data(&job.to_string())?;
    } else if !batch.line.quiet {
        output::data(&format!("Submitted batch job {job}"))?;
    }
    if batch.line.wait { Ok(watch::until_final(&mut client, job, |_| ()).await?.code) } else { Ok(DONE) }
}
