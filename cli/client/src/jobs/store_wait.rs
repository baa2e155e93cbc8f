//! Tells people that a call waits for the store. It can need minutes, or hang with its file system.

use crate::failure::Failure;
use crate::output;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Time after which people are told.
const TOLD_AFTER: Duration = Duration::from_secs(5);

/// The failure of a call before the submission. If the store is the cause, nothing else has to be repaired.
#[must_use]
pub fn not_submitted(failure: Failure) -> Failure {
    // A failure without a hint concerns a single object.
    if failure.code != "STORE_FAILED" || failure.hint.is_none() {
        return failure;
    }
    failure.hint(
        "nothing was submitted; repeat the command when the store is back: `muster cluster check` shows \
         whether the members can use it",
    )
}

/// Waits for a call that needs the store. Prints a message after a few seconds, once for each command.
pub async fn answer<T>(call: impl Future<Output = T>) -> T {
    static IS_TOLD: AtomicBool = AtomicBool::new(false);
    let mut call = pin!(call);
    if let Ok(answer) = tokio::time::timeout(TOLD_AFTER, &mut call).await {
        return answer;
    }
    if !IS_TOLD.swap(true, Ordering::Relaxed) {
        let seconds = TOLD_AFTER.as_secs();
        output::talk(&format!("the store does not answer; still waiting after {seconds} s"));
        output::talk("hint: `muster cluster check` shows whether the members can use it");
    }
    call.await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_outage_before_a_submission_says_that_nothing_was_submitted() {
        let failed = |code: &str| Failure::new(code, "m").hint("look");
        let hint = |failure: Failure| not_submitted(failure).hint.unwrap_or_default();
        assert!(hint(failed("STORE_FAILED")).starts_with("nothing was submitted; repeat the command when"));
        assert_eq!(hint(failed("WORKDIR")), "look");
        assert_eq!(not_submitted(Failure::new("STORE_FAILED", "the store has no k")).hint, None);
    }
}
