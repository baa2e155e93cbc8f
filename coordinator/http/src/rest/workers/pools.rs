//! `/v1/pools`: configured pools, and pools known from workers. [`super::autoscale`] returns only
//! the signals.

use crate::rest::doc::Doc;
use crate::rest::extract::Id;
use crate::rest::openapi::Api;
use crate::rest::operation::Operation;
use crate::rest::problem::Problem;
use axum::extract::State;
use muster_api::service::Service;
use muster_documents::{PoolDoc, PoolsDoc};
use serde_json::json;

pub(crate) fn routes(api: Api) -> Api {
    let list = "Pools by name.\nIncludes configured pools and pools that only workers name. `signal` is \
        missing while the leader has not computed it.";
    let name = json!({ "type": "string", "minLength": 1 });
    api.get(
        "/v1/pools",
        list_pools,
        Operation::new("scaling", "listPools", list).answers::<PoolsDoc>("The pools"),
    )
    .get(
        "/v1/pools/{name}",
        get,
        Operation::new("scaling", "getPool", "A pool.")
            .path("name", "Name of the pool", name)
            .answers::<PoolDoc>("The pool"),
    )
}

async fn list_pools(State(service): State<Service>) -> Result<Doc<PoolsDoc>, Problem> {
    Ok(Doc(service.list_pools().await?))
}

async fn get(State(service): State<Service>, Id(name): Id) -> Result<Doc<PoolDoc>, Problem> {
    Ok(Doc(service.get_pool(&name).await?))
}
