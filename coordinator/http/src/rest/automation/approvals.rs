//! The page of a signed link for an approval. A `GET` of a link
//! changes nothing, because mail filters and chat programs open links by themselves.

use crate::rest::extract::Id;
use crate::rest::openapi::Api;
use crate::rest::problem::Problem;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY};
use axum::response::{IntoResponse, Response};
use maud::{DOCTYPE, Html, html};
use muster_api::guard::address;
use muster_api::service::Service;
use muster_calls::operation::Operation;
use muster_model::automation::approval::APPROVAL_TEXT_MAX;
use serde_json::json;

const LINK: &str = "/v1/approvals/{link}";
/// Maximum size of the form in bytes.
const FORM_MAX: usize = 16 << 10;

pub(crate) fn routes(api: Api) -> Api {
    let link = |id, about| {
        Operation::new("jobs", id, about)
            .path("link", "The signed part of a link in a notification", json!({ "type": "string" }))
            .text("A page for people", "text/html")
            .refuses(&[400, 404, 409])
    };

    let answer_it = "Answer with a signed link.\nThe body is a form with `answer=approve` or `answer=reject`, and \
        an optional `comment`.";
    api.get_public(
        LINK,
        show_link,
        link("getApprovalLink", "The question of a signed link.\nChanges nothing."),
    )
    .post_public(LINK, answer_link, link("answerApprovalLink", answer_it))
}

fn ended() -> Problem {
    let detail = "the link is not valid, or its request for approval was answered or has ended";
    Problem::new(StatusCode::NOT_FOUND, "APPROVAL_NOT_FOUND", detail)
        .hint("`muster show ID` shows the answer")
}

fn page(title: &str, content: &Html) -> Response {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) }
            }
            body { main { h1 { (title) } (content) } }
        }
    };
    let headers = [
        (CONTENT_TYPE, "text/html; charset=utf-8"),
        (CONTENT_SECURITY_POLICY, "default-src 'none'; form-action 'self'; frame-ancestors 'none'"),
        (REFERRER_POLICY, "no-referrer"),
        (CACHE_CONTROL, "no-store"),
    ];
    (headers, page.into_string()).into_response()
}

async fn show_link(State(service): State<Service>, Id(token): Id) -> Result<Response, Problem> {
    let (_, doc) = service.linked_approval(&token).await?.ok_or_else(ended)?;
    let content = html! {
        p { "Job " (doc.job) " (" (doc.name) ") of " (doc.user) " has waited since " (doc.since) "." }
        @if !doc.message.is_empty() { blockquote { (doc.message) } }
        form method="post" {
            p { label { "Comment " textarea name="comment" maxlength=(APPROVAL_TEXT_MAX) {} } }
            button name="answer" value="approve" { "Approve: the job continues" }
            " "
            button name="answer" value="reject" { "Reject: the task fails" }
        }
    };
    Ok(page(&format!("Approve task {}.{}?", doc.job, doc.task), &content))
}

async fn answer_link(
    State(service): State<Service>,
    Id(token): Id,
    request: Request,
) -> Result<Response, Problem> {
    let from = address(&request);
    let found = service.linked_approval(&token).await?.ok_or_else(ended)?;
    let form = axum::body::to_bytes(request.into_body(), FORM_MAX).await;
    let form = form.map_err(|_| Problem::bad_request("the form is incomplete or too large"))?;
    let field = |wanted: &str| {
        let value = form_urlencoded::parse(&form).find(|(name, _)| name == wanted);
        value.map(|(_, value)| value.split_whitespace().collect::<Vec<_>>().join(" ")).unwrap_or_default()
    };
    let (answer, comment) = (field("answer"), field("comment"));
    if answer != "approve" && answer != "reject" {
        return Err(Problem::bad_request("the form needs answer=approve or answer=reject"));
    }
    let doc = service.answer_link(found, answer == "approve", &comment, from).await?;
    Ok(page(&format!("Task {} is {}", doc.id, doc.answer), &html! { p { "The answer is recorded." } }))
}
