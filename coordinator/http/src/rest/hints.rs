//! The next step of an error as a REST client takes it. Errors name commands of `muster`, which such a client does
//! not have.

/// Texts of errors, and what to write instead. `*` stands for one word.
const CALLS: [(&str, &str); 14] = [
    ("`muster ps`", "`GET /v1/jobs`"),
    ("`muster show`", "`GET /v1/jobs/{id}/tasks`"),
    ("`muster show *`", "`GET /v1/jobs/*`"),
    ("`muster logs *`", "`GET /v1/jobs/*/logs`"),
    ("`muster cancel *`", "`POST /v1/jobs/*/cancel`"),
    ("`muster rerun * --failed`", "`POST /v1/jobs/*/rerun`"),
    ("`muster workers`", "`GET /v1/workers`"),
    ("`muster gpus`", "`GET /v1/devices`"),
    ("`muster pool list`", "`GET /v1/pools`"),
    ("`muster queue list`", "`GET /v1/queues`"),
    ("`muster budget show`", "`GET /v1/budgets`"),
    ("`muster cluster status`", "`GET /v1/cluster`"),
    ("--param *=", "the query parameter `param` with *="),
    ("`muster submit`, which sends them, or first upload them with", "the query parameter `workdir`, after"),
];

/// The hint with calls and parameters of REST.
#[must_use]
pub fn for_rest(hint: &str) -> String {
    CALLS.iter().fold(hint.to_owned(), |hint, (command, call)| replaced(&hint, command, call).unwrap_or(hint))
}

/// The text with `call` in place of the first `command`. `None` if it has none.
fn replaced(text: &str, command: &str, call: &str) -> Option<String> {
    let Some((start, end)) = command.split_once('*') else {
        return text.contains(command).then(|| text.replacen(command, call, 1));
    };
    let (before, rest) = text.split_once(start)?;
    let (word, after) = rest.split_once(end)?;
    let is_word = !word.is_empty() && !word.contains([' ', '`']);
    is_word.then(|| format!("{before}{}{after}", call.replace('*', word)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_node::error::ApiError;

    #[test]
    fn rest_hint_names_calls_instead_of_commands() {
        for (error, hint) in [
            (ApiError::NoJob(7), "`GET /v1/jobs` lists the jobs"),
            (ApiError::NoWorker("w".into()), "`GET /v1/workers` lists the workers"),
            (
                ApiError::WorkdirNotSent,
                "submit the job with the query parameter `workdir`, after `PUT /v1/workdirs`",
            ),
        ] {
            assert_eq!(for_rest(&error.hint().expect("a hint")), hint);
        }
        let forgotten = for_rest(&ApiError::NotRecorded(7).hint().expect("a hint"));
        assert!(forgotten.starts_with("`GET /v1/jobs/7/logs` "), "{forgotten}");
        let param = for_rest("pass --param a=VALUE, or set a default in the job file");
        assert_eq!(param, "pass the query parameter `param` with a=VALUE, or set a default in the job file");
        assert_eq!(for_rest("did you mean \"cpus\"?"), "did you mean \"cpus\"?");
    }
}
