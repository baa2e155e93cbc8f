//! Names the line at which the checked shell has ended an attempt, in its log and for its cause.

use crate::run::attempt::Local;
use crate::secrets::masking::Masking;
use crate::shim::client::AttemptDirs;
use muster_host::checked_shell::{failure, remove_files};
use muster_model::jobs::attempt::{EXIT_SAVED, Outcome};
use muster_model::jobs::strict::FailedLine;
use muster_shell::Purpose;

pub(super) fn note(local: &mut Local, dirs: &AttemptDirs, ended: &Outcome, was_stopped: bool) {
    // A program that was stopped, or that asks to run again, has not crashed.
    if let Outcome::Exit(code @ 1..) = *ended
        && code != EXIT_SAVED
        && !was_stopped
        && let Some(found) = failure(&dirs.scratch, Purpose::Task, code)
    {
        let command = Masking::of(&dirs.root).quote(found.command);
        let line = FailedLine { rank: local.kept.rank, number: found.line, command };
        let advice = local.remark.take().map_or_else(String::new, |advice| format!("\n{advice}"));
        local.remark = Some(format!("[muster] {line}{advice}"));
        local.failed_line = local.more.reports_line.then_some(line);
    }
    remove_files(&dirs.scratch);
}
