//! The REST API: every released route, parameter, request field and response field still works.

use crate::change::{BreakingChange, assert_none};
use crate::program;
use crate::release::Release;
use crate::schema::{Comparison, Direction};
use serde_json::{Map, Value};

const ROUTE_HINT: &str = "serve the released route again, beside the new one";
const PARAMETER_HINT: &str = "accept the released parameters again; new ones must be optional";
const ANSWER_HINT: &str = "answer with the released status, media types and headers again";
const NAME_HINT: &str = "use the released operationId again: generated clients call it as a function";

/// All breaking changes from one OpenAPI document to another.
fn compare(old: &Value, new: &Value) -> Vec<BreakingChange> {
    let mut found = Found {
        requests: Comparison::new(old, new, Direction::Request),
        responses: Comparison::new(old, new, Direction::Response),
        changes: Vec::new(),
    };
    for (path, old_methods) in fields(&old["paths"]) {
        let new_methods =
            fields(&new["paths"]).find(|(known, _)| same_path(path, known)).map(|(_, methods)| methods);
        for (method, old_operation) in fields(old_methods) {
            let name = format!("{} {path}", method.to_uppercase());
            match new_methods.and_then(|methods| methods.get(method)) {
                Some(new_operation) => found.operation(&name, old_operation, new_operation),
                None => found.report(&name, "the route is missing".to_owned(), ROUTE_HINT),
            }
        }
    }
    found.changes.extend(found.requests.finish());
    found.changes.extend(found.responses.finish());
    found.changes
}

struct Found<'a> {
    requests: Comparison<'a>,
    responses: Comparison<'a>,
    changes: Vec<BreakingChange>,
}

impl<'a> Found<'a> {
    fn report(&mut self, name: &str, change: String, hint: &'static str) {
        self.changes.push(BreakingChange::new(name, change, hint));
    }

    fn operation(&mut self, name: &str, old: &'a Value, new: &'a Value) {
        if old["operationId"] != new["operationId"] {
            self.report(name, format!("its operationId is no longer {}", old["operationId"]), NAME_HINT);
        }
        // An empty list: no token is needed.
        let public = |operation: &Value| operation["security"].as_array().is_some_and(Vec::is_empty);
        if public(old) && !public(new) {
            self.report(name, "it now needs a token".to_owned(), ROUTE_HINT);
        }
        self.parameters(name, old, new);
        self.body(name, &old["requestBody"], &new["requestBody"]);
        for (status, old_answer) in fields(&old["responses"]) {
            match new["responses"].get(status) {
                Some(new_answer) => self.answer(&format!("{name} {status}"), old_answer, new_answer),
                // An error that no longer happens breaks nothing.
                None if status.starts_with(['4', '5']) => {}
                None => self.report(name, format!("no longer answers with status {status}"), ANSWER_HINT),
            }
        }
    }

    fn parameters(&mut self, name: &str, old: &'a Value, new: &'a Value) {
        for parameter in parameters(old) {
            let title = format!("{name} {} parameter {}", parameter.place, parameter.name);
            match parameters(new).find(|known| known.is(&parameter)) {
                Some(known) => self.requests.schema(&title, parameter.schema, known.schema),
                None => self.report(&title, "the parameter is missing".to_owned(), PARAMETER_HINT),
            }
        }
        for parameter in parameters(new).filter(|parameter| parameter.required) {
            if !parameters(old).any(|known| known.required && known.is(&parameter)) {
                let title = format!("{name} {} parameter {}", parameter.place, parameter.name);
                self.report(&title, "the parameter is now required".to_owned(), PARAMETER_HINT);
            }
        }
    }

    fn body(&mut self, name: &str, old: &'a Value, new: &'a Value) {
        if new["required"] == true && old["required"] != true {
            self.report(name, "a body is now required".to_owned(), PARAMETER_HINT);
        }
        for (media, old_content) in fields(&old["content"]) {
            match new["content"].get(media) {
                Some(new_content) => {
                    let title = format!("{name} body");
                    self.requests.schema(&title, &old_content["schema"], &new_content["schema"]);
                }
                None => self.report(name, format!("no longer accepts a body of {media}"), PARAMETER_HINT),
            }
        }
    }

    fn answer(&mut self, name: &str, old: &'a Value, new: &'a Value) {
        for (media, old_content) in fields(&old["content"]) {
            match new["content"].get(media) {
                Some(new_content) => {
                    self.responses.schema(name, &old_content["schema"], &new_content["schema"]);
                }
                None => self.report(name, format!("no longer answers with {media}"), ANSWER_HINT),
            }
        }
        for (header, _) in fields(&old["headers"]) {
            if !fields(&new["headers"]).any(|(known, _)| known.eq_ignore_ascii_case(header)) {
                self.report(name, format!("no longer has the header {header}"), ANSWER_HINT);
            }
        }
    }
}

/// A parameter of an operation.
struct Parameter<'a> {
    /// `path`, `query` or `header`.
    place: &'a str,
    name: &'a str,
    required: bool,
    schema: &'a Value,
    /// Position among the parameters of this place: clients do not see the names of path parameters.
    position: usize,
}

impl Parameter<'_> {
    fn is(&self, other: &Parameter<'_>) -> bool {
        self.place == other.place
            && match self.place {
                "path" => self.position == other.position,
                "header" => self.name.eq_ignore_ascii_case(other.name),
                _ => self.name == other.name,
            }
    }
}

fn parameters(operation: &Value) -> impl Iterator<Item = Parameter<'_>> {
    let all = operation["parameters"].as_array().map(Vec::as_slice).unwrap_or_default();
    all.iter().enumerate().map(move |(at, parameter)| Parameter {
        place: parameter["in"].as_str().unwrap_or_default(),
        name: parameter["name"].as_str().unwrap_or_default(),
        required: parameter["required"] == true,
        schema: &parameter["schema"],
        position: all[..at].iter().filter(|before| before["in"] == parameter["in"]).count(),
    })
}

/// The entries of an object. Empty for any other value.
fn fields(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flat_map(Map::iter)
}

/// Whether two templates serve the same paths, such as `/v1/jobs/{id}` and `/v1/jobs/{job}`.
fn same_path(a: &str, b: &str) -> bool {
    let same = |(a, b): (&str, &str)| a == b || (a.starts_with('{') && b.starts_with('{'));
    a.split('/').count() == b.split('/').count() && a.split('/').zip(b.split('/')).all(same)
}

#[test]
fn rest_api_of_the_last_release_still_works() {
    let new = program::document("openapi");
    let release = Release::last();
    assert_none(&release.commit, &compare(&release.json("openapi.json"), &new));
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn document() -> Value {
        json!({"paths": {"/v1/jobs/{id}": {"get": {
            "operationId": "getJob",
            "security": [],
            "parameters": [
                {"in": "path", "name": "id", "required": true, "schema": {"type": "integer"}},
                {"in": "query", "name": "limit", "required": false, "schema": {"type": "integer"}},
            ],
            "requestBody": {"required": false, "content": {"application/json": {"schema": {"type": "object"}}}},
            "responses": {
                "200": {
                    "headers": {"Link": {}},
                    "content": {"application/json": {"schema": {"type": "object", "properties": {"state": {}}}}},
                },
                "404": {},
            },
        }}}})
    }

    /// `NAME: CHANGE` of each breaking change after `edit` of the only operation.
    fn after(edit: impl FnOnce(&mut Value)) -> Vec<String> {
        let (old, mut new) = (document(), document());
        edit(&mut new["paths"]["/v1/jobs/{id}"]["get"]);
        compare(&old, &new).iter().map(|change| format!("{}: {}", change.name, change.change)).collect()
    }

    #[test]
    fn openapi_additions_are_compatible() {
        let changes = after(|operation| {
            operation["parameters"][0]["name"] = json!("job");
            let more =
                json!({"in": "query", "name": "after", "required": false, "schema": {"type": "string"}});
            operation["parameters"].as_array_mut().expect("a list").push(more);
            operation["responses"]["200"]["content"]["application/json"]["schema"]["properties"]["name"] =
                json!({});
            operation["responses"].as_object_mut().expect("an object").remove("404");
        });
        assert_eq!(changes, Vec::<String>::new());
        assert!(same_path("/v1/jobs/{id}", "/v1/jobs/{job}") && !same_path("/v1/jobs/{id}", "/v1/jobs"));
    }

    #[test]
    fn openapi_route_that_is_missing_is_reported() {
        let changes = compare(&document(), &json!({"paths": {}}));
        assert_eq!(changes, [BreakingChange::new("GET /v1/jobs/{id}", "the route is missing", ROUTE_HINT)]);
    }

    #[test]
    fn openapi_parameter_that_changed_is_reported() {
        let title = "GET /v1/jobs/{id} query parameter limit";
        assert_eq!(
            after(|operation| operation["parameters"][1]["name"] = json!("most")),
            [format!("{title}: the parameter is missing")]
        );
        assert_eq!(
            after(|operation| operation["parameters"][1]["required"] = json!(true)),
            [format!("{title}: the parameter is now required")]
        );
        assert_eq!(
            after(|operation| operation["parameters"][1]["schema"] = json!({"type": "string"})),
            [format!("{title}: no longer accepts integer")]
        );
    }

    #[test]
    fn openapi_answer_and_body_that_changed_are_reported() {
        let changes = after(|operation| {
            operation["operationId"] = json!("showJob");
            operation["security"] = json!([{"bearer": []}]);
            operation["requestBody"]["required"] = json!(true);
            let answer = &mut operation["responses"]["200"];
            answer["headers"] = json!({});
            answer["content"]["application/json"]["schema"]["properties"] = json!({"status": {}});
        });
        assert_eq!(
            changes,
            [
                "GET /v1/jobs/{id}: its operationId is no longer \"getJob\"",
                "GET /v1/jobs/{id}: it now needs a token",
                "GET /v1/jobs/{id}: a body is now required",
                "GET /v1/jobs/{id} 200: no longer has the header Link",
                "GET /v1/jobs/{id} 200.state: the field is missing",
            ]
        );
    }
}
