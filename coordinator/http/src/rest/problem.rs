//! Errors of the REST API as RFC 9457 problem documents, and the single mapping of [`ApiError`] to
//! them.

use super::hints::for_rest;
use axum::body::Body;
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use muster_api::guard::Denied;
use muster_calls::operation::PROBLEM_JSON;
use muster_job_file::{SpecCode, SpecErrors};
use muster_model::reply::Rejection;
use muster_node::error::ApiError;
use muster_node::limits::Limited;
use muster_security::TokenError;
use schemars::JsonSchema;
use serde::Serialize;
use tonic::Code;

/// `Retry-After` in seconds if there is no leader. An election takes about one second.
const RETRY_SOON: u16 = 1;
/// `Retry-After` in seconds if a disk is full. An operator has to free space.
const RETRY_LATER: u16 = 30;

/// Why a call was rejected or failed (RFC 9457).
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
#[schemars(rename = "Problem")]
pub struct ProblemDoc {
    /// Always `about:blank`. `code` identifies the problem.
    #[serde(rename = "type")]
    pub kind: String,
    /// The standard text of the HTTP status.
    pub title: String,
    #[schemars(range(min = 400, max = 599))]
    pub status: u16,
    /// What failed, and why.
    pub detail: String,
    /// Stable code for programs, for example `JOB_NOT_FOUND`.
    pub code: String,
    /// The next step for the user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// With the code `WRONG_STATE`: the state that does not allow the change, for example
    /// `succeeded`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// All errors of a job file. `detail` contains the first one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<FaultDoc>,
}

/// One error of a job file.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
#[schemars(rename = "Fault")]
pub struct FaultDoc {
    /// Stable code for programs, for example `UNKNOWN_FIELD`.
    pub code: String,
    pub message: String,
    /// The path of the field, for example `tasks.train.needs[0]`.
    pub field: Option<String>,
    /// Line number, starting at 1.
    pub line: Option<u32>,
    pub hint: Option<String>,
}

/// An error response.
#[derive(Debug, Clone)]
pub struct Problem {
    status: StatusCode,
    doc: Box<ProblemDoc>,
    /// Value of `Retry-After` in seconds. `None` to omit the header.
    retry: Option<u16>,
}

impl Problem {
    /// A problem without an [`ApiError`], for errors of HTTP itself.
    #[must_use]
    pub fn new(status: StatusCode, code: &str, detail: impl Into<String>) -> Self {
        let doc = ProblemDoc {
            kind: "about:blank".to_owned(),
            title: status.canonical_reason().unwrap_or("Unknown").to_owned(),
            status: status.as_u16(),
            detail: detail.into(),
            code: code.to_owned(),
            hint: None,
            state: None,
            errors: Vec::new(),
        };
        Self { status, doc: Box::new(doc), retry: None }
    }

    /// The problem for an invalid request (400).
    #[must_use]
    pub fn bad_request(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "BAD_REQUEST", detail)
    }

    /// Adds the next step.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.doc.hint = Some(hint.into());
        self
    }

    /// The problem document.
    #[must_use]
    pub fn doc(&self) -> &ProblemDoc {
        &self.doc
    }
}

/// The status for an invalid job file. A file that is not JSON, YAML or TOML is a bad request. A
/// file that can be parsed but has invalid contents is an unprocessable entity.
fn status_of_spec(errors: &SpecErrors) -> StatusCode {
    match errors.0.first().map(|error| error.code) {
        Some(SpecCode::NotUtf8 | SpecCode::Syntax) => StatusCode::BAD_REQUEST,
        Some(SpecCode::TooLarge) => StatusCode::PAYLOAD_TOO_LARGE,
        _ => StatusCode::UNPROCESSABLE_ENTITY,
    }
}

fn status_of_code(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::FailedPrecondition | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted | Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

fn status(error: &ApiError) -> StatusCode {
    match error {
        ApiError::Spec(errors) => status_of_spec(errors),
        ApiError::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
        ApiError::Limited(Limited::SlowRequest) => StatusCode::REQUEST_TIMEOUT,
        ApiError::Limited(_) => StatusCode::TOO_MANY_REQUESTS,
        ApiError::Impossible { .. }
        | ApiError::WorkdirNotSent
        | ApiError::NoWorkdir
        | ApiError::NoSecret { .. } => StatusCode::UNPROCESSABLE_ENTITY,
        // A conflict (409) would be a call that is still in progress, which clients repeat.
        ApiError::Rejected(Rejection::RequestIdReused { .. }) => StatusCode::UNPROCESSABLE_ENTITY,
        ApiError::Login(error) if error.is_outage() => StatusCode::SERVICE_UNAVAILABLE,
        error => status_of_code(error.grpc()),
    }
}

impl From<ApiError> for Problem {
    fn from(error: ApiError) -> Self {
        let status = status(&error);
        let mut problem = Self::new(status, error.code(), error.to_string());
        problem.doc.hint = error.hint().map(|hint| for_rest(&hint));
        problem.doc.state = error.state().map(str::to_owned);
        if let ApiError::Spec(errors) = &error {
            problem.doc.errors = errors.0.iter().map(fault).collect();
        }
        problem.retry = match &error {
            ApiError::DiskFull(_) => Some(RETRY_LATER),
            // Whole seconds, so that the limit allows the call by then.
            ApiError::Limited(limited) => {
                Some(limited.retry().as_secs().saturating_add(1).try_into().unwrap_or(u16::MAX))
            }
            _ => (status == StatusCode::SERVICE_UNAVAILABLE).then_some(RETRY_SOON),
        };
        problem
    }
}

fn fault(error: &muster_job_file::SpecError) -> FaultDoc {
    FaultDoc {
        code: error.code.as_str().to_owned(),
        message: error.message.clone(),
        field: error.field.clone(),
        line: error.line,
        hint: error.hint.as_deref().map(for_rest),
    }
}

impl From<TokenError> for Problem {
    fn from(error: TokenError) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "UNAUTHENTICATED", error.to_string()).hint(
            "send a user token in the header `Authorization: Bearer TOKEN`; `muster context show --token` \
            prints a valid one",
        )
    }
}

impl From<Denied> for Problem {
    fn from(denied: Denied) -> Self {
        match denied {
            Denied::Token(error) => error.into(),
            Denied::Role(error) => error.into(),
            Denied::Limited(limited) => ApiError::from(limited).into(),
        }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        // Plain data always serializes.
        let json = serde_json::to_vec(&self.doc).unwrap_or_default();
        let mut response = Response::new(Body::from(json));
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
        if let Some(retry) = self.retry {
            headers.insert(RETRY_AFTER, retry.into());
        }
        if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer realm=\"muster\""));
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_job_file::SpecError;
    use muster_model::ids::JobId;
    use std::time::Duration;

    fn doc(error: ApiError) -> (u16, String, Option<String>) {
        let problem = Problem::from(error);
        (problem.doc.status, problem.doc.code.clone(), problem.doc.hint.clone())
    }

    #[test]
    fn problem_status_and_code_match_the_error() {
        let wrong = Rejection::WrongState { job: JobId(1), state: "failed".into(), verb: "held".into() };
        let spec = |code| ApiError::Spec(SpecErrors(vec![SpecError::new(code, "m")]));
        for (error, status, code) in [
            (ApiError::NoJob(7), 404, "JOB_NOT_FOUND"),
            (ApiError::Rejected(Rejection::NoJob(JobId(7))), 404, "JOB_NOT_FOUND"),
            (ApiError::Rejected(wrong), 409, "WRONG_STATE"),
            (ApiError::Rejected(Rejection::RequestIdReused { id: "a".into() }), 422, "REQUEST_ID_REUSED"),
            (ApiError::BadRequest("m".into()), 400, "BAD_REQUEST"),
            (spec(SpecCode::Syntax), 400, "SYNTAX"),
            (spec(SpecCode::Cycle), 422, "CYCLE"),
            (ApiError::TooLarge(1 << 20), 413, "TOO_LARGE"),
            (ApiError::NoLeader("m".into()), 503, "NO_LEADER"),
            (ApiError::DiskFull("m".into()), 503, "DISK_FULL"),
            (ApiError::History(std::io::Error::other("m")), 500, "INTERNAL"),
        ] {
            let (is, word, _) = doc(error);
            assert_eq!((is, word.as_str()), (status, code));
        }
    }

    #[test]
    fn problem_names_the_state_that_does_not_allow_a_change() {
        let state = |state: &str| {
            let rejection = Rejection::WrongState { job: JobId(1), state: state.into(), verb: "held".into() };
            Problem::from(ApiError::Rejected(rejection)).doc.state
        };
        assert_eq!(state("failed").as_deref(), Some("failed"));
        assert_eq!(state("storing its results").as_deref(), Some("running"));
        assert_eq!(Problem::from(ApiError::NoJob(7)).doc.state, None);
    }

    #[test]
    fn problem_of_a_job_file_lists_all_errors_and_the_first_hint() {
        let errors = SpecErrors(vec![
            SpecError::at(SpecCode::UnknownField, "tasks.a.cpu", "unknown key")
                .hint("did you mean \"cpus\"?"),
            SpecError::new(SpecCode::Cycle, "a → b → a"),
        ]);
        let problem = Problem::from(ApiError::Spec(errors));
        let doc = problem.doc();
        assert_eq!((doc.status, doc.title.as_str()), (422, "Unprocessable Entity"));
        assert_eq!(doc.hint.as_deref(), Some("did you mean \"cpus\"?"));
        let fields: Vec<_> =
            doc.errors.iter().map(|fault| (fault.code.as_str(), fault.field.as_deref())).collect();
        assert_eq!(fields, [("UNKNOWN_FIELD", Some("tasks.a.cpu")), ("CYCLE", None)]);
    }

    #[test]
    fn problem_headers_contain_retry_after_and_authentication() {
        let limited = Limited::Rate { who: "bob".into(), limit: 5, retry: Duration::from_millis(2_010) };
        let response = Problem::from(ApiError::from(limited)).into_response();
        assert_eq!(response.status(), StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(response.headers()[RETRY_AFTER], "3");
        let response = Problem::from(ApiError::NoLeader("m".into())).into_response();
        assert_eq!(response.headers()[RETRY_AFTER], "1");
        assert_eq!(response.headers()[CONTENT_TYPE], PROBLEM_JSON);
        let response = Problem::from(TokenError::Missing).into_response();
        assert_eq!(response.headers()[WWW_AUTHENTICATE], "Bearer realm=\"muster\"");
        assert!(response.headers().get(RETRY_AFTER).is_none());
    }
}
