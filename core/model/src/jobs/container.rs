//! The container of a task: its image, the program that runs it, and what it sees of the machine.

/// The environment variable that carries the container of a task, because released formats have no
/// field for it. A worker never passes it on. [`Container::write`] describes its value.
pub const CONTAINER_VARIABLE: &str = "MUSTER_CONTAINER";
/// The label of a worker that lists the programs with which it can run containers, as in
/// `podman,docker`. The worker sets it.
pub const RUNTIMES_LABEL: &str = "containers";
/// The constraint of a task whose container any program can run.
pub const ANY_RUNTIME: &str = "worker.labels.containers != ''";

/// Maximum length of the name of an image.
pub const IMAGE_BYTES: usize = 1_024;
/// Maximum number of mounts of a task.
pub const MOUNTS_MAX: usize = 32;

/// A program that runs containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Runtime {
    Podman,
    Docker,
    Apptainer,
}

impl Runtime {
    /// All programs. A worker that has several uses the first one, unless the task names one.
    pub const ALL: [Self; 3] = [Self::Podman, Self::Docker, Self::Apptainer];

    /// The name in job files, which is also that of the program.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Podman => "podman",
            Self::Docker => "docker",
            Self::Apptainer => "apptainer",
        }
    }

    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|runtime| runtime.as_str() == name)
    }

    /// The constraint of a task that needs this program.
    #[must_use]
    pub fn constraint(self) -> &'static str {
        match self {
            Self::Podman => "worker.labels.containers.contains('podman')",
            Self::Docker => "worker.labels.containers.contains('docker')",
            Self::Apptainer => "worker.labels.containers.contains('apptainer')",
        }
    }

    /// The program that a constraint requires. `None` for other constraints, and for [`ANY_RUNTIME`].
    #[must_use]
    pub fn of_constraint(constraint: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|runtime| runtime.constraint() == constraint)
    }
}

/// When a worker asks the registry for an image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pull {
    /// If the worker does not have it.
    #[default]
    Missing,
    /// For each job, because a tag may have a newer version.
    Always,
    /// Never: the image must be on the worker.
    Never,
}

impl Pull {
    const ALL: [Self; 3] = [Self::Missing, Self::Always, Self::Never];

    fn as_str(self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Always => "always",
            Self::Never => "never",
        }
    }
}

/// A directory or file of the machine in a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// Its path on the machine, and in the container.
    pub source: String,
    pub target: String,
    pub read_only: bool,
}

impl Mount {
    /// Reads `PATH`, `PATH:TARGET` or one of them with `:ro`.
    ///
    /// # Errors
    /// Why this is no mount.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (paths, read_only) = match text.strip_suffix(":ro") {
            Some(paths) => (paths, true),
            None => (text.strip_suffix(":rw").unwrap_or(text), false),
        };
        let (source, target) = paths.split_once(':').unwrap_or((paths, paths));
        if let Some((_, mode)) = target.rsplit_once(':').filter(|(_, mode)| !mode.contains('/')) {
            return Err(format!("invalid mount {text:?}: unknown mode {mode:?}; write `ro` or `rw`"));
        }
        for path in [source, target] {
            if let Some(why) = path_fault(path) {
                return Err(format!("invalid mount {text:?}: {why}"));
            }
        }
        if target == "/" {
            return Err(format!("invalid mount {text:?}: it would replace all files of the image"));
        }
        Ok(Self { source: source.to_owned(), target: target.to_owned(), read_only })
    }

    fn write(&self) -> String {
        let mode = if self.read_only { ":ro" } else { "" };
        format!("{}:{}{mode}", self.source, self.target)
    }
}

/// Why a path cannot be a part of a mount. `None` if it can. The separators of the options that name
/// mounts are excluded.
fn path_fault(path: &str) -> Option<&'static str> {
    if !path.starts_with('/') {
        Some("write absolute paths, as in /data or /data:/mnt:ro")
    } else if path.split('/').any(|part| part == "..") {
        Some("a path has `..`")
    } else if path.contains([':', ',', '"']) || path.contains(char::is_control) {
        Some("a path has a colon, a comma, a quote or a control character")
    } else {
        None
    }
}

/// The container of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Container {
    /// The name of the image, or the path of a file for apptainer. May be a template until the task
    /// starts.
    pub image: String,
    /// The program that must run it. `None` for any that the worker has.
    pub runtime: Option<Runtime>,
    pub pull: Pull,
    pub mounts: Vec<Mount>,
    /// The secret with the credentials for the registry.
    pub login: Option<String>,
}

impl Container {
    /// The value of [`CONTAINER_VARIABLE`]: a line for each setting, as in `image=python:3.12`.
    #[must_use]
    pub fn write(&self) -> String {
        let mut lines = vec![format!("image={}", self.image)];
        lines.extend(self.runtime.map(|runtime| format!("runtime={}", runtime.as_str())));
        if self.pull != Pull::default() {
            lines.push(format!("pull={}", self.pull.as_str()));
        }
        lines.extend(self.mounts.iter().map(|mount| format!("mount={}", mount.write())));
        lines.extend(self.login.iter().map(|login| format!("login={login}")));
        lines.join("\n")
    }

    /// Reads what [`Container::write`] has written.
    ///
    /// # Errors
    /// A setting is invalid, or is from a later version.
    pub fn read(text: &str) -> Result<Self, String> {
        let mut container = Self::default();
        for line in text.lines() {
            let (name, value) = line.split_once('=').unwrap_or((line, ""));
            let unknown = || format!("this worker does not know the container setting {line:?}");
            match name {
                "image" => value.clone_into(&mut container.image),
                "runtime" => container.runtime = Some(Runtime::parse(value).ok_or_else(unknown)?),
                "pull" => {
                    let pull = Pull::ALL.into_iter().find(|pull| pull.as_str() == value);
                    container.pull = pull.ok_or_else(unknown)?;
                }
                "mount" => container.mounts.push(Mount::parse(value)?),
                "login" => container.login = Some(value.to_owned()),
                _ => return Err(unknown()),
            }
        }
        match image_fault(&container.image) {
            Some(fault) => Err(fault),
            None => Ok(container),
        }
    }

    /// The image in what [`Container::write`] has written, also if it is a template.
    #[must_use]
    pub fn image_of(text: &str) -> Option<&str> {
        text.lines().find_map(|line| line.strip_prefix("image="))
    }

    /// Whether the image is a file, which only apptainer can run.
    #[must_use]
    pub fn is_file(&self) -> bool {
        is_file(&self.image)
    }

    /// The constraint for the workers that can run the container.
    #[must_use]
    pub fn constraint(&self) -> &'static str {
        let runtime = self.runtime.or(self.is_file().then_some(Runtime::Apptainer));
        runtime.map_or(ANY_RUNTIME, Runtime::constraint)
    }
}

/// Whether the name of an image is that of a file.
#[must_use]
pub fn is_file(image: &str) -> bool {
    image.starts_with(['/', '.']) || image.ends_with(".sif")
}

/// Why there can be no image with this name. `None` if there can be. Registries decide which names exist;
/// this check keeps a name from being an option or another kind of source for the program that pulls it.
#[must_use]
pub fn image_fault(image: &str) -> Option<String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-/:@+".contains(c);
    let why = if image.is_empty() {
        "the name is empty"
    } else if image.len() > IMAGE_BYTES {
        "the name is too long"
    } else if let Some(kind) = image.split_once(":/").map(|(kind, _)| kind) {
        return Some(match kind {
            "docker" => format!("invalid image {image:?}: write the name without `docker://`"),
            _ => format!("invalid image {image:?}: `{kind}:` is not supported; use an image of a registry"),
        });
    } else if !image.chars().all(is_allowed) {
        "use letters, digits and . _ - / : @"
    } else if image.starts_with(['-', ':', '@']) {
        "it begins with a character that no name begins with"
    } else if !is_file(image) && image.split('/').any(str::is_empty) {
        "a part of the name is empty"
    } else if !is_file(image) && has_two_tags(image) {
        "write the name as REGISTRY/NAME:TAG or REGISTRY/NAME@DIGEST"
    } else if !is_file(image) && (image.ends_with([':', '@']) || image.contains(":@")) {
        "the tag or the digest is empty"
    } else if !is_file(image) && has_upper_case(image) {
        "write the name in lower case; only the registry and the tag can have upper case"
    } else {
        return None;
    };
    Some(format!("invalid image {image:?}: {why}"))
}

/// Whether the last part of a name has more than one colon before its digest, as in
/// `docker-daemon:python:3`, which is another kind of source.
fn has_two_tags(image: &str) -> bool {
    let name = image.split('@').next().unwrap_or(image);
    name.rsplit('/').next().is_some_and(|last| last.matches(':').count() > 1)
}

/// Whether a name has upper case outside its registry, its tag and its digest.
fn has_upper_case(image: &str) -> bool {
    let path = image.split_once('/').map_or(image, |(_, path)| path);
    path.chars().take_while(|c| !matches!(c, ':' | '@')).any(|c| c.is_ascii_uppercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_is_read_as_written() {
        let mount = |text: &str| Mount::parse(text).expect(text);
        for container in [
            Container { image: "python:3.12".into(), ..Container::default() },
            Container {
                image: "registry.example.org:5000/team/train@sha256:0a".into(),
                runtime: Some(Runtime::Docker),
                pull: Pull::Always,
                mounts: vec![mount("/data"), mount("/srv/x:/mnt:ro")],
                login: Some("registry".into()),
            },
        ] {
            assert_eq!(Container::read(&container.write()), Ok(container));
        }
        let read = Container::read("image=a\nuser=1");
        assert_eq!(read, Err("this worker does not know the container setting \"user=1\"".to_owned()));
        assert!(Container::read("image=-v").is_err(), "a template can have any value");
    }

    #[test]
    fn container_needs_a_worker_with_its_program() {
        let of = |image: &str, runtime| {
            Container { image: image.into(), runtime, ..Container::default() }.constraint()
        };
        assert_eq!(of("python", None), ANY_RUNTIME);
        assert_eq!(of("python", Some(Runtime::Docker)), Runtime::Docker.constraint());
        assert_eq!(of("train.sif", None), Runtime::Apptainer.constraint());
        for runtime in Runtime::ALL {
            assert_eq!(Runtime::of_constraint(runtime.constraint()), Some(runtime));
            assert_eq!(Runtime::parse(runtime.as_str()), Some(runtime));
        }
        assert_eq!(Runtime::of_constraint(ANY_RUNTIME), None);
    }

    #[test]
    fn image_names_are_those_of_registries_and_files() {
        for image in [
            "python",
            "docker.io/library/python:3.12-slim",
            "localhost:5000/a/b@sha256:00ff",
            "pytorch.sif",
            "/images/a.sif",
            "./a.sif",
            "Registry.example.org:5000/a:V1",
            "a:V1",
            "Train.sif",
            "/images/Train",
        ] {
            assert_eq!(image_fault(image), None, "{image}");
        }
        for image in [
            "",
            "-v",
            "--privileged",
            "a b",
            "dir:/etc",
            "docker://python",
            "docker-daemon:python:3",
            "oci-archive:/x.tar",
            "a//b",
            "localhost/U7",
            "Python:3",
            "x:",
            "x@",
            "x:@sha256:00ff",
        ] {
            assert!(image_fault(image).is_some(), "{image}");
        }
    }

    #[test]
    fn mounts_have_absolute_paths() {
        let read = |text: &str| Mount::parse(text).map(|mount| mount.write());
        for (text, written) in [
            ("/data", "/data:/data"),
            ("/data:ro", "/data:/data:ro"),
            ("/a:/b", "/a:/b"),
            ("/a:/b:rw", "/a:/b"),
            ("/a b:/c:ro", "/a b:/c:ro"),
        ] {
            assert_eq!(read(text), Ok(written.to_owned()));
        }
        for text in ["data", "/a:b", "/a/../b", "/a:/b:/c", "/a,b", "/a:/", "", "/a\n/b"] {
            assert!(read(text).is_err(), "{text:?}");
        }
    }
}
