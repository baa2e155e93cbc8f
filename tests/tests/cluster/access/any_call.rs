//! Builds a request for any call of the table, over REST or gRPC. Fields are filled by their names, so that a test
//! covers a new call without a change.

use super::teams::User;
use muster_calls::Rule;
use muster_model::artifacts::blob::BlobId;
use muster_tests::{Cluster, Http};
use prost::Message;
use protox::prost_reflect::{DescriptorPool, DynamicMessage, Kind, Value as Field};
use serde_json::{Map, Value};

/// What a test puts into requests.
pub trait Fill {
    /// The value for a field. `None` leaves it out.
    fn value(&self, call: &str, field: &str) -> Option<Value>;
    /// A job file.
    fn file(&self) -> Value;
    /// The file of a route.
    fn route(&self) -> Value;
}

pub fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Whether a gRPC call is one for daemons or KEDA. It gets an empty message.
fn is_of_other_package(call: &str) -> bool {
    call.contains('.')
}

/// The descriptions of the calls.
pub struct Requests {
    openapi: Value,
    descriptors: DescriptorPool,
}

impl Requests {
    pub fn of(cluster: &Cluster) -> Self {
        Self {
            openapi: User::first(cluster).get("/openapi.json").json(),
            descriptors: DescriptorPool::decode(muster_proto::PUBLIC_DESCRIPTORS).unwrap(),
        }
    }

    /// The request for one of the calls of a rule.
    pub fn build(&self, user: &User, rule: &Rule, call: &str, of: &impl Fill) -> Http {
        if let Some((method, path)) = call.split_once(' ') {
            let (names, query, body) = self.parts(call, of);
            let path = names.iter().fold(path.to_owned(), |path, (name, value)| path.replace(name, value));
            return user.request(method, &format!("{path}?{query}")).body("application/json", &body);
        }
        let message = self.message(rule, call, of);
        let frame = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
        let package = if is_of_other_package(call) { "" } else { "muster.api.v1." };
        user.request("POST", &format!("/{package}{call}")).bytes("application/grpc", &frame)
    }

    /// The names in the path, the query and the body of a route.
    fn parts(&self, route: &str, of: &impl Fill) -> (Vec<(String, String)>, String, String) {
        let (method, path) = route.split_once(' ').unwrap();
        let operation = &self.openapi["paths"][path][method.to_lowercase()];
        let (mut names, mut query) = (Vec::new(), Vec::new());
        for parameter in operation["parameters"].as_array().into_iter().flatten() {
            let name = parameter["name"].as_str().unwrap_or_default();
            match (parameter["in"].as_str(), of.value(route, name).as_ref().map(text)) {
                (Some("path"), value) => names.push((format!("{{{name}}}"), value.unwrap_or("x".into()))),
                (Some("query"), Some(value)) if route != "GET /v1/jobs" => {
                    query.push(format!("{name}={value}"))
                }
                _ => {}
            }
        }
        let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
        let schema = schema["$ref"].as_str().and_then(|at| self.openapi.pointer(&at[1..])).unwrap_or(schema);
        let fields = schema["properties"].as_object().into_iter().flat_map(Map::keys);
        let body = match route {
            "POST /v1/jobs" | "POST /v1/plan" | "POST /v1/definitions" => of.file(),
            "POST /v1/routes" => of.route(),
            _ => fields.filter_map(|name| Some((name.clone(), of.value(route, name)?))).collect(),
        };
        (
            names,
            query.join("&"),
            if operation["requestBody"].is_null() { String::new() } else { body.to_string() },
        )
    }

    fn message(&self, rule: &Rule, call: &str, of: &impl Fill) -> Vec<u8> {
        let (service, method) = call.split_once('/').unwrap();
        if is_of_other_package(call) {
            return Vec::new();
        }
        if service == "Calls" {
            let (names, query, body) = self.parts(rule.calls[0], of);
            let names = names.into_iter().map(|(_, value)| value).collect();
            return muster_proto::api::CallRequest { names, query, body, ..Default::default() }
                .encode_to_vec();
        }
        let service = self.descriptors.services().find(|it| it.name() == service).expect(call);
        let input = service.methods().find(|it| it.name() == method).expect(call).input();
        let mut message = DynamicMessage::new(input.clone());
        for field in input.fields() {
            let value = match (field.name(), field.kind(), of.value(call, field.name())) {
                ("job", Kind::Bytes, _) => Field::Bytes(of.file().to_string().into()),
                ("job", ..) if call == "Definitions/Put" => Field::String(of.file().to_string()),
                ("route", Kind::Bytes, _) => Field::Bytes(of.route().to_string().into()),
                ("route", ..) => Field::String(of.route().to_string()),
                ("manifest" | "workdir", Kind::Bytes, Some(hash)) => {
                    Field::Bytes(text(&hash).parse().unwrap_or(BlobId([0; 32])).0.to_vec().into())
                }
                (.., None) => continue,
                (.., Some(Value::Array(all))) => {
                    Field::List(all.iter().map(text).map(Field::String).collect())
                }
                (_, Kind::Bool, _) => Field::Bool(true),
                (_, Kind::Bytes, Some(value)) => Field::Bytes(text(&value).into()),
                (_, Kind::Uint32, Some(value)) => Field::U32(text(&value).parse().unwrap()),
                (_, Kind::Uint64, Some(value)) => Field::U64(text(&value).parse().unwrap()),
                (_, Kind::Double, Some(value)) => Field::F64(value.as_f64().unwrap()),
                (.., Some(value)) => Field::String(text(&value)),
            };
            message.set_field(&field, value);
        }
        message.encode_to_vec()
    }
}
