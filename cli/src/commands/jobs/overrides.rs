//! Options of `muster submit` and `muster plan` that replace fields of the job file. They are parsed like
//! those of `muster run`.

use muster_client::failure::Failure;
use muster_client::job_input::Loaded;
use muster_client::jobs::sent_code;
use muster_client::output;
use muster_job_file::parse;
use muster_job_file::{Format, JobFile, RunFile, RunOptions};

/// Fields to replace.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
#[command(next_help_heading = "Instead of the job file")]
pub struct Overrides {
    /// Name of the job.
    #[arg(long)]
    name: Option<String>,
    /// Queue of the job.
    #[arg(long)]
    queue: Option<String>,
    /// Priority from 0 to 100.
    #[arg(long)]
    priority: Option<String>,
    /// Logical date, which templates get as run.date: 2026-12-01, or a time in RFC 3339 [default: now].
    #[arg(long)]
    date: Option<String>,
    /// Environment variable of all tasks; K alone takes the value from this shell.
    #[arg(long = "env", short, value_name = "K=V")]
    env: Vec<String>,
    /// Label of the job.
    #[arg(long = "label", value_name = "K=V")]
    labels: Vec<String>,
    /// Start from a checkpoint of another job, e.g. 2.main@120; without @, from its newest one.
    #[arg(long, value_name = "CHECKPOINT")]
    pub from_checkpoint: Option<String>,
    /// With `--strict=false`, a text runs in a plain shell, and flaws only warn [default: true, or that of the
    /// queue].
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    strict: Option<bool>,
    /// Run the task once for each index: 0-99, or 0-99%10 for at most ten at a time. Only for a job with
    /// one task, like the following options.
    #[arg(long, value_name = "RANGE")]
    array: Option<String>,
    /// Number of CPUs.
    #[arg(long, value_name = "N")]
    cpus: Option<String>,
    /// Memory, e.g. 16GiB.
    #[arg(long, value_name = "SIZE")]
    memory: Option<String>,
    /// Number of GPUs, optionally with a model, e.g. 2 or 2xH100.
    #[arg(long, value_name = "GPUS")]
    gpus: Option<String>,
    /// Number of workers that the task needs at once, each with these resources.
    #[arg(long, value_name = "N")]
    workers: Option<String>,
    /// Maximum run time, e.g. 2h.
    #[arg(long, value_name = "DURATION")]
    time: Option<String>,
    /// How long the task continues without the coordinators, e.g. 10m.
    #[arg(long, value_name = "DURATION")]
    lease: Option<String>,
}

impl Overrides {
    /// The date for the submission of a definition.
    ///
    /// # Errors
    /// Another option is set.
    pub fn date_alone(&self) -> Result<Option<String>, Failure> {
        let is_alone = *self == Self { date: self.date.clone(), ..Self::default() };
        is_alone.then(|| self.date.clone()).ok_or_else(muster_client::job_input::definition::fixed_definition)
    }

    /// Replaces the fields of a loaded job, and checks the job again.
    ///
    /// # Errors
    /// An option is invalid, belongs to a single task of several, or makes the job invalid.
    pub fn apply(&self, loaded: &mut Loaded) -> Result<(), Failure> {
        if *self == Self::default() {
            return Ok(());
        }
        let mut job = parse(loaded.json.as_bytes(), Format::Json, &loaded.source)?;
        // Warnings about the directives of a script do not come from this check, and stay.
        let before = muster_job_file::check(&job, None)?.warnings;
        loaded.warnings.retain(|warning| !before.contains(warning));
        self.replace(&mut job)?;
        if let Some(dir) = &loaded.workdir {
            sent_code::check_variables(&job, dir)?;
        }
        let checked = muster_job_file::check(&job, None)?;
        (loaded.json, loaded.spec) = (job.to_json(), checked.spec);
        loaded.warnings.splice(0..0, checked.warnings);
        Ok(())
    }

    fn replace(&self, job: &mut JobFile) -> Result<(), Failure> {
        let options = RunOptions {
            name: self.name.clone(),
            queue: self.queue.clone(),
            priority: self.priority.clone(),
            env: self.env.iter().filter_map(|pair| with_value(pair)).collect(),
            label: self.labels.clone(),
            cpus: self.cpus.clone(),
            memory: self.memory.clone(),
            gpus: self.gpus.clone(),
            workers: self.workers.clone(),
            time: self.time.clone(),
            lease: self.lease.clone(),
            array: self.array.clone(),
            ..RunOptions::default()
        };
        let new = options.job(RunFile::Shell(String::new()))?;
        let Some((_, wanted)) = new.tasks.0.into_iter().next() else { return Ok(()) };
        // 1. Fields of the job.
        job.name = new.name.or(job.name.take());
        job.queue = new.queue.or(job.queue.take());
        job.priority = new.priority.or(job.priority);
        job.labels.extend(new.labels);
        job.strict = self.strict.or(job.strict);
        job.from_checkpoint = self.from_checkpoint.clone().or(job.from_checkpoint.take());
        job.date = self.date.clone().or(job.date.take());
        // 2. Variables of all tasks. A task or the defaults may set the same one, which would win.
        for (name, value) in wanted.env {
            let defaults = job.defaults.iter_mut().map(|defaults| &mut defaults.env);
            for env in job.tasks.0.iter_mut().map(|(_, task)| &mut task.env).chain(defaults) {
                if let Some(old) = env.get_mut(&name) {
                    old.clone_from(&value);
                }
            }
            job.env.insert(name, value);
        }
        // 3. Fields of the only task.
        let given = [
            ("array", &self.array),
            ("cpus", &self.cpus),
            ("memory", &self.memory),
            ("gpus", &self.gpus),
            ("workers", &self.workers),
            ("time", &self.time),
            ("lease", &self.lease),
        ];
        let Some((option, _)) = given.into_iter().find(|(_, text)| text.is_some()) else { return Ok(()) };
        let count = job.tasks.0.len();
        let [(_, task)] = job.tasks.0.as_mut_slice() else {
            let message = format!("--{option} is only valid for a job with one task; this one has {count}");
            return Err(Failure::usage(message).hint("set it for each task in the job file"));
        };
        task.array = wanted.array.or(task.array.take());
        task.timeout = wanted.timeout.or(task.timeout);
        task.lease = wanted.lease.or(task.lease);
        if wanted.workers.is_some() {
            (task.workers, task.elastic) = (wanted.workers, None);
        }
        if let Some(new) = wanted.resources {
            let resources = task.resources.get_or_insert_default();
            resources.cpus = new.cpus.or(resources.cpus.take());
            resources.memory = new.memory.or(resources.memory.take());
            resources.gpus = new.gpus.or(resources.gpus.take());
        }
        Ok(())
    }
}

/// `K=V` as it is, and `K` with the value of this process. `None`, with a warning, if the variable is not set.
pub fn with_value(pair: &str) -> Option<String> {
    if pair.contains('=') {
        return Some(pair.to_owned());
    }
    let value = std::env::var(pair).ok();
    if value.is_none() {
        let hint = format!("write --env {pair}=VALUE, or run `export {pair}=VALUE` before");
        output::talk(&format!("warning: --env {pair}: this shell has no such variable\nhint: {hint}"));
    }
    value.map(|value| format!("{pair}={value}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_job_file::parse;

    fn job(yaml: &str) -> JobFile {
        parse(yaml.as_bytes(), Format::Yaml, "job.yaml").unwrap()
    }

    #[test]
    fn submit_options_replace_fields_of_the_only_task() {
        let mut changed = job("name: a\nenv: {X: '1'}\nlabels: {team: a, run: '1'}\n\
             tasks: {t: {run: 'true', env: {X: '2'}, resources: {cpus: 2}}}");
        let options = Overrides {
            name: Some("b".into()),
            env: vec!["X=3".into()],
            labels: vec!["team=b".into()],
            memory: Some("2GiB".into()),
            time: Some("1h".into()),
            lease: Some("10m".into()),
            array: Some("1-3".into()),
            ..Overrides::default()
        };
        options.replace(&mut changed).unwrap();
        let expected = "name: b\nenv: {X: '3'}\nlabels: {team: b, run: '1'}\ntasks: {t: {run: 'true', env: {X: '3'}, \
            array: 1-3, timeout: 1h, lease: 10m, resources: {cpus: 2, memory: 2GiB}}}";
        assert_eq!(changed.to_json(), job(expected).to_json());
    }

    #[test]
    fn submit_options_for_resources_need_a_job_with_one_task() {
        let text = "tasks: {a: {run: 'true'}, b: {run: 'true'}}";
        let memory = Overrides { memory: Some("2GiB".into()), ..Overrides::default() };
        let error = memory.replace(&mut job(text)).unwrap_err();
        assert_eq!(error.message, "--memory is only valid for a job with one task; this one has 2");
        let queue = Overrides { queue: Some("q".into()), ..Overrides::default() };
        let mut changed = job(text);
        queue.replace(&mut changed).unwrap();
        assert_eq!(changed.queue.as_deref(), Some("q"));
    }
}
