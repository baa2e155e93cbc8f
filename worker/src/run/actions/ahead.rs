//! A spare downloads the files and the image of its gang ahead. A failure only costs time later.

use crate::container::private::Asker;
use crate::run::prepare::Preparer;
use muster_model::workers::instruction::PrepareOrder;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// Time after which the same order is executed again: it may have failed, or tasks may have displaced its
/// files from the cache.
const AGAIN_AFTER: Duration = Duration::from_secs(50);

/// The last order, when it began, and its download.
#[derive(Default)]
pub(super) struct Ahead(Option<(PrepareOrder, Instant, JoinHandle<()>)>);

impl Ahead {
    /// Begins the download, unless one is running. The leader repeats the order.
    pub(super) fn on_order(&mut self, preparer: &Arc<Preparer>, order: &PrepareOrder) {
        let is_due = self.0.as_ref().is_none_or(|(last, begun, download)| {
            download.is_finished() && (last != order || begun.elapsed() >= AGAIN_AFTER)
        });
        if is_due {
            let download = tokio::spawn(download(preparer.clone(), order.clone()));
            self.0 = Some((order.clone(), Instant::now(), download));
        }
    }
}

async fn download(preparer: Arc<Preparer>, order: PrepareOrder) {
    let job = order.job.0;
    if !preparer.dirs.has_space() {
        return;
    }
    if let Err(error) = preparer.cache.fetch_ahead(&order.trees).await {
        tracing::warn!(job, %error, "this spare cannot download the files of its gang; retrying");
    }
    let container = order.container.filter(|container| container.fault().is_none());
    if let (Some(container), Some(containers)) = (container, &preparer.containers) {
        let asker = Asker { namespace: &order.namespace, login: None };
        if let Err(why) = containers.images.get(container, job, asker).await {
            tracing::warn!(job, ?why, "this spare cannot pull the image of its gang; retrying");
        }
    }
}
