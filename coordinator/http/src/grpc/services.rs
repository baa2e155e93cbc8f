//! The gRPC adapter of `muster.api.v1.Services` and `muster.api.v1.Gateways`.

use super::{accepts_stale, document, named, read, user_of};
use muster_api::service::{Service, request};
use muster_api::services::{Asked, Range, ServiceName};
use muster_proto::api::gateways_server::{Gateways, GatewaysServer};
use muster_proto::api::services_server::{Services, ServicesServer};
use muster_proto::api::{
    ChangeServiceRequest, Document, EndpointsRequest, GatewayTableRequest, GetServiceRequest,
    ListServicesRequest, MutationReply, ScaleServiceRequest,
};
use std::time::Duration;
use tonic::codec::CompressionEncoding;
use tonic::{Request, Response, Status};

type Answer = Result<Response<Document>, Status>;

/// Both services.
pub struct ServiceCalls(Service);

impl ServiceCalls {
    /// Creates the service for users in a form that can be added to a server. The guard admits its calls.
    #[must_use]
    pub fn server(service: Service) -> ServicesServer<Self> {
        ServicesServer::new(Self(service))
            .accept_compressed(CompressionEncoding::Gzip)
            .send_compressed(CompressionEncoding::Gzip)
    }

    /// The same for gateways.
    #[must_use]
    pub fn for_gateways(service: Service) -> GatewaysServer<Self> {
        GatewaysServer::new(Self(service))
    }

    async fn change(
        &self,
        call: Request<ChangeServiceRequest>,
        asked: fn(Option<u32>, String) -> Asked,
    ) -> Answer {
        let of_token = user_of(&call);
        let ChangeServiceRequest { request_id, user, name, namespace, revision, reason } = call.into_inner();
        let by = request(request_id, named(user, of_token))?;
        document(&self.0.change_service(by, &ServiceName { name, namespace }, asked(revision, reason)).await?)
    }
}

impl Services for ServiceCalls {
    async fn list(&self, call: Request<ListServicesRequest>) -> Answer {
        let asked = call.get_ref();
        read(accepts_stale(&call), self.0.list_services(&asked.namespace, asked.job)).await
    }

    async fn get(&self, call: Request<GetServiceRequest>) -> Answer {
        let accepts_stale = accepts_stale(&call);
        let GetServiceRequest { name, namespace } = call.into_inner();
        read(accepts_stale, self.0.get_service(&ServiceName { name, namespace })).await
    }

    async fn scale(&self, call: Request<ScaleServiceRequest>) -> Answer {
        let of_token = user_of(&call);
        let ScaleServiceRequest { request_id, user, name, namespace, min, max, auto } = call.into_inner();
        let (by, asked) =
            (request(request_id, named(user, of_token))?, Asked::Scale(Range { min, max, auto }));
        document(&self.0.change_service(by, &ServiceName { name, namespace }, asked).await?)
    }

    async fn roll_out(&self, call: Request<ChangeServiceRequest>) -> Answer {
        self.change(call, |revision, _| Asked::RollOut(revision)).await
    }

    async fn promote(&self, call: Request<ChangeServiceRequest>) -> Answer {
        self.change(call, |_, _| Asked::Promote).await
    }

    async fn roll_back(&self, call: Request<ChangeServiceRequest>) -> Answer {
        self.change(call, Asked::RollBack).await
    }

    async fn delete(&self, call: Request<ChangeServiceRequest>) -> Answer {
        self.change(call, |_, _| Asked::Delete).await
    }

    async fn endpoints(&self, call: Request<EndpointsRequest>) -> Answer {
        let EndpointsRequest { format, name, namespace } = call.into_inner();
        document(&self.0.service_endpoints(&format, &ServiceName { name, namespace }).await?)
    }
}

impl Gateways for ServiceCalls {
    async fn table(&self, call: Request<GatewayTableRequest>) -> Answer {
        let GatewayTableRequest { after, wait_ms } = call.into_inner();
        let json = self.0.gateway_table(after, Duration::from_millis(wait_ms)).await?;
        Ok(Response::new(Document { json: json.unwrap_or_else(|| "null".to_owned()) }))
    }

    async fn report(&self, call: Request<Document>) -> Result<Response<MutationReply>, Status> {
        self.0.gateway_report(&call.into_inner().json).await?;
        Ok(Response::new(MutationReply::default()))
    }
}
