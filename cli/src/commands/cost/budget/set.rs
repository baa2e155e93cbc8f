//! `muster budget set SCOPE`: sets or removes a spending limit.

use clap::ValueEnum;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, request_id, user};
use muster_documents::figures::usd;
use muster_proto::api::SetBudgetRequest;
use serde_json::json;

/// Response to an exceeded budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum OnExceed {
    /// Only report it.
    Warn,
    /// Hold the work until an operator releases it. Running tasks are evicted and may save a checkpoint.
    Hold,
    /// Cancel the work, including tasks that have not started.
    Cancel,
}

impl OnExceed {
    fn as_str(self) -> &'static str {
        match self {
            Self::Warn => "warn",
            Self::Hold => "hold",
            Self::Cancel => "cancel",
        }
    }
}

/// Sets or removes the budget of a queue, a namespace or a job.
///
/// The budget of a job applies to its whole life, the others to a calendar month (UTC). The
/// estimated cost of accepted jobs is reserved. Workers need a price, such as the label
/// `usd_per_hour`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster budget set queue:research --usd 500 --on-exceed hold\n  muster budget set queue:research --remove"
)]
pub struct Args {
    /// What the budget applies to: queue:NAME, namespace:NAME or job:ID.
    #[arg(value_name = "SCOPE")]
    scope: String,
    /// Limit in USD, up to 1 billion.
    #[arg(long, value_name = "N", value_parser = amount, required_unless_present = "remove")]
    usd: Option<f64>,
    /// Response to an exceeded budget. Default: hold.
    #[arg(long, value_enum, value_name = "WHAT")]
    on_exceed: Option<OnExceed>,
    /// What counts: the queues below a queue, and tasks without GPUs. Both always do.
    #[arg(long, value_name = "WHAT", value_delimiter = ',', value_parser = ["children", "cpu-tasks"])]
    include: Vec<String>,
    /// Remove the limit.
    #[arg(long, conflicts_with_all = ["usd", "on_exceed", "include"])]
    remove: bool,
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Maximum budget, USD. A larger one is a typing mistake. Up to this limit, an amount in millionths
/// is an exact integer in an `f64`.
const USD_MAX: f64 = 1e9;

#[derive(Debug, thiserror::Error)]
enum BadAmount {
    #[error("write a plain number without a currency or commas, as in 5000 or 12.50")]
    NoNumber,
    #[error("must be more than 0 and at most {USD_MAX} USD")]
    OutOfRange,
}

fn amount(text: &str) -> Result<f64, BadAmount> {
    let usd: f64 = text.parse().map_err(|_| BadAmount::NoNumber)?;
    (usd > 0.0 && usd <= USD_MAX).then_some(usd).ok_or(BadAmount::OutOfRange)
}

impl Args {
    /// # Errors
    /// The scope is invalid, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let request = SetBudgetRequest {
            request_id: request_id(self.request_id.as_deref()),
            scope: self.scope.clone(),
            usd: self.usd,
            on_exceed: self.on_exceed.map_or("", OnExceed::as_str).to_owned(),
            user: user(),
            include: self.include.clone(),
        };
        let reply = Client::new(global)?.change(async |api| api.set_budget(request.clone()).await).await?;
        if self.output.is_json() {
            output::data(&json!({"scope": self.scope, "usd": self.usd}).to_string())?;
        }
        output::talk(&match self.usd {
            Some(limit) => {
                format!(
                    "budget of {}: {} USD; if exceeded: {}",
                    self.scope,
                    usd(limit),
                    self.on_exceed.unwrap_or(OnExceed::Hold).as_str()
                )
            }
            None if reply.indices == 0 => format!("{} has no budget", self.scope),
            None => format!("removed the budget of {}", self.scope),
        });
        if self.usd.is_some() {
            output::talk("not covered: idle and boot time (except of spares)");
        }
        Ok(DONE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_amount_is_positive_and_finite() {
        assert_eq!(amount("12.5").ok(), Some(12.5));
        assert!(matches!(amount("$5,000"), Err(BadAmount::NoNumber)));
        for bad in ["", "0", "-1", "NaN", "inf", "1e10", "many"] {
            assert!(amount(bad).is_err(), "{bad}");
        }
    }
}
