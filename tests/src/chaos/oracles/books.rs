//! Checks that every GPU-second is in exactly one class (I21): the classes of the cost report must
//! sum to the capacity of the workers, whatever faults there were.

use super::Violation;
use muster_documents::{ClassesDoc, CostDoc};

/// Tolerance in GPU-seconds. Documents contain binary fractions, so the last digits of sums may
/// differ.
const ROUNDING: f64 = 0.001;

/// Compares the GPU-seconds by class with the capacity.
#[must_use]
pub fn judge(member: &str, report: &CostDoc) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut wrong = |text: String| found.push(Violation::new("I21", format!("{member}: {text}")));
    let total = &report.total.gpu_seconds;
    match report.capacity_gpu_seconds {
        None => wrong("its cost report has no capacity".to_owned()),
        Some(capacity) if (capacity - total.total).abs() > ROUNDING => {
            wrong(format!("the workers had {capacity} GPU-seconds, {} are counted", total.total));
        }
        Some(capacity) if capacity <= 0.0 => wrong("the capacity is 0".to_owned()),
        Some(_) => {}
    }
    if (sum(total) - total.total).abs() > ROUNDING {
        wrong(format!("the classes {total:?} do not sum to their total"));
    }
    let rows: f64 = report.rows.iter().map(|row| row.gpu_seconds.total).sum();
    if (rows - total.total).abs() > ROUNDING {
        wrong(format!("its rows sum to {rows} GPU-seconds, the total is {}", total.total));
    }
    found
}

fn sum(classes: &ClassesDoc) -> f64 {
    classes.useful
        + classes.idle
        + classes.held_empty
        + classes.waiting_for_peers
        + classes.starting
        + classes.restarting
        + classes.lost
        + classes.unhealthy
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::CostRowDoc;

    fn report(capacity: f64, useful: f64, total: f64) -> CostDoc {
        let gpu_seconds = ClassesDoc { useful, idle: 1.5, total, ..ClassesDoc::default() };
        let row = CostRowDoc { gpu_seconds, ..CostRowDoc::default() };
        CostDoc {
            rows: vec![row.clone()],
            total: row,
            capacity_gpu_seconds: Some(capacity),
            ..CostDoc::default()
        }
    }

    #[test]
    fn gpu_seconds_without_a_class_are_reported() {
        assert_eq!(judge("c1", &report(4.0, 2.5, 4.0)), []);
        assert_eq!(judge("c1", &report(5.0, 2.5, 4.0)).len(), 1, "less than the capacity");
        assert_eq!(judge("c1", &report(4.0, 1.5, 4.0)).len(), 1, "classes");
        assert_eq!(judge("c1", &CostDoc::default()).len(), 1, "nothing");
        let rows = CostDoc { rows: Vec::new(), ..report(4.0, 2.5, 4.0) };
        assert_eq!(judge("c1", &rows).len(), 1, "rows");
    }
}
