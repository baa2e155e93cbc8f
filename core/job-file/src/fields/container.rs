//! `container:` of a job file: the image in which a task runs.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::faults::Faults;
use crate::error::SpecCode;
use crate::file::{DefaultsFile, TaskFile};
use crate::value::Texts;
use muster_model::access::secret::{SecretUse, name_fault};
use muster_model::jobs::container::{Container, MOUNTS_MAX, Mount, Pull, Runtime, image_fault};
use muster_model::values::plain_text::{is_template, typed};

/// Container in which a task runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ContainerFile {
    /// Name of the image, as in `docker.io/library/python:3.12`, or path of a file for apptainer.
    /// May be a template.
    pub image: String,
    /// Program that runs the container. Default: one that the worker has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runtime: Option<ContainerRuntime>,
    /// When the registry is asked for the image. Default: once for each job; if the registry is away or
    /// does not give the image, that of the worker runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pull: Option<ContainerPull>,
    /// Directories and files of the worker's machine in the container, as in `/data`, `/data:/mnt`
    /// or `/data:ro`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mounts: Option<Texts>,
    /// Secret with the credentials for the registry: `USER:PASSWORD`, or the file of `podman login`
    /// or `docker login`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<String>,
}

/// A program that runs containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ContainerRuntime {
    /// Podman.
    Podman,
    /// Docker.
    Docker,
    /// Apptainer.
    Apptainer,
}

/// When the registry is asked for an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
// Generated clients in Go have one namespace for the constants of all enums.
#[schemars(extend("x-enum-varnames" = ["PULL_MISSING", "PULL_ALWAYS", "PULL_NEVER"]))]
pub enum ContainerPull {
    /// If the worker does not have it.
    Missing,
    /// For each job, which does not start without an answer.
    Always,
    /// Not at all. The image must be on the worker.
    Never,
}

impl ContainerFile {
    fn resolve(&self, faults: &mut Faults) -> Container {
        let mut fault = |field: &str, message: String| {
            faults.push(SpecCode::InvalidValue, &format!("container.{field}"), message);
        };
        // The worker checks the result of a template.
        let image = if is_template(&self.image) { None } else { image_fault(&typed(&self.image)) };
        if let Some(message) = image {
            fault("image", message);
        }
        let written = self.mounts.iter().flat_map(|mounts| &mounts.0);
        let mut mounts = Vec::new();
        for text in written {
            match Mount::parse(text) {
                Ok(mount) if is_reserved(&mount.target) => {
                    fault(
                        "mounts",
                        format!("invalid mount {text:?}: /muster is reserved; use another target"),
                    );
                }
                Ok(mount) => mounts.push(mount),
                Err(message) => fault("mounts", message),
            }
        }
        if mounts.len() > MOUNTS_MAX {
            fault("mounts", format!("the container has {} mounts; at most {MOUNTS_MAX}", mounts.len()));
        }
        if let Some(message) = self.login.as_deref().and_then(name_fault) {
            fault("login", message);
        }
        let container = Container {
            image: self.image.clone(),
            runtime: self.runtime.map(Into::into),
            pull: self.pull.map(Into::into).unwrap_or_default(),
            mounts,
            login: self.login.clone(),
            prefers_local: self.pull == Some(ContainerPull::Missing),
        };
        if container.is_file() && container.runtime.is_some_and(|runtime| runtime != Runtime::Apptainer) {
            let message = format!("{:?} is a file, which only apptainer can run", self.image);
            fault("image", message);
        }
        // Podman and docker reject such mounts.
        if container.constraint() != Runtime::Apptainer.constraint()
            && let Some(target) = duplicate_target(&container.mounts)
        {
            fault("mounts", format!("two mounts have the target {target}; give each its own"));
        }
        container
    }
}

/// Whether a path in the container is `/muster` or inside it. The worker mounts its own programs there.
fn is_reserved(target: &str) -> bool {
    target.split('/').find(|part| !matches!(*part, "" | ".")) == Some("muster")
}

/// A path in the container that mounts with different sources have. Podman accepts a repeated mount.
fn duplicate_target(mounts: &[Mount]) -> Option<&str> {
    let mut sources = BTreeMap::new();
    mounts.iter().find_map(|mount| {
        let (source, target) = (mount.source.trim_end_matches('/'), mount.target.trim_end_matches('/'));
        sources.insert(target, source).is_some_and(|other| other != source).then_some(target)
    })
}

impl From<ContainerRuntime> for Runtime {
    fn from(file: ContainerRuntime) -> Self {
        match file {
            ContainerRuntime::Podman => Self::Podman,
            ContainerRuntime::Docker => Self::Docker,
            ContainerRuntime::Apptainer => Self::Apptainer,
        }
    }
}

impl From<ContainerPull> for Pull {
    fn from(file: ContainerPull) -> Self {
        match file {
            ContainerPull::Missing => Self::Missing,
            ContainerPull::Always => Self::Always,
            ContainerPull::Never => Self::Never,
        }
    }
}

/// The container of a task. Its secret for the registry is added to `uses`, the secrets of the task.
pub(crate) fn resolve(
    task: &TaskFile,
    defaults: &DefaultsFile,
    uses: &mut BTreeMap<String, SecretUse>,
    faults: &mut Faults,
) -> Option<Container> {
    let file = task.container.as_deref().or(defaults.container.as_ref())?;
    let container = file.resolve(faults);
    if let Some(login) = &container.login {
        // The task itself gets the secret only if it asks for it, too.
        uses.entry(login.clone()).or_insert(SecretUse::Login);
    }
    Some(container)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Format, SpecErrors, load};
    use muster_expr::template::Renderer;
    use muster_model::ids::{JobId, TaskNo};
    use muster_model::jobs::container::ANY_RUNTIME;
    use muster_model::jobs::job_spec::{JobSpec, TaskCommon};

    fn spec(text: &str) -> Result<JobSpec, SpecErrors> {
        load(text.as_bytes(), Format::Yaml, "job.yaml", &[] as &[&str]).map(|(_, checked)| checked.spec)
    }

    fn common(container: &str) -> TaskCommon {
        let spec = spec(&format!("tasks: {{a: {{run: x, container: {container}}}}}")).expect(container);
        spec.common(&spec.tasks[0]).clone()
    }

    fn container(common: &TaskCommon) -> Container {
        *common.process.container.clone().expect("a container")
    }

    #[test]
    fn container_requires_a_worker_that_can_run_it() {
        let podman =
            common("{image: 'python:3.12', runtime: podman, mounts: [/data, '/a:/b:ro'], login: hub}");
        let found = container(&podman);
        assert_eq!((found.image.as_str(), found.runtime), ("python:3.12", Some(Runtime::Podman)));
        assert_eq!((found.mounts.len(), found.pull), (2, Pull::Missing));
        assert_eq!(podman.constraints[0], Runtime::Podman.constraint());
        assert_eq!(podman.process.secrets, [("hub".to_owned(), SecretUse::Login)].into());
        assert_eq!(common("{image: python}").constraints[0], ANY_RUNTIME);
        assert!(common("null").process.container.is_none());
    }

    #[test]
    fn container_of_the_defaults_applies_to_tasks_without_one() {
        let text = "defaults: {container: {image: a}}\n\
                    tasks: {x: {run: x}, y: {run: x, container: {image: b, pull: never}}}";
        let spec = spec(text).expect("a job");
        let images = spec.tasks.iter().map(|task| {
            let found = container(spec.common(task));
            (found.image, found.pull)
        });
        assert_eq!(images.collect::<Vec<_>>(), [("a".into(), Pull::Missing), ("b".into(), Pull::Never)]);
    }

    #[test]
    fn container_image_can_be_a_template() {
        let text = "tasks: {a: {run: x, array: {matrix: {v: ['3.10', '3.12']}}, \
                    container: {image: 'python:{{ matrix.v }}'}}}";
        let rendered = Renderer::new().render(&spec(text).expect("a job"), JobId(1), TaskNo(0), 1);
        let rendered = rendered.expect("rendered").container.expect("a container");
        assert_eq!(rendered.image, "python:3.12");
        let error = spec("tasks: {a: {run: x, container: {image: '{{ params.x }}'}}}").expect_err("unknown");
        assert_eq!(error.first().field.as_deref(), Some("tasks.a.container"));
    }

    #[test]
    fn mount_target_can_repeat_with_the_same_source_or_for_apptainer() {
        for text in ["{image: a, mounts: [/a, /a]}", "{image: a.sif, mounts: ['/a:/m', '/b:/m']}"] {
            assert_eq!(container(&common(text)).mounts.len(), 2, "{text}");
        }
    }

    #[test]
    fn invalid_container_is_rejected_with_its_field() {
        for (container, field, message) in [
            ("{image: '-v'}", "image", "invalid image \"-v\""),
            ("{image: 'dir:/etc'}", "image", "`dir:` is not supported"),
            ("{image: a.sif, runtime: docker}", "image", "only apptainer can run"),
            ("{image: a, mounts: data}", "mounts", "write absolute paths"),
            ("{image: localhost/U7}", "image", "lower case"),
            ("{image: 'x:'}", "image", "the tag or the digest is empty"),
            ("{image: a, mounts: ['/a:/b:r0']}", "mounts", "unknown mode \"r0\""),
            ("{image: a, mounts: ['/a:r0']}", "mounts", "/data:/mnt:ro"),
            ("{image: a, mounts: ['/a:/m', '/b:/m/:ro']}", "mounts", "two mounts have the target /m;"),
            ("{image: a, mounts: ['/a:/muster']}", "mounts", "/muster is reserved"),
            ("{image: a, mounts: ['/a://muster/bin/:ro']}", "mounts", "/muster is reserved"),
            ("{image: a, login: 'a b'}", "login", "cannot be the name of a secret"),
        ] {
            let errors = spec(&format!("tasks: {{a: {{run: x, container: {container}}}}}"));
            let errors = errors.expect_err(container);
            let error = errors.first();
            assert!(error.message.contains(message), "{container}: {error}");
            let expected = format!("tasks.a.container.{field}");
            assert_eq!(error.field.as_deref(), Some(expected.as_str()));
        }
    }
}
