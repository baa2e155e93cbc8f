//! Scripts for Slurm during a rolling upgrade. Cluster version 1 has no batch jobs, and runs such a script as
//! a plain job.

use super::Loaded;
use crate::failure::Failure;
use muster_job_file::Format;
use muster_job_file::parse;
use muster_model::jobs::warning::SpecWarning;
use muster_model::values::plain_text::escape;

const DIFFERENCES: &str = "not all members and workers are upgraded, so the script runs as in 0.1.0: it starts \
    on each of its workers, in an empty directory or its workdir, without the variables of this shell, and \
    `muster logs` has its output. --output, --error, --chdir, --partition, --constraint, --exclusive, \
    --signal, --no-requeue and --mail-type have no effect, and --ntasks only reserves resources";

impl Loaded {
    /// Makes a plain job of a script whose batch job got `refusal`, and replaces its warnings.
    ///
    /// # Errors
    /// `refusal`, if it has another reason than an old cluster, or if a plain job would start too early or
    /// lack its arguments or input. Otherwise as for [`Loaded::compare_with_here`].
    pub fn make_plain(&mut self, refusal: Failure) -> Result<(), Failure> {
        // A member of 0.1.0 does not know the field `slurm`.
        let is_old = matches!(refusal.code.as_str(), "CLUSTER_TOO_OLD" | "UNKNOWN_FIELD");
        if !is_old || !self.is_script || !self.spec.is_batch() {
            return Err(refusal);
        }
        let mut job = parse(self.json.as_bytes(), Format::Json, &self.source)?;
        let batch = job.slurm.take().unwrap_or_default();
        let has_input = batch.input.as_deref().is_some_and(|file| file != "/dev/null");
        if has_input || !job.after.is_empty() || !batch.arguments.is_empty() {
            return Err(refusal.hint(
                "--begin, --dependency, --input and arguments of a script need the new version on all members \
                 and workers; finish the upgrade, or submit the script without them",
            ));
        }
        job.directory = None;
        job.notify.clear();
        let export = self.export.take().unwrap_or_default();
        for (name, value) in export.values {
            job.env.entry(name).or_insert_with(|| escape(&value));
        }
        for (_, task) in &mut job.tasks.0 {
            task.env.remove("SLURM_SUBMIT_DIR");
        }
        self.spec = muster_job_file::check(&job, None)?.spec;
        self.json = job.to_json();
        self.needs_environment = export.all;
        self.ignored.clear();
        self.warnings = vec![SpecWarning { field: self.source.clone(), message: DIFFERENCES.to_owned() }];
        self.compare_with_here()
    }
}
