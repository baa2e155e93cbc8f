//! Errors of the verbs, for people (`error:` and `hint:`) or programs (`{"error": …}`), and all
//! exit codes.

use crate::output::hint::complete;
use muster_job_file::{SpecError, SpecErrors};
use serde_json::json;

/// Exit code of a successful verb.
pub const DONE: u8 = 0;
/// Exit code if the request was rejected, an object was not found, or the input was invalid.
pub const REFUSED: u8 = 1;
/// Exit code for wrong usage.
pub const USAGE: u8 = 2;
/// Exit code if no coordinator is reachable, or no majority of them.
pub const UNREACHABLE: u8 = 3;
/// Exit code of a member or worker that was removed or rejected by the cluster. A supervisor must not start
/// it again.
pub const REMOVED: u8 = 4;
/// Exit code of `cluster check` if the cluster works, but something is wrong.
pub const DEGRADED: u8 = 4;
/// Exit code of `run`, `wait` and `submit --wait` if the job has no exit code, or if Muster itself
/// failed.
pub const NO_CODE: u8 = 125;

/// Result of a verb: its exit code, or the failure.
pub type Done = Result<u8, Failure>;

/// Why a verb failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// Error code for programs, e.g. `NOT_FOUND`.
    pub code: String,
    /// What failed and why, without a final full stop. If empty, nothing is printed.
    pub message: String,
    /// The next step.
    pub hint: Option<String>,
    pub exit: u8,
    /// With `WRONG_STATE`, the state of the object.
    pub state: Option<Box<str>>,
    /// Further errors in the same input.
    pub also: Vec<Failure>,
}

impl Failure {
    pub fn new(code: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            code: code.into(),
            message: message.into(),
            hint: None,
            exit: REFUSED,
            state: None,
            also: Vec::new(),
        }
    }

    /// Wrong usage that clap cannot detect.
    pub fn usage(message: impl Into<String>) -> Self {
        Self { exit: USAGE, ..Self::new("USAGE", message) }
    }

    /// An exit without a message.
    pub fn silent(exit: u8) -> Self {
        Self { exit, ..Self::new("", "") }
    }

    /// A file or directory operation that the system refused.
    pub fn io(what: &str, path: &std::path::Path, error: &std::io::Error) -> Self {
        use std::io::ErrorKind;
        let failure = Self::new("IO", format!("cannot {what} {}: {error}", path.display()));
        let hint = match error.kind() {
            ErrorKind::NotFound if path.is_relative() => {
                "check the path, which is relative to the current directory"
            }
            ErrorKind::NotFound => "check the path",
            ErrorKind::PermissionDenied => {
                "check the permissions, or run the command as the owner of the path"
            }
            _ => return failure,
        };
        failure.hint(hint)
    }

    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    #[must_use]
    pub fn exit(mut self, exit: u8) -> Self {
        self.exit = exit;
        self
    }

    /// For the verbs that return the exit code of a job: changes the exit code to 125. Wrong usage
    /// and silent exits keep theirs.
    #[must_use]
    pub fn without_job_code(self) -> Self {
        if self.message.is_empty() || self.exit == USAGE { self } else { self.exit(NO_CODE) }
    }

    /// Prints the failure and returns its exit code. A closed stdout (`| head`) is no error.
    pub fn report(&self, json: bool) -> u8 {
        if !self.message.is_empty() {
            if json {
                let _ = crate::output::data(&self.document());
            } else {
                for failure in std::iter::once(self).chain(&self.also) {
                    if crate::output::is_log() {
                        tracing::error!(code = failure.code, hint = failure.hint, "{}", failure.message);
                        continue;
                    }
                    crate::output::talk(&format!("error: {}", failure.message));
                    if let Some(hint) = &failure.hint {
                        crate::output::talk(&format!("hint: {hint}"));
                    }
                }
            }
        }
        self.exit
    }

    fn document(&self) -> String {
        let of = |failure: &Self| {
            let hint = failure.hint.as_deref().map(complete);
            json!({"code": failure.code, "message": failure.message, "hint": hint})
        };
        let mut error = of(self);
        if !self.also.is_empty() {
            error["also"] = self.also.iter().map(of).collect();
        }
        serde_json::to_string_pretty(&json!({ "error": error })).unwrap_or_default()
    }
}

impl From<&SpecError> for Failure {
    fn from(error: &SpecError) -> Self {
        Self { hint: error.hint.clone(), ..Self::new(error.code.as_str(), error.to_string()) }
    }
}

impl From<SpecErrors> for Failure {
    fn from(errors: SpecErrors) -> Self {
        let mut all = errors.0.iter().map(Self::from);
        let mut first = all.next().unwrap_or_else(|| Self::new("INVALID", "the job file is invalid"));
        first.also = all.collect();
        first
    }
}

impl From<muster_proto::channel::ChannelError> for Failure {
    fn from(error: muster_proto::channel::ChannelError) -> Self {
        use muster_proto::channel::ChannelError;
        let (code, exit) = match &error {
            ChannelError::Unreachable { .. } => ("UNREACHABLE", UNREACHABLE),
            ChannelError::BadAddress { .. } => ("BAD_ADDRESS", REFUSED),
            ChannelError::Tls { .. } => ("TLS", UNREACHABLE),
            _ => ("TLS", REFUSED),
        };
        let hint = error.hint();
        Self::new(code, error.to_string()).hint(hint).exit(exit)
    }
}

impl From<tonic::Status> for Failure {
    fn from(status: tonic::Status) -> Self {
        use tonic::Code;
        let (code, exit) = match status.code() {
            Code::NotFound => ("NOT_FOUND", REFUSED),
            Code::InvalidArgument | Code::OutOfRange => ("INVALID", REFUSED),
            Code::Unauthenticated => ("UNAUTHENTICATED", REFUSED),
            Code::PermissionDenied => ("FORBIDDEN", REFUSED),
            Code::FailedPrecondition | Code::AlreadyExists | Code::Aborted => ("REFUSED", REFUSED),
            Code::ResourceExhausted => ("TOO_LARGE", REFUSED),
            Code::Unimplemented => ("UNSUPPORTED", REFUSED),
            Code::Unavailable | Code::DeadlineExceeded => ("UNAVAILABLE", UNREACHABLE),
            _ => ("INTERNAL", REFUSED),
        };
        let text = |name: &str| status.metadata().get(name).and_then(|v| v.to_str().ok()).map(str::to_owned);
        let binary = |name: &str| {
            let bytes = status.metadata().get_bin(name)?.to_bytes().ok()?;
            String::from_utf8(bytes.to_vec()).ok()
        };
        let usual = match status.code() {
            Code::Unauthenticated => {
                Some("set MUSTER_TOKEN, or choose a context with `muster context use NAME`")
            }
            Code::Unimplemented => {
                Some("upgrade the members; the one that answered is too old for this command")
            }
            _ => None,
        };
        let hint =
            binary("muster-hint-bin").or_else(|| text("muster-hint")).or_else(|| usual.map(str::to_owned));
        let message =
            if status.message().is_empty() { status.code().description() } else { status.message() };
        let code = text("muster-code").unwrap_or_else(|| code.to_owned());
        Self { hint, exit, state: text("muster-state").map(Box::from), ..Self::new(code, message) }
    }
}

/// One failure for all `faults`.
///
/// # Errors
/// There is at least one fault.
pub fn all(faults: impl IntoIterator<Item = Failure>) -> Result<(), Failure> {
    let mut flat = Vec::new();
    for mut fault in faults {
        let also = std::mem::take(&mut fault.also);
        for fault in std::iter::once(fault).chain(also) {
            if !flat.contains(&fault) {
                flat.push(fault);
            }
        }
    }
    let mut flat = flat.into_iter();
    let Some(first) = flat.next() else { return Ok(()) };
    Err(Failure { also: flat.collect(), ..first })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_metadata_sets_error_code_and_hint() {
        let mut status = tonic::Status::not_found("job 7 does not exist");
        status.metadata_mut().insert("muster-code", "NOT_FOUND".parse().unwrap());
        status.metadata_mut().insert("muster-hint", "muster ps".parse().unwrap());
        assert_eq!(
            Failure::from(status),
            Failure::new("NOT_FOUND", "job 7 does not exist").hint("muster ps").exit(REFUSED)
        );
    }

    #[test]
    fn unknown_call_has_the_hint_to_upgrade_the_members() {
        let failure = Failure::from(tonic::Status::unimplemented("no service at /muster.Secrets/List"));
        assert_eq!(failure.code, "UNSUPPORTED");
        assert!(failure.hint.is_some_and(|hint| hint.starts_with("upgrade the members")));
    }

    #[test]
    fn unreachable_coordinator_is_exit_code_3_or_125() {
        let unreachable = Failure::from(tonic::Status::unavailable("no leader"));
        assert_eq!(unreachable.exit, UNREACHABLE);
        assert_eq!(unreachable.without_job_code().exit, NO_CODE);
        assert_eq!(Failure::usage("x").without_job_code().exit, USAGE);
        assert_eq!(Failure::silent(0).without_job_code().exit, 0);
    }

    #[test]
    fn failed_file_operation_has_a_next_step() {
        let hint = |kind: std::io::ErrorKind, path: &str| {
            Failure::io("read", std::path::Path::new(path), &kind.into()).hint.unwrap_or_default()
        };
        assert!(hint(std::io::ErrorKind::NotFound, "c.toml").contains("relative to the current directory"));
        assert!(hint(std::io::ErrorKind::PermissionDenied, "/c.toml").contains("permissions"));
    }

    #[test]
    fn failure_for_programs_is_one_json_object() {
        let failure = Failure::new("NOT_FOUND", "no job 7").hint("muster ps");
        let document: serde_json::Value = serde_json::from_str(&failure.document()).unwrap();
        assert_eq!(
            document,
            json!({"error": {"code": "NOT_FOUND", "message": "no job 7", "hint": "muster ps"}})
        );
    }
}
