//! Warnings about certificates of workers. Many are often issued on the same day, so workers share a line.

use crate::{WorkerDoc, WorkerStateWord, name_key};
use muster_model::sort::Order;
use muster_model::values::rfc3339::{parse_rfc3339, rfc3339};

/// Maximum number of workers that a line names.
const NAMED: usize = 5;

/// The next step for a certificate that ends soon. Daemons do not report who has issued it.
pub const EXPIRING: &str = "if it is from [tls], replace it; if the cluster issued it, its automatic renewal \
                            is overdue: see the log of the daemon";
/// The next step for the expired certificate of a worker.
pub const EXPIRED: &str = "if it is from [tls], replace it; if the cluster issued it, join the worker again";

/// The workers whose certificates need attention.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Warnings {
    /// Their connections still work, but they cannot connect again.
    pub expired: Option<String>,
    /// It is time to renew them.
    pub expiring: Option<String>,
}

impl Warnings {
    #[must_use]
    pub fn of(workers: &[WorkerDoc], now_ms: i64) -> Self {
        // Lost spot workers do not return.
        let ending = workers.iter().filter(|worker| !(worker.spot && worker.state == WorkerStateWord::Lost));
        let mut ending: Vec<(i64, &str, bool)> = ending
            .filter_map(|worker| Some((end(worker)?, worker.name.as_str(), worker.certificate_ends_soon)))
            .filter(|(end, _, is_soon)| *is_soon || *end < now_ms)
            .collect();
        ending.order_by(|a, b| (a.0, name_key(a.1)).cmp(&(b.0, name_key(b.1))));
        let (expired, expiring): (Vec<_>, Vec<_>) = ending.into_iter().partition(|(end, ..)| *end < now_ms);
        Self { expired: line(&expired, "expired", EXPIRED), expiring: line(&expiring, "expire", EXPIRING) }
    }

    /// The lines for people.
    pub fn lines(self) -> impl Iterator<Item = String> {
        self.expired.into_iter().chain(self.expiring)
    }
}

/// A time in ms since 1970, to the minute.
pub(crate) fn date(ms: i64) -> String {
    let text = rfc3339(ms);
    format!("{} UTC", text.get(..16).unwrap_or(&text).replace('T', " "))
}

/// When the certificate ends, ms since 1970.
fn end(worker: &WorkerDoc) -> Option<i64> {
    parse_rfc3339(worker.certificate_ends.as_deref()?).ok()
}

fn line(workers: &[(i64, &str, bool)], verb: &str, step: &str) -> Option<String> {
    let (first, name, _) = workers.first()?;
    let first = date(*first);
    if workers.len() == 1 {
        let verb = if verb == "expire" { "expires" } else { verb };
        return Some(format!("the certificate of worker {name} {verb} on {first}; {step}"));
    }
    let more = if workers.len() > NAMED { ", …" } else { "" };
    let named: Vec<&str> = workers.iter().take(NAMED).map(|(_, name, _)| *name).collect();
    Some(format!(
        "the certificates of {} workers {verb}, the first on {first}: {}{more}; for each one: {step}",
        workers.len(),
        named.join(", ")
    ))
}

/// Until when the certificate of one worker has to be renewed.
#[must_use]
pub fn text(worker: &WorkerDoc, now_ms: i64) -> Option<String> {
    let end = end(worker)?;
    let at = date(end);
    Some(match (end < now_ms, worker.certificate_ends_soon) {
        (true, _) => format!("certificate expired on {at}, so the worker cannot connect again; {EXPIRED}"),
        (false, true) => format!("certificate expires on {at}; {EXPIRING}"),
        // For a certificate of the cluster, the worker can do that until 30 days after its end.
        (false, false) => format!("certificate to be renewed by {at}; one of the cluster renews itself"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn worker(name: &str, day: u32, certificate_ends_soon: bool) -> WorkerDoc {
        let certificate_ends = Some(format!("1970-01-{day:02}T00:00:00Z"));
        WorkerDoc { name: name.into(), certificate_ends, certificate_ends_soon, ..WorkerDoc::default() }
    }

    #[test]
    fn worker_certificates_that_end_share_a_line() {
        let now = 5 * 86_400_000;
        let of = |workers: &[WorkerDoc]| Warnings::of(workers, now);
        let gone = WorkerDoc { spot: true, state: "lost".into(), ..worker("spot-1", 2, true) };
        assert_eq!(of(&[WorkerDoc::default(), worker("w1", 20, false), gone]), Warnings::default());
        let warnings = of(&[worker("w10", 9, true), worker("w3", 2, true), worker("w2", 9, true)]);
        let expired = format!("the certificate of worker w3 expired on 1970-01-02 00:00 UTC; {EXPIRED}");
        let expiring = format!(
            "the certificates of 2 workers expire, the first on 1970-01-09 00:00 UTC: w2, w10; for each one: \
             {EXPIRING}"
        );
        assert_eq!(warnings.lines().collect::<Vec<_>>(), [expired, expiring]);
    }

    #[test]
    fn worker_certificate_text_has_the_next_step() {
        let text = |day, soon| text(&worker("w1", day, soon), 5 * 86_400_000).unwrap();
        assert!(text(20, false).starts_with("certificate to be renewed by 1970-01-20 00:00 UTC;"));
        assert_eq!(text(9, true), format!("certificate expires on 1970-01-09 00:00 UTC; {EXPIRING}"));
        assert!(
            text(2, true).starts_with("certificate expired on 1970-01-02 00:00 UTC, so the worker cannot")
        );
        assert!(text(2, true).ends_with("if the cluster issued it, join the worker again"));
        assert!(text(9, true).contains("if the cluster issued it, its automatic renewal is overdue"));
    }
}
