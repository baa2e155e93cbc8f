//! `muster budget set SCOPE`: sets or removes a spending limit.

use clap::ValueEnum;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::money::usd;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, request_id, user};
use muster_proto::api::SetBudgetRequest;
use serde_json::json;

/// Response to an exceeded budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum OnExceed {
    /// Only report it.
    Warn,
    /// Hold the work until `muster release`. Running tasks are evicted and may save a checkpoint.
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

/// Sets or removes the budget of a queue or a job.
///
/// The budget of a queue applies to a calendar month (UTC), that of a job to its whole life. The
/// estimated cost of accepted jobs is reserved.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster budget set queue:research --usd 500 --on-exceed hold\n  muster budget set queue:research --remove"
)]
pub struct Args {
    /// Queue or job that the budget applies to: queue:NAME or job:ID.
    #[arg(value_name = "SCOPE")]
    scope: String,
    /// Limit in USD, up to 1 billion.
    #[arg(long, value_name = "N", value_parser = amount, required_unless_present = "remove")]
    usd: Option<f64>,
    /// Response to an exceeded budget.
    #[arg(long, value_enum, value_name = "WHAT", default_value = "hold")]
    on_exceed: OnExceed,
    /// Remove the limit.
    #[arg(long, conflicts_with_all = ["usd", "on_exceed"])]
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
#[error("must be more than 0 and at most {USD_MAX} USD")]
struct BadAmount;

fn amount(text: &str) -> Result<f64, BadAmount> {
    text.parse().ok().filter(|usd| *usd > 0.0 && *usd <= USD_MAX).ok_or(BadAmount)
}

impl Args {
    /// # Errors
    /// The scope is invalid, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let request = SetBudgetRequest {
            request_id: request_id(self.request_id.as_deref()),
            scope: self.scope.clone(),
            usd: self.usd,
            on_exceed: self.on_exceed.as_str().to_owned(),
            user: user(),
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
                    self.on_exceed.as_str()
                )
            }
            None if reply.indices == 0 => format!("{} has no budget", self.scope),
            None => format!("removed the budget of {}", self.scope),
        });
        Ok(DONE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_amount_is_positive_and_finite() {
        assert_eq!(amount("12.5").ok(), Some(12.5));
        for bad in ["", "0", "-1", "NaN", "inf", "1e10", "many"] {
            assert!(amount(bad).is_err(), "{bad}");
        }
    }
}
