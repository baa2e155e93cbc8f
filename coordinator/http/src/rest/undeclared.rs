//! Refuses parameters and fields of calls that have none. If they were ignored, a cancel with
//! `?task=train` would stop the whole job. [`super::extract`] checks the calls that have some.

use super::extract::read_body;
use super::problem::Problem;
use axum::body::Body;
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use serde_json::Value;

/// Refuses every parameter.
pub(super) async fn refuse_parameters(request: Request, next: Next) -> Response {
    let query = request.uri().query().unwrap_or_default();
    let Some((name, _)) = form_urlencoded::parse(query.as_bytes()).next() else {
        return next.run(request).await;
    };
    let problem = Problem::bad_request(format!("parameter {name:?} does not exist"));
    problem.hint("leave it out: this call has no parameters").into_response()
}

/// Refuses every body with content.
pub(super) async fn refuse_body(request: Request, next: Next) -> Response {
    let (parts, body) = request.into_parts();
    let read = read_body(Request::from_parts(parts.clone(), body), &()).await;
    match read.and_then(|body| check(&body)) {
        Ok(()) => next.run(Request::from_parts(parts, Body::empty())).await,
        Err(problem) => problem.into_response(),
    }
}

/// Accepts the values without content that some HTTP libraries send instead of no body.
fn check(body: &[u8]) -> Result<(), Problem> {
    let detail = match serde_json::from_slice::<Value>(body) {
        _ if body.trim_ascii().is_empty() => return Ok(()),
        Ok(Value::Null) => return Ok(()),
        Ok(Value::String(text)) if text.is_empty() => return Ok(()),
        Ok(Value::Array(items)) if items.is_empty() => return Ok(()),
        Ok(Value::Object(fields)) => match fields.keys().next() {
            Some(name) => format!("field {name:?} does not exist"),
            None => return Ok(()),
        },
        _ => "the request has a body".to_owned(),
    };
    Err(Problem::bad_request(detail).hint("leave it out: this call has no body"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::Router;
    use axum::body::to_bytes;
    use axum::http::Request;
    use axum::middleware::from_fn;
    use axum::routing::post;
    use tonic::codegen::Service;

    #[tokio::test]
    async fn undeclared_parameters_and_fields_are_refused_by_name() {
        let route = post(|body: String| async move { format!("done{body}") });
        let route = route.route_layer(from_fn(refuse_parameters)).route_layer(from_fn(refuse_body));
        let mut routes: Router = Router::new().route("/cancel", route);
        let mut call = async |path: &str, body: &'static str| {
            let request = Request::post(path).body(Body::from(body)).expect("a request");
            let response = routes.call(request).await.expect("a response");
            let body = to_bytes(response.into_body(), 1 << 10).await.expect("a body");
            String::from_utf8_lossy(&body).into_owned()
        };
        for empty in ["", " \n", "{}", "null", "[]", "\"\""] {
            assert_eq!(call("/cancel?", empty).await, "done", "{empty:?}");
        }
        for (path, body, named) in [
            ("/cancel?task=train", "", r#"parameter \"task\" does not exist"#),
            ("/cancel", r#"{"task": "train"}"#, r#"field \"task\" does not exist"#),
            ("/cancel", "task=train", "the request has a body"),
        ] {
            let refused = call(path, body).await;
            assert!(refused.contains(named), "{refused}");
        }
    }
}
