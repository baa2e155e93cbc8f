//! `/metrics`: the metrics of this member. A user token is required, as for other calls, or a token with
//! the role `metrics`.

use crate::rest::Problem;
use crate::rest::accept::preferred;
use crate::rest::artifacts::transfer::{in_parts, live};
use crate::rest::openapi::Api;
use axum::extract::State;
use axum::http::HeaderValue;
use axum::http::header::{CONTENT_TYPE, HeaderMap};
use axum::response::Response;
use muster_api::service::Service;
use muster_calls::operation::Operation;
use muster_metrics::Format;
use muster_node::error::ApiError;

/// The only path for tokens with the role `metrics`.
pub(crate) const PATH: &str = "/metrics";
const FORMATS: [&str; 2] = ["text/plain", "application/openmetrics-text"];
/// The next step without a valid token.
pub(crate) const TOKEN_HINT: &str = "send a token in the header `Authorization: Bearer TOKEN`; `muster token \
                                     create --role metrics` creates one that allows nothing else";

pub(crate) fn routes(api: Api) -> Api {
    let about = "Metrics of this member.\nPrometheus text, or OpenMetrics if the request prefers \
        `application/openmetrics-text`.";
    api.get(
        PATH,
        get,
        Operation::new("cluster", "getMetrics", about)
            .text("Metrics", FORMATS[0])
            .text("Metrics", FORMATS[1]),
    )
}

async fn get(State(service): State<Service>, headers: HeaderMap) -> Result<Response, Problem> {
    let format = Format::accepted(Some(preferred(&headers, &FORMATS)));
    let scrape = service.metrics(format).await?;
    let mut response = if scrape.is_large {
        in_parts(&headers, scrape.parts).await.map_err(|error| ApiError::Stopped(error.to_string()))?
    } else {
        live(scrape.parts.collect::<String>())
    };
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(format.content_type()));
    Ok(response)
}
