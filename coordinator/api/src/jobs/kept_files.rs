//! `muster cp` from an ended attempt: which kept files a name means. `enter` decides who may read them.

use super::archived::Found;
use crate::service::Service;
use crate::views::attempt_name;
use muster_model::command::Target;
use muster_model::ids::{TaskNo, WorkerId};
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::flaw::{Remnant, listed};
use muster_model::jobs::job::IndexState;
use muster_node::error::ApiError;
use muster_node::limits::on_thread;
use muster_node::sessions::tunnels::{self, Tunnel, refusal};
use muster_proto::tunnel::NOT_READY;
use muster_security::access::call;
use muster_state::{History, Job, State};
use tonic::Status;

impl Service {
    /// Opens a tunnel to the kept files that `text` means. `None` if it means no attempt that has left any.
    pub(super) async fn open_kept(
        &self,
        found: &Found,
        text: &str,
        number: Option<u32>,
        rank: u32,
    ) -> Result<Option<Tunnel>, Status> {
        let is_over =
            self.forward.read(|state| found.job(state).is_ok_and(|job| has_ended(job, &found.target)));
        if number.is_none() && !is_over {
            return Ok(None);
        }
        let all = self.attempts_with_files(&found.target, number, has_kept).await?;
        let Some(ended) = all.first() else { return self.open_unreported(found, number, rank).await };
        let (worker, path) = self.forward.read(|state| -> Result<(WorkerId, String), Status> {
            let job = found.job(state)?;
            let name = attempt_name(&job.spec, job.id, ended.at.task, ended.at.index, ended.number);
            if all.len() > 1 {
                let message = format!("several tasks or indices of {text} have left files");
                return Err(refusal("AMBIGUOUS_TASK", message, &format!("name one, as in '{name}'")));
            }
            call::changes(format!("kept files of attempt {name} rank {rank}"));
            let ranks = (0..).zip(&ended.seats).map(|(other, _)| other);
            let others = ranks.filter(|other: &u32| *other != rank && place(state, ended, *other).is_some());
            let others = listed(others.map(|other| format!("`--rank {other}`")));
            if rank == 0 && !others.is_empty() {
                call::warn(format!("other ranks of {name} have left files; fetch them with {others}"));
            }
            if number.is_none() && ended.retried {
                call::warn(format!("these are the files of the earlier attempt {name}"));
            }
            place(state, ended, rank).ok_or_else(|| {
                let message = format!("rank {rank} of {name} has no files on a worker of the cluster");
                refusal(
                    "TASK_NOT_RUNNING",
                    message,
                    "`muster show ID` names the workers that kept files; `--rank` chooses one",
                )
            })
        })?;
        tunnels::open(&self.forward, &self.sessions, worker, ended.token, Some(path)).await.map(Some)
    }

    /// A stop can end an attempt in the log before its worker has reported the files, so that worker is asked.
    async fn open_unreported(
        &self,
        found: &Found,
        number: Option<u32>,
        rank: u32,
    ) -> Result<Option<Tunnel>, Status> {
        let all = self.attempts_with_files(&found.target, number, was_stopped).await?;
        let [ended] = &all[..] else { return Ok(None) };
        let Some(seat) = ended.seats.get(rank as usize) else { return Ok(None) };
        call::changes(format!("kept files of job {} token {} rank {rank}", ended.at.job, ended.token));
        match tunnels::open(&self.forward, &self.sessions, seat.worker, ended.token, Some(String::new()))
            .await
        {
            Err(status) if status.metadata().get("muster-code").is_some_and(|code| code == NOT_READY) => {
                Err(status)
            }
            opened => Ok(opened.ok()),
        }
    }

    /// Of the attempts that `has_files` accepts, those with this number, or else the last ones. At most two.
    async fn attempts_with_files(
        &self,
        target: &Target,
        number: Option<u32>,
        has_files: fn(&History) -> bool,
    ) -> Result<Vec<History>, ApiError> {
        let (history, job, task, index) = (self.history.clone(), target.job, target.task, target.index);
        let read = on_thread(move || {
            let mut all: Vec<History> = Vec::new();
            history.visit(job, task, index, &mut |ended| {
                if number.is_some_and(|number| number != ended.number) || !has_files(&ended) {
                    return true;
                }
                all.retain(|earlier| earlier.at != ended.at);
                let needs_more = all.len() < 2;
                if needs_more {
                    all.push(ended);
                }
                needs_more
            })?;
            Ok::<_, std::io::Error>(all)
        });
        Ok(read.await??)
    }
}

fn has_kept(ended: &History) -> bool {
    ended.remnants.iter().any(|it| matches!(it, Remnant::Kept(_)))
}

fn was_stopped(ended: &History) -> bool {
    ended.started.is_some() && matches!(ended.cause, Cause::Cancelled | Cause::Evicted(_))
}

/// Whether nothing of the target runs or waits.
fn has_ended(job: &Job, target: &Target) -> bool {
    let is_over = |no: TaskNo| match target.index.and_then(|index| job.task(no).indices.state(index)) {
        Some(state) => !matches!(state, IndexState::Pending | IndexState::Held | IndexState::Live),
        None => job.task(no).outcome().is_some(),
    };
    job.ended.is_some() || target.task.is_some_and(is_over)
}

/// The worker and the directory with the files of a rank.
fn place(state: &State, ended: &History, rank: u32) -> Option<(WorkerId, String)> {
    let worker = state.worker(ended.seats.get(rank as usize)?.worker)?;
    ended.remnants.iter().find_map(|remnant| match remnant {
        Remnant::Kept(kept) if kept.worker == worker.spec.name => Some((worker.id, kept.path.clone())),
        _ => None,
    })
}
