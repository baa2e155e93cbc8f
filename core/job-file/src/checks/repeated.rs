//! One warning for a fault that several tasks have.

use muster_model::jobs::job_spec::TaskSpec;
use muster_model::jobs::warning::SpecWarning;

/// Maximum number of further tasks that a warning names.
const NAMED_MAX: usize = 5;

/// One warning with the message of the first task, and the names of the others.
pub(crate) fn once<'a>(
    field: &str,
    found: impl IntoIterator<Item = (&'a TaskSpec, String)>,
) -> Option<SpecWarning> {
    let mut found = found.into_iter();
    let (first, mut message) = found.next()?;
    let others: Vec<&str> = found.by_ref().take(NAMED_MAX).map(|(task, _)| &*task.name).collect();
    if !others.is_empty() {
        let more = if found.next().is_some() { " and more" } else { "" };
        message = format!("{message} (also check {}{more})", others.join(", "));
    }
    Some(SpecWarning { field: format!("tasks.{}.{field}", first.name), message })
}
