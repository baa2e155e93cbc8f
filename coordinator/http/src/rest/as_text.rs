//! Documents as text, for people with `curl -H 'Accept: text/plain'`. A list becomes a table, and
//! any other document one line for each field. The layout may change, so programs read JSON.

use super::accept::preferred;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::HeaderValue;
use axum::http::header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE};
use axum::middleware::Next;
use axum::response::Response;
use muster_api::answer_size::AnswerSize;
use muster_calls::operation::PROBLEM_JSON;
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use std::fmt;

/// One long cell must not make all rows as long, and `format!` panics at a width above 65,535.
const PADDED_MAX: usize = 1_000;

const JSON: &str = "application/json";
const TEXT: &str = "text/plain";

/// Writes a document as text if the client prefers that. Errors stay JSON for a client that reads
/// it, such as a generated one, which accepts text for the output of a job.
pub(super) async fn on_request(request: Request, next: Next) -> Response {
    let headers = request.headers();
    let is_preferred = preferred(headers, &[JSON, TEXT]) == TEXT;
    let reads_json =
        headers.get(ACCEPT).is_some_and(|accept| accept.to_str().unwrap_or("json").contains("json"));
    let response = next.run(request).await;
    let media = response.headers().get(CONTENT_TYPE).map_or(&b""[..], HeaderValue::as_bytes);
    let is_document = media == JSON.as_bytes() || (media == PROBLEM_JSON.as_bytes() && !reads_json);
    if !is_preferred || !is_document {
        return response;
    }
    // A document is in memory, so it can be read.
    let (mut parts, body) = response.into_parts();
    let json = to_bytes(body, usize::MAX).await.unwrap_or_default();
    let convert = || serde_json::from_slice::<Node>(&json).map(|document| text(&document));
    let Ok(converted) = AnswerSize::of_body(&json).run(convert) else {
        return Response::from_parts(parts, json.into());
    };
    parts.headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    parts.headers.remove(CONTENT_LENGTH);
    Response::from_parts(parts, Body::from(converted))
}

/// A JSON value whose fields keep their order.
#[derive(Debug, PartialEq)]
enum Node {
    Null,
    Word(String),
    List(Vec<Node>),
    Table(Vec<(String, Node)>),
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct V;
        impl<'de> Visitor<'de> for V {
            type Value = Node;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON value")
            }
            fn visit_unit<E>(self) -> Result<Node, E> {
                Ok(Node::Null)
            }
            fn visit_bool<E>(self, value: bool) -> Result<Node, E> {
                Ok(Node::Word(value.to_string()))
            }
            fn visit_i64<E>(self, value: i64) -> Result<Node, E> {
                Ok(Node::Word(value.to_string()))
            }
            fn visit_u64<E>(self, value: u64) -> Result<Node, E> {
                Ok(Node::Word(value.to_string()))
            }
            fn visit_f64<E>(self, value: f64) -> Result<Node, E> {
                Ok(Node::Word(value.to_string()))
            }
            fn visit_str<E>(self, value: &str) -> Result<Node, E> {
                // A text may contain control characters of a terminal.
                let plain =
                    |c: char| if c.is_control() { c.escape_default().to_string() } else { c.to_string() };
                Ok(Node::Word(value.chars().map(plain).collect()))
            }
            fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
                let mut list = Vec::new();
                while let Some(item) = items.next_element()? {
                    list.push(item);
                }
                Ok(Node::List(list))
            }
            fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Node, A::Error> {
                let mut table = Vec::new();
                while let Some(field) = fields.next_entry()? {
                    table.push(field);
                }
                Ok(Node::Table(table))
            }
        }
        deserializer.deserialize_any(V)
    }
}

impl Node {
    /// The value in one line. Empty for nothing, and for the zeros in a table of counts.
    fn brief(&self) -> String {
        match self {
            Self::Null => String::new(),
            Self::Word(word) => word.clone(),
            Self::List(items) if items.iter().any(|item| matches!(item, Self::Table(_))) => {
                items.len().to_string()
            }
            Self::List(items) => items.iter().map(Self::brief).collect::<Vec<_>>().join(","),
            Self::Table(fields) => {
                let fields = fields.iter().map(|(name, value)| (name, value.brief()));
                let shown = fields.filter(|(_, value)| !["", "0"].contains(&value.as_str()));
                shown.map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
            }
        }
    }

    /// The rows of a list of tables.
    fn rows(&self) -> Option<Vec<&[(String, Self)]>> {
        let Self::List(items) = self else { return None };
        let rows = items.iter().map(|item| match item {
            Self::Table(fields) => Some(fields.as_slice()),
            _ => None,
        });
        rows.collect::<Option<Vec<_>>>().filter(|rows| !rows.is_empty())
    }
}

/// The document as text.
fn text(document: &Node) -> String {
    let Node::Table(fields) = document else { return format!("{}\n", document.brief()) };
    let shown: Vec<&(String, Node)> = fields.iter().filter(|(_, value)| !value.brief().is_empty()).collect();
    // A list has no other field than its rows, except on a page that is not the last one.
    if let [(_, value)] = shown.as_slice()
        && let Some(rows) = value.rows()
    {
        return table(&rows, "");
    }
    let field = |(name, value): &(String, Node)| match value.rows() {
        Some(rows) => format!("{name}:\n{}", table(&rows, "  ")),
        None => format!("{name}: {}\n", value.brief()),
    };
    shown.into_iter().map(field).collect()
}

/// Aligned columns with their names. A column without any value is left out.
fn table(rows: &[&[(String, Node)]], indent: &str) -> String {
    let mut names: Vec<&str> = Vec::new();
    for (name, value) in rows.iter().copied().flatten() {
        if !names.contains(&name.as_str()) && !value.brief().is_empty() {
            names.push(name);
        }
    }
    let cell = |row: &[(String, Node)], name: &str| {
        let value = row.iter().find(|(known, _)| known == name).map(|(_, value)| value.brief());
        value.filter(|value| !value.is_empty()).unwrap_or_else(|| "-".to_owned())
    };
    let mut lines: Vec<Vec<String>> = vec![names.iter().map(|name| name.to_uppercase()).collect()];
    lines.extend(rows.iter().map(|row| names.iter().map(|name| cell(row, name)).collect()));
    let width =
        |column: usize| lines.iter().map(|line| line[column].chars().count()).max().unwrap_or_default();
    let widths: Vec<usize> = (0..names.len()).map(|column| width(column).min(PADDED_MAX)).collect();
    let line = |line: &Vec<String>| {
        let cells = line.iter().zip(&widths).map(|(cell, &width)| format!("{cell:width$}"));
        format!("{indent}{}\n", cells.collect::<Vec<_>>().join("  ").trim_end())
    };
    lines.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(json: &str) -> String {
        text(&serde_json::from_str(json).expect("JSON"))
    }

    #[test]
    fn text_of_a_list_is_a_table() {
        let json = r#"{"jobs": [
            {"id": 12, "name": "fit", "ended": null, "labels": {}, "tasks": {"total": 3, "failed": 0, "running": 3}},
            {"id": 7, "name": "evaluate", "ended": null, "labels": {"team": "a"}, "tasks": {"total": 1, "failed": 1}}
        ], "next": null}"#;
        let expected = "ID  NAME      TASKS              LABELS\n\
                        12  fit       total=3 running=3  -\n\
                        7   evaluate  total=1 failed=1   team=a\n";
        assert_eq!(written(json), expected);
    }

    #[test]
    fn text_keeps_a_very_long_cell() {
        let long = "x".repeat(70_000);
        assert!(written(&format!(r#"{{"jobs": [{{"name": "{long}", "id": 1}}]}}"#)).contains(&long));
    }

    #[test]
    fn text_of_a_document_has_a_line_for_each_field() {
        let json = r#"{"id": 7, "started": null, "devices": ["a", "b"], "tasks": [{"name": "x\u001b[1m"}], "next": 3}"#;
        assert_eq!(written(json), "id: 7\ndevices: a,b\ntasks:\n  NAME\n  x\\u{1b}[1m\nnext: 3\n");
        assert_eq!(written(r#"{"jobs": []}"#), "");
    }
}
