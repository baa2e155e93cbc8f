//! The output of a job as server-sent events. The ID of each event is the position after it, so a
//! client that reconnects with `Last-Event-ID` neither misses nor repeats a line.

use super::log_text::{Lines, Source, source};
use crate::rest::accept::preferred;
use crate::rest::problem::Problem;
use axum::body::{Body, Bytes};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderMap, HeaderName};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, stream};
use muster_api::jobs::logs::{LogItem, LogPage, LogQuery, PagedLog};
use muster_api::service::Service;
use muster_security::access::call;
use serde::Serialize;
use std::convert::Infallible;
use std::time::Duration;

pub(crate) const EVENT_STREAM: &str = "text/event-stream";
/// The header with the position at which an interrupted stream continues.
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// The ID of the last event. Browsers connect again after it, and stop when the response is empty.
const END: &str = "end";
/// Interval between comments that keep a stream without output open.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// Pause of a stream while the output cannot be read.
const PAUSE: Duration = Duration::from_secs(1);

/// The data of an event `output`.
#[derive(Debug, Default, Serialize)]
struct OutputDoc {
    output: Vec<TextDoc>,
    /// Why a part of the output cannot be shown.
    notes: Vec<String>,
}

/// What a process wrote to one stream. The last line may be unfinished, and then the next text of
/// the stream continues it.
#[derive(Debug, Serialize)]
struct TextDoc {
    task: String,
    index: Option<u32>,
    attempt: u32,
    rank: Option<u32>,
    stream: &'static str,
    text: String,
}

/// The data of the event `end`.
#[derive(Debug, Serialize)]
struct EndDoc {
    state: Option<String>,
    exit_code: Option<i32>,
}

/// Whether the client prefers events to plain text.
pub(crate) fn is_preferred(headers: &HeaderMap) -> bool {
    preferred(headers, &["text/plain", EVENT_STREAM]) == EVENT_STREAM
}

/// Tells nginx to pass each part of a response on at once.
pub(crate) fn set_unbuffered(response: &mut Response) {
    let name = HeaderName::from_static("x-accel-buffering");
    response.headers_mut().insert(name, HeaderValue::from_static("no"));
}

/// Sends events until the job is final and everything was sent. An error at the start is returned
/// as a problem document. Later errors only pause the stream.
pub(crate) async fn follow(
    service: &Service,
    query: LogQuery,
    headers: &HeaderMap,
    after: Option<&str>,
) -> Result<Response, Problem> {
    let last = headers.get(LAST_EVENT_ID).and_then(|id| id.to_str().ok());
    if last == Some(END) {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let timestamps = query.timestamps;
    // Each page has the output so far.
    let query = LogQuery { follow: false, ..query };
    let mut log = service.paged_log(query, last.or(after).unwrap_or("0")).await?;
    let first = log.next(Duration::ZERO).await?;
    let frames = stream::unfold((Some((log, Some(first))), timestamps), async |(state, timestamps)| {
        let (mut log, ready) = state?;
        let page = match ready {
            Some(page) => Ok(page),
            None => log.next(KEEP_ALIVE).await,
        };
        let Ok(page) = page else {
            tokio::time::sleep(PAUSE).await;
            let frame = Bytes::from_static(b": the output cannot be read now\n\n");
            return Some((Ok::<_, Infallible>(frame), (Some((log, None)), timestamps)));
        };
        let is_last = page.is_last;
        let text = frame(page, timestamps, &log).await;
        Some((Ok(text.into()), ((!is_last).then_some((log, None)), timestamps)))
    });
    // A client that reconnects after the end learns that its token is not valid.
    let frames = frames.take_until(service.guard.until_denied(call::current()));
    let mut response = Response::new(Body::from_stream(frames));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(EVENT_STREAM));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    set_unbuffered(&mut response);
    Ok(response)
}

/// The events for a page. A comment if there is no output.
async fn frame(page: LogPage, timestamps: bool, log: &PagedLog) -> String {
    let LogPage { items, next, is_last } = page;
    let mut text = String::new();
    if !items.is_empty() {
        text = event(&next, "output", &output(items, timestamps));
    }
    if is_last {
        let (state, exit_code) = log.outcome().await.unzip();
        text += &event(END, "end", &EndDoc { state, exit_code });
    } else if text.is_empty() {
        ": keep-alive\n\n".clone_into(&mut text);
    }
    text
}

fn event(id: &str, name: &str, data: &impl Serialize) -> String {
    // Plain data always serializes, and JSON without indentation has one line.
    let json = serde_json::to_string(data).unwrap_or_default();
    format!("id: {id}\nevent: {name}\ndata: {json}\n\n")
}

/// Combines consecutive pieces of one stream, because a piece may end within a character.
fn output(items: Vec<LogItem>, timestamps: bool) -> OutputDoc {
    let (mut parts, mut notes): (Vec<(Source, Vec<LogItem>)>, _) = (Vec::new(), Vec::new());
    for item in items {
        match item {
            LogItem::Piece(piece) => {
                let of = source(&piece);
                match parts.last_mut() {
                    Some((last, pieces)) if *last == of => pieces.push(LogItem::Piece(piece)),
                    _ => parts.push((of, vec![LogItem::Piece(piece)])),
                }
            }
            LogItem::Note(note) => notes.push(note),
            LogItem::End { .. } => {}
        }
    }
    let text = |((task, index, attempt, rank, is_stderr), pieces): (Source, Vec<LogItem>)| TextDoc {
        task: task.to_string(),
        index,
        attempt,
        rank,
        stream: if is_stderr { "stderr" } else { "stdout" },
        text: String::from_utf8_lossy(&Lines::new(timestamps).written(pieces)).into_owned(),
    };
    OutputDoc { output: parts.into_iter().map(text).collect(), notes }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::header::ACCEPT;
    use muster_api::jobs::logs::Piece;

    #[test]
    fn log_events_are_sent_only_to_clients_that_prefer_them() {
        let is = |accept: &'static str| {
            is_preferred(&HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(accept))]))
        };
        assert!(
            is("text/event-stream") && is("text/event-stream, text/plain") && is("text/event-stream;q=0.5")
        );
        assert!(!is("*/*") && !is("text/plain, text/event-stream") && !is("text/event-stream;q=0"));
        assert!(is("text/event-stream, */*") && !is("text/event-stream;q=0.1, */*"));
        assert!(!is("text/event-stream;q=0.1, text/plain;q=0.2") && !is_preferred(&HeaderMap::new()));
    }

    fn piece(stderr: bool, offset: u64, bytes: &[u8]) -> LogItem {
        let (task, times, bytes) = ("fit".into(), Vec::new(), Bytes::copy_from_slice(bytes));
        let (index, attempt, rank) = (Some(3), 1, None);
        LogItem::Piece(Piece { task, index, attempt, rank, stderr, offset, bytes, times })
    }

    #[test]
    fn log_event_keeps_the_states_of_a_progress_bar_on_one_line() {
        // A page ends before the last state, which begins with a carriage return.
        let texts = [(0, "0%\r10%"), (6, "\r20%")].map(|(offset, text)| {
            let event = output(vec![piece(true, offset, text.as_bytes())], false);
            event.output.into_iter().map(|part| part.text).collect::<String>()
        });
        assert_eq!(texts.concat(), "0%\r10%\r20%");
    }

    #[test]
    fn log_event_has_the_lines_of_each_stream() {
        let euro = "€\n".as_bytes();
        let items = vec![piece(false, 0, &euro[..1]), piece(false, 1, &euro[1..]), piece(true, 0, b"x\n")];
        let text = event("AQ", "output", &output(items, false));
        let part = |stream: &str, text: &str| {
            format!(
                r#"{{"task":"fit","index":3,"attempt":1,"rank":null,"stream":"{stream}","text":"{text}\n"}}"#
            )
        };
        let output = [part("stdout", "€"), part("stderr", "x")].join(",");
        let expected = format!("id: AQ\nevent: output\ndata: {{\"output\":[{output}],\"notes\":[]}}\n\n");
        assert_eq!(text, expected);
    }
}
