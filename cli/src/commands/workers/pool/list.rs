//! `muster pool list`: one line for each pool.

use muster_client::Client;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::table::Table;
use muster_client::output::zone::{localized, stamp};
use muster_client::output::{self, OutputArgs};
use muster_documents::figures::usd;
use muster_documents::{PoolDoc, PoolSignalDoc, PoolsDoc};
use muster_proto::api::ListRequest;

/// Lists the pools that are configured or named by a worker.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster pool list")]
pub struct Args {
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// No coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let mut client = Client::new(global)?;
        let (json, doc) =
            client.document::<PoolsDoc>(async |api| api.list_pools(ListRequest {}).await).await?;
        if self.output.is_json() {
            output::document(&json)?;
        } else {
            output::data(&table(&doc.pools))?;
            warnings(doc.pools.iter().filter_map(|pool| pool.signal.as_ref()));
            for pool in doc.pools.iter().filter(|pool| pool.failures > 0) {
                if let Some(hold) = pool.signal.as_ref().and_then(|signal| signal.hold.as_deref()) {
                    output::talk(&format!("warning: pool {}: {}", pool.name, localized(hold)));
                }
            }
            for pool in doc.pools.iter().filter(|pool| pool.quarantined_gpus > 0) {
                output::talk(&format!("pool {}: {}", pool.name, quarantined(pool)));
            }
        }
        Ok(DONE)
    }
}

/// Prints which providers fail, and the settings of their groups that may disturb the pools.
pub fn warnings<'a>(signals: impl Iterator<Item = &'a PoolSignalDoc>) {
    for signal in signals {
        for warning in provider_failure(signal).iter().chain(&signal.warnings) {
            output::talk(&format!("warning: pool {}: {}", signal.pool, localized(warning)));
        }
    }
}

/// What the provider of a pool does not do, since when, and on a second line the next step. `None` if
/// its last request succeeded.
#[must_use]
pub fn provider_failure(signal: &PoolSignalDoc) -> Option<String> {
    let error = signal.provider_error.as_ref()?;
    let since = signal.provider_fails_since.as_deref().map(|since| format!(" (since {})", stamp(since)));
    let hint = signal.provider_hint.as_deref().map(|hint| format!("\nhint: {hint}"));
    Some(format!("the provider {error}{}{}", since.unwrap_or_default(), hint.unwrap_or_default()))
}

/// How many GPUs of the pool no task can use.
#[must_use]
pub fn quarantined(pool: &PoolDoc) -> String {
    format!("quarantined GPUs: {}; `muster gpus` lists them", pool.quarantined_gpus)
}

fn table(pools: &[PoolDoc]) -> String {
    let mut table = Table::new(&[
        "POOL", ">WORKERS", ">DESIRED", ">MIN", ">MAX", "SPOT", ">USD/H", "~DRIVER", "~MACHINE",
    ]);
    for pool in pools {
        let number = |n: Option<u32>| n.map(|n| n.to_string()).unwrap_or_default();
        table.row([
            pool.name.clone(),
            workers(pool),
            number(pool.signal.as_ref().map(|signal| signal.desired)),
            number(pool.min),
            number(pool.max),
            if pool.spot { "spot" } else { "" }.to_owned(),
            pool.usd_per_hour.map(usd).unwrap_or_default(),
            driver(pool),
            pool.template.clone().unwrap_or_default(),
        ]);
    }
    table.render()
}

/// `2`, or `2 (1 drained)` if another worker takes no more tasks. Its machine still runs.
fn workers(pool: &PoolDoc) -> String {
    let Some(signal) = &pool.signal else { return pool.workers.to_string() };
    let away: u32 = drained(signal).map(|(count, _)| count).sum();
    with_drained(&pool.workers.saturating_sub(away).to_string(), signal)
}

/// Number of workers of the pool that take no more tasks, by state.
pub fn drained(signal: &PoolSignalDoc) -> impl Iterator<Item = (u32, &'static str)> + '_ {
    let states = ["draining", "drained"].into_iter();
    states.filter_map(move |state| Some((*signal.workers.get(state)?, state))).filter(|(count, _)| *count > 0)
}

/// Adds the number of workers that take no more tasks to that of the others.
#[must_use]
pub fn with_drained(others: &str, signal: &PoolSignalDoc) -> String {
    let states: Vec<String> = drained(signal).map(|(count, state)| format!("{count} {state}")).collect();
    if states.is_empty() { others.to_owned() } else { format!("{others} ({})", states.join(", ")) }
}

/// Driver that scales the pool, or `(not configured)` if no coordinator has it in its configuration.
#[must_use]
pub fn driver(pool: &PoolDoc) -> String {
    if pool.configured {
        pool.signal.as_ref().map(|signal| signal.driver.clone()).unwrap_or_default()
    } else {
        "(not configured)".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failing_provider_has_a_time_and_a_next_step() {
        let since = "2026-12-21T13:03:07.000Z";
        let mut signal = PoolSignalDoc {
            provider_error: Some("has not answered `describe`".into()),
            provider_fails_since: Some(since.into()),
            provider_hint: Some("run the program".into()),
            ..PoolSignalDoc::default()
        };
        let expected = format!(
            "the provider has not answered `describe` (since {})\nhint: run the program",
            stamp(since)
        );
        assert_eq!(provider_failure(&signal), Some(expected));
        signal.provider_error = None;
        assert_eq!(provider_failure(&signal), None);
    }

    #[test]
    fn pool_table_marks_pools_that_are_not_configured() {
        let spot = PoolDoc {
            name: "h100-spot".into(),
            configured: true,
            spot: true,
            min: Some(0),
            max: Some(64),
            usd_per_hour: Some(19.8),
            template: Some("96 cpus, 1TiB, 8xH100-80GB".into()),
            workers: 2,
            signal: Some(PoolSignalDoc { desired: 4, driver: "aws-asg".into(), ..PoolSignalDoc::default() }),
            ..PoolDoc::default()
        };
        let other = PoolDoc { name: "default".into(), workers: 1, ..PoolDoc::default() };
        let expected = "\
POOL       WORKERS  DESIRED  MIN  MAX  SPOT  USD/H  DRIVER            MACHINE
default          1        -    -    -  -         -  (not configured)  -
h100-spot        2        4    0   64  spot  19.80  aws-asg           96 cpus, 1TiB, 8xH100-80GB
";
        assert_eq!(table(&[other, spot.clone()]), expected);
        let mut drained = spot;
        drained.signal.get_or_insert_default().workers.insert("drained".into(), 1);
        assert_eq!(workers(&drained), "1 (1 drained)");
    }
}
