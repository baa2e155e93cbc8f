//! Route files: their fields, and the checks that turn them into a [`RouteSpec`]. Out of scope: whether the
//! services exist, which may change at any time.

use crate::error::{SpecCode, SpecError, SpecErrors};
use crate::syntax::format::{Format, yaml_options};
use crate::syntax::parse::name_of_file;
use crate::syntax::text::read_text;
use crate::syntax::{self, tree};
use muster_model::services::route::{Classifier, Confidence, PICO, Price, RouteSpec, TIERS_MAX, Tier};
use muster_model::values::duration::Millis;
use muster_model::values::name::NAME_MAX;
use muster_model::values::size::Size;
use schemars::JsonSchema;
use serde::Deserialize;
use std::collections::BTreeMap;

/// Maximum size of a route file, bytes.
pub const ROUTE_BYTES_MAX: usize = 16 << 10;
/// A higher price is a mistake, USD.
const PRICE_MAX: f64 = 10_000.0;
const CLASSIFIER_TIMEOUT_MS: u64 = 2_000;
const TIME_MAX_MS: u64 = 24 * 3_600_000;

/// A route: services in the order in which they are tried, with their prices.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RouteFile {
    /// Clients use it like the name of a service. Default: the name of the file.
    name: Option<String>,
    /// `key` or `none`. Default: `key` if one of the services needs one.
    auth: Option<String>,
    /// A service that gets each request first, and answers with the name of a tier.
    classifier: Option<RouteClassifierFile>,
    /// The cheapest first.
    tiers: Vec<RouteTierFile>,
}

/// A service that chooses the first tier to try.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RouteClassifierFile {
    /// A service in the namespace of the route.
    service: String,
    /// The path that gets the request. Default: `/`.
    path: Option<String>,
    /// After this time, the request begins at the first tier. Default: `2s`.
    timeout: Option<String>,
    /// USD for each answer.
    price: Option<f64>,
}

/// A tier of a route.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RouteTierFile {
    /// A service in the namespace of the route.
    service: String,
    /// Default: the name of the service.
    name: Option<String>,
    /// Replaces `model` in JSON bodies.
    model: Option<String>,
    /// What a call costs.
    price: Option<RoutePriceFile>,
    /// Longest wait for a replica, as in `30s`.
    hold: Option<String>,
    /// When a request goes to the next tier.
    next_if: Option<RouteRulesFile>,
}

/// Prices in USD.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RoutePriceFile {
    /// For each request.
    request: Option<f64>,
    /// For a million input tokens.
    input: Option<f64>,
    /// For a million output tokens.
    output: Option<f64>,
}

/// When a request goes to the next tier. One rule is enough.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RouteRulesFile {
    /// The request has one of these headers with its value. `*` stands for any value.
    header: Option<BTreeMap<String, String>>,
    /// The body of the request is longer than this, as in `8KiB`.
    size: Option<String>,
    /// The answer has too little confidence.
    confidence: Option<RouteConfidenceFile>,
    /// The tier does not answer, or with status 429 or from 500. Default: true.
    error: Option<bool>,
}

/// Where the confidence of an answer is, and its limit.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RouteConfidenceFile {
    /// A header of the answer.
    header: Option<String>,
    /// A field of a JSON answer, as in `results.0.score`.
    field: Option<String>,
    /// The mean log probability of the tokens in an answer of the OpenAI API.
    logprobs: Option<bool>,
    /// An answer with a lower value is dropped.
    below: f64,
}

/// Whether a text can be the name of a route, a tier or a service: a label of a host name.
#[must_use]
pub fn is_route_name(name: &str) -> bool {
    (1..=NAME_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
        && name.trim_matches('-') == name
}

/// The name and the content of a route in YAML or JSON. `file` is empty if the text has no file.
///
/// # Errors
/// The first error in the structure, or else all invalid values.
pub fn load_route(bytes: &[u8], file: &str) -> Result<(String, RouteSpec), SpecErrors> {
    let place = if file.is_empty() { "route" } else { file };
    if bytes.len() > ROUTE_BYTES_MAX {
        let message = format!("a route can have at most {} KiB", ROUTE_BYTES_MAX >> 10);
        let error = SpecError::new(SpecCode::TooLarge, message).hint("check that this is the right file");
        return Err(SpecErrors::from(error).in_file(place));
    }
    let text = read_text(bytes, place)?;
    let parsed = serde_saphyr::from_str_with_options::<RouteFile>(&text, yaml_options(text.len()));
    let root = tree::read(&text, Format::Yaml);
    let route = parsed.map_err(|error| {
        let error = error.without_snippet();
        let (at, message) = (error.location().map(|at| (at.line(), at.column())), error.to_string());
        let message = message.rsplit_once(" at line ").map_or(message.as_str(), |(message, _)| message);
        let message = message.replace("mapping start", "a table").replace("sequence start", "a list");
        let field = at.and_then(|at| root.as_ref()?.path_at(syntax::byte_at(&text, Format::Yaml, at)?));
        let hint =
            "write a route as in {name: chat, tiers: [{service: a, price: {request: 0.01}}, {service: b}]}";
        let error = SpecError {
            field: field.filter(|it| !it.is_empty() && !message.starts_with("missing")),
            ..SpecError::new(SpecCode::Syntax, message)
        };
        SpecErrors::from(syntax::at(error, at).hint(hint)).in_file(place)
    })?;
    let mut checks = Checks(Vec::new());
    let name = route.name.clone().or_else(|| (!file.is_empty()).then(|| name_of_file(file)));
    if name.is_none() {
        checks.0.push(
            SpecError::new(SpecCode::MissingField, "`name` is missing").hint("add one, as in name: chat"),
        );
    }
    let name = name.map(|name| checks.name("name", name)).unwrap_or_default();
    let spec = checks.route(route);
    if checks.0.is_empty() {
        return Ok((name, spec));
    }
    for error in &mut checks.0 {
        let line = root.as_ref().zip(error.field.as_deref()).map(|(root, field)| root.line_of(field));
        error.line = line.filter(|line| *line > 0);
    }
    Err(SpecErrors(checks.0).in_file(place))
}

/// The errors so far. A check returns any value after an error.
struct Checks(Vec<SpecError>);

impl Checks {
    fn fail(&mut self, path: &str, message: String, hint: &str) {
        self.0.push(SpecError::at(SpecCode::InvalidValue, path, message).hint(hint));
    }

    fn name(&mut self, path: &str, name: String) -> String {
        if !is_route_name(&name) {
            let hint = format!("use 1 to {NAME_MAX} characters from a-z, 0-9 and -, as in small-model");
            self.0.push(
                SpecError::at(SpecCode::InvalidName, path, format!("invalid name {name:?}")).hint(hint),
            );
        }
        name
    }

    fn header(&mut self, path: &str, name: &str) -> String {
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        {
            self.fail(path, format!("invalid name of a header {name:?}"), "use letters, digits, -, _ and .");
        }
        name.to_ascii_lowercase()
    }

    fn time(&mut self, path: &str, text: Option<String>) -> Option<u64> {
        let text = text?;
        let ms = Millis::parse(&text).ok().map(Millis::get).filter(|ms| (1..=TIME_MAX_MS).contains(ms));
        if ms.is_none() {
            self.fail(path, format!("invalid time {text:?}"), "write a time from 1ms to 24h, as in 30s");
        }
        ms
    }

    /// Pico-USD for one of `units`.
    fn price(&mut self, path: &str, usd: Option<f64>, units: f64) -> u64 {
        let usd = usd.unwrap_or(0.0);
        let pico = (usd * PICO / units).round();
        if !(0.0..=PRICE_MAX).contains(&usd) || (usd > 0.0 && pico < 1.0) {
            let hint = format!("write 0, or an amount in USD from {} to {PRICE_MAX}", units / PICO);
            self.fail(path, format!("invalid price {usd}"), &hint);
        }
        pico as u64
    }

    fn route(&mut self, file: RouteFile) -> RouteSpec {
        let needs_key = file.auth.map(|auth| {
            if auth != "key" && auth != "none" {
                self.fail("auth", format!("unknown value {auth:?}"), "write key or none");
            }
            auth == "key"
        });
        let count = file.tiers.len();
        if !(1..=TIERS_MAX).contains(&count) {
            let hint = format!("list 1 to {TIERS_MAX} services, the cheapest first");
            self.fail("tiers", format!("the route has {count} tiers"), &hint);
        }
        let mut tiers: Vec<Tier> = Vec::new();
        for (at, tier) in file.tiers.into_iter().enumerate() {
            let path = format!("tiers[{at}]");
            if at + 1 == count && tier.next_if.is_some() {
                let hint = "a rule belongs to the tier that a request leaves: move it to the tier before";
                self.fail(&format!("{path}.next_if"), "the last tier has no next one".to_owned(), hint);
            }
            let tier = self.tier(&path, tier);
            if tiers.iter().any(|other| other.name == tier.name) {
                self.fail(&path, format!("duplicate tier {:?}", tier.name), "give it another `name`");
            }
            tiers.push(tier);
        }
        RouteSpec { needs_key, classifier: file.classifier.map(|file| self.classifier(file)), tiers }
    }

    fn classifier(&mut self, file: RouteClassifierFile) -> Classifier {
        let path = file.path.unwrap_or_else(|| "/".to_owned());
        if !path.starts_with('/')
            || !path.bytes().all(|b| b.is_ascii_alphanumeric() || b"/-_.~%?=&:".contains(&b))
        {
            self.fail("classifier.path", format!("invalid path {path:?}"), "write it as in /classify");
        }
        Classifier {
            service: self.name("classifier.service", file.service),
            path,
            timeout_ms: self.time("classifier.timeout", file.timeout).unwrap_or(CLASSIFIER_TIMEOUT_MS),
            price: self.price("classifier.price", file.price, 1.0),
        }
    }

    fn tier(&mut self, path: &str, file: RouteTierFile) -> Tier {
        let at = |field: &str| format!("{path}.{field}");
        let (price, rules) = (file.price.unwrap_or_default(), file.next_if.unwrap_or_default());
        let service = self.name(&at("service"), file.service);
        let size = rules.size.map(|text| Size::parse(&text)).transpose().unwrap_or_else(|error| {
            self.fail(&at("next_if.size"), error.to_string(), "write it as in 8KiB");
            None
        });
        let headers = rules.header.unwrap_or_default().into_iter();
        Tier {
            name: file.name.map_or_else(|| service.clone(), |name| self.name(&at("name"), name)),
            service,
            model: file.model,
            price: Price {
                request: self.price(&at("price.request"), price.request, 1.0),
                input: self.price(&at("price.input"), price.input, 1e6),
                output: self.price(&at("price.output"), price.output, 1e6),
            },
            hold_ms: self.time(&at("hold"), file.hold),
            skip_headers: headers
                .map(|(name, value)| (self.header(&at("next_if.header"), &name), value))
                .collect(),
            skip_over_bytes: size.map(Size::bytes),
            confidence: rules.confidence.map(|file| self.confidence(&at("next_if.confidence"), file)),
            next_on_error: rules.error.unwrap_or(true),
        }
    }

    fn confidence(&mut self, path: &str, file: RouteConfidenceFile) -> Confidence {
        let RouteConfidenceFile { header, field, logprobs, below } = file;
        let (field, logprobs) = (field.filter(|field| !field.is_empty()), logprobs == Some(true));
        let sources = u8::from(header.is_some()) + u8::from(field.is_some()) + u8::from(logprobs);
        if sources != 1 {
            let hint = "write one of `header: NAME`, `field: NAME` and `logprobs: true`";
            self.fail(path, format!("the rule names {sources} sources of the confidence"), hint);
        } else if !(-1e9..=1e9).contains(&below) {
            self.fail(
                &format!("{path}.below"),
                format!("invalid limit {below}"),
                "write a number, as in 0.7",
            );
        } else if logprobs && below > 0.0 {
            let hint = "write a negative number: -0.36 is a probability of 0.7";
            self.fail(&format!("{path}.below"), format!("every log probability is below {below}"), hint);
        }
        let header = header.map(|name| self.header(&format!("{path}.header"), &name));
        Confidence { header, field, below_micro: (below * 1e6).round() as i64 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_file_has_exact_prices_and_defaults() {
        let text = "tiers:\n- service: small\n  price: {request: 1.0e-7, input: 0.000001, output: 0.15}\n  \
            next_if: {header: {X-Quality: high}, size: 1KiB, confidence: {logprobs: true, below: -0.5}}\n\
            - {service: large, name: best, model: m, hold: 2s}\n";
        let small = Tier {
            name: "small".into(),
            service: "small".into(),
            price: Price { request: 100_000, input: 1, output: 150_000 },
            skip_headers: [("x-quality".to_owned(), "high".to_owned())].into(),
            skip_over_bytes: Some(1_024),
            confidence: Some(Confidence { below_micro: -500_000, ..Confidence::default() }),
            next_on_error: true,
            ..Tier::default()
        };
        let (name, service, model) = ("best".into(), "large".into(), Some("m".into()));
        let large =
            Tier { name, service, model, hold_ms: Some(2_000), next_on_error: true, ..Tier::default() };
        let spec = RouteSpec { tiers: vec![small, large], ..RouteSpec::default() };
        assert_eq!(load_route(text.as_bytes(), "chat.yaml"), Ok(("chat".to_owned(), spec)));
    }

    #[test]
    fn route_file_errors_name_the_field_the_value_and_a_next_step() {
        for (first, expected) in [
            ("{service: A}", r#"r.yaml:2: tiers[0].service: invalid name "A""#),
            ("{service: z}", r#"r.yaml:3: tiers[1]: duplicate tier "z""#),
            ("{service: a, price: {input: -1}}", "tiers[0].price.input: invalid price -1"),
            ("{service: a, price: {input: 1.0e-9}}", "tiers[0].price.input: invalid price"),
            ("{service: a, hold: 3}", r#"tiers[0].hold: invalid time "3""#),
            ("{service: a, next_if: {confidence: {below: 1}}}", "names 0 sources"),
            ("{service: a, next_if: {confidence: {logprobs: true, below: 0.7}}}", "is below 0.7"),
            ("{service: a, prize: 1}", "prize"),
            ("{service: a, price: 3}", "tiers[0].price: expected a table"),
        ] {
            let text = format!("tiers:\n- {first}\n- service: z\n");
            let error = load_route(text.as_bytes(), "r.yaml").expect_err(first).to_string();
            assert!(error.contains(expected) && error.contains("hint: "), "{error}");
        }
        let error = load_route(b"tiers: [{service: a, next_if: {}}]", "r.yaml").expect_err("no next tier");
        assert_eq!(error.first().message, "the last tier has no next one");
    }
}
