//! The warning about files that a task may need, and that `gitignore` leaves out.

use crate::output::visible::visible;
use muster_blobs::Workdir;
use muster_model::values::shell::in_quotes;

/// Maximum number of names in the warning.
const NAMES_MAX: usize = 20;

/// Where the user writes patterns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatternPlace {
    JobFile,
    Options,
}

/// The text of the warning. `None` if nothing of that kind is left out.
#[must_use]
pub fn warning(workdir: &Workdir<'_>, place: PatternPlace) -> Option<String> {
    // Shipping fails with the same error.
    let all = workdir.ignored_data().ok()?;
    let first = all.first()?;
    let names: Vec<&str> = all.iter().take(NAMES_MAX).map(|one| one.shown.as_str()).collect();
    let more = match all.len() - names.len() {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    let pattern = format!("!{}", first.pattern);
    let next = match place {
        PatternPlace::JobFile => {
            format!("add a pattern such as {} to `ignore`", serde_json::Value::from(pattern))
        }
        PatternPlace::Options => format!("add an option such as --ignore {}", in_quotes(&pattern)),
    };
    Some(format!(
        "git ignores these files, so tasks do not get them: {}{more}; to ship one, {}; without the `!`, it \
         confirms that tasks do not need it",
        visible(&names.join(", ")),
        visible(&next)
    ))
}
