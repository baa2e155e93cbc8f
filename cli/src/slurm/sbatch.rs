//! `sbatch`: submits a script. `crate::commands::job::batch` makes the job.

use crate::args::Global;
use crate::client::{Client, watch};
use crate::commands::job::batch::Batch;
use crate::failure::{DONE, Done};
use crate::output;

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
