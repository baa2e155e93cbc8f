//! The path of every call from the port to its handler: the checks that all calls share, in their order.
//! Out of scope: the layers of REST and of the dashboard, which are in their routers.

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use muster_api::guard::{self, Guard};
use muster_api::handler::{GrpcServices, Handler};
use muster_api::requests::Counted;
use muster_http::grpc::timeout;
use muster_http::rest::{self, Held, Machines, Seated};
use muster_telemetry::metrics::Requests;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::codegen::{BoxFuture, Service};

/// What the checks need.
pub(super) struct Checks {
    pub guard: Guard,
    pub answered: Requests,
    /// Whether the listener has TLS with the CA of an operator.
    pub requires_certificate: bool,
    /// `None` if the listener has no TLS.
    pub machines: Option<Machines>,
}

impl Checks {
    async fn answer(&self, mut request: Request, handler: Handler<'_>) -> Response<Held> {
        let seated = Seated::of(&request, &handler);
        if let Some(refusal) = rest::refuse_surplus(self.guard.limits(), &request) {
            return refusal.map(Held::from);
        }
        let counted = Counted::begin(&request, !matches!(handler, Handler::Route(_)));
        let response = if let Some(refusal) = self.refuse_certificate(&mut request) {
            refusal
        } else if matches!(handler, Handler::ForMachines(_)) {
            handler.run(request).await
        } else {
            let deadline = timeout::begin(&mut request);
            let answer = pin!(guard::on_grpc(&self.guard, request, handler));
            timeout::end_in_time(deadline, answer).await
        };
        if let Some(counted) = counted {
            counted.end(&self.answered, &response);
        }
        seated.hold(response)
    }

    /// The answer to a call whose connection lacks the right certificate.
    fn refuse_certificate(&self, request: &mut Request) -> Option<Response> {
        if self.requires_certificate
            && let Some(refusal) = rest::refuse_without_certificate(request)
        {
            return Some(refusal);
        }
        self.machines.as_ref()?.refuse(request)
    }
}

/// Everything that a member serves on its port. Cloning it is cheap.
#[derive(Clone)]
pub(super) struct Routes(Arc<Shared>);

struct Shared {
    checks: Arc<Checks>,
    for_users: GrpcServices,
    for_machines: GrpcServices,
    router: Router,
}

impl Routes {
    /// `router` gets the calls that are for none of the services.
    pub fn new(checks: Checks, for_users: GrpcServices, for_machines: GrpcServices, router: Router) -> Self {
        let checks = Arc::new(checks);
        let router: Router = router.layer(from_fn_with_state(checks.clone(), on_route)).with_state(());
        Self(Arc::new(Shared { checks, for_users, for_machines, router }))
    }
}

/// The checks are a layer of the router, because a call is counted under the name of its route.
async fn on_route(State(checks): State<Arc<Checks>>, request: Request, next: Next) -> Response {
    checks.answer(request, Handler::Route(next)).await.map(Body::new)
}

impl Shared {
    fn service_at(&self, path: &str) -> Option<Handler<'_>> {
        let for_users = self.for_users.at(path).map(Handler::ForUsers);
        for_users.or_else(|| self.for_machines.at(path).map(Handler::ForMachines))
    }

    async fn answer(self: Arc<Self>, request: Request) -> Result<Response<Held>, Infallible> {
        let handler = self.service_at(request.uri().path());
        if let Some(handler) = handler {
            return Ok(self.checks.answer(request, handler).await);
        }
        let mut router = self.router.clone();
        let Ok(response) = router.call(request).await;
        Ok(response.map(Held::from))
    }
}

impl Service<Request<tonic::body::Body>> for Routes {
    type Response = Response<Held>;
    type Error = Infallible;
    type Future = BoxFuture<Response<Held>, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<tonic::body::Body>) -> Self::Future {
        Box::pin(self.0.clone().answer(request.map(Body::new)))
    }
}
