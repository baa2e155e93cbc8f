//! What the gateway reads and writes in bodies: `model`, `usage` and `logprobs` of the OpenAI API, a
//! confidence, and the answer of a classifier.

use bytes::Bytes;
use muster_model::services::route::{Confidence, Tier};
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The fields of a JSON object. Their text stays as it is, because the order in a schema matters to models.
type Fields = BTreeMap<String, Box<RawValue>>;

/// Input and output tokens.
pub(super) type Tokens = (u64, u64);

/// Whether the answers at this path state their tokens.
pub(super) fn has_usage(path: &str) -> bool {
    ["/completions", "/embeddings", "/responses"].iter().any(|end| path.trim_end_matches('/').ends_with(end))
}

fn set(fields: &mut Fields, name: &str, json: String) {
    if let Ok(value) = RawValue::from_string(json) {
        fields.insert(name.to_owned(), value);
    }
}

/// The body for a tier, and whether it asks for an event with the usage that the client has not asked for.
pub(super) fn for_tier(path: &str, body: &Bytes, tier: &Tier) -> (Bytes, bool) {
    let path = path.trim_end_matches('/');
    let completes = path.ends_with("/completions");
    let fields = (completes || tier.model.is_some()).then(|| serde_json::from_slice::<Fields>(body).ok());
    let Some(mut fields) = fields.flatten() else { return (body.clone(), false) };
    let (mut is_changed, mut adds_usage) = (false, false);
    if let Some(model) = &tier.model
        && (has_usage(path) || fields.contains_key("model"))
    {
        set(&mut fields, "model", Value::from(model.as_str()).to_string());
        is_changed = true;
    }
    let is_on = |name: &str| fields.get(name).is_some_and(|value| !["false", "null"].contains(&value.get()));
    let (is_stream, has_logprobs) = (is_on("stream"), is_on("logprobs"));
    let needs_logprobs = tier.confidence.as_ref().is_some_and(|it| it.header.is_none() && it.field.is_none());
    if completes && is_stream {
        let options =
            fields.get("stream_options").and_then(|it| serde_json::from_str::<Fields>(it.get()).ok());
        let mut options = options.unwrap_or_default();
        if options.get("include_usage").is_none_or(|value| value.get() != "true") {
            set(&mut options, "include_usage", "true".to_owned());
            set(&mut fields, "stream_options", serde_json::to_string(&options).unwrap_or_default());
            (is_changed, adds_usage) = (true, true);
        }
    } else if completes && needs_logprobs && !has_logprobs {
        set(
            &mut fields,
            "logprobs",
            if path.ends_with("/chat/completions") { "true" } else { "1" }.to_owned(),
        );
        is_changed = true;
    }
    let changed = is_changed.then(|| serde_json::to_vec(&fields).ok()).flatten();
    (changed.map_or_else(|| body.clone(), Bytes::from), adds_usage)
}

/// The tokens in the value of `usage`. Embeddings have no output tokens.
pub(super) fn tokens(usage: &Value) -> Option<Tokens> {
    let of = |names: [&str; 2]| names.iter().find_map(|name| usage[*name].as_u64());
    let output = of(["completion_tokens", "output_tokens"]);
    let input = of(["prompt_tokens", "input_tokens"])
        .or_else(|| usage["total_tokens"].as_u64().map(|total| total.saturating_sub(output.unwrap_or(0))));
    Some((input?, output.unwrap_or(0)))
}

/// The confidence in a JSON answer: its field, or else the mean log probability of the first choice.
pub(super) fn confidence(rule: &Confidence, body: &[u8]) -> Option<f64> {
    let answer: Value = serde_json::from_slice(body).ok()?;
    if let Some(field) = &rule.field {
        return answer.pointer(&format!("/{}", field.replace('.', "/")))?.as_f64();
    }
    let logprobs = &answer["choices"][0]["logprobs"];
    let each = logprobs["content"].as_array().or(logprobs["token_logprobs"].as_array())?;
    let values: Vec<f64> = each.iter().filter_map(|it| it.as_f64().or(it["logprob"].as_f64())).collect();
    (!values.is_empty()).then(|| values.iter().sum::<f64>() / values.len() as f64)
}

/// The tier that a classifier names: as text, as a JSON string, or in the field `tier`.
pub(super) fn named_tier(body: &[u8]) -> String {
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    let name = json.as_str().or(json["tier"].as_str());
    name.map_or_else(|| String::from_utf8_lossy(body).trim().to_owned(), str::to_owned)
}

/// Finds `usage` in a JSON object of any length while its parts pass by.
#[derive(Default)]
pub(super) struct UsageScanner {
    depth: u32,
    in_string: bool,
    is_escaped: bool,
    /// The beginning of the last string in the outermost object. Before a `{`, that is its name.
    name: Vec<u8>,
    /// The value of `usage` so far. Empty outside of it.
    usage: Vec<u8>,
}

impl UsageScanner {
    /// The tokens, if `usage` ends in this part.
    pub fn scan(&mut self, part: &[u8]) -> Option<Tokens> {
        let mut found = None;
        for &byte in part {
            if (1..4_096).contains(&self.usage.len()) {
                self.usage.push(byte);
            }
            if self.in_string {
                self.in_string = self.is_escaped || byte != b'"';
                self.is_escaped = !self.is_escaped && byte == b'\\';
                if self.in_string && self.depth == 1 && self.name.len() < 6 {
                    self.name.push(byte);
                }
                continue;
            }
            match byte {
                b'"' => {
                    self.in_string = true;
                    self.name.clear();
                }
                b'{' | b'[' => {
                    if self.depth == 1 && self.name == b"usage" {
                        self.usage.push(byte);
                    }
                    self.depth = self.depth.saturating_add(1);
                }
                b'}' | b']' => {
                    self.depth = self.depth.saturating_sub(1);
                    if self.depth == 1 && !self.usage.is_empty() {
                        let usage = serde_json::from_slice::<Value>(&std::mem::take(&mut self.usage));
                        found = usage.ok().as_ref().and_then(tokens);
                    }
                }
                _ => {}
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn body_for_a_tier_changes_only_what_the_gateway_needs() {
        let tier =
            Tier { model: Some("m".into()), confidence: Some(Confidence::default()), ..Tier::default() };
        for (path, body, expected, adds_usage) in [
            ("/v1/embeddings", r#"{"x":{"b":1.50,"a":2}}"#, r#"{"model":"m","x":{"b":1.50,"a":2}}"#, false),
            ("/v1/chat/completions", r#"{"model":"a"}"#, r#"{"logprobs":true,"model":"m"}"#, false),
            (
                "/v1/completions",
                r#"{"stream": true}"#,
                r#"{"model":"m","stream":true,"stream_options":{"include_usage":true}}"#,
                true,
            ),
            ("/predict", r#"{"x": 1}"#, r#"{"x": 1}"#, false),
            ("/v1/completions", "[1", "[1", false),
        ] {
            assert_eq!(for_tier(path, &Bytes::from(body), &tier), (Bytes::from(expected), adds_usage));
        }
    }

    #[test]
    fn usage_is_found_however_the_answer_is_split() {
        let answer = br#"{"text":"\\\"usage\":{\"prompt_tokens\":9}\\","a":[{"usage":{"prompt_tokens":8}}],
            "usage" : {"details":{"x":"}"},"prompt_tokens":10,"completion_tokens":5},"usages":{}}"#;
        for length in 1..answer.len() {
            let mut scanner = UsageScanner::default();
            let found: Vec<Tokens> = answer.chunks(length).filter_map(|part| scanner.scan(part)).collect();
            assert_eq!(found, [(10, 5)], "{length}");
        }
    }

    #[test]
    fn confidence_is_a_field_or_the_mean_logprob() {
        let field = Confidence { field: Some("results.0.score".into()), ..Confidence::default() };
        assert_eq!(confidence(&field, br#"{"results":[{"score":0.25}]}"#), Some(0.25));
        assert_eq!(confidence(&field, b"{}"), None);
        for logprobs in
            [r#"{"content":[{"logprob":-1},{"logprob":-2}]}"#, r#"{"token_logprobs":[null,-1.5]}"#]
        {
            let body = format!(r#"{{"choices":[{{"logprobs":{logprobs}}}]}}"#);
            assert_eq!(confidence(&Confidence::default(), body.as_bytes()), Some(-1.5));
        }
    }

    #[test]
    fn classifier_names_a_tier_in_three_forms() {
        for answer in ["large\n", r#""large""#, r#"{"tier":"large"}"#] {
            assert_eq!(named_tier(answer.as_bytes()), "large");
        }
    }
}
