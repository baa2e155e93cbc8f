//! `muster budget show`: limits, spending and the rest.

use muster_client::Client;
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::output::table::Table;
use muster_client::output::{self, OutputArgs};
use muster_documents::figures::usd;
use muster_documents::{BudgetDoc, BudgetsDoc};
use muster_proto::api::ListRequest;
use serde_json::Value;
use std::collections::BTreeSet;

/// Shows budgets: the limit, the amount spent, the amount reserved for admitted work, and the rest.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster budget show\n  muster budget show queue:research --output json")]
pub struct Args {
    /// Show only this budget: queue:NAME or job:ID.
    #[arg(value_name = "SCOPE")]
    scope: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The budget does not exist, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let mut client = Client::new(global)?;
        let (json, doc) =
            client.document::<BudgetsDoc>(async |api| api.list_budgets(ListRequest {}).await).await?;
        let shown = |scope: &str| self.scope.as_deref().is_none_or(|only| only == scope);
        let budgets: Vec<BudgetDoc> = doc.budgets.into_iter().filter(|b| shown(&b.scope)).collect();
        if let Some(scope) = self.scope.as_deref().filter(|_| budgets.is_empty()) {
            return Err(Failure::new("BUDGET_NOT_FOUND", format!("{scope:?} has no budget"))
                .hint("`muster budget show` lists them"));
        }
        if self.output.is_json() {
            output::document(&only(&json, shown)?)?;
        } else {
            output::data(&table(&budgets))?;
            notes(&budgets).iter().for_each(|line| output::talk(line));
        }
        Ok(DONE)
    }
}

/// Removes all other budgets from the document. The rest stays as received.
fn only(json: &str, shown: impl Fn(&str) -> bool) -> Result<String, Failure> {
    let unreadable = |error: serde_json::Error| Failure::new("BAD_DOCUMENT", error.to_string());
    let mut value: Value = serde_json::from_str(json).map_err(unreadable)?;
    if let Some(budgets) = value.get_mut("budgets").and_then(Value::as_array_mut) {
        budgets.retain(|budget| budget["scope"].as_str().is_some_and(&shown));
    }
    Ok(value.to_string())
}

/// What the budgets leave out. A gap that all of them have gets one line.
fn notes(budgets: &[BudgetDoc]) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    let is_common =
        |gap: &&String| budgets.len() > 1 && budgets.iter().all(|it| it.not_covered.contains(gap));
    let common: Vec<&String> =
        budgets.iter().take(1).flat_map(|it| &it.not_covered).filter(is_common).collect();
    lines.extend(common.iter().map(|gap| format!("no budget covers {gap}")));
    for BudgetDoc { scope, not_covered, .. } in budgets {
        let own = not_covered.iter().filter(|gap| !common.contains(gap));
        lines.extend(own.map(|gap| format!("the budget of {scope} does not cover {gap}")));
    }
    lines
}

fn table(budgets: &[BudgetDoc]) -> String {
    let mut table =
        Table::new(&["SCOPE", "PERIOD", ">USD", ">SPENT", ">RESERVED", ">LEFT", "ON EXCEED", "~ALERTS"]);
    for budget in budgets {
        let left = budget.usd - budget.spent_usd - budget.reserved_usd;
        let passed: Vec<String> = budget.alerts.iter().map(|percent| format!("{percent}%")).collect();
        table.row([
            budget.scope.clone(),
            budget.month.clone().unwrap_or_else(|| budget.period.clone()),
            usd(budget.usd),
            usd(budget.spent_usd),
            usd(budget.reserved_usd),
            usd(left),
            budget.on_exceed.clone(),
            passed.join(" "),
        ]);
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_left_excludes_reserved_amount() {
        let budget = BudgetDoc {
            scope: "queue:research".into(),
            period: "month".into(),
            month: Some("2026-11".into()),
            usd: 500.0,
            spent_usd: 420.5,
            reserved_usd: 60.0,
            on_exceed: "hold".into(),
            alerts: vec![50, 80],
            ..BudgetDoc::default()
        };
        let job = BudgetDoc {
            scope: "job:42".into(),
            period: "job".into(),
            month: None,
            usd: 25.0,
            spent_usd: 30.0,
            reserved_usd: 0.0,
            on_exceed: "warn".into(),
            alerts: vec![50, 80, 100],
            ..BudgetDoc::default()
        };
        let expected = "\
SCOPE           PERIOD      USD   SPENT  RESERVED   LEFT  ON EXCEED  ALERTS
queue:research  2026-11  500.00  420.50     60.00  19.50  hold       50% 80%
job:42          job       25.00   30.00      0.00  -5.00  warn       50% 80% 100%
";
        assert_eq!(table(&[budget, job]), expected);
    }

    #[test]
    fn budget_filter_keeps_the_rest_of_the_document() {
        let json = r#"{"budgets":[{"scope":"queue:a","new":1},{"scope":"queue:b"}]}"#;
        let shown: Value = serde_json::from_str(&only(json, |scope| scope == "queue:a").unwrap()).unwrap();
        assert_eq!(shown, serde_json::json!({"budgets": [{"scope": "queue:a", "new": 1}]}));
    }
}
