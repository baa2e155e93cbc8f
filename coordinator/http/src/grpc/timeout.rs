//! Deadlines of gRPC calls. A client sends the time that it waits in the header `grpc-timeout`.
//!
//! tonic stops a call at its deadline, but answers `CANCELLED`, and lets streams continue. Clients
//! end their streams themselves, but a gateway between client and member may not.

use axum::extract;
use axum::response::Response;
use futures::{Stream, StreamExt, stream};
use std::pin::Pin;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tonic::{Request, Status};

/// How much earlier than tonic the answer is sent. Timers have steps of 1 ms.
const EARLIER: Duration = Duration::from_millis(2);

/// When a call must end. Stored in the request's extensions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Deadline(Instant);

/// Reads the deadline of a call that begins, and stores it in the request. `None` if its client waits without
/// a limit.
pub fn begin(request: &mut extract::Request) -> Option<Deadline> {
    let timeout = parse(request.headers().get("grpc-timeout")?.to_str().ok()?)?;
    let deadline = Deadline(Instant::now().checked_add(timeout.saturating_sub(EARLIER))?);
    request.extensions_mut().insert(deadline);
    Some(deadline)
}

/// Makes a call end at its deadline with `DEADLINE_EXCEEDED`.
pub async fn end_in_time(deadline: Option<Deadline>, answer: impl Future<Output = Response>) -> Response {
    let Some(Deadline(at)) = deadline else { return answer.await };
    timeout_at(at, answer).await.unwrap_or_else(|_| exceeded().into_http())
}

fn exceeded() -> Status {
    Status::deadline_exceeded("the deadline of the call has passed")
}

/// Parses a timeout: at most 8 digits and a unit, as in `500m` for 500 ms.
fn parse(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if number.len() > 8 || !number.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let number: u64 = number.parse().ok()?;
    match unit {
        "H" => Some(Duration::from_secs(number * 3_600)),
        "M" => Some(Duration::from_secs(number * 60)),
        "S" => Some(Duration::from_secs(number)),
        "m" => Some(Duration::from_millis(number)),
        "u" => Some(Duration::from_micros(number)),
        "n" => Some(Duration::from_nanos(number)),
        _ => None,
    }
}

/// The deadline of a call. `None` if its client waits without a limit.
pub fn of<T>(call: &Request<T>) -> Option<Deadline> {
    call.extensions().get().copied()
}

/// Ends the stream of an answer at the deadline of its call.
pub fn limited<T: Send + 'static>(
    deadline: Option<Deadline>,
    items: impl Stream<Item = Result<T, Status>> + Send + 'static,
) -> Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>> {
    let Some(Deadline(at)) = deadline else { return Box::pin(items) };
    Box::pin(stream::unfold(Some(Box::pin(items)), move |items| async move {
        let mut items = items?;
        match timeout_at(at, items.next()).await {
            Ok(item) => item.map(|item| (item, Some(items))),
            Err(_) => Some((Err(exceeded()), None)),
        }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;
    use axum::http;
    use tonic::Code;

    #[test]
    fn deadline_header_has_a_number_and_a_unit() {
        assert_eq!(parse("500m"), Some(Duration::from_millis(500)));
        assert_eq!(parse("99999999H"), Some(Duration::from_secs(99_999_999 * 3_600)));
        for bad in ["", "m", "5", "5x", "-5m", "+5m", "123456789S", "5µ"] {
            assert_eq!(parse(bad), None, "{bad:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn deadline_ends_a_call_that_waits() {
        let mut request = http::Request::get("/").header("grpc-timeout", "1S").body(Body::empty()).unwrap();
        let began = Instant::now();
        let response = end_in_time(begin(&mut request), std::future::pending::<Response>()).await;
        assert_eq!(response.headers()["grpc-status"], "4");
        assert!(began.elapsed() < Duration::from_secs(1));
    }

    #[tokio::test(start_paused = true)]
    async fn deadline_ends_a_stream_that_waits() {
        let items = || stream::iter([Ok(1)]).chain(stream::pending());
        let deadline = Some(Deadline(Instant::now() + Duration::from_secs(1)));
        let received: Vec<Result<i32, Code>> =
            limited(deadline, items()).map(|item| item.map_err(|status| status.code())).collect().await;
        assert_eq!(received, [Ok(1), Err(Code::DeadlineExceeded)]);
        let ended = limited(deadline, stream::iter([Ok(1)])).count().await;
        assert_eq!(ended, 1, "a stream that ends in time");
    }
}
