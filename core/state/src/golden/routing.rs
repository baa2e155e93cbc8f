//! Golden samples of routes, keys of clients and their ledger.

use muster_golden::every_variant;
use muster_model::command::{Command, Request};
use muster_model::cost::month::Month;
use muster_model::services::route::{
    Classifier, ClientKey, Confidence, KeyLimits, Price, Rate, Route, RouteSpec, RoutingChange, RoutingFault,
    RoutingKey, RoutingRow, Tally, Tier, UsageCounts, UsageOf, UsageRow,
};
use muster_model::services::service::ServiceId;
use muster_model::time::{Tick, Wall};

fn text(text: &str) -> String {
    text.to_owned()
}

fn id() -> ServiceId {
    ServiceId { namespace: text("vision"), name: text("chat") }
}

fn spec() -> RouteSpec {
    let tier = Tier {
        name: text("small"),
        service: text("llama"),
        model: Some(text("8b")),
        price: Price { request: 3_201, input: 3_202, output: 3_203 },
        hold_ms: Some(3_204),
        skip_headers: [(text("x-quality"), text("high"))].into(),
        skip_over_bytes: Some(3_205),
        confidence: Some(Confidence { header: Some(text("h")), field: Some(text("f")), below_micro: -3_206 }),
        next_on_error: true,
    };
    let classifier = Classifier { service: text("judge"), path: text("/"), timeout_ms: 3_207, price: 3_208 };
    RouteSpec { needs_key: Some(false), classifier: Some(classifier), tiers: vec![tier] }
}

fn limits() -> KeyLimits {
    let rate = Some(Rate { requests: 3_209, per_ms: 3_210 });
    KeyLimits { scope: vec![text("chat")], rate, concurrency: Some(3_211), budget: Some(3_212) }
}

fn of() -> UsageOf {
    UsageOf { namespace: text("vision"), target: text("chat"), key: text("app"), tier: text("small") }
}

const TALLY: Tally = Tally {
    answered: 3_213,
    escalated: 3_214,
    failed: 3_215,
    unknown: 3_216,
    input_tokens: 3_217,
    output_tokens: 3_218,
    cost: 3_219,
    baseline: 3_220,
};

pub fn command() -> Command {
    let request = Some(Request { id: text("r1"), user: text("ada") });
    Command::ChangeRouting { request, change: Box::new(RoutingChange::DeleteRoute { id: id() }) }
}

#[test]
fn routing_encoding_is_stable() {
    let mut golden = super::open("routing");
    let all = [
        RoutingKey::Generation,
        RoutingKey::Route(id()),
        RoutingKey::Key(id()),
        RoutingKey::Usage(Month(202_611), of()),
        RoutingKey::Reporter(text("g1")),
    ];
    golden.variants("key", &every_variant(all));
    let (created, spent) = (Wall(3_221), (Month(202_611), 3_222));
    let all = [
        RoutingRow::Generation(3_223),
        RoutingRow::Route(Route { spec: spec(), user: text("ada"), changed: Wall(3_224) }),
        RoutingRow::Key(ClientKey { hash: text("ab"), limits: limits(), user: text("ada"), created, spent }),
        RoutingRow::Usage(TALLY),
        RoutingRow::Reporter(3_225, Tick(3_226)),
    ];
    golden.variants("row", &every_variant(all));
    let usage = UsageCounts { sequence: 3_227, rows: vec![UsageRow { of: of(), tally: TALLY }] };
    let all = [
        RoutingChange::PutRoute { id: id(), spec: spec() },
        RoutingChange::DeleteRoute { id: id() },
        RoutingChange::CreateKey { id: id(), hash: text("ab"), limits: limits() },
        RoutingChange::LimitKey { id: id(), limits: limits() },
        RoutingChange::RevokeKey { id: id() },
        RoutingChange::Count { gateway: text("g1"), usage },
    ];
    let all = every_variant(all);
    golden.variants("change", &all);
    let all = [
        RoutingFault::NoRoute(text("a")),
        RoutingFault::NoKey(text("b")),
        RoutingFault::invalid(text("c"), "d"),
        RoutingFault::Conflict { message: text("e"), hint: text("f") },
    ];
    golden.variants("fault", &every_variant(all));
    golden.finish();
}
