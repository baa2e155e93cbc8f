//! The gRPC adapter of `muster.api.v1.Routing`.

use super::{document, named, user_of};
use muster_api::service::{Service, request};
use muster_api::services::routing::{KeySettings, UsageFilter};
use muster_proto::api::routing_server::{Routing, RoutingServer};
use muster_proto::api::{
    ClientKeyRequest, Document, GetRouteRequest, ListRoutingRequest, PutRouteRequest, RemoveRoutingRequest,
    RouteUsageRequest,
};
use tonic::codec::CompressionEncoding;
use tonic::{Request, Response, Status};

type Answer = Result<Response<Document>, Status>;

/// The service.
pub struct RoutingCalls(Service);

impl RoutingCalls {
    /// Creates the service in a form that can be added to a server. The guard admits its calls.
    #[must_use]
    pub fn server(service: Service) -> RoutingServer<Self> {
        RoutingServer::new(Self(service))
            .accept_compressed(CompressionEncoding::Gzip)
            .send_compressed(CompressionEncoding::Gzip)
    }

    async fn remove(&self, call: Request<RemoveRoutingRequest>, is_key: bool) -> Answer {
        let of_token = user_of(&call);
        let RemoveRoutingRequest { request_id, user, name, namespace } = call.into_inner();
        let by = request(request_id, named(user, of_token))?;
        document(&self.0.remove_routing(by, &namespace, name, is_key).await?)
    }

    async fn set_key(&self, call: Request<ClientKeyRequest>, is_new: bool) -> Answer {
        let of_token = user_of(&call);
        let ClientKeyRequest {
            request_id,
            user,
            name,
            namespace,
            hash,
            scope,
            rate,
            concurrency,
            budget_usd,
            unset,
        } = call.into_inner();
        let by = request(request_id, named(user, of_token))?;
        let settings = KeySettings { scope: Some(scope), rate, concurrency, budget_usd, unset: Some(unset) };
        let key = (namespace.as_str(), name.as_str());
        let doc = if is_new {
            self.0.create_key(by, key, hash, settings).await?
        } else {
            self.0.update_key(by, key, settings).await?
        };
        document(&doc)
    }
}

impl Routing for RoutingCalls {
    async fn put_route(&self, call: Request<PutRouteRequest>) -> Answer {
        let of_token = user_of(&call);
        let PutRouteRequest { request_id, user, namespace, route, file } = call.into_inner();
        let by = request(request_id, named(user, of_token))?;
        document(&self.0.put_route(by, &namespace, (&route[..], file.as_str())).await?)
    }

    async fn list_routes(&self, call: Request<ListRoutingRequest>) -> Answer {
        document(&self.0.list_routes(&call.into_inner().namespace).await?)
    }

    async fn get_route(&self, call: Request<GetRouteRequest>) -> Answer {
        let GetRouteRequest { name, namespace } = call.into_inner();
        document(&self.0.get_route(&namespace, name).await?)
    }

    async fn delete_route(&self, call: Request<RemoveRoutingRequest>) -> Answer {
        self.remove(call, false).await
    }

    async fn get_route_usage(&self, call: Request<RouteUsageRequest>) -> Answer {
        let RouteUsageRequest { namespace, target, key, month } = call.into_inner();
        document(&self.0.route_usage(UsageFilter { namespace: Some(namespace), target, key, month }).await?)
    }

    async fn create_key(&self, call: Request<ClientKeyRequest>) -> Answer {
        self.set_key(call, true).await
    }

    async fn list_keys(&self, call: Request<ListRoutingRequest>) -> Answer {
        document(&self.0.list_keys(&call.into_inner().namespace).await?)
    }

    async fn update_key(&self, call: Request<ClientKeyRequest>) -> Answer {
        self.set_key(call, false).await
    }

    async fn revoke_key(&self, call: Request<RemoveRoutingRequest>) -> Answer {
        self.remove(call, true).await
    }
}
