//! A job in the positional format: its settings are variables, and its replica follows it.

use super::settings::{Variables, from_json, json, parsed};
use crate::artifacts::reuse::ParamAxis;
use crate::ids::JobId;
use crate::jobs::job_spec::{JobSpec, TaskCommon};
use crate::jobs::spec_bytes::SpecBytes;
use crate::services::service_rows::Deploy;
use crate::values::plain_text::{escape, typed};
use muster_format::{Kind, Read, Unreadable, stored::append};

/// The bytes in which 0.1.0 and 0.2.0 have logged this job, for the digest of a repeated request. `None` if
/// their format lacks one of its settings.
#[must_use]
pub fn positional_bytes(spec: &JobSpec) -> Option<SpecBytes> {
    let plain = spec.replica.iter().fold(append(Vec::new(), &lower(spec.clone())), append);
    let bytes = SpecBytes::compressed(Kind::Message as u8, &plain);
    bytes.decode().is_ok_and(|read| read == *spec).then_some(bytes)
}

pub(crate) fn read(bytes: &[u8]) -> Read<JobSpec> {
    let (mut spec, rest): (JobSpec, &[u8]) = postcard::take_from_bytes(bytes).map_err(Unreadable::new)?;
    if !rest.is_empty() {
        spec.replica = Some(postcard::from_bytes(rest).map_err(Unreadable::new)?);
    }
    lift(spec)
}

/// Adds a variable for each setting.
#[must_use]
pub fn lower(mut job: JobSpec) -> JobSpec {
    let mut env = Variables(&mut job.env);
    let axes = job.param_axes.iter().map(|ParamAxis { task, axis, param }| format!("{task} {axis} {param}"));
    env.set("AFTER", (!job.after.is_empty()).then(|| json(&job.after)));
    env.set("BATCH", job.batch.as_ref().map(|batch| escape(&json(batch))));
    env.set("DEPLOYED_BY", job.deployed_by.as_ref().map(|(id, name)| format!("{id} {name}")));
    env.set("DEPLOY_PRIORITY", job.passes_priority.then_some(""));
    env.set("DIRECTORY", job.directory.as_deref().map(escape));
    env.set("NOTIFY", (!job.subscriptions.is_empty()).then(|| json(&job.subscriptions)));
    env.set("REUSE_AXES", axes.reduce(|all, next| format!("{all}\n{next}")));
    env.set("RUN", job.run.as_ref().map(json));
    env.set("SLO", (!job.objectives.is_empty()).then(|| json(&job.objectives)));
    job.commons.iter_mut().for_each(lower_task);
    job
}

fn lower_task(task: &mut TaskCommon) {
    let (mut env, reuse) = (Variables(&mut task.env), &task.reuse);
    let no_template = |json: String| json.replace("{{", "\\u007b\\u007b");
    env.lower_process(&task.process);
    // It may have a role that this format lacks.
    env.set("APPROVE", task.approval.as_ref().and_then(|it| serde_json::to_string(it).ok()));
    env.set("ARTIFACTS", task.artifacts.as_ref().map(json).map(no_template));
    env.set("DEPLOY", task.deploy.as_ref().map(|deploy| no_template(json(&deploy.service))));
    env.set("DEPLOY_NAME", task.deploy.as_ref().map(|deploy| &deploy.written_name));
    env.set("LEASE", task.lease_ms);
    env.set("REUSE_CACHE", reuse.is_cached.then_some(if reuse.refreshes { "refresh" } else { "use" }));
    env.set("REUSE_CODE", reuse.code.as_ref().map(|paths| paths.join("\n")));
    env.set("REUSE_FILES", reuse.files);
    env.set("REUSE_KEEP", reuse.kept_from);
    env.set("REUSE_READ", (!reuse.read.is_empty()).then(|| reuse.read.join(",")));
    env.set("REUSE_TREE", reuse.tree);
}

/// Moves these variables into their fields.
///
/// # Errors
/// One of them has an invalid value.
pub fn lift(mut job: JobSpec) -> Read<JobSpec> {
    let mut env = Variables(&mut job.env);
    let by = |text: &str| text.split_once(' ').and_then(|(id, name)| Some((JobId(parsed(id)?), name.into())));
    let axis = |line: &str| {
        let mut words = line.splitn(3, ' ').map(str::to_owned);
        Some(ParamAxis { task: words.next()?, axis: words.next()?, param: words.next()? })
    };
    job.after = env.take("AFTER", from_json)?.unwrap_or_default();
    job.batch = env.take("BATCH", |text| from_json(&typed(text)))?;
    job.deployed_by = env.take("DEPLOYED_BY", by)?;
    job.passes_priority = env.text("DEPLOY_PRIORITY").is_some();
    job.directory = env.text("DIRECTORY").map(|text| typed(&text).into_owned());
    job.subscriptions = env.take("NOTIFY", from_json)?.unwrap_or_default();
    job.param_axes = env.take("REUSE_AXES", |text| text.lines().map(axis).collect())?.unwrap_or_default();
    job.run = env.take("RUN", from_json)?;
    job.objectives = env.take("SLO", from_json)?.unwrap_or_default();
    job.commons.iter_mut().try_for_each(lift_task)?;
    Ok(job)
}

fn lift_task(task: &mut TaskCommon) -> Read<()> {
    let (mut env, reuse) = (Variables(&mut task.env), &mut task.reuse);
    env.lift_process(&mut task.process, true)?;
    task.approval = env.take("APPROVE", from_json)?;
    task.artifacts = env.take("ARTIFACTS", from_json)?;
    let name = env.text("DEPLOY_NAME");
    let deploy =
        |text: &str| Some(Box::new(Deploy { service: from_json(text)?, written_name: name.clone()? }));
    task.deploy = env.take("DEPLOY", deploy)?;
    task.lease_ms = env.take("LEASE", parsed)?;
    let refreshes =
        env.take("REUSE_CACHE", |text| matches!(text, "use" | "refresh").then_some(text == "refresh"))?;
    (reuse.is_cached, reuse.refreshes) = (refreshes.is_some(), refreshes == Some(true));
    reuse.code = env.text("REUSE_CODE").map(|text| text.lines().map(str::to_owned).collect());
    reuse.files = env.take("REUSE_FILES", parsed)?;
    reuse.kept_from = env.take("REUSE_KEEP", parsed)?.map(JobId);
    reuse.read = env.text("REUSE_READ").iter().flat_map(|text| text.split(',')).map(str::to_owned).collect();
    reuse.tree = env.take("REUSE_TREE", parsed)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_setting_that_cannot_be_read_is_an_error() {
        let mut common = TaskCommon::default();
        common.env.insert("MUSTER_LEASE".into(), "soon".into());
        let bytes = append(Vec::new(), &JobSpec { commons: vec![common], ..JobSpec::default() });
        let error = read(&bytes).unwrap_err();
        assert!(error.to_string().contains("MUSTER_LEASE has an invalid value"), "{error}");
    }
}
