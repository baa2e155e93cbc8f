//! Client certificates. If the operator has set a CA, every call needs one, REST and gRPC alike,
//! except the probes of both: load balancers and supervisors often have none. TLS itself therefore
//! accepts connections without one.

use crate::rest::cluster::health;
use crate::rest::is_grpc;
use crate::rest::problem::Problem;
use crate::rest::workers::machines::RENEW;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use muster_proto::tls::Connection;
use tonic_health::pb::health_server;

const MISSING: &str = "the connection has no client certificate";
const HINT: &str = "use a certificate that the CA of the cluster issued; only /healthz and /readyz need none";

/// Whether this is the path of a probe, over REST or gRPC.
pub(crate) fn is_probe(path: &str) -> bool {
    let service = path.strip_prefix('/').and_then(|path| path.split_once('/')).map(|(service, _)| service);
    health::PATHS.contains(&path) || service == Some(health_server::SERVICE_NAME)
}

/// The answer to a call on a connection without a client certificate. `None` if the call may continue. For
/// listeners with the CA of an operator.
#[must_use]
pub fn refuse_without_certificate(request: &Request) -> Option<Response> {
    // TLS has verified the certificate if there is one.
    let connection = request.extensions().get::<Connection>();
    let has_certificate = connection.is_some_and(|connection| connection.has_certificate);
    let path = request.uri().path();
    // A worker renews its certificate also after its end.
    if has_certificate || is_probe(path) || path == RENEW {
        return None;
    }
    if is_grpc(request.headers()) {
        return Some(tonic::Status::unauthenticated(format!("{MISSING}: {HINT}")).into_http());
    }
    Some(Problem::new(StatusCode::UNAUTHORIZED, "UNAUTHENTICATED", MISSING).hint(HINT).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;
    use axum::http::Request;

    #[test]
    fn certificate_is_required_for_every_call_but_the_probes() {
        let call = |path: &str, media: &str| {
            let request = Request::get(path).header("content-type", media).body(Body::empty()).unwrap();
            let response = refuse_without_certificate(&request).unwrap_or_default();
            let grpc = response.headers().get("grpc-status").map(|code| code.to_str().unwrap().to_owned());
            (response.status().as_u16(), grpc)
        };
        for path in health::PATHS {
            assert_eq!(call(path, ""), (200, None), "{path}");
        }
        for path in ["/metrics", "/v1/jobs", "/healthz/", "/"] {
            assert_eq!(call(path, ""), (401, None), "{path}");
        }
        let grpc = call("/muster.api.v1.Api/ListWorkers", "application/grpc");
        assert_eq!(grpc, (200, Some("16".to_owned())));
        assert_eq!(call("/grpc.health.v1.Health/Check", "application/grpc"), (200, None));
    }
}
