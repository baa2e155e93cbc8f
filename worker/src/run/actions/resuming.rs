//! Tells the members what attempts do with the checkpoints from which they have resumed: while they run, and at
//! their end. A save has the same in its mark.

use super::ActionRunner;
use crate::run::attempt::Phase;
use crate::usage::nan_watch::NanWatch;
use muster_checkpoints::Saver;
use muster_model::ids::Token;
use muster_model::jobs::flaw::Remnant;
use muster_model::training::bearing::ResumeNews;
use std::sync::Arc;

/// The news of an ended attempt, whose metrics `watch` has read to their end.
pub(super) async fn remnant(saver: Option<Arc<Saver>>, watch: Option<Arc<NanWatch>>) -> Option<Remnant> {
    let saver = saver?;
    let steps = watch.and_then(|watch| watch.steps());
    let news = tokio::task::spawn_blocking(move || saver.resuming.last_news(&saver.whose, steps));
    Some(Remnant::Resume(Box::new(news.await.ok()?)))
}

impl ActionRunner {
    /// The news of the running attempts. `None` if there are none.
    pub fn resume_news(&self) -> Option<Vec<(Token, ResumeNews)>> {
        let mut all = Vec::new();
        for (token, local) in &self.attempts {
            if matches!(local.phase, Phase::Launched) && local.saver.whose.resumed.is_some() {
                let steps = local.guarding.watch.as_ref().and_then(|watch| watch.steps());
                all.push((Token(*token), local.saver.resuming.news(steps)));
            }
        }
        all.retain(|(_, news)| *news != ResumeNews::default());
        (!all.is_empty()).then_some(all)
    }
}
