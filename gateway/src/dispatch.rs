//! Finds the service or route that a request means, and adds the headers of a proxy.

use crate::body::{Body, Request, Response};
use crate::gateway::Gateway;
use crate::headers;
use crate::refusal::Refusal;
use crate::table::{Service, Table};
use hyper::header::{
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, CONNECTION, HOST, HeaderValue,
};
use hyper::{Method, StatusCode, Uri, Version};
use muster_documents::services::route::RouteEntry;
use muster_model::access::grants::DEFAULT_NAMESPACE;
use std::sync::Arc;
use std::time::Instant;

/// Where a request comes from.
pub(crate) struct Origin {
    /// The IP address of the client.
    pub address: HeaderValue,
    /// The port, if it belongs to a service.
    pub port: Option<u16>,
}

enum Target<'a> {
    Service(&'a Service),
    Route(Arc<RouteEntry>),
    /// The one that the body names.
    Model,
}

/// The request is borrowed, because each future on its way would otherwise have two copies of it.
pub(crate) async fn handle(gateway: &Gateway, origin: &Origin, request: &mut Request) -> Response {
    let (is_grpc, is_http2) = (headers::is_grpc(request.headers()), request.version() == Version::HTTP_2);
    let mut serves_browsers = false;
    let passed = pass_on(gateway, origin, request, &mut serves_browsers).await;
    let mut response = passed.unwrap_or_else(|refusal| {
        *gateway.refusals.lock().entry(refusal.code).or_default() += 1;
        let mut response = with_staleness(gateway, refusal).into_response(is_grpc);
        if serves_browsers {
            for name in [ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS] {
                response.headers_mut().insert(name, HeaderValue::from_static("*"));
            }
        }
        response
    });
    // A busy client learns of the stop with an answer, so that no request of it meets a closed connection.
    if gateway.is_stopping() && !is_http2 && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Adds that the table is stale to the errors that this can cause.
fn with_staleness(gateway: &Gateway, mut refusal: Refusal) -> Refusal {
    let is_of_table = refusal.status.is_server_error() || refusal.status == StatusCode::NOT_FOUND;
    if is_of_table && !matches!(refusal.code, "stale_table" | "no_table" | "stopping") {
        let contact = *gateway.contact.lock();
        if let Some(staleness) = contact.staleness(Instant::now()) {
            refusal.message = format!("{}; {staleness}", refusal.message);
            contact.hint().clone_into(&mut refusal.hint);
        }
    }
    refusal
}

/// Members that are down are no reason to fail: all gateways would, although their replicas work.
fn readiness(gateway: &Gateway) -> Result<Response, Refusal> {
    let (contact, now) = (*gateway.contact.lock(), Instant::now());
    let message = match contact.staleness(now) {
        Some(staleness) if contact.is_rejected() => staleness,
        Some(staleness) if gateway.is_cut_off(now) => format!("{staleness}, and cannot reach its replicas"),
        _ => return Ok(Response::new(Body::full("ok\n"))),
    };
    Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "stale_table", message, contact.hint()))
}

/// The answer to `/-/healthy` and `/-/ready`.
pub(crate) fn probe(gateway: &Gateway, path: &str) -> Option<Result<Response, Refusal>> {
    match path {
        "/-/ready" if gateway.is_stopping() => {
            let (message, hint) = ("this gateway is stopping", "use another gateway");
            Some(Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "stopping", message, hint)))
        }
        "/-/ready" if gateway.table().version.is_none() => Some(Err(no_table())),
        "/-/ready" => Some(readiness(gateway)),
        "/-/healthy" => Some(Ok(Response::new(Body::full("ok\n")))),
        _ => None,
    }
}

fn no_table() -> Refusal {
    let (message, hint) = ("this gateway has not reached a member yet", "see the log of the gateway");
    Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "no_table", message, hint).retry_after(1)
}

/// Refuses a key if the table is too old to show that it was not revoked.
fn check_key_age(gateway: &Gateway, request: &Request) -> Result<(), Refusal> {
    if !crate::keys::is_given(request.headers()) {
        return Ok(());
    }
    let limit = gateway.key_max_age;
    let contact = *gateway.contact.lock();
    if contact.is_confirmed(limit, Instant::now()) {
        return Ok(());
    }
    let message = format!("this gateway accepts no keys: no leader has confirmed them within {limit:?}");
    Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "stale_table", message, contact.hint()).retry_after(1))
}

/// Sets `serves_browsers` if the target takes preflights, so that pages may read a refusal.
async fn pass_on(
    gateway: &Gateway,
    origin: &Origin,
    request: &mut Request,
    serves_browsers: &mut bool,
) -> Result<Response, Refusal> {
    if origin.port.is_none()
        && let Some(answer) = probe(gateway, request.uri().path())
    {
        return answer;
    }
    if request.method() == Method::CONNECT {
        let (message, hint) = ("the gateway does not support CONNECT", "use HTTP/1.1 for WebSockets");
        return Err(Refusal::new(StatusCode::METHOD_NOT_ALLOWED, "connect", message, hint));
    }
    let table = gateway.table();
    if table.version.is_none() {
        return Err(no_table());
    }
    set_headers(request, origin, gateway.tls.is_some());
    let target = find(gateway, &table, origin, request)?;
    *serves_browsers = match &target {
        Target::Service(service) => service.preflight,
        Target::Route(route) => crate::routes::for_preflight(&table, route).is_some(),
        Target::Model => false,
    };
    check_key_age(gateway, request)?;
    match target {
        Target::Service(service) => gateway.routing.send_to_service(service, request).await,
        Target::Model => Box::pin(gateway.routing.send_to_model(&table, request)).await,
        Target::Route(route) => {
            // Boxed, because it would make the future of every request larger.
            Box::pin(gateway.routing.send_to_route(&table, &route, std::mem::take(request))).await
        }
    }
}

fn set_headers(request: &mut Request, origin: &Origin, is_tls: bool) {
    let authority = request.uri().authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok());
    if request.uri().authority().is_some() {
        *request.uri_mut() = request.uri().path_and_query().cloned().map(Uri::from).unwrap_or_default();
    }
    let may_upgrade = request.version() == Version::HTTP_11;
    let all = request.headers_mut();
    let upgrade = headers::upgrade(all).filter(|_| may_upgrade);
    headers::remove_local(all);
    if let Some(protocol) = upgrade {
        headers::set_upgrade(all, protocol);
    }
    if let Some(host) = authority {
        all.insert(HOST, host);
    }
    match all.get(HOST).cloned() {
        Some(host) => all.insert(&headers::FORWARDED_HOST, host),
        None => all.remove(&headers::FORWARDED_HOST),
    };
    all.insert(&headers::FORWARDED_PROTO, HeaderValue::from_static(if is_tls { "https" } else { "http" }));
    headers::append(all, &headers::FORWARDED_FOR, origin.address.clone());
}

/// `name` is `NAME` or `NAME.NAMESPACE`.
fn named<'a>(gateway: &Gateway, table: &'a Table, name: &str) -> Option<Target<'a>> {
    let (name, namespace) = name.split_once('.').unwrap_or((name, DEFAULT_NAMESPACE));
    match gateway.routing.route(namespace, name) {
        Some(route) => Some(Target::Route(route)),
        None => table.service(namespace, name).map(|service| Target::Service(service)),
    }
}

/// `Host` in lower case, without its port and a final dot.
fn host_of(request: &Request) -> String {
    let host = request.headers().get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    host.split_once(':').map_or(host, |(name, _)| name).trim_end_matches('.').to_ascii_lowercase()
}

fn find<'a>(
    gateway: &Gateway,
    table: &'a Table,
    origin: &Origin,
    request: &mut Request,
) -> Result<Target<'a>, Refusal> {
    let host = host_of(request);
    let unknown = |message: String| {
        let message = match table.ignored_hosts.get(&host) {
            Some(why) => format!("{message}; {host} in `hosts` of a service is ignored, because {why}"),
            None => message,
        };
        let hint = "use the path `/NAME/…` or the header `muster-service: NAME`; see `muster service list`";
        Refusal::new(StatusCode::NOT_FOUND, "unknown_service", message, hint)
    };
    let by_name = |name: &str| {
        named(gateway, table, name)
            .ok_or_else(|| unknown(format!("there is no service or route `{name:.80}`")))
    };
    let header = request.headers_mut().remove(&headers::SERVICE);
    if let Some(port) = origin.port {
        let service = table.ports.get(&port).ok_or_else(|| unknown(format!("no service has port {port}")))?;
        return Ok(Target::Service(service));
    }
    if let Some(name) = header {
        return by_name(name.to_str().unwrap_or_default());
    }
    if !gateway.claims.is_gateway(&gateway.own_host, &host) {
        // A name below a domain has one meaning, also while its service is missing.
        if let Some(name) = gateway.claims.name_in(&host) {
            return by_name(name);
        }
        if let Some(service) = table.hosts.get(&host) {
            return Ok(Target::Service(service));
        }
    }
    let whole = request.uri().path_and_query().map_or("/", |whole| whole.as_str());
    let end = whole.bytes().skip(1).position(|byte| byte == b'/' || byte == b'?');
    let (prefix, rest) = whole.split_at(end.map_or(whole.len(), |at| at + 1));
    let target = match by_name(prefix.strip_prefix('/').unwrap_or(prefix)) {
        Err(_) if prefix == "/v1" && !table.ignored_hosts.contains_key(&host) => return Ok(Target::Model),
        found => found?,
    };
    let path = if rest.starts_with('/') { rest.to_owned() } else { ["/", rest].concat() };
    if let (Ok(prefix), Ok(path)) = (HeaderValue::from_str(prefix), Uri::try_from(path)) {
        request.headers_mut().insert(&headers::FORWARDED_PREFIX, prefix);
        *request.uri_mut() = path;
    }
    Ok(target)
}
