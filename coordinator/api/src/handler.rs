//! What answers a call: a route of axum, or a gRPC service. Calls reach the services without axum's router,
//! which clones a route with all its layers for every call.

use axum::body::Body;
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use std::convert::Infallible;
use tonic::codegen::{BoxFuture, Service};
use tonic::server::NamedService;

type GrpcResponse = Response<tonic::body::Body>;
type GrpcAnswer = BoxFuture<GrpcResponse, Infallible>;

/// What answers a call after its checks.
pub enum Handler<'a> {
    /// A route of REST or of the dashboard, or the answer for an unknown path.
    Route(Next),
    /// A service for users and their programs, which is behind the guard.
    ForUsers(&'a GrpcService),
    /// A service for members or workers. It verifies their credentials itself.
    ForMachines(&'a GrpcService),
}

impl Handler<'_> {
    /// Answers the call.
    pub async fn run(self, request: Request) -> Response {
        match self {
            Self::Route(mut next) => {
                let Ok(response) = next.call(request).await;
                response
            }
            Self::ForUsers(service) | Self::ForMachines(service) => {
                let Ok(response) = (service.answer)(request).await;
                response.map(Body::new)
            }
        }
    }
}

/// A service that tonic has generated.
pub struct GrpcService {
    /// With its package, as in `muster.api.v1.Api`.
    pub name: &'static str,
    answer: Box<dyn Fn(Request) -> GrpcAnswer + Send + Sync>,
}

/// Services by their names.
#[derive(Default)]
pub struct GrpcServices(Vec<GrpcService>);

impl GrpcServices {
    /// Adds a service. They are searched in this order.
    pub fn serve<S>(&mut self, service: S) -> &mut Self
    where
        S: Service<Request, Response = GrpcResponse, Error = Infallible, Future = GrpcAnswer>,
        S: NamedService + Clone + Send + Sync + 'static,
    {
        let answer = Box::new(move |request: Request| service.clone().call(request));
        self.0.push(GrpcService { name: S::NAME, answer });
        self
    }

    /// The service for a path such as `/muster.api.v1.Api/Submit`. The method may not exist.
    #[must_use]
    pub fn at(&self, path: &str) -> Option<&GrpcService> {
        let (name, method) = path.strip_prefix('/')?.split_once('/')?;
        self.0.iter().find(|service| service.name == name).filter(|_| !method.is_empty())
    }
}
