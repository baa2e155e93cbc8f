//! One call of a tier or a service with its entry in the ledger, and the body that finds its tokens on the way
//! to the client.

use super::ledger::Ledger;
use super::openai::{self, Tokens, UsageScanner};
use crate::body::{Body, BodyError, Polled, Response};
use crate::keys::Pass;
use bytes::Bytes;
use hyper::HeaderMap;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE};
use muster_model::services::route::{Price, Tally, UsageOf};
use parking_lot::Mutex;
use serde_json::Value;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// A longer line of a stream of events is passed on unread.
const LINE_BYTES_MAX: usize = 1 << 20;
/// For the estimate of a stream that ends before its usage.
const BYTES_PER_TOKEN: u64 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Failed,
    Escalated,
    Answered,
}

/// A call. It is booked when it is dropped, so also if the client goes away.
pub(super) struct Call {
    ledger: Arc<Mutex<Ledger>>,
    of: UsageOf,
    pub outcome: Outcome,
    pub price: Price,
    /// The price of the last tier.
    pub baseline: Price,
    /// Whether the answer should state its tokens.
    pub has_usage: bool,
    pub request_bytes: u64,
    /// Whether the event with the usage is only for the gateway.
    pub hides_usage: bool,
    pub tokens: Option<Tokens>,
    /// Number of events so far. `None` unless the answer is a stream of them.
    pub events: Option<u64>,
}

pub(super) fn has_type(headers: &HeaderMap, media: &str) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(media.as_bytes()))
}

/// The status of an answer. That of gRPC counts if it is in the head, as for most errors.
pub(super) fn status(response: &Response) -> u16 {
    match response.headers().get("grpc-status").map(|status| status.as_bytes()) {
        None | Some(b"0") => response.status().as_u16(),
        Some(b"2" | b"4" | b"8" | b"13" | b"14" | b"15") => 500,
        Some(_) => 400,
    }
}

impl Call {
    pub fn new(ledger: &Arc<Mutex<Ledger>>, of: UsageOf) -> Self {
        Self {
            ledger: ledger.clone(),
            of,
            outcome: Outcome::Failed,
            price: Price::default(),
            baseline: Price::default(),
            has_usage: false,
            request_bytes: 0,
            hides_usage: false,
            tokens: None,
            events: None,
        }
    }

    /// The answer for the client. The call and the pass end with its body.
    pub fn answer(mut self, mut response: Response, pass: Option<Pass>) -> Response {
        self.outcome = if status(&response) < 400 { Outcome::Answered } else { Outcome::Failed };
        self.has_usage &= self.outcome == Outcome::Answered;
        self.events = (self.has_usage && has_type(response.headers(), "text/event-stream")).then_some(0);
        let filters = self.hides_usage && self.events.is_some();
        if filters {
            response.headers_mut().remove(CONTENT_LENGTH);
        }
        let (open, scanner, line) = (Some((self, pass)), UsageScanner::default(), Vec::new());
        response.map(|body| {
            Body::boxed(Metered { body, open, scanner, line, filters, has_hidden: false, is_ended: false })
        })
    }

    /// Reads a whole line of a stream. Returns whether the client gets it.
    fn on_line(&mut self, line: &[u8]) -> bool {
        let Some(data) = line.strip_prefix(b"data:").filter(|data| data.contains(&b'{')) else { return true };
        self.events = self.events.map(|events| events + 1);
        if !data.windows(8).any(|part| part == b"_tokens\"") {
            return true;
        }
        let event: Value = serde_json::from_slice(data).unwrap_or_default();
        let found = openai::tokens(&event["usage"]).or_else(|| openai::tokens(&event["response"]["usage"]));
        self.tokens = found.or(self.tokens);
        // Clients that have not asked for it expect a choice in each event.
        !(self.hides_usage && found.is_some() && event["choices"][0].is_null())
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let mut tally = Tally::default();
        if self.outcome == Outcome::Failed {
            tally.failed = 1;
        } else {
            // Without the estimate, a client that leaves before the last event would pay nothing.
            let estimate = self.events.map(|events| (self.request_bytes / BYTES_PER_TOKEN, events));
            let (input, output) = self.tokens.or(estimate).unwrap_or_default();
            (tally.input_tokens, tally.output_tokens) = self.tokens.unwrap_or_default();
            tally.unknown = u64::from(self.has_usage && self.tokens.is_none());
            tally.cost = self.price.of(input, output);
            if self.outcome == Outcome::Answered {
                (tally.answered, tally.baseline) = (1, self.baseline.of(input, output));
            } else {
                tally.escalated = 1;
            }
        }
        self.ledger.lock().book(std::mem::take(&mut self.of), &tally);
    }
}

struct Metered {
    body: Body,
    /// `None` from the end of the body on.
    open: Option<(Call, Option<Pass>)>,
    scanner: UsageScanner,
    /// The line of a stream that has no end yet.
    line: Vec<u8>,
    /// Whether only whole lines are passed on, so that one can be left out.
    filters: bool,
    /// Whether the last line was left out. The empty line that ends its event is left out too.
    has_hidden: bool,
    is_ended: bool,
}

impl Metered {
    /// Reads a part of the body, and returns what the client gets now.
    fn on_data(&mut self, data: Bytes) -> Bytes {
        let Some((call, _)) = self.open.as_mut().filter(|(call, _)| call.has_usage) else { return data };
        if call.events.is_none() {
            call.tokens = self.scanner.scan(&data).or(call.tokens);
            return data;
        }
        let mut passed = Vec::new();
        for part in data.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend_from_slice(part);
            let is_whole = part.ends_with(b"\n");
            if is_whole || self.line.len() > LINE_BYTES_MAX {
                let ends_hidden = self.has_hidden && self.line.trim_ascii().is_empty();
                self.has_hidden = is_whole && !call.on_line(&self.line);
                if self.filters && !self.has_hidden && !ends_hidden {
                    passed.append(&mut self.line);
                }
                self.line.clear();
            }
        }
        if !self.filters {
            return data;
        }
        if self.body.is_end_stream() {
            passed.append(&mut self.line);
        }
        passed.into()
    }
}

impl HttpBody for Metered {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let this = self.get_mut();
        while !this.is_ended {
            let Some(next) = ready!(Pin::new(&mut this.body).poll_frame(cx)) else {
                (this.open, this.is_ended) = (None, true);
                let rest = Bytes::from(std::mem::take(&mut this.line));
                return Poll::Ready((this.filters && !rest.is_empty()).then(|| Ok(Frame::data(rest))));
            };
            let next = next.map(|frame| frame.map_data(|data| this.on_data(data)));
            // The client may send its next request as soon as it has the last part.
            if this.body.is_end_stream() {
                this.open = None;
            }
            if !next.as_ref().is_ok_and(|frame| frame.data_ref().is_some_and(Bytes::is_empty)) {
                return Poll::Ready(Some(next));
            }
        }
        Poll::Ready(None)
    }

    fn is_end_stream(&self) -> bool {
        self.is_ended || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        if self.filters { SizeHint::default() } else { self.body.size_hint() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::{BodyExt, StreamBody};
    use hyper::header::HeaderValue;
    use muster_model::cost::month::Month;

    const WORD: &str = "data: {\"choices\":[{\"delta\":{}}]}\n\n";
    const USAGE: &str = "data: {\"choices\":[],\"usage\":{\"prompt_tokens\":10,\"completion_tokens\":5}}\n";

    /// What the client gets of a stream that arrives in small parts, and what is booked.
    async fn pass_on(stream: String, hides_usage: bool) -> (String, Tally) {
        let ledger = Arc::new(Mutex::new(Ledger::default()));
        let mut call = Call::new(&ledger, UsageOf::default());
        (call.has_usage, call.hides_usage, call.request_bytes) = (true, hides_usage, 8);
        call.price = Price { request: 1, input: 10, output: 1_000 };
        call.baseline = Price { request: 7, ..Price::default() };
        let parts = stream.as_bytes().chunks(7).map(|part| Ok(Frame::data(Bytes::copy_from_slice(part))));
        let parts: Vec<Result<Frame<Bytes>, BodyError>> = parts.collect();
        let mut response = Response::new(Body::boxed(StreamBody::new(futures::stream::iter(parts))));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
        let got = call.answer(response, None).into_body().collect().await.expect("a body").to_bytes();
        let batch = ledger.lock().batch(std::time::Instant::now(), Month(1), true).expect("a batch");
        (String::from_utf8_lossy(&got).into_owned(), batch.rows[0].tally)
    }

    #[tokio::test]
    async fn stream_has_its_usage_only_for_a_client_that_has_asked() {
        let stream = format!("{WORD}{USAGE}\ndata: [DONE]");
        let tally = Tally {
            answered: 1,
            input_tokens: 10,
            output_tokens: 5,
            cost: 5_101,
            baseline: 7,
            ..Tally::default()
        };
        assert_eq!(pass_on(stream.clone(), true).await, (format!("{WORD}data: [DONE]"), tally));
        assert_eq!(pass_on(stream.clone(), false).await, (stream, tally));
    }

    #[tokio::test]
    async fn stream_without_usage_is_unknown_and_costs_an_estimate() {
        let tally = Tally { answered: 1, unknown: 1, cost: 3_021, baseline: 7, ..Tally::default() };
        assert_eq!(pass_on(WORD.repeat(3), true).await, (WORD.repeat(3), tally));
    }
}
