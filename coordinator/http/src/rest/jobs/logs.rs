//! `/v1/jobs/{id}/logs`: captured output as plain text: all of it so far, a page after a position,
//! or until the end of the job. `log_events` sends it as events.

use super::log_events::{self, EVENT_STREAM};
use super::log_text::Lines;
use super::{id_schema, job_id, wait};
use crate::rest::artifacts::transfer::Finite;
use crate::rest::extract::{Id, Query};
use crate::rest::openapi::Api;
use crate::rest::problem::Problem;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::{CONTENT_TYPE, HeaderMap, HeaderName};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, stream};
use muster_api::jobs::logs::{LogItem, LogPage, LogQuery};
use muster_api::service::Service;
use muster_calls::operation::Operation;
use muster_model::ids::JobId;
use muster_node::error::ApiError;
use muster_security::access::call;
use schemars::JsonSchema;
use serde::Deserialize;
use std::time::Duration;
use tokio_stream::wrappers::ReceiverStream;

/// Time until the response for a followed job begins. Errors in the request are found sooner.
const FIRST: Duration = Duration::from_secs(1);
/// Maximum wait of one call. Proxies close connections that are silent for longer.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The response header with the position after the output.
const LOG_AFTER: HeaderName = HeaderName::from_static("muster-log-after");
/// The response header that states which output cannot be shown. A program that reads page after page
/// takes every line of the text for output of the job.
const LOG_NOTES: HeaderName = HeaderName::from_static("muster-log-notes");
/// Length from which further notes are only counted, in bytes. By default, nginx accepts 4 KiB of headers.
const NOTES_BYTES: usize = 1_000;
const TEXT: &str = "text/plain; charset=utf-8";

/// The query of the output.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Which {
    /// Only the output of this task.
    #[schemars(length(min = 1), regex(pattern = "^[a-zA-Z0-9_-]+$"))]
    task: Option<String>,
    /// Only the output of this index of an array.
    index: Option<u32>,
    /// Only the output of this attempt.
    attempt: Option<u32>,
    /// Only the output of this rank of a gang.
    rank: Option<u32>,
    /// The stream to return. Default: both, in the order in which they were written.
    stream: Option<StreamWord>,
    /// Whether each line begins with its time. Output of workers before 0.2.0 has no times.
    timestamps: Option<bool>,
    /// Only this number of last lines of each stream of an attempt.
    tail: Option<u64>,
    /// Whether to send new output until the job is final. Attempts then send at the same time.
    #[serde(default)]
    follow: bool,
    /// Only output after this position: `0` for the beginning, then the value of `Muster-Log-After`
    /// from the last response to the same request.
    #[schemars(regex(pattern = "^[a-zA-Z0-9_-]{1,8000}$"))]
    after: Option<String>,
    /// With `after`, how long to wait for new output, at most 60 s, for example `30s`.
    #[schemars(regex(pattern = "^([0-5]?[0-9]|60)s$"))]
    wait: Option<String>,
}

/// A stream of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
enum StreamWord {
    Stdout,
    Stderr,
}

pub(crate) fn routes(api: Api) -> Api {
    let about = "Output of a job.\nThe bytes that the processes wrote so far, one attempt after another. \
        With `follow`, also those that they write until the job is final. An unfinished line gets an end \
        before the output of another stream or attempt. If a part cannot be shown, a line that starts with \
        `muster: ` states the reason.\n\nTo read the output repeatedly, send `after=0`, and then the value \
        of the response header `Muster-Log-After`, which is missing when the job has ended and everything \
        was read. Each line is in exactly one response. The text then contains only lines of the job, and \
        the header `Muster-Log-Notes` states what cannot be shown. With `follow=true` and `Accept: \
        text/event-stream`, the same output is sent as events `output`, whose IDs are positions, and an \
        event `end`.";
    let operation = Operation::new("jobs", "getLogs", about)
        .path("id", "ID of the job", id_schema())
        .query::<Which>()
        .text("The output", "text/plain")
        .text("The output", EVENT_STREAM)
        .answer_header(
            "Muster-Log-After",
            "With `after`: the position after this output. Missing if nothing can follow",
        )
        .answer_header(
            "Muster-Log-Notes",
            "With `after`: why a part of the output cannot be shown. Missing if nothing is left out",
        );
    api.get("/v1/jobs/{id}/logs", get, operation)
}

async fn get(
    State(service): State<Service>,
    Id(id): Id,
    headers: HeaderMap,
    Query(asked): Query<Which>,
) -> Result<Response, Problem> {
    let timestamps = asked.timestamps.unwrap_or(false);
    let query = LogQuery {
        job: JobId(job_id(&id)?),
        task: asked.task,
        index: asked.index,
        attempt: asked.attempt,
        follow: asked.follow,
        stdout: asked.stream != Some(StreamWord::Stderr),
        stderr: asked.stream != Some(StreamWord::Stdout),
        tail: asked.tail,
        rank: asked.rank,
        last_attempt: false,
        timestamps,
        ..LogQuery::default()
    };
    let is_followed = asked.follow && log_events::is_preferred(&headers);
    if query.tail.is_some() && is_followed {
        return Err(Problem::bad_request("`tail` cannot be combined with `Accept: text/event-stream`")
            .hint("remove `tail`, or follow the output as `text/plain`"));
    }
    if query.tail.is_some() && asked.after.is_some() {
        return Err(Problem::bad_request("`tail` has no meaning for output after a position")
            .hint("remove `tail` or `after`"));
    }
    if is_followed {
        return log_events::follow(&service, query, &headers, asked.after.as_deref()).await;
    }
    match asked.after.as_deref() {
        None if asked.wait.is_some() => {
            Err(Problem::bad_request("`wait` needs `after`").hint("add after=0 for the first request"))
        }
        None => whole(&service, query).await,
        Some(_) if asked.follow => Err(Problem::bad_request("with `follow`, `after` is for events")
            .hint("send `Accept: text/event-stream`, or wait=30s instead of follow=true")),
        Some(after) => {
            let wait = wait::parse(asked.wait.as_deref(), WAIT_MAX)?;
            page(&service, query, after, wait).await
        }
    }
}

/// The output after a position, as far as it exists.
async fn page(service: &Service, query: LogQuery, after: &str, wait: Duration) -> Result<Response, Problem> {
    let timestamps = query.timestamps;
    let mut log = service.paged_log(query, after).await?;
    // A call that waits for output ends when it is no longer allowed, as a stream does.
    let denied = service.guard.until_denied(call::current());
    tokio::select! {
        biased;
        error = denied => Err(error.into()),
        page = log.next(wait) => Ok(answer(page?, timestamps)),
    }
}

/// The response with this page.
fn answer(page: LogPage, timestamps: bool) -> Response {
    let (mut pieces, mut notes) = (Vec::new(), Vec::new());
    for item in page.items {
        match item {
            LogItem::Note(note) => notes.push(note),
            item => pieces.push(item),
        }
    }
    let mut response = (StatusCode::OK, Lines::new(timestamps).whole(pieces)).into_response();
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(TEXT));
    // The position consists of letters, digits, `-` and `_`.
    if let Some(next) = HeaderValue::try_from(page.next).ok().filter(|_| !page.is_last) {
        headers.insert(LOG_AFTER, next);
    }
    if let Some(notes) = notes_header(&notes) {
        headers.insert(LOG_NOTES, notes);
    }
    response
}

/// The first notes, and the number of the others. `None` without notes.
fn notes_header(notes: &[String]) -> Option<HeaderValue> {
    let mut bytes = 0;
    let fits = |note: &&String| {
        bytes += note.len();
        bytes <= NOTES_BYTES
    };
    let shown = notes.iter().take_while(fits).count().max(1);
    let text = notes.get(..shown)?.join("; ");
    let text = match notes.len() - shown {
        0 => text,
        more => format!("{text}; {more} more"),
    };
    // A line break would end the header.
    HeaderValue::from_bytes(text.replace(char::is_control, " ").as_bytes()).ok()
}

/// All output so far, or until the job is final.
async fn whole(service: &Service, query: LogQuery) -> Result<Response, Problem> {
    let (follow, mut lines) = (query.follow, Lines::new(query.timestamps));
    let mut items = ReceiverStream::new(service.logs(query).await?);
    // An error before the first byte is returned as a problem document. A later one aborts the
    // connection, so that clients do not mistake a part for the whole output.
    let first = if follow {
        // A followed job may write nothing for hours. Its response begins without output then.
        tokio::time::timeout(FIRST, items.next()).await.unwrap_or_default()
    } else {
        items.next().await
    };
    let first = first.transpose()?;
    let all = stream::iter(first.map(Ok)).chain(items);
    let bytes = all.filter_map(move |item: Result<LogItem, ApiError>| {
        std::future::ready(item.map(|item| lines.text(item)).transpose())
    });
    let bytes = service.guard.limited(call::current(), bytes);
    let mut response = Response::new(Body::from_stream(bytes));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(TEXT));
    if follow {
        log_events::set_unbuffered(&mut response);
    } else {
        response.extensions_mut().insert(Finite);
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Bytes;
    use muster_api::jobs::logs::Piece;

    #[tokio::test]
    async fn log_page_has_only_lines_of_the_job_and_its_notes_in_a_header() {
        let (task, bytes) = ("t".into(), Bytes::from_static(b"a\n"));
        let (index, attempt, rank, times) = (None, 1, None, Vec::new());
        let piece = Piece { task, index, attempt, rank, stderr: false, offset: 0, bytes, times };
        let note = || LogItem::Note("stdout of 7.b#1 is not available".to_owned());
        let items = vec![note(), LogItem::Piece(piece), note()];
        let response = answer(LogPage { items, next: "AQ".to_owned(), is_last: false }, false);
        assert_eq!(response.headers()[LOG_AFTER], "AQ");
        let notes = "stdout of 7.b#1 is not available; stdout of 7.b#1 is not available";
        assert_eq!(response.headers()[LOG_NOTES], notes);
        let body = axum::body::to_bytes(response.into_body(), 1 << 10).await.expect("a body");
        assert_eq!(body, "a\n");
    }

    #[test]
    fn log_notes_fit_into_a_header() {
        let header = |notes: &[&str]| {
            let notes: Vec<String> = notes.iter().map(|note| (*note).to_owned()).collect();
            notes_header(&notes).map(|value| value.to_str().expect("text").to_owned())
        };
        assert_eq!(header(&[]), None);
        assert_eq!(header(&["a\nb", "c"]).as_deref(), Some("a b; c"));
        let long = "x".repeat(NOTES_BYTES);
        assert_eq!(header(&[&long, "b", "c"]), Some(format!("{long}; 2 more")));
    }
}
