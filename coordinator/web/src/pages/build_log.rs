//! The log of a build for `packages` that has failed, or for which a task still waits.

use super::log::Log;
use crate::parts::card_with;
use crate::visit::Visit;
use maud::{Html, html};
use muster_documents::{AttemptDoc, JobDoc, TaskDoc};
use muster_model::jobs::cause_kind::CauseKind;
use serde::Serialize;

#[derive(Debug, Serialize)]
pub struct BuildLog {
    packages: String,
    log: Log,
    has_failed: bool,
}

/// Whether the attempt has not got beyond its build, if it has one.
fn is_at_build(attempt: &AttemptDoc) -> bool {
    matches!(attempt.kind().0, CauseKind::Packages | CauseKind::Requirements)
        || (attempt.started.is_none() && attempt.ended.is_none())
}

/// The first error of a compiler, or else the last exception. It only chooses what is shown first.
fn explaining_line(log: &Log) -> Option<&str> {
    let lines = || log.lines.iter().map(|line| line.text.trim());
    let is_exception = |line: &&str| {
        let name = line.split_once(": ").map_or("", |(name, _)| name);
        !name.contains(' ') && (name.ends_with("Error") || name.ends_with("Exception"))
    };
    let of_compiler = lines().find(|line| line.contains(": error: ") || line.contains(": fatal error: "));
    of_compiler.or_else(|| lines().rfind(is_exception))
}

impl BuildLog {
    /// `None` if the attempt is beyond its build, or if the log cannot be read.
    pub async fn of_attempt(visit: &Visit, job: u64, task: &TaskDoc, attempt: &AttemptDoc) -> Option<Self> {
        let packages = task.packages.clone().filter(|_| is_at_build(attempt))?;
        let id = format!("{job}.{}", task.name);
        let text = visit.read("GET /v1/builds", visit.service.builds(&id)).await.ok()?.logs.pop()?;
        Some(Self { packages, log: Log::of_text(&text), has_failed: attempt.ended.is_some() })
    }

    /// That of the first task that a build holds up.
    pub async fn of_job(visit: &Visit, job: &JobDoc) -> Option<Self> {
        let (task, attempt) = held_up(job)?;
        Self::of_attempt(visit, job.id, task, attempt).await
    }

    pub fn card(&self) -> Html {
        let content = html! {
            @if let Some(line) = explaining_line(&self.log).filter(|_| self.has_failed) {
                p { code { mark { (line) } } }
            }
            pre.log id="lines" role="group" aria-label="Log of the build" tabindex="0" { (self.log.markup("")) }
        };
        card_with("Build", html! { code { "packages: " (self.packages) } }, content)
    }
}

fn held_up(job: &JobDoc) -> Option<(&TaskDoc, &AttemptDoc)> {
    job.tasks.iter().filter(|task| task.packages.is_some()).find_map(|task| {
        // In an array, the index that failed need not be the last one.
        let looked_at = if task.array && task.counts.failed > 0 { usize::MAX } else { 1 };
        let attempt = task.attempts.iter().rev().take(looked_at).find(|attempt| is_at_build(attempt))?;
        (attempt.ended.is_some() || task.counts.running + task.counts.succeeded == 0)
            .then_some((task, attempt))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dashboard_build_begins_with_its_exception_as_text() {
        let log = Log::of_text("Failed to build `a`\n   LookupError: no <b>\nhint: see the manual");
        let page = BuildLog { packages: "uv.lock".to_owned(), log, has_failed: true }.card().into_string();
        assert!(page.contains("<mark>LookupError: no &lt;b&gt;</mark>"), "{page}");
        assert!(page.contains("packages: uv.lock") && page.contains("hint: see the manual"), "{page}");
    }
}
