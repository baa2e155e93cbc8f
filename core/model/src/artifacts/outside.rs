//! The URLs of inputs that are pinned by a list of their files: `s3://bucket/prefix/`, `hf://ORG/NAME@main`.
//! Out of scope: access to them.

use super::artifact_fault::ArtifactFault;
use super::blob::BlobId;

/// The digest of such an input is this, and the manifest of its list in the store.
pub const LISTED: &str = "files:";
/// Or this and a value that no other job has, if the first worker makes the list.
pub const UNLISTED: &str = "unlisted:";
/// The form of [`UNLISTED`] if the server has refused the coordinator. A worker asks it before the job starts.
pub const REFUSED: &str = "unlisted:refused:";
const URL_BYTES: usize = 4_096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    Bucket,
    Hub,
    Web,
}

/// Files outside of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutsideName {
    pub origin: Origin,
    /// Without revision, query and options.
    pub url: String,
    /// The revision of a repository, or the query of a web address. Empty if there is none.
    pub selector: String,
    /// The file or folder in a repository. Empty for all of it.
    pub path: String,
    /// Patterns for paths below the URL. Without `include`, all files are included.
    pub include: Vec<String>,
    pub exclude: Vec<String>,
    /// The digest of a single file, in lower case.
    pub sha256: Option<String>,
}

/// The parts of `[models/|datasets/]ORG/NAME[@REVISION][/PATH]`.
struct HubPlace<'a> {
    repository: &'a str,
    revision: &'a str,
    path: &'a str,
}

impl<'a> HubPlace<'a> {
    /// From the texts before and after the `@`.
    fn of(before: &'a str, after: &'a str, has_revision: bool) -> Self {
        // `models/NAME` is a repository of the organisation `models`.
        let before = before.strip_prefix("models/").filter(|rest| rest.contains('/')).unwrap_or(before);
        let split = |text: &'a str, parts: usize| match text.match_indices('/').nth(parts - 1) {
            Some((at, _)) => (&text[..at], text[at + 1..].trim_end_matches('/')),
            None => (text, ""),
        };
        if has_revision {
            let (revision, path) = split(after, if after.starts_with("refs/") { 3 } else { 1 });
            Self { repository: before, revision, path }
        } else {
            let (repository, path) = split(before, if before.starts_with("datasets/") { 3 } else { 2 });
            Self { repository, revision: after, path }
        }
    }
}

impl OutsideName {
    /// The URL may contain a password, so errors do not repeat it.
    pub(crate) fn parse(scheme: &str, text: &str) -> Result<Self, ArtifactFault> {
        let (origin, form) = match scheme {
            "s3" | "gs" | "az" => (Origin::Bucket, "BUCKET/PREFIX/ or BUCKET/KEY"),
            "hf" => (
                Origin::Hub,
                "ORG/NAME or datasets/ORG/NAME, optionally with @REVISION, /PATH and #include=FILE",
            ),
            "https" => (Origin::Web, "HOST/PATH of one file"),
            _ => {
                return Err(ArtifactFault::invalid(
                    "the URL of an input must begin with s3://, gs://, az://, hf:// or https://",
                    "upload the files with `muster artifact put`, or let the task read them itself",
                ));
            }
        };
        let (rest, options) = text.split_once('#').unwrap_or((text, ""));
        let (path, selector) = match origin {
            Origin::Bucket => (rest, ""),
            Origin::Hub => rest.split_once('@').unwrap_or((rest.trim_end_matches('/'), "main")),
            Origin::Web => rest.split_once('?').unwrap_or((rest, "")),
        };
        let place = (origin == Origin::Hub).then(|| HubPlace::of(path, selector, rest.contains('@')));
        let (path, selector, inner) =
            place.map_or((path, selector, ""), |it| (it.repository, it.revision, it.path));
        let (host, key) = path.split_once('/').unwrap_or((path, ""));
        let has_only =
            |text: &str, signs: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(c));
        let is_valid = match origin {
            Origin::Bucket => {
                has_only(host, "-._")
                    && !key.contains('?')
                    && is_relative(path.strip_suffix('/').unwrap_or(path))
            }
            Origin::Hub => {
                let parts = path.strip_prefix("datasets/").unwrap_or(path).split('/').count();
                parts <= 2
                    && has_only(path, "-._/")
                    && is_relative(path)
                    && is_relative(selector)
                    && (inner.is_empty() || is_relative(inner))
            }
            Origin::Web => has_only(host, "-.:[]") && !host.is_empty() && is_relative(key),
        };
        if !is_valid || text.len() > URL_BYTES || text.contains(char::is_control) {
            let hint = format!("after {scheme}://, write {form}; credentials belong in `secrets`");
            return Err(ArtifactFault::invalid(format!("invalid {scheme}:// URL"), hint));
        }
        let slash = if origin == Origin::Bucket && host == path { "/" } else { "" };
        let (url, selector) = (format!("{scheme}://{path}{slash}"), selector.to_owned());
        Self {
            origin,
            url,
            selector,
            path: inner.to_owned(),
            include: Vec::new(),
            exclude: Vec::new(),
            sha256: None,
        }
        .with(options)
    }

    fn with(mut self, options: &str) -> Result<Self, ArtifactFault> {
        let is_file = self.file_name().is_some();
        for option in options.split('&').filter(|option| !option.is_empty()) {
            match option.split_once('=') {
                Some(("include", all)) if !is_file => self.include.extend(all.split(',').map(str::to_owned)),
                Some(("exclude", all)) if !is_file => self.exclude.extend(all.split(',').map(str::to_owned)),
                Some(("sha256", digits))
                    if is_file && digits.to_ascii_lowercase().parse::<BlobId>().is_ok() =>
                {
                    self.sha256 = Some(digits.to_ascii_lowercase());
                }
                _ => {
                    return Err(ArtifactFault::invalid(
                        format!("invalid option {option:?} of {}", self.url),
                        "a file takes #sha256= with 64 digits; a repository, or a prefix that ends with /, takes \
                         #include=*.json,*.safetensors&exclude=onnx/*",
                    ));
                }
            }
        }
        Ok(self)
    }

    /// `None` if the task gets a directory.
    #[must_use]
    pub fn file_name(&self) -> Option<&str> {
        self.url.rsplit('/').next().filter(|name| !name.is_empty() && self.origin != Origin::Hub)
    }
}

/// Whether a path names a file below a directory, in only one way.
#[must_use]
pub fn is_relative(path: &str) -> bool {
    path.split('/').all(|part| !matches!(part, "" | "." | "..") && part.len() <= 255)
}

#[cfg(test)]
mod tests {
    use crate::artifacts::artifact_name::ArtifactName;

    #[test]
    fn hub_address_has_a_kind_a_revision_and_a_path() {
        for (text, expected) in [
            ("hf://models/o/n", ("hf://o/n", "main", "")),
            ("hf://models/n", ("hf://models/n", "main", "")),
            ("hf://datasets/o/n/data/a.csv", ("hf://datasets/o/n", "main", "data/a.csv")),
            ("hf://o/n@v1/onnx/", ("hf://o/n", "v1", "onnx")),
            ("hf://models/o/n@refs/pr/1/a.json", ("hf://o/n", "refs/pr/1", "a.json")),
        ] {
            let Ok(ArtifactName::Outside(name)) = ArtifactName::parse(text) else { panic!("{text}") };
            assert_eq!((&*name.url, &*name.selector, &*name.path), expected);
        }
    }

    #[test]
    fn outside_input_is_a_prefix_an_object_a_repository_or_a_web_address() {
        for (text, expected) in [
            ("s3://data", ("s3://data/", "", None)),
            ("gs://data/a/#include=*.csv", ("gs://data/a/", "", None)),
            ("s3://data/a/b@1", ("s3://data/a/b@1", "", Some("b@1"))),
            ("hf://org/name", ("hf://org/name", "main", None)),
            ("hf://datasets/org/name@refs/pr/1", ("hf://datasets/org/name", "refs/pr/1", None)),
            ("https://h.example/a.csv?v=1", ("https://h.example/a.csv", "v=1", Some("a.csv"))),
        ] {
            let Ok(ArtifactName::Outside(name)) = ArtifactName::parse(text) else { panic!("{text}") };
            assert_eq!((&*name.url, &*name.selector, name.file_name()), expected);
        }
        let bad = "s3:// az://a/../ s3://a:b@c/ hf://a/b/c@d hf://a/b/../c hf://a/b@ hf://a/b#x=1 http://h/a https://a:b@h/a https://h/";
        for text in bad.split(' ') {
            assert!(ArtifactName::parse(text).is_err(), "{text}");
        }
    }
}
