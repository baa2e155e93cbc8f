//! A call reaches the gRPC service that its path names.

use crate::grpc::reflection;
use axum::body::Body;
use muster_api::handler::{GrpcServices, Handler};

#[tokio::test]
async fn grpc_service_is_found_by_its_whole_name() {
    let mut services = GrpcServices::default();
    reflection::add(&mut services);
    let name = "grpc.reflection.v1alpha.ServerReflection";
    for path in [format!("/{name}"), format!("/{name}/"), format!("/{name}s/A"), format!("//{name}/A")] {
        assert!(services.at(&path).is_none(), "{path}");
    }
    let path = format!("/{name}/NoSuchMethod");
    let service = services.at(&path).expect("a service");
    assert_eq!(service.name, name);
    let request = axum::http::Request::post(path.as_str()).body(Body::empty()).expect("a request");
    let response = Handler::ForUsers(service).run(request).await;
    assert_eq!(response.headers()["grpc-status"], "12");
}
