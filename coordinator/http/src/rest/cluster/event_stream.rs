//! `/v1/events` as server-sent events. The ID of each event is the position after it, so a client that
//! reconnects with `Last-Event-ID` neither misses nor repeats one.

use crate::rest::jobs::log_events::{EVENT_STREAM, set_unbuffered};
use crate::rest::problem::Problem;
use axum::body::{Body, Bytes};
use axum::http::HeaderValue;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::Response;
use futures::{StreamExt, stream};
use muster_api::cluster::event_stream::{Position, Streamed};
use muster_api::service::Service;
use muster_model::time::Wall;
use muster_security::access::call::{self, Call, Identity};
use muster_storage::util::clock::wall_ms;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

/// Interval between comments that keep a stream without events open.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// Sends the events after `last`, or those from now on. An error ends the stream, so that the client
/// connects again, maybe to another member.
pub(crate) async fn follow(service: Service, last: Option<&str>) -> Result<Response, Problem> {
    let at = service.event_position(last).await?;
    let denied = service.guard.until_denied(call::current());
    // An ID without data is no event, but a client resumes from it.
    let first = stream::iter([format!("retry: 1000\nid: {at}\n\n")]);
    let rest = stream::unfold((service, call::current(), at), |(service, opened, mut at)| async move {
        let next = service.events_after(&mut at, KEEP_ALIVE);
        let events = match &opened {
            Some(opened) => call::within(with_current_roles(&service, opened), next).await,
            None => next.await,
        };
        let text = frames(&events.ok()?, at);
        Some((text, (service, opened, at)))
    });
    let frames = first.chain(rest).map(|text| Ok::<_, Infallible>(Bytes::from(text))).take_until(denied);
    let mut response = Response::new(Body::from_stream(frames));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(EVENT_STREAM));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    set_unbuffered(&mut response);
    Ok(response)
}

/// The call with the roles that its token has now. It may have lost a namespace since the stream was opened.
fn with_current_roles(service: &Service, opened: &Call) -> Arc<Call> {
    let grants = service.forward.read(|state| match &opened.caller.token {
        Some(id) => state.access().grants_of_token(id, Wall(wall_ms())),
        None => state.access().grants_of(&opened.caller.user),
    });
    let caller = Identity { grants: grants.into_iter().collect(), ..opened.caller.clone() };
    Arc::new(Call::new(opened.name, opened.rule, caller, opened.from.clone()))
}

fn frames(events: &[(Position, Streamed)], end: Position) -> String {
    if events.is_empty() {
        return format!(": no events\nid: {end}\n\n");
    }
    let mut text = String::new();
    for (at, event) in events {
        let (name, data) = match event {
            Streamed::Cluster(doc) => ("cluster", serde_json::to_string(doc).unwrap_or_default()),
            Streamed::Job(doc) => ("job", serde_json::to_string(doc).unwrap_or_default()),
            Streamed::Gap => ("gap", "{}".to_owned()),
        };
        text += &format!("id: {at}\nevent: {name}\ndata: {data}\n\n");
    }
    text
}
