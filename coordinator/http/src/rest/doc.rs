//! A document as a response.

use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use muster_node::stale;
use serde::Serialize;

/// A document in a response.
pub struct Doc<T>(pub T);

impl<T: Serialize> IntoResponse for Doc<T> {
    fn into_response(self) -> Response {
        // Plain data always serializes.
        let json = stale::json(&self.0).unwrap_or_default();
        let mut response = Response::new(Body::from(json));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response
    }
}
