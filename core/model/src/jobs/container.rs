//! The container of a task: its image, the program that runs it, and what it sees of the machine.

use muster_format::Stored;
use strum::IntoStaticStr;

/// The label of a worker that lists the programs with which it can run containers, as in
/// `podman,docker`. The worker sets it.
pub const RUNTIMES_LABEL: &str = "containers";
/// The constraint of a task whose container any program can run.
pub const ANY_RUNTIME: &str = "worker.labels.containers != ''";

/// Maximum length of the name of an image.
pub const IMAGE_BYTES: usize = 1_024;
/// Maximum number of mounts of a task.
pub const MOUNTS_MAX: usize = 32;
const WHOLE_IMAGE: &str = "it would replace all files of the image";

/// A program that runs containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Stored, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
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
        self.into()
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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Stored)]
pub enum Pull {
    /// If the worker does not have it, and see [`Container::looks_for_newer`].
    #[default]
    Missing,
    /// For each job, which does not start without an answer.
    Always,
    /// Never: the image must be on the worker.
    Never,
}

/// A directory or file of the machine in a container.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Stored)]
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
            return Err(format!("invalid mount {text:?}: {WHOLE_IMAGE}"));
        }
        Ok(Self { source: source.to_owned(), target: target.to_owned(), read_only })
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
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Stored)]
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
    /// The file states `pull: missing`, so a worker that has the tag does not ask the registry.
    pub prefers_local: bool,
}

impl Container {
    /// Whether a job asks the registry what the tag means, and runs the worker's image if it gets no answer.
    #[must_use]
    pub fn looks_for_newer(&self) -> bool {
        self.pull == Pull::Missing && !self.prefers_local
    }

    /// Why the container cannot start with the results of its templates. `None` if it can.
    #[must_use]
    pub fn fault(&self) -> Option<String> {
        let of_mount = |Mount { source, target, .. }: &Mount| {
            let why = path_fault(source).or(path_fault(target)).or((target == "/").then_some(WHOLE_IMAGE))?;
            Some(format!("invalid mount {:?}: {why}", format!("{source}:{target}")))
        };
        image_fault(&self.image).or_else(|| self.mounts.iter().find_map(of_mount))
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
        let read = |text: &str| {
            Mount::parse(text)
                .map(|it| format!("{}:{}{}", it.source, it.target, if it.read_only { ":ro" } else { "" }))
        };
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
