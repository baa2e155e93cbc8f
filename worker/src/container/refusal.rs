//! Why an image could not be pulled, in the words for the user of the task. Engines and registries have no
//! codes for it, only texts.

use super::detect::one_line;
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::cause_kind::Unstarted;

/// The reason of a failed pull.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    Unknown,
    Login,
    OtherMachine,
    NoSpace,
    /// The registry counts pulls, often in windows of hours.
    RateLimit,
    /// The registry does not answer. A later try may succeed.
    Unreachable,
    Other,
}

/// Parts of the messages of podman, docker, apptainer and registries, in lower case. The first row with a
/// part in a message has its reason.
const TEXTS: [(Refusal, &[&str]); 6] = [
    (Refusal::RateLimit, &["too many requests", "toomanyrequests", "statuscode: 429"]),
    (Refusal::NoSpace, &["no space left on device", "disk quota exceeded"]),
    (
        Refusal::OtherMachine,
        &["no matching manifest for", "no image found in manifest list", "no image found in image index"],
    ),
    // Docker Hub answers so for images that do not exist, too.
    (
        Refusal::Login,
        &[
            "unauthorized",
            "authentication required",
            "access denied",
            "is denied",
            "no basic auth",
            "forbidden",
        ],
    ),
    (
        Refusal::Unknown,
        &["manifest unknown", "name unknown", "not found", "not known to registry", "statuscode: 404"],
    ),
    (
        Refusal::Unreachable,
        &[
            "connection refused",
            "connection reset",
            "no such host",
            "i/o timeout",
            "timeout",
            "network is unreachable",
            "no route to host",
            "temporary failure in name resolution",
            "server misbehaving",
            "unexpected eof",
            "500 internal",
            "502 bad",
            "503 service",
            "504 gateway",
            "timed out",
            "\": eof",
            "status: 5",
            "statuscode: 5",
            "status code 5",
            "status: 408",
            "statuscode: 408",
        ],
    ),
];

impl Refusal {
    /// The reason in what an engine has printed.
    #[must_use]
    pub fn of(text: &str) -> Self {
        let text = text.to_lowercase();
        let found = TEXTS.iter().find(|(_, parts)| parts.iter().any(|part| text.contains(part)));
        found.map_or(Self::Other, |(refusal, _)| *refusal)
    }

    /// Why the attempt does not start.
    #[must_use]
    pub fn cause(self, image: &str, text: &str) -> Unstarted {
        let kind = match self {
            Self::Unreachable | Self::Other => CauseKind::Engine,
            Self::RateLimit => CauseKind::RateLimit,
            _ => CauseKind::Image,
        };
        let why = Unstarted {
            errno: (self == Self::NoSpace).then_some(libc::ENOSPC),
            is_final: matches!(self, Self::Unknown | Self::Login),
            ..kind.because(self.message(image, text))
        };
        let passes = matches!(self, Self::Unreachable | Self::RateLimit);
        if passes { why.during_outage(super::login::registry(image), None) } else { why }
    }

    /// The message for the user. `text`: what the engine has printed.
    #[must_use]
    pub fn message(self, image: &str, text: &str) -> String {
        let last = one_line(text);
        match self {
            Self::Unknown => format!("the registry has no image \"{image}\""),
            Self::Login => format!(
                "image \"{image}\" does not exist, or its registry needs a login; name a secret with it in \
                 `container.login`"
            ),
            Self::OtherMachine => {
                format!("image \"{image}\" is not available for {}", std::env::consts::ARCH)
            }
            Self::RateLimit => format!("{}: {last}", CauseKind::RateLimit.outage().unwrap_or_default()),
            Self::NoSpace => format!("no disk space for image \"{image}\" on the worker (os error 28)"),
            Self::Unreachable => format!("cannot reach the registry of image \"{image}\": {last}"),
            Self::Other => format!("cannot pull image \"{image}\": {last}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_of_a_failed_pull_is_found_in_the_text() {
        for (text, expected) in [
            (
                "Error: initializing source docker://quay.io/a/b:1: reading manifest 1 in quay.io/a/b: \
                 manifest unknown",
                Refusal::Unknown,
            ),
            (
                "Error response from daemon: manifest for python:0 not found: manifest unknown",
                Refusal::Unknown,
            ),
            (
                "Error: initializing source docker://nope:latest: reading manifest latest in \
                 docker.io/library/nope: requested access to the resource is denied",
                Refusal::Login,
            ),
            (
                "Error response from daemon: pull access denied for nope, repository does not exist or may \
                 require 'docker login': denied: requested access to the resource is denied",
                Refusal::Login,
            ),
            ("Error: unable to retrieve auth token: invalid username/password: unauthorized", Refusal::Login),
            ("no matching manifest for linux/arm64/v8 in the manifest list entries", Refusal::OtherMachine),
            (
                "choosing an image from manifest list docker://x: no image found in manifest list for \
                 architecture arm64",
                Refusal::OtherMachine,
            ),
            ("writing blob: storing blob: write /var/tmp/x: no space left on device", Refusal::NoSpace),
            (
                "pinging container registry x: Get \"https://x/v2/\": dial tcp: lookup x: no such host",
                Refusal::Unreachable,
            ),
            ("toomanyrequests: You have reached your pull rate limit", Refusal::RateLimit),
            ("Error: something else", Refusal::Other),
        ] {
            assert_eq!(Refusal::of(text), expected, "{text}");
        }
        let text = "received unexpected HTTP status: 522";
        let outage = Refusal::of(text).cause("quay.io/a/b", text).outage;
        assert_eq!(outage.map(|it| it.server).as_deref(), Some("quay.io"));
        let text = "Trying to pull x...\nError: broken\n\n";
        assert_eq!(Refusal::Other.message("x", text), "cannot pull image \"x\": Error: broken");
    }
}
