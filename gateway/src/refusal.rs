//! The gateway's own errors, as JSON or as a gRPC status.

use crate::body::{Body, BodyError, Response};
use hyper::StatusCode;
use hyper::header::{CONTENT_TYPE, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// What `grpc-message` encodes, besides all that is not ASCII.
const GRPC_ENCODED: &AsciiSet = &CONTROLS.add(b'%');

/// Why the gateway answers a request itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub status: StatusCode,
    /// For programs and metrics.
    pub code: &'static str,
    pub message: String,
    pub hint: String,
    /// Seconds for `Retry-After`.
    pub retry_after: Option<u64>,
}

impl Refusal {
    pub fn new(
        status: StatusCode,
        code: &'static str,
        message: impl Into<String>,
        hint: impl Into<String>,
    ) -> Self {
        Self { status, code, message: message.into(), hint: hint.into(), retry_after: None }
    }

    pub fn retry_after(self, seconds: u64) -> Self {
        Self { retry_after: Some(seconds), ..self }
    }

    pub fn into_response(self, is_grpc: bool) -> Response {
        let mut response = Response::new(Body::empty());
        let headers = response.headers_mut();
        headers.insert("muster-error", HeaderValue::from_static(self.code));
        if let Some(seconds) = self.retry_after {
            headers.insert(RETRY_AFTER, seconds.into());
        }
        if is_grpc {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
            headers.insert("grpc-status", grpc_status(self.status).into());
            let text = format!("{}; hint: {}", self.message, self.hint);
            if let Ok(text) = HeaderValue::try_from(utf8_percent_encode(&text, GRPC_ENCODED).to_string()) {
                headers.insert("grpc-message", text);
            }
            return response;
        }
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        let error = serde_json::json!({ "code": self.code, "message": self.message, "hint": self.hint });
        *response.status_mut() = self.status;
        *response.body_mut() = Body::full(format!("{{\"error\":{error}}}\n"));
        response
    }
}

/// For an error in the body of a request.
impl From<BodyError> for Refusal {
    fn from(error: BodyError) -> Self {
        let (status, code, hint) = match error {
            BodyError::TooLong(_) => (
                StatusCode::PAYLOAD_TOO_LARGE,
                "body_too_long",
                "send less, or raise `max_body` of the service",
            ),
            BodyError::Stalled(_) => {
                (StatusCode::REQUEST_TIMEOUT, "body_stalled", "send the body without long pauses")
            }
            BodyError::Broken => (StatusCode::BAD_REQUEST, "body_broken", "send the request again"),
        };
        Self::new(status, code, error.to_string(), hint)
    }
}

fn grpc_status(status: StatusCode) -> u16 {
    match status.as_u16() {
        400 => 3,
        401 => 16,
        403 => 7,
        404 | 405 => 12,
        408 | 504 => 4,
        402 | 413 | 429 => 8,
        502 | 503 => 14,
        _ => 13,
    }
}
