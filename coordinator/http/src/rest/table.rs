//! Serves the calls of the table as routes.

use super::artifacts::transfer::live;
use super::extract::{Mutation, Names, parse_json, read_json};
use super::openapi::Api;
use super::problem::Problem;
use axum::extract::{DefaultBodyLimit, FromRequestParts, Request, State};
use axum::http::{Method, header::CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, on};
use futures::future::BoxFuture;
use muster_api::{calls::Handle, service::Service};
use muster_calls::{Call, Parts, Visit, operation::Operation};
use muster_model::command;
use muster_node::{error::ApiError, stale};
use serde::de::DeserializeOwned;
use std::sync::LazyLock;

/// The reply of a call as JSON.
type Answer = BoxFuture<'static, Result<String, ApiError>>;

/// A call without its types.
pub(crate) struct Entry {
    pub name: &'static str,
    pub route: &'static str,
    pub operation: Operation,
    /// Reads the request, and begins the answer.
    pub begin: fn(Service, command::Request, Received) -> Result<Answer, Problem>,
}

pub(crate) struct Table(pub Vec<Entry>);

pub(crate) static TABLE: LazyLock<Table> = LazyLock::new(|| {
    let mut table = Table(Vec::new());
    muster_calls::jobs::each(&mut table);
    muster_calls::services::each(&mut table);
    muster_calls::automation::each(&mut table);
    muster_calls::artifacts::each(&mut table);
    muster_calls::queues::each(&mut table);
    muster_calls::workers::each(&mut table);
    muster_calls::cluster::each(&mut table);
    muster_calls::access::each(&mut table);
    table
});

impl<C: Call> Visit<C> for Table
where
    Service: Handle<C>,
{
    fn visit(&mut self) {
        let begin = |service: Service, by, mut parts: Received| -> Result<Answer, Problem> {
            let call = C::read(&mut parts)?;
            Ok(Box::pin(async move {
                stale::json(&service.handle(by, call).await?)
                    .map_err(|error| ApiError::Stopped(error.to_string()))
            }))
        };
        self.0.push(Entry { name: C::NAME, route: C::ROUTE, operation: C::operation(), begin });
    }
}

/// The parts of a request.
pub(crate) struct Received {
    pub names: std::vec::IntoIter<String>,
    pub query: String,
    /// `None` for the default value.
    pub body: Option<String>,
}

impl Parts for Received {
    type Error = Problem;

    fn name(&mut self) -> String {
        self.names.next().unwrap_or_default()
    }

    fn query<T: DeserializeOwned>(&self) -> Result<T, Problem> {
        super::query::read(&self.query)
    }

    fn body<T: DeserializeOwned + Default>(&self) -> Result<T, Problem> {
        self.body.as_deref().map_or_else(|| Ok(T::default()), parse_json)
    }
}

pub(super) fn routes(api: Api) -> Api {
    TABLE.0.iter().fold(api, |api, entry| {
        let (method, path) = entry.route.split_once(' ').expect("a method and a path");
        let filter = method.parse::<Method>().ok().and_then(|method| MethodFilter::try_from(method).ok());
        let mut route =
            on(filter.expect("a method"), move |State(service), request| answer(entry, service, request));
        if let Some(bytes) = entry.operation.body_bytes {
            route = route.layer(DefaultBodyLimit::max(bytes));
        }
        api.private(&method.to_lowercase(), path, route, &entry.operation)
    })
}

async fn answer(entry: &'static Entry, service: Service, request: Request) -> Result<Response, Problem> {
    let ((mut head, body), operation) = (request.into_parts(), &entry.operation);
    let Names::<Vec<String>>(names) = Names::from_request_parts(&mut head, &()).await?;
    let query = head.uri.query().unwrap_or_default().to_owned();
    let by = match head.method.is_safe() {
        true => command::Request { id: String::new(), user: String::new() },
        false => Mutation::from_request_parts(&mut head, &()).await?.0,
    };
    let body =
        if operation.has_body() { read_json(Request::from_parts(head, body), &()).await? } else { None };
    let body = body.or_else(|| (!operation.has_default).then(|| "{}".to_owned()));
    let json = (entry.begin)(service, by, Received { names: names.into_iter(), query, body })?.await?;
    let response = ([(CONTENT_TYPE, "application/json")], json);
    Ok(if operation.is_live { live(response) } else { response.into_response() })
}
