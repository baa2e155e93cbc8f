//! The stream of `Logs`: captured output of a job.

use super::timeout;
use crate::grpc::methods::accepts_stale;
use futures::{Stream, StreamExt};
use muster_api::jobs::logs::{LogItem, LogQuery};
use muster_api::service::Service;
use muster_model::ids::JobId;
use muster_model::jobs::log_times::LogTime;
use muster_node::error::ApiError;
use muster_node::stale;
use muster_proto::api::{LogChunk, LogsRequest};
use muster_security::access::call;
use std::pin::Pin;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};

/// The chunks of an answer.
pub type Chunks = Pin<Box<dyn Stream<Item = Result<LogChunk, Status>> + Send>>;

/// Sends the output that exists, and with `follow` also what the job writes until its end.
///
/// # Errors
/// The job or a selected part of it does not exist, or there is no leader.
pub async fn logs(service: &Service, call: Request<LogsRequest>) -> Result<Response<Chunks>, Status> {
    let (accepts_stale, deadline) = (accepts_stale(&call), timeout::of(&call));
    let asked = call.into_inner();
    let query = LogQuery {
        job: JobId(asked.job),
        task: asked.task,
        index: asked.index,
        attempt: asked.attempt,
        follow: asked.follow,
        stdout: asked.both || !asked.only_stderr,
        stderr: asked.both || asked.only_stderr,
        tail: asked.tail,
        rank: asked.rank,
        last_attempt: asked.last_attempt,
        timestamps: asked.timestamps,
        tells_waits: true,
        ..LogQuery::default()
    };
    let has_times = asked.timestamps;
    // The end of a followed job is only known to a leader.
    let view = async { Ok::<_, ApiError>((service.logs(query).await?, stale::current())) };
    let (items, mark) = stale::allow(accepts_stale && !asked.follow, view).await?;
    let chunks = ReceiverStream::new(items).map(move |item| Ok::<_, Status>(chunk(item?, has_times)));
    let chunks = service.guard.limited(call::current(), chunks);
    let mut response = Response::new(timeout::limited(deadline, chunks));
    if let Some(mark) = mark {
        let as_of = mark.as_of().and_then(|time| time.parse().ok());
        let as_of = as_of.unwrap_or(MetadataValue::from_static("unknown"));
        response.metadata_mut().insert(stale::STALE, as_of);
    }
    Ok(response)
}

fn chunk(item: LogItem, has_times: bool) -> LogChunk {
    match item {
        LogItem::Piece(piece) => LogChunk {
            task: piece.task.to_string(),
            index: piece.index,
            attempt: piece.attempt,
            rank: piece.rank,
            stderr: piece.stderr,
            offset: piece.offset,
            bytes: piece.bytes,
            times: if has_times { piece.times.into_iter().map(log_time).collect() } else { Vec::new() },
            ..LogChunk::default()
        },
        LogItem::Note(note) => LogChunk { note, ..LogChunk::default() },
        LogItem::End { state, exit_code } => {
            LogChunk { terminal: true, exit_code, state, ..LogChunk::default() }
        }
    }
}

fn log_time(time: LogTime) -> muster_proto::api::LogTime {
    muster_proto::api::LogTime { offset: time.offset, unix_us: time.unix_us }
}
