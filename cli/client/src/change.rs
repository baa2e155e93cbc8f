//! Calls that change something. If one fails, a member may have written the change to its log already, and
//! the cluster then makes it as soon as a majority returns. The error says so, because a user who repeats
//! the command with a new request ID would get the work twice.

use crate::failure::{Failure, UNREACHABLE};
use crate::{Api, Client};
use rand::RngExt;
use tonic::{Response, Status};

/// Beginning of the request IDs that this program generates. Such an ID in `--request-id` continues an
/// earlier command, which has sent the same files with their times.
const GENERATED: &str = "cli-";

/// Codes of failures that occur before a change is proposed. Any other one, such as a timeout, leaves the
/// outcome open.
const REFUSALS: [&str; 9] = [
    "BAD_ADDRESS",
    "BAD_REQUEST",
    "CLUSTER_TOO_OLD",
    "FORBIDDEN",
    "TLS",
    "TOO_MANY_CALLS",
    "UNAUTHENTICATED",
    "UNREACHABLE",
    "UNSUPPORTED",
];

/// Whether a call has certainly changed nothing. `was_cut`: one of its tries may have been accepted.
fn is_refusal(failure: &Failure, was_cut: bool) -> bool {
    !was_cut && REFUSALS.contains(&failure.code.as_str())
}

impl Client {
    /// As [`Client::call`], for a change that has the same effect when it is repeated.
    ///
    /// # Errors
    /// As for [`Client::call`]. The error says if the change may still be made.
    pub async fn change<T>(
        &mut self,
        ask: impl AsyncFnMut(&mut Api) -> Result<Response<T>, Status>,
    ) -> Result<T, Failure> {
        let answer = self.call(ask).await;
        answer.map_err(|failure| {
            if !self.may_have_effect(&failure) {
                return failure;
            }
            unconfirmed(failure, "the change was accepted").hint(
                "the change may still be made when a majority of the members answers; then repeat the \
                 command, which is safe",
            )
        })
    }

    /// Whether the last call, which ended with this failure, may still have an effect.
    #[must_use]
    pub fn may_have_effect(&self, failure: &Failure) -> bool {
        failure.exit == UNREACHABLE && self.caller.may_have_effect()
    }

    /// Whether the last call, which ended with this failure, has certainly changed nothing.
    #[must_use]
    pub fn was_refused(&self, failure: &Failure) -> bool {
        is_refusal(failure, self.caller.may_have_effect())
    }
}

/// The failure of a submission that may have been accepted.
#[must_use]
pub fn unconfirmed_job(failure: Failure, request_id: &str) -> Failure {
    unconfirmed(failure, "the job was accepted").hint(format!(
        "the job may still be accepted when a majority of the members answers; so that it does not run \
         twice, repeat the command with `--request-id {request_id}`"
    ))
}

fn unconfirmed(failure: Failure, what: &str) -> Failure {
    Failure { message: format!("{}; it is unknown whether {what}", failure.message), ..failure }
}

/// The given request ID, or a new random one of 128 bits.
#[must_use]
pub fn request_id(given: Option<&str>) -> String {
    given.map_or_else(|| format!("{GENERATED}{:032x}", rand::rng().random::<u128>()), str::to_owned)
}

/// Whether the times of files are sent with a request that has this `--request-id`. A script that chose the
/// ID may repeat its request from another clone of the files, which has other times but must be the same job.
#[must_use]
pub fn keeps_times(given: Option<&str>) -> bool {
    given.is_none_or(|id| id.starts_with(GENERATED))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unconfirmed_job_names_the_request_id_to_repeat() {
        let failure = Failure::new("NO_LEADER", "no majority").hint("start them").exit(UNREACHABLE);
        let unknown = unconfirmed_job(failure, "cli-7");
        assert_eq!(unknown.message, "no majority; it is unknown whether the job was accepted");
        assert!(unknown.hint.is_some_and(|hint| hint.ends_with("`--request-id cli-7`")));
        assert_eq!((unknown.code.as_str(), unknown.exit), ("NO_LEADER", UNREACHABLE));
    }

    #[test]
    fn request_id_of_this_program_sends_the_same_files_again() {
        let generated = request_id(None);
        assert!(keeps_times(None) && keeps_times(Some(&generated)));
        assert!(!keeps_times(Some("nightly-7")));
        assert_eq!(request_id(Some("nightly-7")), "nightly-7");
    }

    #[test]
    fn refusal_is_certain_only_if_no_try_was_cut() {
        let is = |code: &str, was_cut| is_refusal(&Failure::new(code, "m"), was_cut);
        assert!(is("FORBIDDEN", false) && is("BAD_REQUEST", false) && is("UNREACHABLE", false));
        assert!(!is("FORBIDDEN", true), "an earlier try may have been accepted");
        assert!(!is("UNAVAILABLE", false) && !is("NO_LEADER", false) && !is("INTERNAL", false));
    }
}
